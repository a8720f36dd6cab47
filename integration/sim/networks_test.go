package sim

import (
	"testing"
	"testing/cryptotest"
	"testing/synctest"
)

// networkSeeds is the number of simulations of networks.
const networkSeeds = 70

func TestNoSubnetAddressOrPortIsGivenTwice(t *testing.T) {
	reached := map[Situation]int{}
	run := func(seed uint64) {
		cryptotest.SetGlobalRandom(t, seed) // for the ids
		synctest.Test(t, func(t *testing.T) {
			w := NewNetworks(seed)
			if err := w.Run(t.Context()); err != nil {
				t.Errorf("seed %d: %v\nreplay: go test ./integration/sim -run %s -seed %d", seed, err, t.Name(), seed)
			}
			for what, n := range w.Reached {
				reached[what] += n
			}
		})
	}
	if *seedFlag != 0 {
		run(*seedFlag)
		return
	}
	for seed := uint64(1); seed <= networkSeeds && !t.Failed(); seed++ {
		run(seed)
	}
	for _, what := range []Situation{Restored, Reused, Waited, Grown, RolledBack, Abandoned} {
		t.Logf("%d times, %s", reached[what], what)
		if reached[what] == 0 {
			t.Errorf("no simulation reached that %s", what)
		}
	}
}
