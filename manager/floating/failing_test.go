package floating_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/floating"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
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
