package control

import (
	"errors"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (w *world) witness(ref string, replace bool) (*controlv1.UpdateNodeResponse, error) {
	return w.updateNode(&controlv1.UpdateNodeRequest{Ref: ref, Witness: new(true), ReplaceWitness: replace})
}

func TestAWitnessNeedsASupportedAgent(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	w.Node(3, worker)
	w.redescribe(3, func(d *modelv1.NodeDescription) { d.FeatureLevel = 0 })
	_, err := w.witness("dev03", false)
	w.WantRefusal(err, errdefs.IsUnavailable, "it has not reported its version since it joined", "try again in a moment")
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
		Node: num(3).Bytes(), Description: &modelv1.NodeDescription{Hostname: "dev03", Version: "0.3.0", FeatureLevel: featurelevel.Floor - 1},
	}}})
	_, err = w.witness("dev03", false)
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "it runs version 0.3.0, which the managers do not support", "install the version of the managers")
}

func TestASwarmHasOneWitness(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	w.Node(3, worker)
	w.Node(4, worker)
	_, err := w.witness("dev02", false)
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "dev02 is a manager, which votes already", "ctl node demote dev02")
	_, err = w.updateNode(&controlv1.UpdateNodeRequest{Ref: "dev03", Witness: new(true), Role: manager.Enum()})
	w.WantRefusal(err, errdefs.IsInvalidArgument, "a manager cannot be the witness", "")
	if resp, err := w.witness("dev03", false); err != nil || resp.GetUnchanged() {
		t.Fatalf("first witness = %v, %v", resp, err)
	}
	if resp, err := w.witness("dev03", false); err != nil || !resp.GetUnchanged() {
		t.Errorf("the same witness again = %v, %v; want it unchanged", resp, err)
	}
	_, err = w.witness("dev04", false)
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "dev03 is the witness already; one is enough", "ctl node promote --witness dev04 --replace")
	if _, err := w.witness("dev04", true); err != nil {
		t.Fatal(err)
	}
	if old, now := w.snapshot().Node(num(3)).GetSpec().GetWitness(), w.snapshot().Node(num(4)).GetSpec().GetWitness(); old || !now {
		t.Errorf("after the replacement dev03 is to be the witness: %v, dev04: %v; want only dev04", old, now)
	}
}

func TestADemotionEndsTheWitness(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	w.Node(3, worker)
	if _, err := w.witness("dev03", false); err != nil {
		t.Fatal(err)
	}
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: &modelv1.Member{
		RaftId: 3, Node: num(3).Bytes(), Address: "dev03:2377", Voter: true, Kind: modelv1.MemberKind_MEMBER_KIND_WITNESS,
	}}})
	if resp, err := w.GetNode(w.Ctx(), &controlv1.GetNodeRequest{Ref: "dev03"}); err != nil || !resp.GetNode().GetManager().GetWitness() {
		t.Errorf("node = %v, %v; want the witness", resp, err)
	}
	if resp, err := w.GetCluster(w.Ctx(), nil); err != nil || resp.GetWitness() != "dev03" || len(resp.GetManagerAddresses()) != 2 {
		t.Errorf("cluster = %v, %v; want the witness dev03 and two manager addresses", resp, err)
	}
	_, err := w.RemoveNode(w.Ctx(), &controlv1.RemoveNodeRequest{RequestId: newRequestID(), Ref: "dev03", Force: true})
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "dev03 is the witness", "ctl node demote dev03")
	demote := &controlv1.UpdateNodeRequest{Ref: "dev03", Role: worker.Enum()}
	w.Group.QuorumErr = errors.New("of the 2 voters that would remain, 1 can be reached and 2 are needed for a quorum")
	_, err = w.updateNode(demote)
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "witness dev03 cannot be removed", "restart the other manager")
	w.Group.QuorumErr = nil
	if resp, err := w.updateNode(demote); err != nil || resp.GetUnchanged() || resp.GetNode().GetNode().GetSpec().GetWitness() {
		t.Errorf("demotion = %v, %v; want a worker that is not to be the witness", resp, err)
	}
}

func TestAnEvenNumberOfManagersGetsTheAdviceToAddAWitness(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	for n := byte(2); n <= 5; n++ {
		w.Node(n, worker)
	}
	promote := func(ref string) string {
		resp, err := w.updateNode(&controlv1.UpdateNodeRequest{Ref: ref, Role: manager.Enum()})
		if err != nil {
			t.Fatal(err)
		}
		return strings.Join(resp.GetWarnings(), "\n")
	}
	if got := promote("dev02"); !strings.Contains(got, "two managers tolerates no failure") || !strings.Contains(got, "ctl node promote --witness dev03") {
		t.Errorf("warning for two managers = %q, want the command that adds a witness", got)
	}
	if got := promote("dev03"); got != "" {
		t.Errorf("warning for three managers = %q, want none", got)
	}
	if got := promote("dev04"); !strings.Contains(got, "4 managers tolerate the loss of 1") || !strings.Contains(got, "ctl node promote --witness dev05") {
		t.Errorf("warning for four managers = %q, want the command that adds a witness", got)
	}
}
