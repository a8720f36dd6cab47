package control

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/networkspec"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// CreateNetwork creates a network.
func (s *Server) CreateNetwork(ctx context.Context, msg *controlv1.CreateNetworkRequest) (*controlv1.CreateNetworkResponse, error) {
	newID := func(*store.Snapshot) (id.ID, error) { return id.New(), nil }
	a, err := s.change(ctx, msg, newID, func(tx *store.Tx, x id.ID) error { return admitNetwork(tx, x, msg.GetSpec()) })
	if err != nil {
		return nil, err
	}
	snap := s.snapshot()
	warnings := subnetWarnings(snap, snap.Network(a.Object))
	if n := snap.Cluster().GetSpec().GetNetworks(); msg.GetSpec().GetIpv6() && clusterspec.PreventsIPv6(n) {
		warnings = append(warnings, fmt.Sprintf("the containers of network %s get no IPv6 addresses, because the swarm's data path MTU is %d; IPv6 needs at least: ctl swarm update --data-path-mtu %d",
			msg.GetSpec().GetName(), n.GetDataPathMtu(), clusterspec.IPv6DataPathMTU(n)))
	}
	return &controlv1.CreateNetworkResponse{Id: a.Object.Bytes(), Warnings: warnings}, nil
}

// admitNetwork checks and creates the network that a user has asked for.
func admitNetwork(tx *store.Tx, x id.ID, requested *modelv1.NetworkSpec) error {
	spec, subnets, err := networkspec.Complete(withoutEncrypted(tx.Cluster().GetSpec(), requested))
	if err != nil {
		return err
	}
	if value, has := requested.GetOptions()[clusterspec.EncryptedOption]; has {
		keepOption(spec, clusterspec.EncryptedOption, value) // without it, programs that compare options replace the network
	}
	if err := teams.CheckName(tx.Snapshot, "network", spec.GetName()); err != nil {
		return err
	}
	if tx.TeamOf(spec.GetName()) != nil {
		subnets = nil // Admit refuses them, and a conflict would name the network of another team
	}
	if err := createNetwork(tx, &modelv1.Network{Id: x.Bytes(), Spec: proto.CloneOf(spec)}, subnets); err != nil {
		return err
	}
	return teams.Admit(tx, "network", spec.GetName(), spec)
}

func keepOption(spec *modelv1.NetworkSpec, key, value string) {
	if spec.Options == nil {
		spec.Options = map[string]string{}
	}
	spec.Options[key] = value
}

// withoutEncrypted returns spec without Docker's option "encrypted" if the swarm encrypts all networks anyway.
func withoutEncrypted(cluster *modelv1.ClusterSpec, spec *modelv1.NetworkSpec) *modelv1.NetworkSpec {
	off := cluster.GetNetworks().GetEncryption() == modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF
	if off || !clusterspec.AsksForEncryption(spec) {
		return spec
	}
	spec = proto.CloneOf(spec)
	delete(spec.Options, clusterspec.EncryptedOption)
	return spec
}

// createNetwork creates n with the subnets, or with one that no network uses.
func createNetwork(tx *store.Tx, n *modelv1.Network, subnets []netip.Prefix) error {
	name, x := n.GetSpec().GetName(), id.Of(n.GetId())
	settings := tx.Cluster().GetSpec().GetNetworks()
	if err := checkApproved(tx.Cluster().GetSpec(), tx.Cluster().GetFips(), name); err != nil {
		return err
	}
	if _, held := tx.Holder(store.ClaimNetworkName, name); held {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "%s", phrase.NetworkExists(name)), "choose another name")
	}
	newest, count := newestChosen(tx.Whole())
	if count >= maxNetworks {
		return refuseMoreNetworks()
	}
	if len(subnets) == 0 {
		subnet, ok := chooseSubnet(tx.Snapshot, networkspec.PoolsOf(settings), newest)
		if !ok {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "network %s: the address pools of the swarm have no free subnet", name),
				"choose a subnet with --subnet, or remove networks that are not needed: ctl network rm NETWORK")
		}
		subnets = []netip.Prefix{subnet}
	}
	n.Subnets = nil // the transaction can run several times
	for _, p := range subnets {
		n.Subnets = append(n.Subnets, p.String())
		if err := claimSubnet(tx, name, x, p); err != nil {
			return err
		}
	}
	return errors.Join(tx.Claim(store.ClaimNetworkName, name, x), tx.PutNetwork(n))
}

// checkApproved returns an error if the swarm can have no networks because it requires FIPS 140-3 mode.
func checkApproved(cluster *modelv1.ClusterSpec, fips bool, network string) error {
	if fips && cluster.GetNetworks().GetEncryption() != modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "network %s: %s", network, notApproved), encryptionHint)
	}
	return nil
}

func refuseMoreNetworks() error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "the swarm has reached the limit of %d networks", maxNetworks),
		"remove networks that are not needed: ctl network rm NETWORK")
}

const (
	// notApproved is the reason why a swarm in FIPS 140-3 mode has no encrypted networks.
	notApproved = "the swarm requires FIPS 140-3 mode, in which WireGuard cannot encrypt the packets between hosts"
	// encryptionHint is the command with which an operator allows networks without encryption.
	encryptionHint = "if the network of the hosts is protected, turn the encryption off: ctl swarm update --data-path-encryption off"
)

// newestChosen returns the subnet that managers chose last, and the number of networks.
func newestChosen(snap *store.Snapshot) (subnet netip.Prefix, count int) {
	var newest uint64
	for n := range snap.Networks() {
		count++
		if at := n.GetMeta().GetCreatedIndex(); len(n.GetSpec().GetSubnets()) == 0 && at >= newest && len(n.GetSubnets()) > 0 {
			newest, subnet = at, prefixOf(n.GetSubnets()[len(n.GetSubnets())-1])
		}
	}
	return subnet, count
}

// prefixOf parses the subnet of a stored network.
func prefixOf(text string) netip.Prefix {
	p, err := netip.ParsePrefix(text)
	if err != nil {
		return netip.Prefix{}
	}
	return p
}

// chooseSubnet returns the next subnet after the newest one that is free and contains no host. So a subnet is
// used again as late as possible. If it can, it also avoids the networks to which hosts have a route.
func chooseSubnet(snap *store.Snapshot, pools networkspec.Pools, newest netip.Prefix) (netip.Prefix, bool) {
	hosts := make(map[netip.Prefix]bool)
	for a := range hostAddresses(snap) {
		hosts[netip.PrefixFrom(a, networkspec.BlockLength).Masked()] = true
	}
	if !newest.IsValid() {
		newest = beforeFirstSubnet(snap)
	}
	routes := slices.SortedFunc(maps.Keys(hostRoutes(snap)), netip.Prefix.Compare)
	for _, avoided := range [][]netip.Prefix{routes, pools.PartlyUsed(routes), nil} {
		subnet, found := pools.Next(newest, func(subnet netip.Prefix) bool {
			if slices.ContainsFunc(avoided, subnet.Overlaps) {
				return false
			}
			for b := range networkspec.Blocks(subnet) {
				if _, held := snap.Whole().Holder(store.ClaimSubnet, b.String()); held || hosts[b] {
					return false
				}
			}
			return true
		})
		if found {
			return subnet, true
		}
	}
	return netip.Prefix{}, false
}

// beforeFirstSubnet returns the place after which the search for a first subnet begins. In the default pool, the search skips each
// /12 that contains a host, because the other subnets of a cloud network are near its hosts and have no routes of their own. A pool
// that an operator has chosen is used from its beginning.
func beforeFirstSubnet(snap *store.Snapshot) netip.Prefix {
	if len(snap.Cluster().GetSpec().GetNetworks().GetAddressPools()) > 0 {
		return netip.Prefix{}
	}
	const regionLength = 12
	near := make(map[netip.Prefix]bool)
	for a := range hostAddresses(snap) {
		near[netip.PrefixFrom(a, regionLength).Masked()] = true
	}
	regions := networkspec.PoolsOf(&modelv1.NetworkSettings{SubnetLength: regionLength})
	far, found := regions.Next(netip.Prefix{}, func(region netip.Prefix) bool { return !near[region] })
	if !found {
		return netip.Prefix{}
	}
	return netip.PrefixFrom(far.Addr().Prev(), 32)
}

// hostRoutes returns the networks to which nodes have a route, each with the name of such a node.
func hostRoutes(snap *store.Snapshot) map[netip.Prefix]string {
	routes := make(map[netip.Prefix]string)
	for n := range snap.Nodes() {
		for _, text := range n.GetDescription().GetRoutes() {
			if p := prefixOf(text); p.IsValid() && routes[p] == "" {
				routes[p] = display.NodeName(n)
			}
		}
	}
	return routes
}

// hostAddresses iterates over the IPv4 addresses of the nodes, with their names: those that they report, and
// those from which they have connected. Behind NAT, these differ.
func hostAddresses(snap *store.Snapshot) iter.Seq2[netip.Addr, string] {
	return func(yield func(netip.Addr, string) bool) {
		for n := range snap.Nodes() {
			reported, _ := netip.ParseAddr(store.DataAddressOf(n))
			observed, _ := netip.ParseAddrPort(n.GetStatus().GetObservedAddress())
			for _, a := range []netip.Addr{reported, observed.Addr().Unmap()} {
				if a.Is4() && !yield(a, display.NodeName(n)) {
					return
				}
			}
		}
	}
}

// subnetWarnings returns a warning for each subnet with addresses that the hosts need, because containers of
// the network cannot reach the machines there.
func subnetWarnings(snap *store.Snapshot, n *modelv1.Network) (warnings []string) {
	for _, text := range n.GetSubnets() {
		if w := subnetWarning(snap, prefixOf(text)); w != "" {
			warnings = append(warnings, w)
		}
	}
	return warnings
}

func subnetWarning(snap *store.Snapshot, subnet netip.Prefix) string {
	for a, host := range hostAddresses(snap) {
		if subnet.Contains(a) {
			return fmt.Sprintf("subnet %s contains the address %s of host %s: containers in this network cannot reach that host", subnet, a, host)
		}
	}
	routes := hostRoutes(snap)
	for _, r := range slices.SortedFunc(maps.Keys(routes), netip.Prefix.Compare) {
		if subnet.Overlaps(r) {
			return fmt.Sprintf("subnet %s overlaps with %s, to which host %s has a route: containers in this network cannot reach other machines with an address of the subnet",
				subnet, r, routes[r])
		}
	}
	return ""
}

// claimSubnet claims the blocks of a subnet for the network x.
func claimSubnet(tx *store.Tx, name string, x id.ID, subnet netip.Prefix) error {
	for b := range networkspec.Blocks(subnet) {
		owner, held := tx.Holder(store.ClaimSubnet, b.String())
		switch {
		case held && owner == x: // two small subnets of this network
		case held:
			return refuseOverlap(name, subnet, b, tx.Network(owner))
		default:
			if err := tx.Claim(store.ClaimSubnet, b.String(), x); err != nil {
				return err
			}
		}
	}
	return nil
}

// refuseOverlap returns the error for a subnet whose block other uses.
func refuseOverlap(name string, subnet, block netip.Prefix, other *modelv1.Network) error {
	what := fmt.Sprintf("overlaps with network %s (%s)", other.GetSpec().GetName(), strings.Join(other.GetSubnets(), ", "))
	if !slices.ContainsFunc(other.GetSubnets(), func(text string) bool { return prefixOf(text).Overlaps(subnet) }) {
		what = fmt.Sprintf("is in %s, of which network %s uses a part (%s); two networks cannot share such a range", block, other.GetSpec().GetName(), strings.Join(other.GetSubnets(), ", "))
	}
	hint := "choose another subnet, or omit the subnet to get a free one"
	if other.GetRemoving() {
		what, hint = what+", which is being removed", "the subnet is free about a minute after the last task in it has ended"
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "network %s: subnet %s %s", name, subnet, what), hint)
}
