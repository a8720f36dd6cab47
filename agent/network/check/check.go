// Package check explains in sentences why the packets of containers do not arrive, for "ctl network check".
//
// [New] answers what the state alone shows. If [Inspection.NeedsKernel], pass the plan and an [Observation] to
// [Inspection.Compare]. Then call [Inspection.OmitEnded], [Inspection.AskFirewalld], [Inspection.AskInputRules],
// [Inspection.Ping], [Inspection.ProbeHost] and
// [Inspection.Response]. [ProbeNodes] connects to the other nodes as a client.
//
// Package router reads the kernel and corrects the differences.
//
// Invariants:
//   - A check changes nothing. It only sends pings between containers, and begins TCP connections without completing them.
//   - A response names the parts of the way that the check has not examined.
package check

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/agent/network/hostfirewall/firewalld"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// maxFaults limits the faults of one check. The last sentence counts the others.
const maxFaults = 100

// Outdated returns the inspection of a node whose kernel has a newer state than its daemon. It has only this fault.
func Outdated() *Inspection {
	const text = "the daemon has reached no manager since its start and has an older state: until then, containers keep the networks that they have"
	return &Inspection{state: &state.State{}, faults: []fault{{text: text}}}
}

// Unreadable returns the inspection of a node whose daemon cannot read the kernel. failed is the error of the last change, or nil.
func Unreadable(err, failed error) *Inspection {
	unread := fault{text: "the daemon cannot read the network: " + err.Error()}
	return &Inspection{state: &state.State{}, faults: append(updateFaults(failed), unread)}
}

func updateFaults(failed error) []fault {
	if failed == nil {
		return nil
	}
	return []fault{{text: "the daemon cannot update the network: " + failed.Error()}}
}

// An Inspection compares a state with the kernel, for one request.
type Inspection struct {
	down  []uint32 // numbers of the nodes that are down
	state *state.State
	// from is the name of the task that connects to the destination to; empty if the whole node is
	// checked.
	from, to    string
	task        id.ID
	destination destination
	// reason is why they are not connected in the state; the kernel does not matter then.
	reason string
	want   plan.Objects
	have   Observation
	faults []fault
	// firewalld is the result of AskFirewalld.
	firewalld firewalld.Status
	// pinged contains the tasks whose pings had a result: an answer or a fault.
	pinged map[id.ID]bool
	// hostIsComplete is true if no difference from the plan keeps packets from passing the host.
	hostIsComplete bool
	// uncheckedRoutes contains what ProbeHost could not decide.
	uncheckedRoutes []string
}

// New finds out what the state alone answers. attached contains the tasks of this node that have a namespace. It
// returns an error for the user if the request names no task of this node.
func New(s *state.State, attached map[id.ID]bool, req *localv1.CheckNetworkRequest) (*Inspection, error) {
	named := *s
	if names := req.GetNodeNames(); len(names) > 0 {
		named.NodeNames = names
	}
	i := &Inspection{state: &named, down: req.GetDownNodes()}
	if req.GetFrom() != "" {
		if err := i.connect(req.GetFrom(), req.GetTo(), attached); err != nil {
			return nil, err
		}
	}
	return i, nil
}

// NeedsKernel reports whether the answer depends on the kernel, see [Inspection.Compare].
func (i *Inspection) NeedsKernel() bool { return i.reason == "" && i.state.NeedsRouter() }

// Compare finds the differences between the plan and the kernel. silent contains the nodes that do not answer, and failed
// is the error of the last change.
func (i *Inspection) Compare(want plan.Objects, have Observation, silent map[overlay.Number]overlay.Outage, failed error) {
	i.want, i.have = want, have
	if i.destination.ipv6 {
		i.reason = have.withoutIPv6(i.destination)
	}
	i.faults = faultsOf(i.state, want, have, time.Now())
	i.hostIsComplete = !slices.ContainsFunc(i.faults, func(f fault) bool { return f.node == 0 && !f.address.IsValid() })
	i.faults = append(i.faults, silenceFaults(i.state, silent, i.faults, time.Now())...)
	if i.from == "" {
		if reason := have.withoutIPv6(destination{}); reason != "" && len(i.state.IPv6Subnets()) > 0 {
			i.faults = append(i.faults, fault{text: reason, ipv6: true})
		}
		for _, l := range have.Listeners {
			i.faults = append(i.faults, fault{text: l.String(), outside: true})
		}
		i.faults = append(i.faults, bypassFaults(have.Firewalls.Findings)...)
	}
	i.faults = append(i.faults, updateFaults(failed)...)
}

// OmitEnded removes the faults of this node's containers that have ended: their links and routes end with them.
func (i *Inspection) OmitEnded(hasEnded func(task id.ID) bool) {
	for x := range i.want.Containers {
		if !hasEnded(x) {
			continue
		}
		addresses := i.state.Tasks.Get(x).Addresses()
		i.faults = slices.DeleteFunc(i.faults, func(f fault) bool { return slices.Contains(addresses, f.address) })
		if x == i.task {
			i.reason = i.from + " is not running"
		}
	}
}

// connect finds the task from and the destination to in the state.
func (i *Inspection) connect(from, to string, attached map[id.ID]bool) (err error) {
	if i.task, err = findLocal(i.state, from); err != nil {
		return err
	}
	i.from, i.to = taskName(i.state, i.task), to
	i.destination, i.reason = findDestination(i.state, resolveAlias(i.state, i.task, to))
	if a, err := netip.ParseAddr(to); err == nil && plan.BypassesTeamSubnet(i.state, i.state.Tasks.Get(i.task), a) {
		i.destination, i.reason = outsideDestination(i.state, a), ""
	}
	if i.reason == "" {
		i.reason = cmp.Or(limitRefusal(i.state, to), unreachable(i.state, i.task, attached, i.destination))
	}
	return nil
}

// Response returns the result for the user.
func (i *Inspection) Response() *localv1.CheckNetworkResponse {
	if i.from == "" {
		own := slices.DeleteFunc(slices.Clone(i.faults), func(f fault) bool { return slices.Contains(i.down, uint32(f.node)) })
		out := &localv1.CheckNetworkResponse{Links: linksOf(i.state, i.want, i.have), Faults: sentences(own), Unchecked: append(i.uncheckedOfNode(), i.uncheckedRoutes...)}
		if i.state.Self != 0 {
			out.Encryption, out.Port = encryptionOf(i.state, i.have), uint32(i.state.Port)
		}
		return out
	}
	reason := i.reason
	if reason == "" {
		some := false
		if reason, some = firstFault(i.state, i.task, i.destination, i.faults); some {
			reason = "only some of its tasks answer: " + reason
		}
	}
	if reason == "" {
		return &localv1.CheckNetworkResponse{Unchecked: i.uncheckedOfConnection()}
	}
	return &localv1.CheckNetworkResponse{Faults: []string{fmt.Sprintf("%s cannot reach %s: %s", i.from, i.to, reason)}}
}

// findLocal returns the task of this node that ref names.
func findLocal(s *state.State, ref string) (id.ID, error) {
	found := findTasks(s, ref)
	for _, x := range found {
		if s.IsLocal(s.Tasks.Get(x)) {
			return x, nil
		}
	}
	if len(found) > 0 {
		x := found[0]
		return id.ID{}, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s runs on %s", taskName(s, x), s.NodeName(s.Tasks.Get(x).Node)), "run the command there, or on a manager")
	}
	return id.ID{}, rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "this node has no task %.100q with a network", ref),
		`"ctl service ps SERVICE" shows the nodes of the tasks: run the command there, or on a manager`)
}

// encryptionOf returns what encrypts the packets to other nodes.
func encryptionOf(s *state.State, have Observation) localv1.LinkEncryption {
	if !s.Encrypted {
		return localv1.LinkEncryption_LINK_ENCRYPTION_OFF
	}
	return have.Encryption
}

// linksOf describes the way to each other node.
func linksOf(s *state.State, want plan.Objects, have Observation) (links []*localv1.NetworkLink) {
	for _, n := range slices.Sorted(maps.Keys(s.Peers)) {
		traffic := have.Traffic[s.Keys[n]]
		link := &localv1.NetworkLink{
			Node: uint32(n), Address: s.Peers[n].String(), Encryption: encryptionOf(s, have), ReceivedBytes: traffic.Received, SentBytes: traffic.Sent,
		}
		if at := have.Handshakes[s.Keys[n]]; want.Connects(n) && !at.IsZero() {
			link.LastHandshake = at.UnixNano()
		}
		links = append(links, link)
	}
	return links
}

// sentences returns the texts of at most maxFaults faults.
func sentences(faults []fault) (texts []string) {
	for i, f := range faults {
		if i == maxFaults {
			return append(texts, fmt.Sprintf("%d more faults", len(faults)-i))
		}
		texts = append(texts, f.text)
	}
	return texts
}

type none = struct{}
