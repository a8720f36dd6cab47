package floating_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/floating"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const publicLAN = "192.0.2.0/24"

func wantFailing(t *testing.T, w world, when, want string) {
	t.Helper()
	if got := strings.Join(floating.FailingAddresses(w.Snapshot()), " "); got != want {
		t.Errorf("%s: the failing addresses are %q, want %q", when, got, want)
	}
}

func (w world) raiseToSixthLevel() {
	w.Do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: featurelevel.Sixth}}})
}

func TestAnAnnouncedAddressFailsWithoutAReadyHolder(t *testing.T) {
	w := newWorld(t)
	w.must(w.add(address))
	wantFailing(t, w, "before a node holds it", address)
	w.report(1, address)
	wantFailing(t, w, "with a holder", "")
	w.MarkDown(1, 1)
	wantFailing(t, w, "with a holder that is down", address)
	w.must(w.add(address + ",announce=false"))
	wantFailing(t, w, "with announce=false", "")
}

func TestAnAddressFailsWhileItsHolderRefusesAPortOfRunningTasks(t *testing.T) {
	w := newWorld(t)
	w.must(w.add(address))
	w.report(1, address)
	w.Task(20, w.publish("proxy", "node.hostname==dev02"), 1, 2, taskstate.Running)
	wantFailing(t, w, "below feature level 6", "")
	w.raiseToSixthLevel()
	w.describe(2, featurelevel.Sixth, publicLAN)
	wantFailing(t, w, "with an older holder", address)
	w.describe(1, featurelevel.Sixth, publicLAN, address)
	wantFailing(t, w, "with two current nodes", "")
	w.describe(2, featurelevel.Fifth, publicLAN)
	wantFailing(t, w, "with the task on an older node", address)
	w.describe(2, featurelevel.Sixth, publicLAN)
	rival := w.publish("rival", "node.hostname==dev01")
	wantFailing(t, w, "with a shared port", address)
	w.Task(21, rival, 1, 1, taskstate.Running)
	wantFailing(t, w, "with a shared port that has a task on the holder", "")
}

func TestAPortWithoutTasksDoesNotMakeAnAddressFail(t *testing.T) {
	w := newWorld(t)
	w.must(w.add(address))
	w.raiseToSixthLevel()
	w.report(1, address)
	w.publish("proxy")
	w.publish("rival")
	wantFailing(t, w, "without tasks", "")
}

func TestAPortThatIsClosedForLackOfTheSubnetNamesTheNodeAndDoesNotFail(t *testing.T) {
	w := newWorld(t)
	w.must(w.add(address))
	w.raiseToSixthLevel()
	w.Task(20, w.publish("proxy", "node.hostname==dev02"), 1, 2, taskstate.Running)
	w.report(1, address)
	w.describe(2, featurelevel.Sixth, "10.7.0.0/24")
	w.wantExplanation(address, "port 80 of service proxy is closed\n  the constraints allow the service and the address on dev02, but no link there is connected to the subnet")
	wantFailing(t, w, "without the subnet", "")
	w.must(w.add(address + ",constraint=node.hostname==dev01"))
	w.wantExplanation(address, "port 80 of service proxy is closed\n  the constraints of the service do not allow")
}

func TestAnAddressFailsWhileAnOlderHolderRefusesALimitedPort(t *testing.T) {
	w := edgeWorld(t)
	w.raiseToSixthLevel()
	req := swarmtest.Web()
	req.Spec.Ports = []*modelv1.PublishedPort{{Published: 5432, Target: 5432, From: []string{"10.0.0.1"}}}
	req.Template.HostPorts = []*modelv1.PublishedPort{{Published: 9187, Target: 9187, From: []string{"10.0.0.1"}}}
	w.Create(req)
	const finding = "ports 5432, 9187 of service web are refused, because the holder dev03 has an older version"
	for level, failing := range map[uint32]string{featurelevel.Fifth: address, featurelevel.Sixth: ""} {
		w.report(3, address)
		node := proto.CloneOf(w.Snapshot().Node(swarmtest.Num(3)))
		node.Description.Version, node.Description.FeatureLevel = "v", level
		w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: node.GetId(), Description: node.GetDescription(), Status: node.GetStatus()}}})
		wantFailing(t, w, fmt.Sprint("with a holder of level ", level), failing)
		if got := w.FormatAnswer(address); strings.Contains(got, finding) != (failing != "") {
			t.Errorf("with a holder of level %d, the explanation is:\n%s", level, got)
		}
	}
}

func TestATaskOnANodeThatIsDownIsNoRunningTaskOfItsPublisher(t *testing.T) {
	w := newWorld(t)
	proxy := w.publish("proxy", "node.hostname==dev02")
	w.Task(20, proxy, 1, 2, taskstate.Running)
	w.MarkDown(2, 1)
	if got := floating.PublisherOf(w.Snapshot(), w.Snapshot().Service(proxy)).Running; len(got) > 0 {
		t.Errorf("tasks %v run, want none", got)
	}
}
