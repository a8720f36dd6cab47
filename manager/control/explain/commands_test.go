package explain_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// rename gives node n the host name that its agent has chosen.
func (w *world) rename(n byte, hostname string) {
	w.Helper()
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
		Node: num(n).Bytes(), Status: w.Snapshot().Node(num(n)).GetStatus(), Description: &modelv1.NodeDescription{Hostname: hostname, FeatureLevel: featurelevel.Floor},
	}}})
}

func TestFindingsNameANodeByItsIDUnlessItsNameIsPlain(t *testing.T) {
	t.Parallel()
	for _, hostname := range []string{"w3$(true)", "--force", "self", num(2).String()} {
		synctest.Test(t, func(t *testing.T) {
			w, ref := newWorld(t, 1), num(1).String()
			w.rename(1, hostname)
			w.SetAvailability(ref, modelv1.Availability_AVAILABILITY_DRAIN)
			w.OneWeb(nil)
			w.Settle(nil)
			w.WantCommand("ctl node update --availability active "+ref, hostname+" is drained")
			if got, want := w.FormatAnswer(ref), "  ctl audit ls --tail 5 --object "+ref+" shows who changed it\n"; !strings.Contains(got, want) {
				t.Errorf("got %q, want %q in it", got, want)
			}
			w.SetAvailability(ref, modelv1.Availability_AVAILABILITY_ACTIVE)
			w.Settle(nil)
			w.MarkDown(1, w.Snapshot().Now().UnixNano())
			w.WantCommand("ctl explain "+ref, "")
		})
	}
}

func TestTheReasonOfATaskDoesNotBecomeACommand(t *testing.T) {
	t.Parallel()
	const pin = "ctl volume create --opt pin=true --node NODE data"
	for reason, want := range map[string]string{
		"volume data is on w3 with: ctl info; true, which is down":                      "ctl service ps --no-trunc web",
		"volume data has data on w3 with: ctl info; true; choose the node with: " + pin: pin,
	} {
		w := newWorld(t, 1)
		w.Do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
			Id: num(50).Bytes(), Service: w.Create(web()).Bytes(), Revision: 1, Slot: 1, Desired: taskstate.Running, Reason: reason,
		}}})
		resp, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: "web.1"})
		if err != nil || len(resp.GetFindings()) != 1 || resp.GetFindings()[0].GetCommand() != want {
			t.Errorf("%q: got %v, %v; want the command %q", reason, resp, err, want)
		}
	}
}
