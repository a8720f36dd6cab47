package cli_test

import (
	"encoding/json"
	"strings"
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/nodefault/nodefaulttest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// swarmWith returns a healthy swarm with one more node.
func swarmWith(n *controlv1.NodeView) *clitest.Swarm {
	s := clitest.ThreeManagers()
	for _, other := range s.Nodes {
		other.Node.Description.FeatureLevel = nodefaulttest.FeatureLevel
	}
	s.Nodes, s.Services, s.Tasks = append(s.Nodes, n), nil, nil
	s.Cluster.Cluster.FeatureLevel, s.Explanation = nodefaulttest.FeatureLevel, &controlv1.ExplainResponse{}
	return s
}

func TestNodeLsAndInspectShowEachFault(t *testing.T) {
	t.Parallel()
	// These faults have their released words in the table.
	words := map[nodefault.Code]string{
		nodefault.Down: "Down", nodefault.NoContact: "Unknown", nodefault.NeverConnected: "Unknown", nodefault.ManagerUnreachable: "Unreachable", nodefault.UnknownCondition: "(99)",
	}
	for _, row := range nodefault.Rows() {
		n, _ := nodefaulttest.Example(t, row, clitest.Epoch)
		s, want := swarmWith(n), row.Name
		if word, ok := words[row.Code]; ok {
			want = word
		}
		check(t, clitest.Run(t, s, "node", "ls"), 0, want)
		if row.IsCondition() {
			want = nodefault.Conditions(n.GetNode())[0].Type
		}
		check(t, clitest.Run(t, s, "node", "inspect", "--pretty", nodefaulttest.Name), 0, want)
		check(t, clitest.Run(t, s, "node", "ls", "--format", "{{.Hostname}}={{.Faults}}."), 0, nodefaulttest.Name+"="+string(row.Code)+".")
		check(t, clitest.Run(t, s, "node", "inspect", nodefaulttest.Name), 0, `"Code": "`+string(row.Code)+`"`)
	}
}

func TestAFaultThatIsNoConditionLeavesTheReleasedColumnsAlone(t *testing.T) {
	t.Parallel()
	n := nodefaulttest.Healthy(clitest.Epoch)
	s := swarmWith(n)
	if r := clitest.Run(t, s, "node", "ls"); strings.Contains(r.Out, "FAULTS") {
		t.Errorf("a healthy swarm: got\n%swant no column for faults", r.Out)
	}
	n.Node.Description.FeatureLevel = 1
	check(t, clitest.Run(t, s, "node", "ls"), 0, "faulty     Ready     Active                          v1.0.0           older version\n")
	check(t, clitest.Run(t, s, "node", "ls", "--format", "{{.Hostname}}:{{.Status}}:{{.Conditions}}."), 0, "faulty:Ready:.")
}

func TestThePartOfANodeThatTeamsSeeHasNoFaults(t *testing.T) {
	t.Parallel()
	s := swarmWith(nodefaulttest.Healthy(clitest.Epoch))
	for _, n := range s.Nodes {
		n.Node.Current, n.Node.EnrolmentKey, n.Node.Description.FeatureLevel, n.Node.Spec.Role = nil, nil, 0, modelv1.Role_ROLE_MANAGER
	}
	if r := clitest.Run(t, s, "node", "ls"); r.Code != 0 || strings.Contains(r.Out, "FAULTS") {
		t.Errorf("got %+v, want no column for faults", r)
	}
}

func TestExplainWithoutAnObjectNamesEachFaultAndItsCommand(t *testing.T) {
	t.Parallel()
	for _, row := range nodefault.Rows() {
		if row.Code == nodefault.NeverConnected { // every node begins like this, and the list of nodes shows it as joining
			continue
		}
		n, f := nodefaulttest.Example(t, row, clitest.Epoch)
		var got struct {
			Findings []struct{ Cause, Command string }
			Summary  [2]string
		}
		r := clitest.Run(t, swarmWith(n), "explain", "--format", "json")
		if err := json.Unmarshal([]byte(r.Out), &got); err != nil || len(got.Findings) != 1 || got.Findings[0].Cause != f.Sentence() || got.Findings[0].Command != f.Command {
			t.Errorf("%s: got %+v, want the finding %q with %q", row.Code, r, f.Sentence(), f.Command)
		}
		if first := got.Summary[0]; (row.Contact || row.Severity == nodefault.Critical) != strings.HasPrefix(first, nodefaulttest.Name) {
			t.Errorf("%s: got the first line %q, want the node there only if it is lost or its fault is critical", row.Code, first)
		}
		if text := clitest.Run(t, swarmWith(n), "explain").Out; !row.Contact && (!strings.Contains(text, f.Sentence()) || !strings.Contains(text, f.Command)) {
			t.Errorf("%s: got\n%swant %q and %q", row.Code, text, f.Sentence(), f.Command)
		}
	}
}
