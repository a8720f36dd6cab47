package control

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/floating"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const freeAddressHint = "choose a free address in the subnet of the hosts, outside the range of DHCP"

// editedAddresses returns the floating addresses after a request, with their candidates.
func editedAddresses(snap *store.Snapshot, msg *controlv1.UpdateClusterRequest) ([]*modelv1.FloatingAddress, error) {
	old := snap.Cluster().GetFloatingAddresses()
	if len(msg.GetAddAddresses())+len(msg.GetRemoveAddresses()) == 0 {
		return old, nil
	}
	list, err := floatingspec.Edit(old, msg.GetAddAddresses(), msg.GetRemoveAddresses())
	if err != nil {
		return nil, err
	}
	list = floating.Ranked(list, snap.Nodes())
	for _, a := range list {
		if floatingspec.Find(msg.GetAddAddresses(), a.GetAddress()) == nil {
			continue
		}
		if err := checkAddedAddress(snap, a); err != nil {
			return nil, err
		}
	}
	return list, nil
}

func checkAddedAddress(snap *store.Snapshot, a *modelv1.FloatingAddress) error {
	isNew := floatingspec.Find(snap.Cluster().GetFloatingAddresses(), a.GetAddress()) == nil
	if use := useOfAddress(snap, floatingspec.IP(a)); isNew && use != "" {
		return refuseAddress(a, "it is "+use, freeAddressHint)
	}
	if floatingspec.IsAnnounced(a) && len(floating.ReadyCandidates(snap, a)) == 0 {
		return refuseAddress(a, "no node can announce it: "+floating.Obstacles(a, snap.Nodes()), candidateHint(snap, a))
	}
	return nil
}

// candidateHint returns the next step for an address that no node can announce.
func candidateHint(snap *store.Snapshot, a *modelv1.FloatingAddress) string {
	if floating.CanAnnounce(&modelv1.FloatingAddress{Address: a.GetAddress()}, snap.Nodes()) {
		return "change the constraint, or let a ready node in its subnet satisfy it: ctl node update --label-add KEY=VALUE NODE"
	}
	return "it needs a ready node in its subnet; " + unannouncedHint(a)
}

// lastCandidateWarnings names the addresses that lose node x as a candidate, and have no ready one left. changed is the new record
// of the node, or nil if it is removed.
func lastCandidateWarnings(before *store.Snapshot, x id.ID, changed *modelv1.Node) (warnings []string) {
	for _, a := range before.Cluster().GetFloatingAddresses() {
		if !floating.IsEligible(a, before.Node(x)) || floating.IsEligible(a, changed) {
			continue
		}
		others := slices.DeleteFunc(slices.Collect(before.Nodes()), func(n *modelv1.Node) bool { return id.Of(n.GetId()) == x })
		if !floating.CanAnnounce(a, slices.Values(others)) {
			warnings = append(warnings, fmt.Sprintf("no ready candidate is left for the floating address %s, so clients cannot reach it; %q shows why",
				a.GetAddress(), floatingspec.ExplainCommand(a.GetAddress())))
		}
	}
	return warnings
}

// replacedHolders calls no node for a caller whose views of nodes have no floating addresses.
func (s *Server) replacedHolders(ctx context.Context, snap *store.Snapshot) floating.Replaced {
	if snap.IsForTeams() || mayOnlyDiscover(ctx) {
		return nil
	}
	return s.ReplacedHolders(ctx, snap)
}

// useOfAddress describes the use that the state knows for ip, or returns "".
func useOfAddress(snap *store.Snapshot, ip netip.Addr) string {
	for n := range snap.Nodes() {
		if floatingspec.IsOwn(n, ip.String()) || store.ObservedAddressOf(n) == ip.String() {
			return "the address of node " + display.NodeName(n)
		}
		switch p := floatingspec.SubnetOf(n.GetDescription().GetSubnets(), ip); {
		case !p.IsValid(), p.Bits() >= ip.BitLen()-1: // a point-to-point link reserves no address
		case ip == p.Addr():
			return "the network address of " + p.String()
		case ip.Is4() && !p.Contains(ip.Next()):
			return "the broadcast address of " + p.String()
		}
	}
	for n := range snap.Networks() {
		if p := floatingspec.SubnetOf(n.GetSubnets(), ip); p.IsValid() {
			return fmt.Sprintf("in the subnet %s of network %s", p, n.GetSpec().GetName())
		}
	}
	return ""
}

// probeAddresses returns an error unless the addresses that the swarm would begin to announce are free.
func (s *Server) probeAddresses(ctx context.Context, snap *store.Snapshot, msg *controlv1.UpdateClusterRequest) error {
	if slices.ContainsFunc(msg.GetAddAddresses(), floatingspec.IsAnnounced) {
		snap = s.awaitSubnets(ctx)
	}
	list, err := editedAddresses(snap, msg)
	if err != nil {
		return err
	}
	errs := make([]error, len(list))
	var probes sync.WaitGroup
	for i, a := range list {
		if floatingspec.IsAnnounced(a) && !swarmAnswersFor(snap, a.GetAddress()) {
			probes.Go(func() { errs[i] = s.probeAddress(ctx, a, floating.ReadyCandidates(snap, a)) })
		}
	}
	probes.Wait()
	return cmp.Or(errs...)
}

// subnetsTimeout limits awaitSubnets. After it, the address is refused.
const subnetsTimeout = 10 * time.Second

// awaitSubnets returns the state when a node has reported its subnets. The first one does that shortly after "ctl swarm init".
func (s *Server) awaitSubnets(ctx context.Context) *store.Snapshot {
	ctx, stop := context.WithTimeout(ctx, subnetsTimeout)
	defer stop()
	hasSubnets := func(n *modelv1.Node) bool { return len(n.GetDescription().GetSubnets()) > 0 }
	for {
		snap := s.snapshot()
		if slices.ContainsFunc(slices.Collect(snap.Nodes()), hasSubnets) {
			return snap
		}
		if s.cfg.DB.Store().WaitIndex(ctx, snap.Index()+1) != nil {
			return snap
		}
	}
}

// swarmAnswersFor reports whether a probe could find the swarm's own holder, also that of an address that was just removed.
func swarmAnswersFor(snap *store.Snapshot, address string) bool {
	stored := floatingspec.Find(snap.Cluster().GetFloatingAddresses(), address)
	return floatingspec.IsAnnounced(stored) || len(floatingspec.Holders(snap.Nodes(), address)) > 0
}

// probeTimeout limits the probes for an address. A node that takes longer has not answered.
const probeTimeout = 5 * time.Second

// probeAddress asks one or more nodes whether a machine has the address. At least one must answer.
func (s *Server) probeAddress(ctx context.Context, a *modelv1.FloatingAddress, asked []*modelv1.Node) error {
	if s.cfg.CallNode == nil {
		return rpc.Errorf(errdefs.ErrNotImplemented, "this manager cannot ask nodes")
	}
	ctx, stop := context.WithTimeout(ctx, probeTimeout)
	defer stop()
	req := &dispatchv1.ProbeAddressRequest{Address: a.GetAddress()}
	answers, errs := make([]dispatchv1.ProbeAddressResponse, len(asked)), make([]error, len(asked))
	var calls sync.WaitGroup
	for i, n := range asked {
		calls.Go(func() {
			errs[i] = s.cfg.CallNode(ctx, id.Of(n.GetId()), dispatchv1.StreamKind_STREAM_KIND_PROBE_ADDRESS, req, &answers[i])
		})
	}
	calls.Wait()
	for i, n := range asked {
		if owner := answers[i].GetHardwareAddress(); owner != "" {
			return refuseAddress(a, fmt.Sprintf("another machine has it: %s answers node %s", owner, display.NodeName(n)),
				"choose a free address; "+unannouncedHint(a))
		}
	}
	if slices.Contains(errs, nil) {
		return nil
	}
	return refuseAddress(a, fmt.Sprintf("no node can announce it: the probe on %s failed: %v", display.NodeName(asked[0]), errs[0]),
		"ctl explain "+display.NodeRef(asked[0]))
}

func unannouncedHint(a *modelv1.FloatingAddress) string {
	return "if the network routes it to the nodes: ctl swarm update --address-add address=" + a.GetAddress() + ",announce=false"
}

// refuseAddress accepts a reason with text from a node.
func refuseAddress(a *modelv1.FloatingAddress, reason, hint string) error {
	reason = rpc.OneLine(reason, display.MaxText)
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "add floating address %s: %s", a.GetAddress(), reason), hint)
}
