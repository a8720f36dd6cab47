package nftables

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/diff"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/plan"
)

// TestNetlinkChangesTablesLikeNft compares changes by netlink with the tables that nft creates.
func TestNetlinkChangesTablesLikeNft(t *testing.T) {
	networktest.NeedKernel(t)
	first, second := tableStates(t)
	all := map[string]Tables{}
	for name, change := range map[string]func(f *Firewall, namespace string) error{
		"nft": func(f *Firewall, _ string) error { *f = Firewall{}; return f.Apply(t.Context(), second...) },
		"netlink": func(f *Firewall, namespace string) error {
			return errors.Join(f.Change(namespace, first, second), f.DeleteUnused(namespace))
		},
		"netlink, there and back": func(f *Firewall, namespace string) error {
			return errors.Join(f.Change(namespace, first, second), f.Change(namespace, second, first), f.Change(namespace, first, second), f.DeleteUnused(namespace))
		},
	} {
		k := networktest.NewNamespace(t)
		must(t, k.Do(func() error {
			f := &Firewall{}
			var loaded []plan.Ruleset
			for _, r := range first {
				loaded = append(loaded, plan.Ruleset{Family: r.Family, Rules: r.Rules, Balancers: maps.Clone(r.Balancers), Elements: maps.Clone(r.Elements)})
			}
			if err := errors.Join(f.Apply(t.Context(), loaded...), change(f, networktest.Path(k))); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			if !f.IsCurrent() {
				t.Errorf("%s: the generation is wrong after the change", name)
			}
			var err error
			all[name], err = ReadTables(t.Context(), "ip", "ip6")
			return err
		}))
	}
	for name, got := range all {
		for family, want := range all["nft"] {
			if changed, added := diff.Maps(want, got[family]); len(want) == 0 || len(changed)+len(added) > 0 {
				t.Errorf("%s: table %s differs from that of nft in %v and %v", name, family, changed, added)
			}
		}
	}
}

// loadTables loads the content into the tables of a namespace. Changes do not concern the argument.
func loadTables(t *testing.T, k *netns.Namespace, f *Firewall, content []plan.Ruleset) {
	t.Helper()
	var loaded []plan.Ruleset
	for _, r := range content {
		loaded = append(loaded, plan.Ruleset{Family: r.Family, Rules: r.Rules, Balancers: maps.Clone(r.Balancers), Elements: maps.Clone(r.Elements)})
	}
	must(t, k.Do(func() error { return f.Apply(t.Context(), loaded...) }))
}

func TestTablesThatAnotherProgramHasChangedAreNotChangedByNetlink(t *testing.T) {
	networktest.NeedKernel(t)
	first, second := tableStates(t)
	k, f := networktest.NewNamespace(t), &Firewall{}
	loadTables(t, k, f, first)
	must(t, f.Change(networktest.Path(k), first, second))
	must(t, k.Do(func() error { return runNft(t.Context(), "add table ip other") }))
	if err := f.Change(networktest.Path(k), second, first); !errors.Is(err, ErrOtherContent) {
		t.Errorf("after a change by another program: %v; want %v", err, ErrOtherContent)
	}
	loadTables(t, k, f, second)
	must(t, f.Change(networktest.Path(k), second, first))
}

func TestAfterAFailedChangeByNetlinkTheNextOneWorks(t *testing.T) {
	networktest.NeedKernel(t)
	first, second := tableStates(t)
	k, f := networktest.NewNamespace(t), &Firewall{}
	loadTables(t, k, f, first)
	unknown := emptyLike(first[0])
	unknown.Elements[plan.Element{Set: "draining", Key: "10.9.9.9"}] = "10.9.9.8"
	err := f.Change(networktest.Path(k), []plan.Ruleset{unknown, first[1]}, []plan.Ruleset{emptyLike(first[0]), first[1]})
	if !errors.Is(err, unix.ENOENT) {
		t.Errorf("delete an element that does not exist: %v; want %v", err, unix.ENOENT)
	}
	must(t, f.Change(networktest.Path(k), first, second))
}

func TestAChangeByNetlinkDoesNotGoToAFormerNamespace(t *testing.T) {
	networktest.NeedKernel(t)
	first, second := tableStates(t)
	former, next, f := networktest.NewNamespace(t), networktest.NewNamespace(t), &Firewall{}
	path := filepath.Join(t.TempDir(), "namespace")
	link := func(k *netns.Namespace) { must(t, os.Symlink(networktest.Path(k), path)) }
	link(former)
	loadTables(t, former, f, first)
	must(t, f.Change(path, first, second))
	must(t, os.Remove(path))
	link(next)
	if err := f.Change(path, second, first); !errors.Is(err, ErrOtherContent) {
		t.Errorf("change of a namespace without tables: %v; want %v", err, ErrOtherContent)
	}
	must(t, former.Do(func() error {
		if !f.IsCurrent() {
			t.Error("the tables of the former namespace have changed")
		}
		return nil
	}))
}

func TestNetlinkChanges10000ElementsAtOnce(t *testing.T) {
	networktest.NeedKernel(t)
	first, _ := tableStates(t)
	k, f := networktest.NewNamespace(t), &Firewall{}
	loadTables(t, k, f, first)
	many := emptyLike(first[0])
	for i := range 10_000 {
		many.Elements[plan.Element{Set: "draining", Key: fmt.Sprintf("10.9.%d.%d", i/256, i%256)}] = "10.8.0.1"
	}
	must(t, f.Change(networktest.Path(k), []plan.Ruleset{emptyLike(first[0]), first[1]}, []plan.Ruleset{many, first[1]}))
}
