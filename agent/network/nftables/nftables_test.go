package nftables

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/plan"
)

func TestRunNftReportsATimeout(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "nft"), []byte("#!/bin/sh\nread forever </dev/zero\n"), 0o700); err != nil { //nolint:gosec // a program
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	err := runNftWithin(t.Context(), 10*time.Millisecond, "list ruleset")
	if err == nil || !strings.Contains(err.Error(), "nft did not finish within 10ms") {
		t.Errorf("%v, want a timeout", err)
	}
}

func TestACrashOfNftNamesTheUsualCause(t *testing.T) {
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "nft"), []byte("#!/bin/sh\nulimit -c 0\nkill -SEGV $$\n"), 0o700))
	t.Setenv("PATH", dir)
	_, readErr := ReadTables(t.Context(), "ip")
	for name, err := range map[string]error{
		"a change": runNft(t.Context(), "list ruleset"), "a sample": checkRules(t.Context(), nftTimeout, ""), "a listing": readErr, "the search": FindCrash(t.Context()),
	} {
		if !errors.Is(err, errNftCrash) || err.Error() != errNftCrash.Error() {
			t.Errorf("%s: %v; want only %v", name, err, errNftCrash)
		}
	}
}

func TestFaultTellsABusyHostFromOneThatRefusesTheRules(t *testing.T) {
	networktest.NeedKernel(t)
	for limit, want := range map[time.Duration]string{
		0:               "the host is too busy to load the firewall rules for containers, and tries again: nft did not finish within 0s",
		firstNftTimeout: "the host does not accept the firewall rules for containers, which need Linux 5.10 and nftables 0.9.8 or later: nft: exit status 1",
	} {
		err := netns.DoNew(func() error { return checkRules(t.Context(), limit, "delete table ip missing") })
		if err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("within %v: %v; want %q", limit, err, want)
		}
	}
}

func TestOrderOfElementsIsNoDifference(t *testing.T) {
	t.Parallel()
	const text = "table ip other {\n}\ntable ip skep {\n\tset a {\n\t\ttype ipv4_addr\n\t\telements = { %s }\n\t}\n\n\tchain b {\n\t\ticmp type { 1, 2 } accept\n\t}\n}\ntable ip z {\n\tchain b {\n\t}\n}\n"
	first, second := parseTable(fmt.Sprintf(text, "10.0.0.1, 10.0.0.2,\n\t\t\t     10.0.0.3"), "ip"), parseTable(fmt.Sprintf(text, "10.0.0.3, 10.0.0.1,\n\t\t\t     10.0.0.2"), "ip")
	if !maps.Equal(first, second) || len(first) != 2 || !strings.Contains(first["chain b"], "icmp") {
		t.Errorf("parsed %q and %q", first, second)
	}
	if third := parseTable(fmt.Sprintf(text, "10.0.0.1, 10.0.0.2"), "ip"); maps.Equal(first, third) {
		t.Error("a missing element is no difference")
	}
	if none, empty := parseTable("table ip other {\n}\n", "ip"), parseTable("table ip skep {\n}\n", "ip"); none != nil || empty == nil || len(empty) > 0 {
		t.Errorf("no table %v, empty table %v", none, empty)
	}
}

func TestACounterOfAnOldNftDoesNotHideTheNextSet(t *testing.T) {
	t.Parallel()
	got := parseTable("table ip skep {\n\tcounter a {\n\t\tpackets 0 bytes 0\t}\n\n\tset b {\n\t\ttype mark\n\t}\n}\n", "ip")
	if names, want := slices.Sorted(maps.Keys(got)), []string{"counter a", "set b"}; !slices.Equal(names, want) {
		t.Errorf("the table has %q; want %q", names, want)
	}
}

// TestANewProcessKeepsTheTablesAndDeletesTheirUnusedChains: a router can lose packets while it gets a new table.
func TestANewProcessKeepsTheTablesAndDeletesTheirUnusedChains(t *testing.T) {
	networktest.NeedKernel(t)
	first, second := tableStates(t)
	must(t, netns.DoNew(func() error {
		errFirst := new(Firewall).Apply(t.Context(), first...)
		before, errBefore := ReadHandles()
		errSecond := new(Firewall).Apply(t.Context(), second...)
		after, errAfter := ReadHandles()
		tables, errRead := ReadTables(t.Context(), "ip", "ip6")
		if before.tables != after.tables {
			t.Error("the second process has created new tables")
		}
		for i, r := range first {
			for name := range r.Balancers {
				_, has := tables[r.Family]["chain "+name]
				if _, want := second[i].Balancers[name]; has != want {
					t.Errorf("table %s has the chain %s: %t; want %t", r.Family, name, has, want)
				}
			}
		}
		return errors.Join(errFirst, errBefore, errSecond, errAfter, errRead)
	}))
}

func TestARepairFollowsEachReloadUntilItSucceeds(t *testing.T) {
	networktest.NeedKernel(t)
	s, _ := networktest.Example()
	tables := routerTables(networktest.Parse(t, s.StateOf(1)), nil)
	newer := slices.Clone(tables)
	newer[0].Rules += "# of another version\n"
	f := Firewall{}
	must(t, netns.DoNew(func() error {
		for _, step := range []struct {
			name, before string
			tables       []plan.Ruleset
			result       error
			want         bool
		}{
			{name: "the first load", tables: tables, result: errors.ErrUnsupported, want: true},
			{name: "after a failed repair", tables: tables, want: true},
			{name: "no change", tables: tables},
			{name: "after another program", before: "flush table ip skep", tables: tables, want: true},
			{name: "other rules", tables: newer, want: true},
		} {
			if err := errors.Join(runNft(t.Context(), step.before), f.Apply(t.Context(), step.tables...)); err != nil {
				return fmt.Errorf("%s: %w", step.name, err)
			}
			repaired := false
			err := f.AfterReload(func() error { repaired = true; return step.result })
			if repaired != step.want || !errors.Is(err, step.result) {
				t.Errorf("%s: repaired %t, %v; want %t, %v", step.name, repaired, err, step.want, step.result)
			}
		}
		return nil
	}))
}

// TestChangeOfAPortIsOneSmallTransaction checks that no client finds the old backends over one family
// and the new ones over the other, and that nft does not have to load the whole table.
func TestChangeOfAPortIsOneSmallTransaction(t *testing.T) {
	networktest.NeedKernel(t)
	s := networktest.NewSwarm("10.99.0.11", "10.99.0.12")
	web := s.Network("web", "10.0.1.0/24")
	api := s.Service("api", web, "")
	networktest.Publish(api, networktest.TCP, 8080, 80)
	s.Task(2, api, web, "10.0.1.12")
	last := s.Task(2, api, web, "10.0.1.13")
	tables := func() []plan.Ruleset { return routerTables(networktest.Parse(t, s.StateOf(1)), nil) }
	must(t, netns.DoNew(func() error {
		f := Firewall{}
		for _, ready := range []bool{true, false, true} {
			last.Ready = ready
			before, err := ReadGeneration()
			if err := errors.Join(err, f.Apply(t.Context(), tables()...)); err != nil {
				return err
			}
			if after, err := ReadGeneration(); after != before+1 || err != nil {
				return fmt.Errorf("a change of a backend took %d transactions, %w; want 1", after-before, err)
			}
		}
		last.Ready = false
		next := tables()
		return runNft(t.Context(), changeCommands(f.loaded[0], next[0])+changeCommands(f.loaded[1], next[1]))
	}))
}
