package sim

import (
	"flag"
	"fmt"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/testenv"
)

var (
	seedFlag  = flag.Uint64("seed", 0, "run this seed only (or SKEP_SIM_SEED)")
	spendFlag = flag.Duration("spend", 0, "run further seeds until this time has passed")
)

// leastSeeds is the number of seeds that run however busy the machine is.
const leastSeeds = 200

// configs are the configurations. A seed selects one by its remainder.
var configs = []Options{
	{Members: 3, Steps: 1500, Loss: 0.05, Repeat: 0.05, Delay: 3, Crash: 0.004, Stall: 0.003, Partition: 0.004, SnapshotEvery: 60},
	{Members: 5, Steps: 1500, Loss: 0.02, Repeat: 0.02, Delay: 6, Crash: 0.006, Stall: 0.004, Partition: 0.006, SnapshotEvery: 40},
	{Members: 3, Steps: 1500, Loss: 0.02, Repeat: 0.05, Delay: 2, Crash: 0.003, Stall: 0.002, Partition: 0.003, Change: 0.03, SnapshotEvery: 40},
	{Members: 3, Steps: 1500, Loss: 0.02, Repeat: 0.02, Delay: 2, Crash: 0.004, Stall: 0.002, Partition: 0.004, SnapshotEvery: 1 << 40, Witness: true},
	{Members: 1, Steps: 800, Crash: 0.01, Stall: 0.01, Change: 0.02, SnapshotEvery: 50},
	{Members: 5, Steps: 1000, Loss: 0.3, Repeat: 0.2, Delay: 10, Crash: 0.002, Partition: 0.01, Change: 0.01, SnapshotEvery: 30},
}

func runSeed(t *testing.T, seed uint64) *World {
	t.Helper()
	return runWorld(t, seed, configs[seed%uint64(len(configs))])
}

func runWorld(t *testing.T, seed uint64, opt Options) *World {
	t.Helper()
	w := New(seed, opt)
	defer func() { // a panic of the tested code must also name its seed
		if p := recover(); p != nil {
			panic(fmt.Sprintf("seed %d: step %d: %v", seed, w.now, p))
		}
	}()
	if err := w.Run(); err != nil {
		t.Errorf("seed %d: %v\nreplay: go test ./integration/sim -run %s -seed %d", seed, err, t.Name(), seed)
	}
	return w
}

// seeds returns the number of seeds of a test: all in the long tier, and a quarter in CI. "make test" skips the test.
func seeds(t *testing.T, all uint64) uint64 {
	t.Helper()
	testenv.Slow(t)
	if testenv.IsLong() {
		return all
	}
	return all / 4
}

func TestInvariants(t *testing.T) {
	seed := *seedFlag
	if s := os.Getenv("SKEP_SIM_SEED"); s != "" {
		var err error
		if seed, err = strconv.ParseUint(s, 10, 64); err != nil {
			t.Fatal(err)
		}
	}
	if seed != 0 {
		w := runSeed(t, seed)
		t.Logf("%d acked, %d conflicted, %d refused, %d unknown, %d reads, %d crashes, %d snapshots, %d changes", w.Acked, w.Conflicted, w.Refused, w.Unknown, w.Read, w.Faults[Crashed], w.Snapshots, w.Changes)
		return
	}
	least := seeds(t, leastSeeds)
	var next, acked, worlds atomic.Uint64
	deadline := time.Now().Add(*spendFlag)
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() {
			for seed := next.Add(1); (seed <= least || time.Now().Before(deadline)) && !t.Failed(); seed = next.Add(1) {
				w := runSeed(t, seed)
				acked.Add(uint64(w.Acked))
				worlds.Add(1)
			}
		})
	}
	wg.Wait()
	t.Logf("%d simulations, %d writes acknowledged", worlds.Load(), acked.Load())
}

// TestInvariantsWithEveryFault checks the invariants under all kinds of fault, and that each kind
// happened in at least one of the simulations.
func TestInvariantsWithEveryFault(t *testing.T) {
	t.Parallel()
	run := func(seed uint64) map[Fault]int {
		return runWorld(t, seed, Options{
			Members: 3 + 2*int(seed%2), Steps: 1500, Loss: 0.03, Repeat: 0.03, Delay: 3, Crash: 0.002, Stall: 0.002, Partition: 0.003, Change: 0.02,
			ReadOnlyDisk: 0.001, FullDisk: 0.001, LostLog: 0.003, SiteOff: 0.0015, RestartAll: 0.0015, SnapshotEvery: 50,
		}).Faults
	}
	if *seedFlag != 0 {
		t.Logf("faults: %v", run(*seedFlag))
		return
	}
	happened := map[Fault]int{}
	for seed := uint64(1); seed <= seeds(t, 30) && !t.Failed(); seed++ {
		for f, n := range run(seed) {
			happened[f] += n
		}
	}
	for _, f := range AllFaults {
		t.Logf("%s: %d times", f, happened[f])
		if happened[f] == 0 && !t.Failed() {
			t.Errorf("no simulation had the fault %q", f)
		}
	}
}

func TestSeedIsReproducible(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	for _, seed := range []uint64{7, 8, 11} {
		a, b := runSeed(t, seed), runSeed(t, seed)
		if a.now != b.now || a.Acked != b.Acked || a.acked != b.acked || a.entries[a.acked] != b.entries[b.acked] {
			t.Errorf("seed %d: %d steps, %d acked, last %d; again: %d, %d, %d", seed, a.now, a.Acked, a.acked, b.now, b.Acked, b.acked)
		}
	}
}
