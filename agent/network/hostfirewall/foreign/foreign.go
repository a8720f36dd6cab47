// Package foreign reads and changes the rules that other programs have in nftables and in legacy iptables.
//
// An [Exception] lets the packets of a link pass the default of these firewalls. [HasInputRules] tells whether the host filters the
// connections to itself at all, and [ReadInputFilters] estimates which of them it refuses. That estimate is only for advice: the kernel
// decides who reaches a published port, see plan/input_firewall.nft.
//
// Package nftables has the tables "skep", and the requests to the kernel. All functions act on the network namespace of the calling thread.
//
// Invariant: an Exception does not skip a specific rule of another program.
package foreign

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
)

// An Exception lets the packets of a link pass the default of other programs' firewalls.
//
// Docker, ufw and many hand-written firewalls make the host refuse forwarded packets that no rule accepts. A rule in the table
// of this package cannot change that, so each such chain gets two rules that accept the packets from and to the link. They
// come after all specific rules and before the default, so whatever the operator has blocked stays blocked. They never apply
// to packets for the host itself. The tables of firewalld get no rules, see package firewalld.
//
// All methods act on the network namespace of the calling thread.
type Exception struct {
	Link string
	// Comment marks the rules. It consists of letters, digits and dashes.
	Comment string
}

// Add puts the rules in their place in nftables and in legacy iptables.
func (e Exception) Add(ctx context.Context) error {
	_, err := e.AcceptForwarded()
	_, legacyErr := e.AcceptLegacy(ctx)
	return errors.Join(err, legacyErr)
}

// Remove deletes the rules.
func (e Exception) Remove(ctx context.Context) error {
	_, err := e.editNftables((*foreignTable).removal)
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

// Describe returns the problem as one sentence for the operator.
func (f Finding) Describe() string {
	switch f.Problem {
	case DropsByPolicy:
		return fmt.Sprintf("the host drops forwarded packets: %s has the policy drop", f.Chain)
	case RefusesByLastRule:
		return fmt.Sprintf("the host refuses forwarded packets: the last rule of %s", f.Chain)
	case NoSafePlace:
		return fmt.Sprintf("the host refuses forwarded packets, and Skep cannot make an exception for containers: %s ends with a rule for all packets, "+
			"and is called in more than one place; move that rule to the chains that call it", f.Chain)
	case RulesSkipped:
		return fmt.Sprintf("rules in %s do not apply to containers and published ports, because Skep's own rules precede them; "+
			"if that lasts longer than 5 seconds, see the daemon's log", f.Chain)
	case RuleAfterCatchAll:
		return fmt.Sprintf("a rule in %s does not protect containers and published ports, because it follows a rule that refuses all packets; move it before that rule", f.Chain)
	}
	if errors.Is(f.Err, exec.ErrNotFound) {
		return fmt.Sprintf("the host has rules of legacy iptables, which may refuse forwarded packets, but no program %s to read them: install the package iptables", f.Chain.Legacy)
	}
	return fmt.Sprintf("the rules of legacy iptables cannot be read: %v", f.Err)
}

// A Report describes how the firewalls of other programs treat the packets of a link.
type Report struct {
	Findings []Finding
	// Filtering contains the chains whose specific rules apply to these packets, and may refuse some of them.
	Filtering []Chain
	// Prerouting contains the chains of nftables that may refuse packets before the host routes them.
	Prerouting []Chain
}

// Inspect examines the firewalls of other programs, and changes nothing.
func (e Exception) Inspect(ctx context.Context) (Report, error) {
	prerouting, preroutingErr := e.readPrerouting()
	report := Report{Prerouting: prerouting}
	tables, err := e.readNftables()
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
	}
	return report, cmp.Or(err, preroutingErr)
}
