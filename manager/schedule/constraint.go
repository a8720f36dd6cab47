package schedule

import (
	"net/netip"
	"strings"

	"github.com/skep-project/skep/internal/constraint"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Satisfies reports whether the record of a node satisfies c.
func Satisfies(record *modelv1.Node, c constraint.Constraint) bool {
	n := NodeOf(record)
	return satisfies(&n, c)
}

// satisfies reports whether n satisfies c. A missing label counts as the empty
// value, so it satisfies every "!=".
func satisfies(n *Node, c constraint.Constraint) bool {
	if c.Attribute == constraint.NoAttribute {
		return false
	}
	return hasValue(n, c) != c.Negated
}

// isKnown reports whether the managers know the attribute of n. It is not known while the agent of n has not reported it.
func isKnown(n *Node, key constraint.Key) bool {
	switch key.Attribute {
	case constraint.IP:
		return n.Address != "" && !n.AddressObserved
	case constraint.Hostname, constraint.OS, constraint.Architecture, constraint.EngineLabel:
		return valueOf(n, key) != ""
	}
	return true
}

// hasValue reports whether the attribute has the value, without regard to the operator.
func hasValue(n *Node, c constraint.Constraint) bool {
	if c.Attribute == constraint.IP {
		a, err := netip.ParseAddr(n.Address)
		return err == nil && c.Network.Contains(a.Unmap().WithZone(""))
	}
	have, want := valueOf(n, c.Key), c.Value
	if c.Attribute == constraint.Architecture {
		have, want = architecture(have), architecture(want)
	}
	return strings.EqualFold(have, want)
}

// valueOf returns the value of the key on n.
func valueOf(n *Node, key constraint.Key) string {
	switch key.Attribute {
	case constraint.NodeID:
		return n.ID.String()
	case constraint.Hostname:
		return n.Hostname
	case constraint.Role:
		return roleName(n.Role)
	case constraint.OS:
		return n.OS
	case constraint.Architecture:
		return n.Architecture
	case constraint.NodeLabel:
		return n.Labels[key.Label]
	case constraint.EngineLabel:
		return n.EngineLabels[key.Label]
	case constraint.IP:
		return n.Address
	}
	return ""
}

func roleName(r modelv1.Role) string {
	if r == modelv1.Role_ROLE_MANAGER {
		return "manager"
	}
	return "worker"
}

// architecture maps the names of an architecture to Go's name for it.
func architecture(s string) string {
	switch s = strings.ToLower(s); s {
	case "x86_64", "x86-64":
		return "amd64"
	case "aarch64", "arm64/v8":
		return "arm64"
	case "i386", "i686":
		return "386"
	}
	return s
}
