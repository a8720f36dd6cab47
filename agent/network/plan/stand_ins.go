package plan

import (
	_ "embed" // for the rules
	"fmt"
	"hash/crc32"
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/containerip"
)

// A host with several uplinks or a VPN has routing rules such as "from 192.0.2.11 lookup 100". These rules miss the answers of
// published ports, because the host routes an answer while its source is still the router's address. So each address that such
// rules select gets a stand-in, and each rule a copy for that stand-in. The packets of a connection to the address have the
// stand-in in place of the router's address, but only while the host routes them. Decision 91 compares this with packet marks.

// StandInRange contains the stand-ins. Those for IPv6 follow from them. If a host needs more, the addresses that are left over get
// none, and "ctl network check" reports them.
var StandInRange = netip.MustParsePrefix("169.254.77.64/26")

var (
	//go:embed stand_ins.nft
	standInRules string
	//go:embed router_stand_ins.nft
	routerStandInRules string

	standInIPv6Rules, routerStandInIPv6Rules = rulesToIPv6(standInRules), rulesToIPv6(routerStandInRules)
)

// rulesToIPv6 returns the IPv6 form of rules that have no other addresses than those of the link to the router.
func rulesToIPv6(rules string) string {
	router, routerIPv6 := RouterAddress.Addr().String(), containerip.ToIPv6(RouterAddress.Addr()).String()
	return strings.NewReplacer("ipv4_addr", "ipv6_addr", "ip s", "ip6 s", "ip d", "ip6 d",
		StandInRange.String(), containerip.ToIPv6Prefix(StandInRange).String(),
		Aliases.String(), containerip.ToIPv6Prefix(Aliases).String(),
		router+":", "["+routerIPv6+"]:", router, routerIPv6,
	).Replace(rules)
}

// A SourceRule is a routing rule of the host that selects packets by their source address.
type SourceRule struct {
	Priority uint32
	Source   netip.Prefix
	// Rest contains the other selectors and the action, in the kernel's encoding.
	Rest string
}

// IsCopy reports whether the rule is for a stand-in.
func (r SourceRule) IsCopy() bool {
	return r.Source.IsSingleIP() && StandInRange.Contains(containerip.ToIPv4(r.Source.Addr()))
}

// StandIns maps addresses of the host to their stand-ins.
type StandIns map[netip.Addr]netip.Addr

// SourceOf returns the source with which the host routes the answers of published ports at an address.
func (s StandIns) SourceOf(address netip.Addr) netip.Addr {
	if standIn, has := s[address]; has {
		return standIn
	}
	return inFamilyOf(address, RouterAddress.Addr())
}

// ChooseStandIns returns a stand-in for each address that one of the rules selects, and the copies of the rules. The copies
// for one stand-in have the order of the rules. Addresses with equal copies share a stand-in. A stand-in rarely depends on the
// rules for other addresses, because the routing rules and the tables of the host do not change at the same moment.
func ChooseStandIns(rules []SourceRule, addresses []netip.Addr) (standIns StandIns, copies []SourceRule) {
	standIns = StandIns{}
	users := map[netip.Addr][]SourceRule{} // stand-in → the rules for which it stands, without their source
	for _, address := range slices.SortedFunc(slices.Values(addresses), netip.Addr.Compare) {
		selecting := rulesThatSelect(address, rules)
		if len(selecting) == 0 {
			continue
		}
		standIn, found := findStandIn(address, selecting, users)
		if !found {
			continue
		}
		standIns[address] = standIn
		if users[standIn] != nil {
			continue
		}
		users[standIn] = selecting
		for _, r := range selecting {
			r.Source = singleIP(standIn)
			copies = append(copies, r)
		}
	}
	return standIns, copies
}

// rulesThatSelect returns the rules whose source contains an address, without their source and without duplicates.
func rulesThatSelect(address netip.Addr, rules []SourceRule) (selecting []SourceRule) {
	for _, r := range rules {
		withoutSource := SourceRule{Priority: r.Priority, Rest: r.Rest}
		if r.Source.Contains(address) && !slices.Contains(selecting, withoutSource) {
			selecting = append(selecting, withoutSource)
		}
	}
	return selecting
}

// findStandIn returns the stand-in that has the given rules in users, or else a free one.
func findStandIn(address netip.Addr, rules []SourceRule, users map[netip.Addr][]SourceRule) (standIn netip.Addr, found bool) {
	size := uint32(1) << (32 - StandInRange.Bits())
	start := crc32.ChecksumIEEE(fmt.Append(nil, rules))
	for i := range size {
		bytes := StandInRange.Addr().As4()
		bytes[3] += byte((start + i) % size)
		standIn = inFamilyOf(address, netip.AddrFrom4(bytes))
		if other := users[standIn]; other == nil || slices.Equal(other, rules) {
			return standIn, true
		}
	}
	return netip.Addr{}, false
}

// SampleStandInTable returns a table with the rules for stand-ins. It shows whether a kernel accepts them.
func SampleStandInTable() Ruleset { return newRuleset(standInRules) }

// addStandIns adds the rules and elements for the stand-ins. A host without any does not get its rules, which see each packet.
func (p *Plans) addStandIns(standIns StandIns) {
	p.IPv4.Router.Rules += routerStandInRules
	p.IPv6.Router.Rules += routerStandInIPv6Rules
	p.IPv4.Host.addStandIns(standInRules, standIns, netip.Addr.Is4)
	if p.IPv6.Host.Rules != "" {
		p.IPv6.Host.addStandIns(standInIPv6Rules, standIns, netip.Addr.Is6)
	}
}

func (r *Ruleset) addStandIns(rules string, standIns StandIns, inFamily func(netip.Addr) bool) {
	needed := false
	for address, standIn := range standIns {
		if inFamily(address) {
			r.Elements[Element{"stand_ins", address.String()}], needed = standIn.String(), true
		}
	}
	if needed {
		r.Rules += rules
	}
}
