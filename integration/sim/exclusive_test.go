package sim

import (
	"bytes"
	"errors"
	"flag"
	"slices"
	"testing"
)

// exclusiveSeeds is the number of simulations of exclusive services.
const exclusiveSeeds = 80

// TestARestoreDoesNotRunAnExclusiveSlotTwice restores a backup that has a task for a host, although the slot of the task has had
// a successor since. The host still has a lease from the lost managers, so only its assignments can keep it from starting the task.
func TestARestoreDoesNotRunAnExclusiveSlotTwice(t *testing.T) {
	t.Parallel()
	w := NewExclusive(1) // the script injects the faults, and the seed only chooses delays and hosts
	w.opt = Options{Members: w.opt.Members, SnapshotEvery: w.opt.SnapshotEvery}
	until := func(what string, done func() bool) {
		t.Helper()
		for limit := w.now + 3000; !done() && w.err == nil; w.stepAll() {
			if w.now > limit {
				t.Fatalf("waiting until %s: no end:%s", what, w.describe())
			}
		}
		if w.err != nil {
			t.Fatalf("waiting until %s: %v", what, w.err)
		}
	}

	until("all slots run", func() bool { return w.running() == slots })
	old := w.fences[1].task
	h := w.hosts[slices.IndexFunc(w.hosts, func(h *host) bool { return h.containers[old] != nil })]
	var backup bytes.Buffer
	if err := w.leader().machine.Snapshot().Encode(&backup); err != nil {
		t.Fatal(err)
	}

	h.containers[old].exited = true
	until("the slot has a successor", func() bool { return w.fences[1].task != old && h.assigned[old].Terminal() })
	successor := w.fences[1].task
	delete(h.containers, old) // the agent removes the container, and forgets the task

	w.backup = backup.Bytes()
	w.restore()
	until("the host has the assignments of the backup", func() bool { return h.history == string(w.history.Bytes()) })
	if task := h.assigned[old]; task.Task == nil || task.Terminal() || w.now >= h.stop || task.CreatedIndex <= h.ended {
		t.Fatal("the script has missed its case: the host must have the old task, and a lease that allows it")
	}
	until("a new task runs in the slot", func() bool { return w.fences[1].task != successor && w.running() == slots })
}

func TestAnExclusiveSlotNeverRunsTwice(t *testing.T) {
	t.Parallel()
	started, released, restarts, happened := 0, 0, 0, map[Fault]int{}
	for seed := uint64(1); seed <= seeds(t, exclusiveSeeds) && !t.Failed(); seed++ {
		if *seedFlag != 0 {
			seed = *seedFlag
		}
		w := NewExclusive(seed)
		if err := w.Run(); err != nil {
			t.Errorf("seed %d: %v\nreplay: go test ./integration/sim -run %s -seed %d", seed, err, t.Name(), seed)
		}
		started, released, restarts = started+w.Started, released+w.Released, restarts+w.Restarts
		for f, n := range w.Faults {
			happened[f] += n
		}
		if *seedFlag != 0 {
			return
		}
	}
	t.Logf("%d containers started, %d leases ended, %d were given for a restart, faults: %v", started, released, restarts, happened)
	if released == 0 || restarts == 0 {
		t.Error("no node has lost its lease, or none got one for a restart")
	}
	for _, f := range ExclusiveFaults {
		if happened[f] == 0 && !t.Failed() {
			t.Errorf("no simulation had the fault %q", f)
		}
	}
}

// TestAnExclusiveSlotNeverRunsTwiceWhenHostsAreRemoved removes hosts whose containers still run.
func TestAnExclusiveSlotNeverRunsTwiceWhenHostsAreRemoved(t *testing.T) {
	t.Parallel()
	removed := 0
	for seed := uint64(1); seed <= seeds(t, 20) && !t.Failed(); seed++ {
		w := NewExclusive(seed)
		removesHosts(w)
		if err := w.Run(); err != nil {
			t.Errorf("seed %d: %v", seed, err)
		}
		removed += w.Faults[HostRemoved]
	}
	if removed == 0 {
		t.Error("no host with a container was removed")
	}
}

func nothing(*ExclusiveWorld) {}

func removesHosts(w *ExclusiveWorld) { w.RemovesHosts = true }

var findFlag = flag.Bool("find-seed", false, "find new seeds for TestASafeguardPreventsTwoContainers")

// TestASafeguardPreventsTwoContainers runs the same simulation with and without one part of the protocol. After a change of
// the simulation or of the planner, -find-seed finds other seeds.
func TestASafeguardPreventsTwoContainers(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name   string
		seed   uint64
		setUp  func(*ExclusiveWorld)
		remove func(*ExclusiveWorld)
	}{
		// A deposed leader counts heartbeats while the next one starts successors.
		{"a quorum confirms the leader", 232, nothing, func(w *ExclusiveWorld) { w.WithoutQuorum = true }},
		{"the next leader knows the leases for restarts", 17, nothing, func(w *ExclusiveWorld) { w.WithoutRestartRecord = true }},
		// A second host is removed while the leader waits for the leases of the first one.
		{"the leases of each removed host count", 35, removesHosts, func(w *ExclusiveWorld) { w.WithoutRemovedLeases = true }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			run := func(seed uint64, with func(*ExclusiveWorld)) error {
				w := NewExclusive(seed)
				tt.setUp(w)
				with(w)
				return w.Run()
			}
			for *findFlag && !errors.Is(run(tt.seed, tt.remove), errTwoContainers) {
				tt.seed++
			}
			if *findFlag {
				t.Logf("seed %d", tt.seed)
			}
			if err := run(tt.seed, nothing); err != nil {
				t.Errorf("seed %d: %v", tt.seed, err)
			}
			if err := run(tt.seed, tt.remove); !errors.Is(err, errTwoContainers) {
				t.Errorf("seed %d without this: %v, want %v; find another seed with -find-seed", tt.seed, err, errTwoContainers)
			}
		})
	}
}
