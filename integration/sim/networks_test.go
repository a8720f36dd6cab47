package sim

import (
	"crypto/rand"
	"encoding/binary"
	mathrand "math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/internal/testenv"
)

// networkSeeds is the number of simulations of networks, in CI too: a quarter of them reach no rollback.
const networkSeeds = 70

// seedIDs makes new ids depend on the seed until the test ends. The test must not be parallel. cryptotest.SetGlobalRandom
// does the same, but not with the frozen cryptographic module, with which make builds the tests.
func seedIDs(t *testing.T, seed uint64) {
	var key [32]byte
	binary.LittleEndian.PutUint64(key[:], seed)
	former := rand.Reader
	rand.Reader = &lockedReader{source: mathrand.NewChaCha8(key)}
	t.Cleanup(func() { rand.Reader = former })
}

type lockedReader struct {
	mu     sync.Mutex // guards source
	source *mathrand.ChaCha8
}

func (r *lockedReader) Read(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.source.Read(p)
}

func TestNoSubnetAddressOrPortIsGivenTwice(t *testing.T) {
	testenv.Slow(t)
	reached := map[Situation]int{}
	run := func(seed uint64) {
		seedIDs(t, seed)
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
