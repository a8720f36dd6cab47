package sim

import (
	"slices"
	"testing"

	"github.com/skep-project/skep/manager/consensus"
)

// maxSteps is a number of steps in which a group without faults always elects a leader.
const maxSteps = 2000

// until runs steps with load until ok returns true. It returns the number of steps, or fails the test
// after maxSteps.
func (w *World) until(t *testing.T, what string, ok func() bool) int {
	t.Helper()
	for from := w.now; w.now-from < maxSteps; {
		for _, m := range w.members {
			if !m.alive() && w.now >= m.downTo {
				m.restart()
			}
		}
		w.load()
		w.step()
		if w.err != nil {
			t.Fatal(w.err)
		}
		if ok() {
			return w.now - from
		}
	}
	t.Fatalf("after %d steps, still no %s:%s", maxSteps, what, w.describe())
	return 0
}

// manager returns the leader if it is a manager that is ready.
func (w *World) manager() *member {
	if m := w.leader(); m != nil && m.core.Status().LeaderReady {
		return m
	}
	return nil
}

// forever is a time after every test.
const forever = 1 << 40

// settled returns a group of three members without random faults that has a leader.
func settled(t *testing.T, seed uint64, opt Options) *World {
	t.Helper()
	opt.Members, opt.Steps, opt.Delay = 3, forever, 1
	w := New(seed, opt)
	w.until(t, "leader", func() bool { return w.now > 100 && w.manager() != nil })
	return w
}

// recovery runs steps until a manager leads and has committed a write. It returns their number, and
// whether the witness led before.
func (w *World) recovery(t *testing.T) (steps int, witnessLed bool) {
	t.Helper()
	acked := w.acked
	steps = w.until(t, "manager that leads and accepts writes", func() bool {
		m := w.leader()
		witnessLed = witnessLed || m != nil && m.witness
		return w.manager() != nil && w.acked > acked
	})
	return steps, witnessLed
}

// checkSteps compares the median and the maximum of several runs with limits.
func checkSteps(t *testing.T, what string, steps []int, median, most int) {
	t.Helper()
	slices.Sort(steps)
	mid, worst := steps[len(steps)/2], steps[len(steps)-1]
	t.Logf("%s: median %d, worst %d steps of %v", what, mid, worst, stepTime)
	if mid > median || worst > most {
		t.Errorf("%s: median %d, worst %d steps; want at most %d and %d", what, mid, worst, median, most)
	}
}

// TestAManagerLeadsAfterTheWitnessHadTheLongerLog has one manager away while the other one and the
// witness continue. Then that other manager is lost, and the first one returns. The witness must lead
// until it has sent its entries.
func TestAManagerLeadsAfterTheWitnessHadTheLongerLog(t *testing.T) {
	t.Parallel()
	for _, every := range []uint64{1 << 40, 40} {
		var all []int
		for seed := uint64(1); seed <= seeds(t, 60); seed++ {
			w := settled(t, seed, Options{SnapshotEvery: every, Witness: true})
			lost := w.manager()
			away := w.members[slices.IndexFunc(w.members, func(m *member) bool { return m != lost && !m.witness })]
			away.crash(forever)
			from := w.now
			w.until(t, "400 steps", func() bool { return w.now-from >= 400 })
			lost.crash(forever)
			away.downTo = w.now
			steps, witnessLed := w.recovery(t)
			if !witnessLed || w.manager() != away {
				t.Fatalf("seed %d: the witness led: %v; leader %d, want member %d after the witness", seed, witnessLed, w.manager().id, away.id)
			}
			all = append(all, steps)
		}
		checkSteps(t, "the witness has the longer log", all, 50, 70)
	}
}

// TestAWitnessDoesNotDelayElections compares a group of three managers with two managers and a
// witness, after the leader is lost. The others may get a hint that its process is dead.
func TestAWitnessDoesNotDelayElections(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name          string
		witness, hint bool
		median, most  int
		leads         int // how often the witness may lead first
	}{
		{"three managers, process killed", false, true, 15, 50, 0},
		{"two managers and a witness, process killed", true, true, 15, 25, 0},
		{"three managers, host lost", false, false, 32, 60, 0},
		{"two managers and a witness, host lost", true, false, 34, 60, 10},
	} {
		var all []int
		led := 0
		for seed := uint64(1); seed <= seeds(t, 150); seed++ {
			w := settled(t, seed, Options{SnapshotEvery: 1 << 40, Witness: tt.witness})
			lost := w.manager()
			lost.crash(forever)
			if tt.hint {
				for range 3 { // messages that the leader has sent arrive first
					w.step()
				}
				for _, m := range w.members {
					if m.alive() {
						m.core.PeerGone(lost.id)
					}
				}
			}
			steps, witnessLed := w.recovery(t)
			if witnessLed {
				led++
			}
			all = append(all, steps)
		}
		checkSteps(t, tt.name, all, tt.median, tt.most)
		if led > tt.leads {
			t.Errorf("%s: the witness led first in %d of %d runs, want at most %d", tt.name, led, len(all), tt.leads)
		}
	}
}

// TestInvariantsWithAWitness checks the invariants while members change, and while the witness gets
// and loses its vote.
func TestInvariantsWithAWitness(t *testing.T) {
	t.Parallel()
	for _, switches := range []bool{false, true} {
		opt := Options{
			Members: 3, Steps: 1200, Loss: 0.02, Repeat: 0.02, Delay: 2, Crash: 0.004, Stall: 0.002, Partition: 0.004, Change: 0.04,
			SnapshotEvery: 40, Witness: true, SwitchWitness: switches,
		}
		if switches { // with every fault
			opt.ReadOnlyDisk, opt.FullDisk, opt.LostLog, opt.SiteOff, opt.RestartAll = 0.001, 0.001, 0.003, 0.0015, 0.0015
		}
		if *seedFlag != 0 {
			runWorld(t, *seedFlag, opt)
			continue
		}
		copied, switched := 0, 0
		for seed := uint64(1); seed <= seeds(t, 60) && !t.Failed(); seed++ {
			w := runWorld(t, seed, opt)
			copied, switched = copied+w.Copied, switched+w.Switched
		}
		t.Logf("the witness copied %d snapshots, and %d requests changed its vote", copied, switched)
		if !t.Failed() && (copied == 0 || (switched > 0) != switches) {
			t.Errorf("the witness copied %d snapshots, and %d requests changed its vote: want some copies, and changes only if they are enabled (%v)", copied, switched, switches)
		}
	}
}

// TestALeaderDoesNotTransferLeadershipToAWitness stops the only other manager.
func TestALeaderDoesNotTransferLeadershipToAWitness(t *testing.T) {
	t.Parallel()
	w := settled(t, 1, Options{SnapshotEvery: 1 << 40, Witness: true})
	l := w.manager()
	for _, m := range w.members {
		if m != l && !m.witness {
			m.crash(forever)
		}
	}
	from := w.now
	w.until(t, "50 steps", func() bool { return w.now-from >= 50 })
	if l.core.Transfer("test") {
		t.Error("the leader transfers leadership, although only the witness is left")
	}
	if err := l.core.Failed(); err != nil || w.manager() != l {
		t.Errorf("leader = %v, error %v; want the same one", w.manager(), err)
	}
	ch := consensus.Change{Kind: consensus.Retire, RaftID: w.members[2].id}
	p := consensus.NewProposal(nil)
	l.core.ProposeChange(ch, []byte("nonce"), p, w.clock)
	if res := <-p.Done(); res.Err == nil {
		t.Error("the vote of the witness was removed, although it is needed for a quorum")
	}
}
