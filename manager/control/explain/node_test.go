package explain_test

import (
	"testing"

	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/nodefault/nodefaulttest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestExplainNamesEachFaultOfANodeFirst(t *testing.T) {
	t.Parallel()
	for _, row := range nodefault.Rows() {
		t.Run(string(row.Code), func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, 1)
			w.Do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: nodefaulttest.FeatureLevel}}})
			n, f := nodefaulttest.Example(t, row, w.Snapshot().Now())
			w.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: n.GetNode()}})
			if m := n.GetManager(); m != nil {
				w.Group.Unreachable[m.GetRaftId()] = m.GetReachability() == controlv1.ManagerStatus_REACHABILITY_UNREACHABLE
				w.Do(&logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: &modelv1.Member{
					RaftId: m.GetRaftId(), Node: n.GetNode().GetId(), Address: m.GetAddress(), Voter: m.GetVoter(), StateDiffersSince: m.GetStateDiffersSince(),
				}}})
			}
			resp, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: nodefaulttest.Name})
			if got := resp.GetFindings(); err != nil || len(got) == 0 || got[0].GetCause() != f.Sentence() || got[0].GetCommand() != f.Command {
				t.Errorf("%s: got %v, %v; want first %q with %q", row.Code, got, err, f.Sentence(), f.Command)
			}
		})
	}
}
