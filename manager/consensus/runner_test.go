package consensus

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
)

// testMachine is a Machine that lists its transactions. A transaction that begins with "no"
// conflicts.
type testMachine struct {
	mu    sync.Mutex
	Index uint64
	Clock int64
	Lines []string
}

var errConflict = errors.New("conflict")

func (m *testMachine) Apply(index uint64, clock int64, txs [][]byte) []error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.Index, m.Clock = index, max(m.Clock, clock)
	errs := make([]error, len(txs))
	for i, tx := range txs {
		if strings.HasPrefix(string(tx), "no") {
			errs[i] = errConflict
			continue
		}
		m.Lines = append(m.Lines, string(tx))
	}
	return errs
}

func (m *testMachine) Encode() func(io.Writer) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	data, err := json.Marshal(m)
	return func(w io.Writer) error {
		if err != nil {
			return err
		}
		_, err := w.Write(data)
		return err
	}
}

func (m *testMachine) Restore(r io.Reader) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.Lines = nil
	return json.NewDecoder(r).Decode(m)
}

func (m *testMachine) lines() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return append([]string(nil), m.Lines...)
}

func (m *testMachine) len() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.Lines)
}

// counting is a Machine for benchmarks that stores no transactions.
type counting struct{ index uint64 }

func (c *counting) Apply(index uint64, _ int64, _ [][]byte) []error { c.index = index; return nil }
func (c *counting) Encode() func(io.Writer) error {
	b := binary.BigEndian.AppendUint64(nil, c.index)
	return func(w io.Writer) error { _, err := w.Write(b); return err }
}
func (c *counting) Restore(io.Reader) error { return nil }

func testConfig(t testing.TB, m Machine) Config {
	t.Helper()
	return Config{
		Dir: t.TempDir(), RaftID: NewRaftID(), Cluster: id.New(), History: id.New(), Node: id.New(),
		Ring: sealed.NewKeyring(), Machine: m, Log: slog.New(slog.DiscardHandler),
	}
}

// running runs r until the test ends or the returned function is called.
func running(t testing.TB, r *Runner) (stop func() error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	once := sync.OnceValue(func() error { cancel(); return <-done })
	t.Cleanup(func() { _ = once() })
	return once
}

func mustOpen(t testing.TB, cfg Config) *Runner {
	t.Helper()
	r, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func within(t testing.TB, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func untilLeader(t testing.TB, r *Runner) {
	t.Helper()
	for deadline := time.After(10 * time.Second); ; {
		changed := r.Changed()
		if r.Status().LeaderReady {
			return
		}
		select {
		case <-changed:
		case <-deadline:
			t.Fatalf("no leader in 10 s: %+v", r.Status())
		}
	}
}

func TestASingleMemberKeepsItsStateAfterRestarts(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t, &testMachine{})
	cfg.Snapshots = func() Snapshots { return Snapshots{Interval: 10} }
	if err := Bootstrap(cfg, nil); err != nil {
		t.Fatal(err)
	}
	var want []string
	for run := range 3 {
		m := &testMachine{}
		cfg.Machine = m
		r := mustOpen(t, cfg)
		stop := running(t, r)
		untilLeader(t, r)
		for i := range 25 {
			line := fmt.Sprintf("run %d line %d", run, i)
			index, err := r.Propose(within(t, 5*time.Second), []byte(line))
			if err != nil {
				t.Fatal(err)
			}
			if r.Status().Applied < index && r.WaitApplied(within(t, time.Second), index) != nil {
				t.Errorf("entry %d is not applied", index)
			}
			want = append(want, line)
		}
		if _, err := r.Propose(within(t, 5*time.Second), []byte("no")); !errors.Is(err, errConflict) {
			t.Errorf("propose a conflict: %v, want errConflict", err)
		}
		if _, err := r.ReadIndex(within(t, 5*time.Second)); err != nil {
			t.Error(err)
		}
		if got := m.lines(); fmt.Sprint(got) != fmt.Sprint(want) {
			t.Fatalf("run %d: the state machine holds %q, want %q", run, got, want)
		}
		if err := stop(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestASingleMemberTicksLessOften checks that a leader without other members receives its
// ticks in batches, and once for each heartbeat after a learner is added.
func TestASingleMemberTicksLessOften(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := testConfig(t, &testMachine{})
		if err := Bootstrap(cfg, nil); err != nil {
			t.Fatal(err)
		}
		r := mustOpen(t, cfg)
		running(t, r)
		untilLeader(t, r)
		lived := func() (wakes int, ticks uint64) {
			now := func() (at uint64) {
				tick := make(chan uint64)
				r.inbox.put(func(w *work) { w.calls = append(w.calls, func(c *Core) { tick <- c.now }) })
				return <-tick
			}
			before, last := now(), time.Time{}
			for range 300 {
				time.Sleep(10 * time.Millisecond)
				synctest.Wait()
				if at := r.Stats().LastTick; at != last {
					wakes, last = wakes+1, at
				}
			}
			return wakes, now() - before
		}
		if wakes, ticks := lived(); wakes > 22 || ticks < 57 || ticks > 63 {
			t.Errorf("in 3 s a single member woke up %d times for %d ticks, want 20 and 60", wakes, ticks)
		}
		if err := r.ChangeMembership(t.Context(), Change{Kind: AddLearner, RaftID: 77}, []byte("learner")); err != nil {
			t.Fatal(err)
		}
		if wakes, ticks := lived(); wakes < 29 || wakes > 31 || ticks < 57 || ticks > 63 {
			t.Errorf("in 3 s a leader with a learner woke up %d times for %d ticks, want 30 and 60", wakes, ticks)
		}
	})
}

func TestAProposalIsRefusedIfTheClockIsWrong(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg, wrong := testConfig(t, &testMachine{}), errors.New("the clock is wrong")
		if err := Bootstrap(cfg, nil); err != nil {
			t.Fatal(err)
		}
		var fault error
		cfg.CheckClock = func(context.Context) error { return fault }
		r := mustOpen(t, cfg)
		running(t, r)
		untilLeader(t, r)
		if _, err := r.Propose(t.Context(), []byte("right")); err != nil {
			t.Fatal(err)
		}
		fault = wrong
		_, err := r.Propose(t.Context(), []byte("wrong"))
		if !errors.Is(err, wrong) || !errors.Is(err, ErrRefused) {
			t.Errorf("Propose = %v, want the clock error and ErrRefused", err)
		}
		err = r.ChangeMembership(t.Context(), Change{Kind: AddLearner, RaftID: 77}, []byte("learner"))
		if !errors.Is(err, wrong) || !errors.Is(err, ErrRefused) {
			t.Errorf("ChangeMembership = %v, want the clock error and ErrRefused", err)
		}
		if got := cfg.Machine.(*testMachine).lines(); !slices.Equal(got, []string{"right"}) {
			t.Errorf("the state machine holds %q, want [right]", got)
		}
	})
}
