package nftables

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-project/skep/agent/network/diff"
	"github.com/skep-project/skep/agent/network/plan"
)

// versionChain names a chain without rules. A table that has this chain was made from r.Rules.
func versionChain(r plan.Ruleset) string {
	sum := sha256.Sum256([]byte(r.Rules))
	return fmt.Sprintf("version_%x", sum[:6])
}

// changeCommands returns the nft commands that turn the table from r into next, or "" if they are equal.
func changeCommands(r, next plan.Ruleset) string {
	if r.Rules != next.Rules {
		return createCommands(next)
	}
	return updateCommands(r, next)
}

// updateCommands returns the nft commands that turn the table from r into next, or "" if they are
// equal. Both must have the same rules.
func updateCommands(r, next plan.Ruleset) string {
	changed, removed := diff.Maps(next.Elements, r.Elements)
	created, deleted := diff.Maps(next.Balancers, r.Balancers)
	var b strings.Builder
	writeBalancers(r, &b, created)
	old := map[plan.Element]string{} // without values
	for e := range removed {
		old[e] = ""
	}
	for e := range changed {
		if _, had := r.Elements[e]; had { // nft does not replace values
			old[e] = ""
		}
	}
	writeElements(r, &b, "delete", old)
	writeElements(r, &b, "add", changed)
	for _, name := range slices.Sorted(maps.Keys(deleted)) {
		fmt.Fprintf(&b, "delete chain %s skep %s\n", r.Family, name)
	}
	return b.String()
}

// replaceCommands returns the nft commands that give a table its rules and elements again. They fail if
// the table was made from other rules.
func replaceCommands(r plan.Ruleset) string {
	if r.Rules == "" {
		return deleteTable(r.Family)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "flush chain %s skep %s\nflush table %[1]s skep\n%[3]s\n", r.Family, versionChain(r), r.Rules)
	for line := range strings.Lines(r.Rules) {
		if f := strings.Fields(line); len(f) > 1 && (f[0] == "set" || f[0] == "map") {
			fmt.Fprintf(&b, "flush %s %s skep %s\n", f[0], r.Family, f[1])
		}
	}
	writeBalancers(r, &b, r.Balancers)
	writeElements(r, &b, "add", r.Elements)
	return b.String()
}

// createCommands returns the nft commands that create the table, in place of one with other rules. The
// host or router can lose packets for a moment.
func createCommands(r plan.Ruleset) string {
	if r.Rules == "" {
		return deleteTable(r.Family)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s%s\nadd chain %s skep %s\n", deleteTable(r.Family), r.Rules, r.Family, versionChain(r))
	writeBalancers(r, &b, r.Balancers)
	writeElements(r, &b, "add", r.Elements)
	return b.String()
}

// deleteTable returns commands that also succeed if there is no table.
func deleteTable(family string) string {
	return fmt.Sprintf("add table %s skep\ndelete table %[1]s skep\n", family)
}

func writeBalancers(r plan.Ruleset, b *strings.Builder, balancers map[string]none) {
	for _, name := range slices.Sorted(maps.Keys(balancers)) {
		fmt.Fprintf(b, "add chain %s skep %s\nflush chain %[1]s skep %[2]s\n", r.Family, name)
		fmt.Fprintf(b, "add rule %s skep %s %s\n", r.Family, name, balancerRule(r, name))
	}
}

// balancerRule returns the rule of a balancer.
func balancerRule(r plan.Ruleset, name string) string {
	if n, is := strings.CutPrefix(name, plan.PortBalancer); is {
		return fmt.Sprintf("dnat %s to meta l4proto . th dport . numgen random mod %s map @port_backends", r.Family, n)
	}
	return fmt.Sprintf("dnat to %s daddr . numgen random mod %s map @backends", r.Family, strings.TrimPrefix(name, plan.AddressBalancer))
}

func writeElements(r plan.Ruleset, b *strings.Builder, command string, all map[plan.Element]string) {
	bySet := map[string][]string{}
	for e, value := range all {
		text := e.Key
		if value != "" {
			text += " : " + value
		}
		bySet[e.Set] = append(bySet[e.Set], text)
	}
	for _, set := range slices.Sorted(maps.Keys(bySet)) {
		slices.Sort(bySet[set])
		fmt.Fprintf(b, "%s element %s skep %s { %s }\n", command, r.Family, set, strings.Join(bySet[set], ", "))
	}
}
