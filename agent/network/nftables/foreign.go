package nftables

import (
	"context"
	"errors"
	"slices"
)

// An Exception lets the packets of a link pass the default of other programs' firewalls.
//
// Docker, ufw and many hand-written firewalls make the host refuse forwarded packets that no rule accepts. A rule in the table
// of this package cannot change that, so each such chain gets two rules that accept the packets from and to the link. They
// come after all specific rules and before the default, so whatever the operator has blocked stays blocked. They never apply
// to packets for the host itself.
//
// All methods act on the network namespace of the calling thread.
type Exception struct {
	Link string
	// Comment marks the rules. It consists of letters, digits and dashes.
	Comment string
}

// Add puts the rules in their place in nftables and in legacy iptables.
func (e Exception) Add(ctx context.Context) error {
	_, err := e.AcceptForwarded(ctx)
	_, legacyErr := e.AcceptLegacy(ctx)
	return errors.Join(err, legacyErr)
}

// Remove deletes the rules.
func (e Exception) Remove(ctx context.Context) error {
	_, err := e.editNftables(ctx, (*foreignTable).removal)
	return errors.Join(err, e.removeLegacy(ctx))
}

// A Problem is what is wrong with a chain of another program.
type Problem int

const (
	// DropsByPolicy means that the rules of the exception are missing, so the chain's policy drops the packets of the link.
	DropsByPolicy Problem = iota + 1
	// RefusesByLastRule is the same for a catch-all rule.
	RefusesByLastRule
	// NoSafePlace means that the chain refuses the packets of the link, and cannot get the rules of the exception: other
	// packets use the chain too, and an earlier place would skip rules that refuse some packets.
	NoSafePlace
	// RulesSkipped means that the rules of the exception precede a rule that may refuse packets.
	RulesSkipped
	// RuleAfterCatchAll means that a specific rule follows a catch-all rule. It never applies, so it does not block the
	// packets that the exception accepts.
	RuleAfterCatchAll
	// Unreadable means that the rules of legacy iptables cannot be read.
	Unreadable
)

// A Chain identifies a chain of another program.
type Chain struct {
	// Family is "ip", "ip6" or "inet".
	Family      string
	Table, Name string
	// Legacy is the program that manages the chain if that is legacy iptables. Otherwise it is empty.
	Legacy string
}

// String describes the chain for people.
func (c Chain) String() string {
	if c.Legacy != "" {
		return "chain " + c.Name + " of " + c.Legacy
	}
	return "chain " + c.Name + " of table " + c.Family + " " + c.Table
}

// A Finding is a problem of a chain.
type Finding struct {
	Chain   Chain
	Problem Problem
	// Err is the cause of Unreadable. It wraps [os/exec.ErrNotFound] if the program is missing.
	Err error
}

// A Report describes how the firewalls of other programs treat the packets of a link.
type Report struct {
	Findings []Finding
	// Filtering contains the chains whose specific rules apply to these packets, and may refuse some of them.
	Filtering []Chain
	// Passed contains the chains that refuse other forwarded packets by default, and accept these.
	Passed []Chain
	// HasZone is true if a zone of firewalld decides about these packets.
	HasZone bool
}

// Inspect examines the firewalls of other programs, and changes nothing.
func (e Exception) Inspect(ctx context.Context) (Report, error) {
	report := Report{HasZone: e.hasZone(ctx)}
	tables, err := e.readNftables(ctx)
	for _, f := range legacyFirewalls {
		table, err := f.read(ctx, e)
		if err != nil {
			report.Findings = append(report.Findings, Finding{Chain: f.forwardChain(), Problem: Unreadable, Err: err})
		}
		tables = append(tables, table)
	}
	for _, t := range slices.DeleteFunc(tables, func(t *foreignTable) bool { return t == nil }) {
		plan := t.plan()
		report.Findings = append(report.Findings, plan.findings...)
		report.Filtering = append(report.Filtering, plan.filtering...)
		report.Passed = append(report.Passed, plan.passed...)
	}
	return report, err
}
