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
		b.WriteString(deleteChain(r.Family, name))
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
	fmt.Fprintf(&b, "flush chain %s skep %s\nflush table %[1]s skep\n%[3]s\n", r.Family, versionChain(r), inOneBlock(r))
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
	fmt.Fprintf(&b, "%s%s\nadd chain %s skep %s\n", deleteTable(r.Family), inOneBlock(r), r.Family, versionChain(r))
	writeBalancers(r, &b, r.Balancers)
	writeElements(r, &b, "add", r.Elements)
	return b.String()
}

// inOneBlock returns the rules with the content of all blocks of the table in the first one. nft 0.9.8 crashes after it has created a set
// from a later block.
func inOneBlock(r plan.Ruleset) string {
	opening := "table " + r.Family + " skep {\n"
	parts := strings.Split(r.Rules, opening)
	var inside, after string
	for _, part := range parts[1:] {
		content, rest, _ := strings.Cut(part, "\n}\n")
		inside, after = inside+content+"\n", after+rest
	}
	return parts[0] + opening + inside + "}\n" + after
}

// isUnplanned reports whether a chain must be deleted from a table that stays.
func isUnplanned(r plan.Ruleset, chain string) bool {
	if _, isBalancer := r.Balancers[chain]; isBalancer || r.Rules == "" {
		return false
	}
	for line := range strings.Lines(r.Rules) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == "chain" && f[1] == chain {
			return false
		}
	}
	return chain != versionChain(r)
}

func deleteChain(family, name string) string {
	return fmt.Sprintf("delete chain %s skep %s\n", family, name)
}

// deleteTable returns commands that also succeed if there is no table.
func deleteTable(family string) string {
	return fmt.Sprintf("add table %s skep\ndelete table %[1]s skep\n", family)
}

func writeBalancers(r plan.Ruleset, b *strings.Builder, balancers map[string]none) {
	for _, name := range slices.Sorted(maps.Keys(balancers)) {
		fmt.Fprintf(b, "add chain %s skep %s\nflush chain %[1]s skep %[2]s\n", r.Family, name)
		fmt.Fprintf(b, "add rule %s skep %s %s\n", r.Family, name, balancerRule(name))
	}
}

// balancerRule returns the rule of a balancer.
func balancerRule(name string) string {
	b := plan.BalancerNamed(name)
	return fmt.Sprintf("meta mark set numgen random mod %d << %d goto %s", b.Slots, plan.SlotShift, b.Next)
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
