package cli_test

import (
	"encoding/json"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/nodefault/nodefaulttest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// putNode stores an example of package nodefaulttest.
func putNode(s *clitest.Swarm, v *controlv1.NodeView) {
	s.Helper()
	s.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: v.GetNode()}})
	m := v.GetManager()
	if m == nil {
		return
	}
	s.Do(&logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: &modelv1.Member{RaftId: m.GetRaftId(), Node: v.GetNode().GetId(), Address: m.GetAddress(), Voter: true,
		StateDiffersSince: m.GetStateDiffersSince(), FeatureLevel: nodefaulttest.FeatureLevel}}})
	s.Group.Unreachable[m.GetRaftId()] = m.GetReachability() == controlv1.ManagerStatus_REACHABILITY_UNREACHABLE
}

func TestNodeLsAndInspectShowEachFault(t *testing.T) {
	t.Parallel()
	// These faults have their released words in the table.
	words := map[nodefault.Code]string{
		nodefault.Down: "Down", nodefault.NoContact: "Unknown", nodefault.NeverConnected: "Unknown", nodefault.ManagerUnreachable: "Unreachable", nodefault.UnknownCondition: "(99)",
	}
	for _, row := range nodefault.Rows() {
		n, _ := nodefaulttest.Example(t, row, clitest.Epoch)
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			putNode(s, n)
			want := row.Name
			if word, ok := words[row.Code]; ok {
				want = word
			}
			check(t, s.RunLine("node ls"), 0, want)
			if row.IsCondition() {
				want = nodefault.Conditions(n.GetNode())[0].Type
			}
			check(t, s.RunArgs("node", "inspect", "--pretty", nodefaulttest.Name), 0, want)
			check(t, s.RunLine("node ls --format {{.Hostname}}={{.Faults}}."), 0, nodefaulttest.Name+"="+string(row.Code)+".")
			check(t, s.RunArgs("node", "inspect", nodefaulttest.Name), 0, `"Code": "`+string(row.Code)+`"`)
		})
	}
}

func TestAFaultThatIsNoConditionLeavesTheReleasedColumnsAlone(t *testing.T) {
	t.Parallel()
	n := nodefaulttest.Healthy(clitest.Epoch)
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		putNode(s, n)
		if r := s.RunLine("node ls"); strings.Contains(r.Out, "FAULTS") {
			t.Errorf("a healthy swarm: got\n%swant no column for faults", r.Out)
		}
		older := proto.CloneOf(n.GetNode().GetDescription())
		older.FeatureLevel = featurelevel.Floor
		s.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: n.GetNode().GetId(), Status: n.GetNode().GetStatus(), Description: older}}})
		check(t, s.RunLine("node ls"), 0, "faulty     Ready     Active                          v1.0.0           older version\n")
		check(t, s.RunLine("node ls --format {{.Hostname}}:{{.Status}}:{{.Conditions}}."), 0, "faulty:Ready:.")
	})
}

func TestThePartOfANodeThatTeamsSeeHasNoFaults(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		s.Ctl("team create shop")
		if r := clientOf(s, "--team shop=viewer").Run("--context ann node ls"); r.Code != 0 || !strings.Contains(r.Out, "dev02") || strings.Contains(r.Out, "FAULTS") {
			t.Errorf("want nodes and no column for faults, got %v", r)
		}
	})
}

func TestExplainWithoutAnObjectNamesEachFaultAndItsCommand(t *testing.T) {
	t.Parallel()
	for _, row := range nodefault.Rows() {
		if row.Code == nodefault.NeverConnected { // every node begins like this, and the list of nodes shows it as joining
			continue
		}
		n, f := nodefaulttest.Example(t, row, clitest.Epoch)
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			putNode(s, n)
			var got struct {
				Findings []struct{ Cause, Command string }
				Summary  [2]string
			}
			r := s.RunLine("explain --format json")
			if err := json.Unmarshal([]byte(r.Out), &got); err != nil || len(got.Findings) != 1 || got.Findings[0].Cause != f.Sentence() || got.Findings[0].Command != f.Command {
				t.Errorf("%s: got %+v, want the finding %q with %q", row.Code, r, f.Sentence(), f.Command)
			}
			if first := got.Summary[0]; (row.Contact || row.Severity == nodefault.Critical) != strings.HasPrefix(first, nodefaulttest.Name) {
				t.Errorf("%s: got the first line %q, want the node there only if it is lost or its fault is critical", row.Code, first)
			}
			if text := s.RunLine("explain").Out; !row.Contact && (!strings.Contains(text, f.Sentence()) || !strings.Contains(text, f.Command)) {
				t.Errorf("%s: got\n%swant %q and %q", row.Code, text, f.Sentence(), f.Command)
			}
		})
	}
}
