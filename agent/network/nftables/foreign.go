package nftables

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
)

// Docker, ufw, firewalld and others make the host refuse forwarded packets that no rule accepts. A rule in
// the table of this package cannot change that, so each of their chains gets two rules for the link to
// the router. They only concern forwarded packets: which ports of the host containers reach stays the same. If
// the last rule refuses the rest, they are before it, so that the operator's rules still apply. firewalld refuses
// packets earlier.

// An Exception is the two rules for a link in the chains of other programs.
type Exception struct {
	Link string
	// Comment marks the rules. It consists of letters, digits and dashes.
	Comment string
}

// Add adds the rules to each chain of nftables and of legacy iptables that refuses forwarded packets and does not have them.
func (e Exception) Add(ctx context.Context) error {
	_, err := e.AcceptForwarded(ctx)
	return errors.Join(err, e.AcceptLegacy(ctx))
}

// Remove undoes Add.
func (e Exception) Remove(ctx context.Context) error {
	return errors.Join(e.stopAccepting(ctx), e.stopAcceptingLegacy(ctx))
}

// An nftObject is a part of the output of "nft --json list".
type nftObject struct {
	Chain *Chain `json:"chain"`
	Rule  *struct {
		Handle     uint64            `json:"handle"`
		Comment    string            `json:"comment"`
		Statements []json.RawMessage `json:"expr"`
	} `json:"rule"`
}

// A Chain is one of another program, as "nft --json list" shows it.
type Chain struct {
	Family string `json:"family"`
	Table  string `json:"table"`
	Name   string `json:"name"`
	Hook   string `json:"hook"`
	Policy string `json:"policy"`
	// refusesRest is true if the last rule refuses all packets. last is its handle.
	refusesRest bool
	last        uint64
}

// refuses reports whether the chain refuses the packets that no rule accepts.
func (c Chain) refuses() bool { return c.Policy == "drop" || c.refusesRest }

// String returns the chain in nft's syntax.
func (c Chain) String() string { return c.Family + " " + c.Table + " " + c.Name }

// acceptAt returns the place of the rules for containers in nft's syntax.
func (c Chain) acceptAt() string {
	if c.refusesRest && c.Policy != "drop" && c.Table != FirewalldTable {
		return fmt.Sprintf("%s handle %d", c, c.last)
	}
	return c.String()
}

// listNft returns the objects that nft lists. The caller's thread is in the namespace.
func listNft(ctx context.Context, what string) ([]nftObject, error) {
	ctx, cancel := context.WithTimeout(ctx, nftTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, "nft", append([]string{"--json", "list"}, strings.Fields(what)...)...).Output()
	if err != nil {
		return nil, fmt.Errorf("nft list %s: %w", what, err)
	}
	var all struct {
		Objects []nftObject `json:"nftables"`
	}
	if err := json.Unmarshal(out, &all); err != nil {
		return nil, fmt.Errorf("nft list %s: %w", what, err)
	}
	return all.Objects, nil
}

// AcceptForwarded makes chains that refuse forwarded packets accept those of the link. It returns the newest
// generation of the rules of which it has seen all: a firewall that starts can load its rules in several steps. The
// caller's thread is in the host's namespace.
func (e Exception) AcceptForwarded(ctx context.Context) (checked uint32, err error) {
	for range 3 { // the last time, there is normally nothing to change
		if checked, err = generation(); err != nil {
			return 0, err
		}
		if err = e.changeForwardChains(ctx, func(c Chain, have int) bool { return c.refuses() && have != 2 }, true); err != nil {
			return checked, err
		}
		if now, err := generation(); err != nil || now == checked {
			return checked, err
		}
	}
	return checked, nil
}

// RefusingChains returns the chains of other programs that refuse the packets of the link. The caller's thread
// is in the host's namespace.
func (e Exception) RefusingChains(ctx context.Context) (refusing []Chain, err error) {
	err = e.changeForwardChains(ctx, func(c Chain, have int) bool {
		if c.refuses() && have != 2 {
			refusing = append(refusing, c)
		}
		return false // the chain stays as it is
	}, false)
	return refusing, err
}

// stopAccepting undoes the changes of AcceptForwarded.
func (e Exception) stopAccepting(ctx context.Context) error {
	return e.changeForwardChains(ctx, func(_ Chain, have int) bool { return have > 0 }, false)
}

// changeForwardChains deletes the rules of the exception in the chains of other programs that
// needsChange selects, and adds them again if accept is true. have is their number in the chain.
func (e Exception) changeForwardChains(ctx context.Context, needsChange func(c Chain, have int) bool, accept bool) error {
	chains, err := listNft(ctx, "chains")
	if err != nil {
		return err
	}
	var errs []error
	for _, o := range chains {
		if o.Chain == nil || o.Chain.Hook != "forward" || !slices.Contains([]string{"ip", "ip6", "inet"}, o.Chain.Family) {
			continue
		}
		rules, err := listNft(ctx, "chain "+o.Chain.String())
		if err != nil {
			errs = append(errs, err)
			continue
		}
		var commands strings.Builder
		have := 0
		for _, r := range rules {
			if r.Rule == nil {
				continue
			}
			o.Chain.refusesRest, o.Chain.last = refusesAll(r.Rule.Statements), r.Rule.Handle
			if r.Rule.Comment == e.Comment {
				have++
				fmt.Fprintf(&commands, "delete rule %s handle %d\n", o.Chain, r.Rule.Handle)
			}
		}
		if have == 0 && o.Chain.Table == FirewalldTable && e.HasZone(ctx) {
			continue
		}
		if !needsChange(*o.Chain, have) {
			continue
		}
		for _, direction := range []string{"iifname", "oifname"} {
			if accept {
				fmt.Fprintf(&commands, "insert rule %s %s %q counter accept comment %q\n", o.Chain.acceptAt(), direction, e.Link, e.Comment)
			}
		}
		errs = append(errs, runNft(ctx, commands.String()))
	}
	return errors.Join(errs...)
}

// refusesAll reports whether a rule with these statements refuses every packet.
func refusesAll(statements []json.RawMessage) (refuses bool) {
	for _, raw := range statements {
		var statement map[string]json.RawMessage
		if json.Unmarshal(raw, &statement) != nil {
			return false
		}
		for name, value := range statement {
			switch {
			case name == "counter", name == "log":
			case name == "drop", name == "reject", name == "xt" && isRejectOfIptables(value):
				refuses = true
			default: // a condition, or another target of iptables
				return false
			}
		}
	}
	return refuses
}

// isRejectOfIptables reports whether an extension of iptables, as nft shows it, refuses a packet. nft knows the target DROP as
// its own statement.
func isRejectOfIptables(extension json.RawMessage) bool {
	var x struct{ Type, Name string }
	return json.Unmarshal(extension, &x) == nil && x.Type == "target" && x.Name == "REJECT"
}

// FirewalldTable is the table of firewalld. Newer versions of firewalld let no other program change it.
const FirewalldTable = "firewalld"

// HasZone reports whether the operator has given the link a zone of firewalld, which then decides
// about its packets. The caller's thread is in the host's namespace.
func (e Exception) HasZone(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, nftTimeout)
	defer cancel()
	rules, err := exec.CommandContext(ctx, "nft", "list", "table", "inet", FirewalldTable).Output()
	return err == nil && strings.Contains(string(rules), fmt.Sprintf("%q", e.Link))
}
