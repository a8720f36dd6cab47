package foreign

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/nftables"
)

// This file recognizes the rules of firewalld. An [Exception] does not add rules to its tables: package firewalld configures that
// program instead.

const (
	// firewalldTable is the table of firewalld. Its temporary tables, such as that for a reload, begin with this name and "_".
	firewalldTable = "firewalld"
	// firewalldIptablesChain is a chain that firewalld has if it uses iptables.
	firewalldIptablesChain = "FORWARD_direct"
	// firewalldStrictChain decides about translated connections if firewalld has StrictForwardPorts=yes.
	firewalldStrictChain = "filter_FORWARD_dnat"
)

func isFirewalldTable(name string) bool {
	return name == firewalldTable || strings.HasPrefix(name, firewalldTable+"_")
}

// Firewalld describes the rules of firewalld in the kernel.
type Firewalld struct {
	// HasTable is true if firewalld has loaded its table of nftables.
	HasTable bool
	// HasIptablesChains is true if iptables has chains of firewalld. They can also come from a saved rule set.
	HasIptablesChains bool
	// IsStrict is true if firewalld rejects the connections to published ports.
	IsStrict bool
}

// ReadFirewalld looks for the rules of firewalld in the namespace of the calling thread.
func ReadFirewalld(ctx context.Context) (Firewalld, error) {
	var errs []error
	hasChain := func(family uint8, table, chain string) bool {
		_, err := nftables.Ask(family, unix.NFT_MSG_GETCHAIN, unix.NFT_MSG_NEWCHAIN, 0,
			nftables.TextAttribute(unix.NFTA_CHAIN_TABLE, table), nftables.TextAttribute(unix.NFTA_CHAIN_NAME, chain))
		if !errors.Is(err, unix.ENOENT) {
			errs = append(errs, err)
		}
		return err == nil
	}
	f := Firewalld{
		HasTable:          hasChain(unix.NFPROTO_INET, firewalldTable, "filter_FORWARD"),
		HasIptablesChains: hasChain(unix.NFPROTO_IPV4, "filter", firewalldIptablesChain),
		IsStrict:          hasChain(unix.NFPROTO_INET, firewalldTable, firewalldStrictChain),
	}
	if !f.HasTable && !f.HasIptablesChains {
		legacy, _ := legacyFirewalls[0].read(ctx, Exception{}) // AcceptLegacy reports errors
		f.HasIptablesChains = legacy != nil && legacy.byName[firewalldIptablesChain] != nil
	}
	if err := errors.Join(errs...); err != nil {
		return Firewalld{}, fmt.Errorf("look for the rules of firewalld: %w", err)
	}
	return f, nil
}

func (t *foreignTable) belongsToFirewalld() bool { return isFirewalldTable(t.chains[0].Table) }

// A Version changes when a program changes a rule of nftables, or adds or deletes one of legacy iptables.
type Version struct {
	generation uint32
	legacy     LegacyLayout
}

// ReadVersion costs a few system calls.
func ReadVersion() (Version, error) {
	now, err := nftables.ReadGeneration()
	return Version{now, ReadLegacyLayout()}, err
}
