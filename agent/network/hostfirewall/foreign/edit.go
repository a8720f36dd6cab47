package foreign

import (
	"errors"
	"fmt"

	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/nftables"
)

// This file changes the tables of other programs in nftables. An edit names rules by their handles, and a table that is loaded
// again gives the same handles to other rules. So the kernel makes an edit only if no program has changed anything since the
// tables were read. The program nft cannot ask for that.

// maxAttempts limits how often an edit starts again because another program has changed the rules meanwhile. After that, the
// next check of the host continues.
const maxAttempts = 3

// errKeepsChanging means that each attempt of an edit was overtaken by another change.
var errKeepsChanging = errors.New("another program keeps changing nftables")

// AcceptForwarded puts the rules in their place in nftables. It returns the newest generation of the rules of which it has seen
// all: a firewall that starts can load its rules in several steps.
func (e Exception) AcceptForwarded() (checked uint32, err error) {
	checked, err = e.editNftables((*foreignTable).correction)
	if errors.Is(err, errKeepsChanging) {
		return checked, nil // the generation is an old one, so the caller comes back
	}
	return checked, err
}

// editNftables makes edits until no table needs one, and returns the generation that it has read last.
func (e Exception) editNftables(editOf func(*foreignTable) edit) (checked uint32, err error) {
	isUnchanged := func() bool {
		now, err := nftables.ReadGeneration()
		return err == nil && now == checked
	}
	for range maxAttempts { // the last time, there is normally nothing to change
		if checked, err = nftables.ReadGeneration(); err != nil {
			return 0, err
		}
		tables, err := e.readNftables()
		if err == nil {
			err = e.commitEdits(tables, editOf, checked)
		}
		if isUnchanged() {
			return checked, err
		}
	}
	return checked, errKeepsChanging
}

// commitEdits makes an edit in each of the tables, which were read at a generation. Each edit is one transaction, so no packet finds
// the rules half moved, and a table that its owner has locked does not affect the others.
func (e Exception) commitEdits(tables []*foreignTable, editOf func(*foreignTable) edit, generation uint32) error {
	var errs []error
	for _, t := range tables {
		changes, err := e.encodeEdit(t.family, editOf(t))
		if err == nil && len(changes) > 0 {
			if err = changes.Commit(generation); err == nil {
				generation++
			}
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("change table %s %s: %w", t.chains[0].Family, t.chains[0].Table, err))
		}
	}
	return errors.Join(errs...)
}

// encodeEdit returns the transaction for an edit of a table. The new rules have the expressions that nft would send, because
// iptables-nft refuses to work with a table that has a rule which it does not understand.
func (e Exception) encodeEdit(family uint8, c edit) (t nftables.Transaction, err error) {
	add := func(kind, flags int, chain *foreignChain, with ...*nl.RtAttr) {
		t.Add(kind, flags, family, append(with, nftables.TextAttribute(unix.NFTA_RULE_TABLE, chain.Table), nftables.TextAttribute(unix.NFTA_RULE_CHAIN, chain.Name))...)
	}
	for _, chain := range c.clear {
		for _, r := range chain.own {
			add(unix.NFT_MSG_DELRULE, 0, chain, nl.NewRtAttr(unix.NFTA_RULE_HANDLE, nl.BEUint64Attr(r.handle)))
		}
	}
	link := make([]byte, unix.IFNAMSIZ)
	copy(link, e.Link)
	comment := nl.NewRtAttr(unix.NFTA_RULE_USERDATA, userdata.AppendString(nil, userdata.TypeComment, e.Comment))
	for _, at := range c.insert {
		for _, key := range []expr.MetaKey{expr.MetaKeyIIFNAME, expr.MetaKeyOIFNAME} {
			rule, err := nftables.EncodeRule(family, &expr.Meta{Key: key, Register: unix.NFT_REG_1}, &expr.Cmp{Op: expr.CmpOpEq, Register: unix.NFT_REG_1, Data: link},
				&expr.Counter{}, &expr.Verdict{Kind: expr.VerdictAccept})
			if err != nil {
				return nil, err
			}
			if at.index == len(at.chain.rules) {
				add(unix.NFT_MSG_NEWRULE, unix.NLM_F_CREATE|unix.NLM_F_APPEND, at.chain, rule, comment)
			} else {
				before := nl.NewRtAttr(unix.NFTA_RULE_POSITION, nl.BEUint64Attr(at.chain.rules[at.index].handle))
				add(unix.NFT_MSG_NEWRULE, unix.NLM_F_CREATE, at.chain, rule, comment, before)
			}
		}
	}
	return t, nil
}
