package foreign

import (
	"context"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/nftables"
)

// HasInputRules reports whether another program has a rule or the policy drop at the input hook, in any table of nftables or legacy
// iptables. It also returns true if it cannot read them.
func HasInputRules(ctx context.Context) bool {
	for _, family := range []uint8{unix.NFPROTO_INET, unix.NFPROTO_IPV4, unix.NFPROTO_IPV6} {
		chains, err := nftables.Ask(family, unix.NFT_MSG_GETCHAIN, unix.NFT_MSG_NEWCHAIN, unix.NLM_F_DUMP)
		if err != nil {
			return true
		}
		for _, a := range chains {
			isInput := numberOf(attributesOf(a[unix.NFTA_CHAIN_HOOK])[unix.NFTA_HOOK_HOOKNUM]) == unix.NF_INET_LOCAL_IN
			hasRules := numberOf(a[unix.NFTA_CHAIN_USE]) > 0 // no rule can jump to a chain with a hook, so only its own rules use it
			if isInput && nftables.StringOf(a[unix.NFTA_CHAIN_TABLE]) != "skep" && (hasRules || numberOf(a[unix.NFTA_CHAIN_POLICY]) == kernelDrop) {
				return true
			}
		}
	}
	return slices.ContainsFunc(legacyFirewalls, func(f legacyFirewall) bool { return f.hasInputRules(ctx) })
}

func (f legacyFirewall) hasInputRules(ctx context.Context) bool {
	tables, err := f.tablesInUse()
	if err != nil {
		return true
	}
	filtersInput := func(words []string) bool {
		return len(words) > 2 && words[1] == "INPUT" && (words[0] == "-A" || words[2] == "DROP")
	}
	return slices.ContainsFunc(tables, func(table string) bool {
		listing, err := runLegacy(ctx, "", f.program, "-t", table, "-S")
		return err != nil || slices.ContainsFunc(splitLegacyListing(listing), filtersInput)
	})
}
