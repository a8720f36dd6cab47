package machine

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/id"
)

// maxListed limits the nodes that the error for an ambiguous name lists. Further ones are left out.
const maxListed = 5

// findNode returns the node that an argument names. The managers would also take a short name for the beginning of an id. The name
// of a removed node would then lead to another host.
func findNode(ref string, nodes []*node) (*node, error) {
	for _, matches := range []func(*node) bool{
		func(n *node) bool { return idOf(n) == ref || ref == "self" && n.GetSelf() },
		func(n *node) bool { return hasName(n, ref) },
		func(n *node) bool { return len(ref) >= id.ShortDigits && strings.HasPrefix(idOf(n), ref) },
		func(n *node) bool { return hasAddress(n, ref) },
	} {
		switch found := slices.DeleteFunc(slices.Clone(nodes), func(n *node) bool { return !matches(n) }); len(found) {
		case 0:
		case 1:
			return found[0], nil
		default:
			return nil, ambiguousError(ref, found)
		}
	}
	return nil, iostreams.WithHint(fmt.Errorf("node %s not found", ref),
		fmt.Sprintf("use its name, its address for ssh or at least %d characters of its id; %s", id.ShortDigits, listHint))
}

func hasName(n *node, name string) bool {
	return name != "" && (hostnameOf(n) == name || n.GetNode().GetSpec().GetName() == name)
}

// namesake returns another node that has the hostname of n as a name, or nil.
func namesake(n *node, nodes []*node) *node {
	if at := slices.IndexFunc(nodes, func(other *node) bool { return hasName(other, hostnameOf(n)) && !sameNode(other, n) }); at >= 0 {
		return nodes[at]
	}
	return nil
}

// hasAddress reports whether "ctl machine add" has reached a node at a destination, as any user.
func hasAddress(n *node, destination string) bool {
	typed, invalid := parseAddress(destination)
	stored, err := parseAddress(labelOf(n, addressLabel))
	return invalid == nil && err == nil && (stored.host == typed.host || labelOf(n, aliasLabel) == typed.host) && (typed.port == 0 || stored.port == typed.port)
}

func ambiguousError(ref string, found []*node) error {
	var listed []string
	for _, n := range found[:min(len(found), maxListed)] {
		text := idOf(n)
		if a, err := parseAddress(labelOf(n, addressLabel)); err == nil {
			text += " (" + a.String() + ")"
		}
		listed = append(listed, text)
	}
	return iostreams.WithHint(fmt.Errorf("node %s is ambiguous (%d matches found)", ref, len(found)), "use the id of one of them: "+strings.Join(listed, ", "))
}

// findHosts returns the hosts of the nodes that refs name, each once, and all accepted nodes.
func (j *job) findHosts(ctx context.Context, refs []string) (hosts []*host, all []*node, err error) {
	nodes, err := j.filterNodes(ctx, nil)
	if err != nil {
		return nil, nil, err
	}
	for _, ref := range refs {
		n, err := findNode(ref, nodes)
		if err != nil {
			return nil, nil, err
		}
		h, err := j.hostOf(ctx, n, nodes)
		if err != nil {
			return nil, nil, err
		}
		if !slices.ContainsFunc(hosts, func(other *host) bool { return sameNode(other.node, n) }) {
			hosts = append(hosts, h)
		}
	}
	all, err = j.listNodes(ctx)
	return hosts, all, err
}
