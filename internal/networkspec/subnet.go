package networkspec

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/faults"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// These are the limits of subnets and of the pools from which managers choose them, as prefix lengths, and of the
// UDP port and the size of the packets between hosts.
const (
	MinSubnetLength = 16
	maxSubnetLength = 29
	// BlockLength is the length of the ranges that networks claim. Two networks never share
	// such a range, also if their subnets are smaller.
	BlockLength = 24

	DefaultSubnetLength = 24
	minDataPathPort     = 1024
	maxDataPathPort     = 49151
	// MinDataPathMTU is the smallest MTU of a link with IPv6, so every path between hosts can have it.
	MinDataPathMTU = 1280
	maxDataPathMTU = 65535
)

// unusable lists the ranges that no subnet may overlap, because hosts or the data path need
// their addresses.
var unusable = []struct {
	prefix netip.Prefix
	use    string
}{
	{netip.MustParsePrefix("0.0.0.0/8"), "this host"},
	{netip.MustParsePrefix("127.0.0.0/8"), "loopback"},
	{netip.MustParsePrefix("169.254.0.0/16"), "link-local addresses"},
	{netip.MustParsePrefix("198.18.0.0/15"), "the packets between hosts"},
	{netip.MustParsePrefix("224.0.0.0/3"), "multicast and reserved addresses"},
}

// ParseSubnet parses a subnet such as "10.1.0.0/24". It clears the host bits, so "10.1.0.7/24"
// gives the same subnet.
func ParseSubnet(text string) (netip.Prefix, error) {
	p, err := parseRange(text)
	if err == nil && (p.Bits() < MinSubnetLength || p.Bits() > maxSubnetLength) {
		err = fmt.Errorf("want a length from /%d to /%d", MinSubnetLength, maxSubnetLength)
	}
	return p, err
}

// ParsePool parses a range from which managers choose subnets, such as "10.0.0.0/8".
func ParsePool(text string) (netip.Prefix, error) {
	p, err := parseRange(text)
	if err == nil && p.Bits() > maxSubnetLength {
		err = fmt.Errorf("want a length of at most /%d", maxSubnetLength)
	}
	return p, err
}

// parseRange parses an IPv4 range that containers can use.
func parseRange(text string) (netip.Prefix, error) {
	p, err := netip.ParsePrefix(strings.TrimSpace(text))
	switch {
	case err != nil:
		return netip.Prefix{}, fmt.Errorf("want an address and a length, such as 10.1.0.0/24")
	case !p.Addr().Is4():
		return netip.Prefix{}, fmt.Errorf("want IPv4 addresses, from which the IPv6 ones follow: network create --ipv6")
	}
	p = p.Masked()
	for _, u := range unusable {
		if p.Overlaps(u.prefix) {
			return netip.Prefix{}, fmt.Errorf("%s is for %s", u.prefix, u.use)
		}
	}
	return p, nil
}

// CheckSettings returns an error that names all invalid network settings of a cluster.
func CheckSettings(s *modelv1.NetworkSettings) error {
	var f faults.List
	ValidateSettings(&f, s)
	return f.Err("swarm")
}

// ValidateSettings adds the faults of CheckSettings to f.
func ValidateSettings(f *faults.List, s *modelv1.NetworkSettings) {
	_, known := modelv1.DataPathEncryption_name[int32(s.GetEncryption())]
	f.Check(known, "data path encryption: want on or off")
	_, known = modelv1.DefaultNetwork_name[int32(s.GetDefaultNetwork())]
	f.Check(known, "default network: want isolated or host")
	port := s.GetDataPathPort()
	f.Check(port == 0 || port >= minDataPathPort && port <= maxDataPathPort, "data path port %d: want %d to %d", port, minDataPathPort, maxDataPathPort)
	mtu := s.GetDataPathMtu()
	f.Check(mtu == 0 || mtu >= MinDataPathMTU && mtu <= maxDataPathMTU, "data path MTU %d: want %d to %d", mtu, MinDataPathMTU, maxDataPathMTU)
	length := int(cmp.Or(s.GetSubnetLength(), DefaultSubnetLength))
	f.Check(length >= MinSubnetLength && length <= maxSubnetLength, "subnet length %d: want %d to %d", length, MinSubnetLength, maxSubnetLength)
	var pools []netip.Prefix
	for _, text := range s.GetAddressPools() {
		p, err := ParsePool(text)
		f.AddError(fmt.Sprintf("address pool %q", text), err)
		if err != nil {
			continue
		}
		f.Check(p.Bits() <= length, "address pool %s: smaller than a subnet of length /%d", p, length)
		for _, other := range pools {
			f.Check(!p.Overlaps(other), "address pools %s and %s overlap", other, p)
		}
		pools = append(pools, p)
	}
}

// Pools are the ranges from which managers choose the subnets of networks.
type Pools struct {
	ranges []netip.Prefix
	// Length is the prefix length of the subnets. It is at least that of each range.
	Length int
}

// PoolsOf returns the pools of a cluster. It ignores ranges that CheckSettings refuses.
func PoolsOf(s *modelv1.NetworkSettings) Pools {
	pools := Pools{Length: int(cmp.Or(s.GetSubnetLength(), DefaultSubnetLength))}
	for _, text := range clusterspec.AddressPools(s) {
		if p, err := ParsePool(text); err == nil && p.Bits() <= pools.Length {
			pools.ranges = append(pools.ranges, p)
		}
	}
	return pools
}

// Next returns the first subnet after the given one that is free. After the last subnet it
// continues with the first one. The zero Prefix, and one that is in no pool, stand before the
// first subnet.
func (p Pools) Next(after netip.Prefix, free func(netip.Prefix) bool) (netip.Prefix, bool) {
	var candidates, start int
	for _, r := range p.ranges {
		if after.IsValid() && r.Contains(after.Addr()) {
			start = candidates + int(number(after.Addr())-number(r.Addr()))>>(32-p.step()) + 1
		}
		candidates += p.count(r)
	}
	for i := range candidates {
		if s := p.at((start + i) % candidates); free(s) {
			return s, true
		}
	}
	return netip.Prefix{}, false
}

// PartlyUsed returns the routes without those to a whole pool. Such a route does not show which part of the pool
// is in use.
func (p Pools) PartlyUsed(routes []netip.Prefix) []netip.Prefix {
	return slices.DeleteFunc(slices.Clone(routes), func(route netip.Prefix) bool {
		return slices.ContainsFunc(p.ranges, func(pool netip.Prefix) bool { return route.Bits() <= pool.Bits() && route.Overlaps(pool) })
	})
}

// step returns the length of the ranges of which each gives one subnet. A subnet smaller than
// a block is the only one in its block.
func (p Pools) step() int { return min(p.Length, BlockLength) }

// count returns the number of subnets in a pool.
func (p Pools) count(pool netip.Prefix) int { return 1 << max(0, p.step()-pool.Bits()) }

// at returns the subnet with the number i, counted through all pools.
func (p Pools) at(i int) netip.Prefix {
	for _, r := range p.ranges {
		if n := p.count(r); i >= n {
			i -= n
			continue
		}
		return netip.PrefixFrom(address(number(r.Addr())+uint32(i)<<(32-p.step())), p.Length) //nolint:gosec // i is less than count, at most 1<<24
	}
	return netip.Prefix{}
}

// Blocks iterates over the blocks that a subnet covers, or the one in which it is.
func Blocks(subnet netip.Prefix) iter.Seq[netip.Prefix] {
	return func(yield func(netip.Prefix) bool) {
		first := netip.PrefixFrom(subnet.Addr(), min(BlockLength, subnet.Bits())).Masked()
		for i := range uint32(1) << (BlockLength - first.Bits()) {
			if !yield(netip.PrefixFrom(address(number(first.Addr())+i<<(32-BlockLength)), BlockLength)) {
				return
			}
		}
	}
}

// number and address convert between an IPv4 address and its number.
func number(a netip.Addr) uint32 { return binary.BigEndian.Uint32(a.AsSlice()) }

func address(n uint32) netip.Addr {
	return netip.AddrFrom4([4]byte(binary.BigEndian.AppendUint32(nil, n)))
}

// overlapping returns the first two ranges in all that overlap.
func overlapping(all []netip.Prefix) (a, b netip.Prefix, found bool) {
	for i, a := range all {
		if j := slices.IndexFunc(all[i+1:], a.Overlaps); j >= 0 {
			return a, all[i+1+j], true
		}
	}
	return a, b, false
}

// sharedSubnetLength is the prefix length of the subnet of the isolated network. Many services
// share it, so it begins with 4,093 addresses. In a small pool it has as many as other networks.
const sharedSubnetLength = 20

// Shared returns the pools for a network that many services share.
func (p Pools) Shared() Pools { return p.Larger(min(p.Length, sharedSubnetLength)) }

// Larger returns the pools for subnets of another length. They leave out each pool of which such a
// subnet would take more than a sixteenth. A subnet that is smaller than a block takes all of it anyway.
func (p Pools) Larger(length int) Pools {
	larger := Pools{Length: length}
	for _, r := range p.ranges {
		if r.Bits()+4 <= length || length >= BlockLength && r.Bits() <= length {
			larger.ranges = append(larger.ranges, r)
		}
	}
	return larger
}
