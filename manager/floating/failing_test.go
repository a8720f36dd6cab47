package floating_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/floating"
)

func wantFailing(t *testing.T, w world, when, want string) {
	t.Helper()
	if got := strings.Join(floating.FailingAddresses(w.Snapshot()), " "); got != want {
		t.Errorf("%s: the failing addresses are %q, want %q", when, got, want)
	}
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
	wantFailing(t, w, "with the task on another node", "")
	rival := w.publish("rival", "node.hostname==dev01")
	wantFailing(t, w, "with a shared port", address)
	w.Task(21, rival, 1, 1, taskstate.Running)
	wantFailing(t, w, "with a shared port that has a task on the holder", "")
}

func TestAPortWithoutTasksDoesNotMakeAnAddressFail(t *testing.T) {
	w := newWorld(t)
	w.must(w.add(address))
	w.report(1, address)
	w.publish("proxy")
	w.publish("rival")
	wantFailing(t, w, "without tasks", "")
}

func TestAPortThatIsClosedForLackOfTheSubnetNamesTheNodeAndDoesNotFail(t *testing.T) {
	w := newWorld(t)
	w.must(w.add(address))
	w.Task(20, w.publish("proxy", "node.hostname==dev02"), 1, 2, taskstate.Running)
	w.report(1, address)
	w.describe(2, "10.7.0.0/24")
	w.wantExplanation(address, "port 80 of service proxy is closed\n  the constraints allow the service and the address on dev02, but no link there is connected to the subnet")
	wantFailing(t, w, "without the subnet", "")
	w.must(w.add(address + ",constraint=node.hostname==dev01"))
	w.wantExplanation(address, "port 80 of service proxy is closed\n  the constraints of the service do not allow")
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
