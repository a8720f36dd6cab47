package schedule

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/constraint"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestConstraintMatch(t *testing.T) {
	t.Parallel()
	node := &Node{
		ID: id.ID{15: 7}, Hostname: "dev01", Address: "10.1.2.3", Role: modelv1.Role_ROLE_MANAGER,
		Labels: map[string]string{"Zone": "a", "disk": "SSD"}, EngineLabels: map[string]string{"gpu": "yes"},
		OS: "linux", Architecture: "x86_64",
	}
	for _, tt := range []struct {
		constraint string
		match      bool
	}{
		{"node.id==" + node.ID.String(), true},
		{"node.id!=" + node.ID.String(), false},
		{"node.hostname==DEV01", true},
		{" node.hostname == dev01 ", true},
		{"Node.Hostname==dev01", true},
		{"node.hostname==dev0", false},
		{"node.role==manager", true},
		{"node.role!=worker", true},
		{"node.ip==10.1.2.3", true},
		{"node.ip==10.1.0.0/16", true},
		{"node.ip!=10.1.0.0/16", false},
		{"node.ip==fd00::/8", false},
		{"node.platform.os==linux", true},
		{"node.platform.arch==amd64", true},
		{"node.platform.arch==aarch64", false},
		{"node.labels.Zone==a", true},
		{"NODE.LABELS.Zone==A", true},
		{"node.labels.zone==a", false}, // the name of a label is case-sensitive
		{"node.labels.disk==ssd", true},
		{"node.labels.none==a", false},
		{"node.labels.none!=a", true},
		{"engine.labels.gpu==yes", true},
	} {
		c, err := constraint.Parse(tt.constraint)
		if err != nil {
			t.Errorf("ParseConstraint(%q): %v", tt.constraint, err)
			continue
		}
		if got := satisfies(node, c); got != tt.match {
			t.Errorf("%q matches: %t, want %t", tt.constraint, got, tt.match)
		}
		if c.String() != tt.constraint {
			t.Errorf("String of %q is %q", tt.constraint, c)
		}
	}
	if satisfies(node, constraint.Constraint{}) {
		t.Error("the zero constraint matches a node, want no match")
	}
}

// FuzzParseConstraint checks that the parser does not panic, that an error names the
// constraint, and that String returns text that parses to the same constraint.
func FuzzParseConstraint(f *testing.F) {
	for _, s := range []string{"node.role==manager", "node.labels.zone!=a", "node.ip==10.0.0.0/8", "engine.labels.x == y",
		"==", "!=", "node.ip==::ffff:1.2.3.4", "node.ip==fe80::1%eth0", "a!==b", "node.labels.a!=b==c"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		c, err := constraint.Parse(s)
		if err != nil {
			if !strings.HasPrefix(err.Error(), "constraint ") {
				t.Errorf("error for %q does not begin with constraint: %v", s, err)
			}
			return
		}
		n := &Node{Hostname: s, Address: "10.0.0.1", Labels: map[string]string{c.Label: c.Value}}
		same, err := constraint.Parse(c.String())
		if err != nil || same != c || satisfies(n, same) != satisfies(n, c) {
			t.Errorf("ParseConstraint(%q) of its own String = %+v, %v; want %+v", s, same, err, c)
		}
		if c.Attribute == constraint.NodeLabel && satisfies(n, c) == c.Negated {
			t.Errorf("%q does not match a node with this label", s)
		}
	})
}

// TestAValueThatTheNodeHasNotReportedEvictsNoTask also holds for agents that report the node before they know it.
func TestAValueThatTheNodeHasNotReportedEvictsNoTask(t *testing.T) {
	t.Parallel()
	known := Node{
		ID: id.ID{15: 7}, Hostname: "dev01", Address: "10.1.2.3", Role: modelv1.Role_ROLE_WORKER,
		Labels: map[string]string{"zone": "a"}, EngineLabels: map[string]string{"gpu": "yes"}, OS: "linux", Architecture: "amd64",
	}
	silent := Node{ID: known.ID, Role: known.Role}
	for _, tt := range []struct {
		constraint string
		reported   bool // by the node; the managers always know the others
	}{
		{"node.hostname==dev02", true},
		{"node.ip==10.2.0.0/16", true},
		{"node.platform.os==windows", true},
		{"node.platform.arch==arm64", true},
		{"engine.labels.gpu==no", true},
		{"node.labels.zone==b", false},
		{"node.role==manager", false},
		{"node.id==0", false},
	} {
		c, err := constraint.Parse(tt.constraint)
		if err != nil {
			t.Fatal(err)
		}
		g := &Group{Constraints: []constraint.Constraint{c}}
		if got := g.EvictingConstraint(&known); got != tt.constraint {
			t.Errorf("%s: a node with another value keeps the task", tt.constraint)
		}
		if evicts := g.EvictingConstraint(&silent) != ""; evicts == tt.reported {
			t.Errorf("%s: a node without a value evicts the task: %v, want %v", tt.constraint, evicts, !tt.reported)
		}
		if g.ViolatedConstraint(&silent) == "" {
			t.Errorf("%s: a node without a value gets new tasks", tt.constraint)
		}
	}
}

// TestANodeWithoutAnAddressOfItsOwnHasThatOfItsSession: only some nodes are started with --advertise-addr. Another manager can see
// another address, so a new session stops no task.
func TestANodeWithoutAnAddressOfItsOwnHasThatOfItsSession(t *testing.T) {
	t.Parallel()
	for observed, want := range map[string]string{"10.1.2.3:41000": "10.1.2.3", "[fd00::1]:41000": "fd00::1", "": ""} {
		n := NodeOf(&modelv1.Node{Id: id.New().Bytes(), Status: &modelv1.NodeStatus{ObservedAddress: observed}})
		if n.Address != want {
			t.Errorf("session from %q: address %q, want %q", observed, n.Address, want)
		}
		c, err := constraint.Parse("node.ip==10.9.9.9")
		if err != nil {
			t.Fatal(err)
		}
		if g := (&Group{Constraints: []constraint.Constraint{c}}); g.EvictingConstraint(&n) != "" || g.ViolatedConstraint(&n) == "" {
			t.Errorf("session from %q: the node loses its tasks or gets new ones, want neither", observed)
		}
	}
}
