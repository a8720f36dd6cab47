package nftables

import (
	"maps"
	"net/netip"
	"reflect"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skep-project/skep/agent/network/diff"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/id"
)

// change applies the differences to have in the way in which the kernel is changed.
func change[K, V comparable](want, have map[K]V) {
	set, removed := diff.Maps(want, have)
	maps.DeleteFunc(have, func(k K, _ V) bool { _, gone := removed[k]; return gone })
	maps.Copy(have, set)
}

func TestAnySequenceOfChangesEndsInTheSameObjectsAsAFreshPlan(t *testing.T) {
	example, _ := tableStates(t)
	ids := make([]id.ID, 60)
	for i := range ids {
		ids[i] = id.New()
	}
	rapid.Check(t, func(t *rapid.T) {
		var kernel, want plan.Objects
		table := emptyLike(example[0])
		kernel = plan.Objects{
			Routes: map[plan.RouteKey]plan.Hop{}, Rules: map[plan.Rule]none{}, Neighbours: map[plan.Neighbour]overlay.HardwareAddr{}, Tunnels: map[overlay.HardwareAddr]netip.Addr{},
		}
		for range rapid.IntRange(1, 6).Draw(t, "changes") {
			s, err := state.Parse(networktest.DrawState(t, ids), nil, false)
			if err != nil {
				t.Fatal(err)
			}
			attached := map[id.ID]bool{}
			for x := range s.Tasks.All() {
				attached[x] = rapid.Bool().Draw(t, "attached")
			}
			want = (&plan.Basis{State: s, Attached: attached, Underlay: testUnderlay}).Plan().IPv4
			change(want.Routes, kernel.Routes)
			change(want.Rules, kernel.Rules)
			change(want.Neighbours, kernel.Neighbours)
			change(want.Tunnels, kernel.Tunnels)
			commands := updateCommands(table, want.Router)
			table = execute(t, table, commands)
		}
		for _, x := range [][2]any{
			{kernel.Routes, want.Routes}, {kernel.Rules, want.Rules}, {kernel.Neighbours, want.Neighbours}, {kernel.Tunnels, want.Tunnels},
			{table, want.Router},
		} {
			if !reflect.DeepEqual(x[0], x[1]) {
				t.Fatalf("after the changes: %v\nwant %v", x[0], x[1])
			}
		}
	})
}

// execute is a model of nft for the commands of [updateCommands]. It fails where nft does.
func execute(t *rapid.T, r plan.Ruleset, commands string) plan.Ruleset {
	next := plan.Ruleset{Family: r.Family, Rules: r.Rules, Balancers: maps.Clone(r.Balancers), Elements: maps.Clone(r.Elements)}
	for line := range strings.Lines(commands) {
		line = strings.TrimSpace(line)
		f := strings.Fields(line)
		switch command := strings.Join(f[:2], " "); command {
		case "add chain":
			next.Balancers[f[4]] = none{}
		case "add rule":
			if rule := strings.Join(f[5:], " "); rule != balancerRule(f[4]) {
				t.Fatalf("%s: want the rule %s", line, balancerRule(f[4]))
			}
		case "delete chain":
			for e, value := range next.Elements {
				if value == "jump "+f[4] {
					t.Fatalf("%s: %v uses it", line, e)
				}
			}
			delete(next.Balancers, f[4])
		case "add element", "delete element":
			_, list, _ := strings.Cut(line, "{ ")
			for entry := range strings.SplitSeq(strings.TrimSuffix(list, " }"), ", ") {
				key, value, _ := strings.Cut(entry, " : ")
				e := plan.Element{Set: f[4], Key: key}
				if _, has := next.Elements[e]; has != (command == "delete element") {
					t.Fatalf("%s: %v exists: %v", line, e, has)
				}
				chain, jumps := strings.CutPrefix(value, "jump ")
				if _, has := next.Balancers[chain]; jumps && !has {
					t.Fatalf("%s: there is no chain %s", line, chain)
				}
				if delete(next.Elements, e); command == "add element" {
					next.Elements[e] = value
				}
			}
		case "flush chain":
		default:
			t.Fatalf("unknown command %q", line)
		}
	}
	return next
}

func TestTheBlocksOfSeveralFilesBecomeOne(t *testing.T) {
	const (
		first  = "define port = 1\ntable ip6 skep {\n\tchain a {\n\t}\n}\n"
		second = "insert rule ip6 skep a accept\n"
		third  = "# third\ntable ip6 skep {\n\tset b { type mark; }\n}\n"
		want   = "define port = 1\ntable ip6 skep {\n\tchain a {\n\t}\n\tset b { type mark; }\n}\ninsert rule ip6 skep a accept\n# third\n"
	)
	if got := inOneBlock(plan.Ruleset{Family: "ip6", Rules: first + second + third}); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}
