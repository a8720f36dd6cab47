package foreign

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/nftables"
)

// This file reads the tables of other programs in nftables, which include those of iptables-nft.

// readNftables returns the tables of other programs that see forwarded packets.
func (e Exception) readNftables() ([]*foreignTable, error) {
	forwards := func(c *foreignChain) bool { return c.forwardHook }
	ip, errIP := e.readFamily("ip", unix.NFPROTO_IPV4, forwards)
	ip6, errIP6 := e.readFamily("ip6", unix.NFPROTO_IPV6, forwards)
	inet, errInet := e.readFamily("inet", unix.NFPROTO_INET, forwards)
	if err := errors.Join(errIP, errIP6, errInet); err != nil {
		return nil, fmt.Errorf("read the rules of other firewalls: %w", err)
	}
	return slices.Concat(ip, ip6, inet), nil
}

// readFamily returns the tables of a family that have a wanted chain, except the table of this package.
func (e Exception) readFamily(family string, number uint8, isWanted func(*foreignChain) bool) ([]*foreignTable, error) {
	chains, err := nftables.Ask(number, unix.NFT_MSG_GETCHAIN, unix.NFT_MSG_NEWCHAIN, unix.NLM_F_DUMP)
	if err != nil {
		return nil, err
	}
	var wanted []*foreignTable
	byName := map[string]*foreignTable{}
	for _, a := range chains {
		name := Chain{Family: family, Table: nftables.StringOf(a[unix.NFTA_CHAIN_TABLE]), Name: nftables.StringOf(a[unix.NFTA_CHAIN_NAME])}
		if byName[name.Table] == nil {
			byName[name.Table] = &foreignTable{family: number}
		}
		t := byName[name.Table]
		c := t.addChain(name)
		c.references = int(numberOf(a[unix.NFTA_CHAIN_USE])) // the kernel also counts the chain's own rules, see readRules
		hook := numberOf(attributesOf(a[unix.NFTA_CHAIN_HOOK])[unix.NFTA_HOOK_HOOKNUM])
		c.forwardHook = hook == unix.NF_INET_FORWARD
		c.filtersPrerouting = hook == unix.NF_INET_PRE_ROUTING && nftables.StringOf(a[unix.NFTA_CHAIN_TYPE]) == "filter" // a subchain has no type
		c.policyDrop = (c.forwardHook || c.filtersPrerouting) && numberOf(a[unix.NFTA_CHAIN_POLICY]) == kernelDrop
		if isWanted(c) && name.Table != "skep" && !slices.Contains(wanted, t) {
			wanted = append(wanted, t)
		}
	}
	for _, t := range wanted {
		if err := e.readRules(t); err != nil {
			return nil, err
		}
	}
	return wanted, nil
}

// readRules adds the rules to the chains of a table.
func (e Exception) readRules(t *foreignTable) error {
	rules, err := nftables.Ask(t.family, unix.NFT_MSG_GETRULE, unix.NFT_MSG_NEWRULE, unix.NLM_F_DUMP,
		nl.NewRtAttr(unix.NFTA_RULE_TABLE, nl.ZeroTerminated(t.chains[0].Table)))
	for _, a := range rules {
		c := t.byName[nftables.StringOf(a[unix.NFTA_RULE_CHAIN])]
		if c == nil || len(a[unix.NFTA_RULE_HANDLE]) != 8 {
			continue // the chain is new, and the generation will tell
		}
		r := e.decodeRule(a, t.family)
		r.handle = binary.BigEndian.Uint64(a[unix.NFTA_RULE_HANDLE])
		c.add(r)
		c.references--
	}
	return err
}
