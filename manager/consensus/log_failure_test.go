package consensus

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/consensus/disk"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// faultyDisk can fail, hang or report too little space.
type faultyDisk struct {
	logFile
	fail  *atomic.Bool
	free  *atomic.Uint64
	gate  chan struct{} // if not nil, every write of entries waits for it
	syncs *atomic.Int64
}

var errDisk = errors.New("input/output error")

func (d faultyDisk) Save(hs *raftpb.HardState, es []*raftpb.Entry) error {
	if d.fail.Load() {
		return errDisk
	}
	if d.gate != nil && len(es) > 0 {
		<-d.gate
	}
	d.syncs.Add(1)
	return d.logFile.Save(hs, es)
}

func (d faultyDisk) WriteState(name string, write func(io.Writer) error) (disk.Summary, error) {
	if d.fail.Load() {
		return disk.Summary{}, errDisk
	}
	return d.logFile.WriteState(name, write)
}

func (d faultyDisk) Free() (uint64, error) { return d.free.Load(), nil }

// faulty makes cfg use a faulty disk.
func faulty(cfg Config, gate chan struct{}) (Config, faultyDisk) {
	d := faultyDisk{fail: &atomic.Bool{}, free: &atomic.Uint64{}, gate: gate, syncs: &atomic.Int64{}}
	d.free.Store(1 << 40)
	cfg.openLog = func(dir string, log *slog.Logger) (logFile, logState, error) {
		file, st, err := openDisk(dir, log)
		one := d
		one.logFile = file
		return one, st, err
	}
	return cfg, d
}

// runInBubble runs a test in virtual time with one running voter.
func runInBubble(t *testing.T, gated bool, test func(t *testing.T, r *Runner, d faultyDisk, m *testMachine)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var gate chan struct{}
		if gated {
			gate = make(chan struct{}, 1000)
			gate <- struct{}{} // for the election
		}
		m := &testMachine{}
		cfg := testConfig(t, m)
		if err := Bootstrap(cfg, nil); err != nil {
			t.Fatal(err)
		}
		cfg, d := faulty(cfg, gate)
		r := mustOpen(t, cfg)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- r.Run(ctx) }()
		defer func() {
			cancel()
			if err := <-done; err != nil {
				t.Error(err)
			}
		}()
		test(t, r, d, m)
	})
}

func TestAMemberWithAFailedLogLeavesTheQuorumUntilTheLogIsReopened(t *testing.T) {
	t.Parallel()
	runInBubble(t, false, func(t *testing.T, r *Runner, d faultyDisk, m *testMachine) {
		untilLeader(t, r)
		if _, err := r.Propose(t.Context(), []byte("one")); err != nil {
			t.Fatal(err)
		}
		synctest.Wait() // the log also stores that the entry is committed
		d.fail.Store(true)
		if _, err := r.Propose(t.Context(), []byte("two")); !errors.Is(err, ErrUnknown) {
			t.Errorf("proposal in flight when the disk failed: %v, want ErrUnknown", err)
		}
		if _, err := r.Propose(t.Context(), []byte("three")); !errors.Is(err, ErrLogFailed) {
			t.Errorf("proposal after the failure: %v, want ErrLogFailed", err)
		}
		if _, err := r.ReadIndex(t.Context()); !errors.Is(err, ErrLogFailed) {
			t.Errorf("read after the failure: %v, want ErrLogFailed", err)
		}
		synctest.Wait()
		if st := r.Status(); st.Failed == nil || st.InContact {
			t.Errorf("status = %+v, want Failed set and no contact", st)
		}
		d.fail.Store(false)
		time.Sleep(3 * reopenInterval)
		untilLeader(t, r)
		if _, err := r.Propose(t.Context(), []byte("four")); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(m.lines()); got != "[one four]" && got != "[one two four]" {
			t.Errorf("the state machine holds %s, want [one four] or [one two four]", got)
		}
	})
}

func TestWritesAreRefusedWhileTheDiskIsFull(t *testing.T) {
	t.Parallel()
	runInBubble(t, false, func(t *testing.T, r *Runner, d faultyDisk, _ *testMachine) {
		untilLeader(t, r)
		d.free.Store(freeBytes - 1)
		time.Sleep(2 * diskCheckInterval)
		if _, err := r.Propose(t.Context(), []byte("x")); !errors.Is(err, ErrDiskFull) {
			t.Errorf("propose with too little disk space: %v, want ErrDiskFull", err)
		}
		if _, err := r.ReadIndex(t.Context()); err != nil {
			t.Errorf("read with too little disk space: %v", err)
		}
		d.free.Store(freeBytes)
		time.Sleep(2 * diskCheckInterval)
		if _, err := r.Propose(t.Context(), []byte("x")); err != nil {
			t.Errorf("propose after space was freed: %v", err)
		}
	})
}

func TestProposalsDuringAWriteShareTheNextWrite(t *testing.T) {
	t.Parallel()
	runInBubble(t, true, func(t *testing.T, r *Runner, d faultyDisk, m *testMachine) {
		untilLeader(t, r)
		before := r.durable.entries.Load()
		const writers = 100
		done := make(chan error, writers)
		for i := range writers {
			go func() {
				_, err := r.Propose(t.Context(), fmt.Appendf(nil, "%d", i))
				done <- err
			}()
		}
		synctest.Wait() // one proposal is being written, the others wait
		for range 10 {
			d.gate <- struct{}{}
		}
		for range writers {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
		if n := r.durable.entries.Load() - before; n > 3 {
			t.Errorf("%d proposals made %d entries, want 3 at most", writers, n)
		}
		if m.len() != writers {
			t.Errorf("the state machine holds %d transactions, want %d", m.len(), writers)
		}
		for range 100 {
			d.gate <- struct{}{}
		}
	})
}

func TestACanceledProposalHasAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	runInBubble(t, true, func(t *testing.T, r *Runner, d faultyDisk, m *testMachine) {
		untilLeader(t, r)
		ctx, stop := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer stop()
		if _, err := r.Propose(ctx, []byte("x")); !errors.Is(err, ErrUnknown) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("propose: %v, want ErrUnknown", err)
		}
		for range 100 {
			d.gate <- struct{}{}
		}
		if _, err := r.Propose(t.Context(), []byte("y")); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(m.lines()); got != "[x y]" {
			t.Errorf("the state machine holds %s, want [x y]", got)
		}
	})
}

func TestATransactionLargerThanAnEntryIsRefused(t *testing.T) {
	t.Parallel()
	runInBubble(t, false, func(t *testing.T, r *Runner, _ faultyDisk, _ *testMachine) {
		untilLeader(t, r)
		if _, err := r.Propose(t.Context(), make([]byte, EntryBytes+1)); !errors.Is(err, ErrTooLarge) {
			t.Errorf("propose: %v, want ErrTooLarge", err)
		}
		if _, err := r.Propose(t.Context(), make([]byte, EntryBytes)); err != nil {
			t.Errorf("propose a transaction of the maximum size: %v", err)
		}
	})
}

func TestOnStartedLeadingRunsWhileTheMemberLeads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := testConfig(t, &testMachine{})
		begun, ended := make(chan uint64, 1), make(chan struct{})
		cfg.OnStartedLeading = func(ctx context.Context, term uint64) {
			begun <- term
			<-ctx.Done()
			close(ended)
		}
		if err := Bootstrap(cfg, nil); err != nil {
			t.Fatal(err)
		}
		r := mustOpen(t, cfg)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- r.Run(ctx) }()
		if term := <-begun; term != r.Status().Term || !r.Status().LeaderReady {
			t.Errorf("OnStartedLeading was called for term %d, status is %+v", term, r.Status())
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		select {
		case <-ended:
		default:
			t.Error("Run returned before OnStartedLeading")
		}
	})
}

func TestBootstrapAppliesItsFirstTransactionAndRefusesASecondTime(t *testing.T) {
	t.Parallel()
	m := &testMachine{}
	cfg := testConfig(t, m)
	first := &logv1.Transaction{Request: &logv1.Request{Caller: "init"}}
	if err := Bootstrap(cfg, first); err != nil {
		t.Fatal(err)
	}
	if err := Bootstrap(cfg, first); err == nil {
		t.Error("a second bootstrap of the same directory succeeded, want an error")
	}
	r := mustOpen(t, cfg)
	running(t, r)
	untilLeader(t, r)
	want, err := proto.Marshal(first)
	if err != nil {
		t.Fatal(err)
	}
	if got := m.lines(); len(got) != 1 || got[0] != string(want) {
		t.Errorf("the state machine holds %q, want %q", got, want)
	}
}

func TestBootstrapFromContinuesFromAGivenState(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t, &testMachine{Index: 7, Lines: []string{"from", "elsewhere"}})
	const began = 1 << 40
	if err := BootstrapFrom(cfg, began, [][]byte{[]byte("no")}); err == nil {
		t.Error("a bootstrap with a conflicting first entry succeeded, want an error")
	}
	if err := BootstrapFrom(cfg, began+1, [][]byte{[]byte("planted")}); err != nil {
		t.Fatal(err)
	}
	if err := BootstrapFrom(cfg, began+2, nil); err == nil {
		t.Error("a second bootstrap of the same directory succeeded, want an error")
	}
	m := &testMachine{}
	cfg.Machine = m
	r := mustOpen(t, cfg)
	stop := running(t, r)
	untilLeader(t, r)
	index, err := r.Propose(within(t, 5*time.Second), []byte("more"))
	if err != nil || index <= began+1 {
		t.Errorf("the first proposal: index %d, %v", index, err)
	}
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	m = &testMachine{}
	cfg.Machine = m
	r = mustOpen(t, cfg)
	running(t, r)
	untilLeader(t, r)
	if got := fmt.Sprint(m.lines()); got != "[from elsewhere planted more]" {
		t.Errorf("after a restart the state machine holds %s, want [from elsewhere planted more]", got)
	}
	if st := r.Status(); len(st.Voters) != 1 || st.Voters[0] != cfg.RaftID {
		t.Errorf("voters = %v, want only this member", st.Voters)
	}
}

func TestForceNewKeepsTheStateOfTheMember(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t, &testMachine{})
	cfg.Snapshots = func() Snapshots { return Snapshots{Interval: 10} }
	if err := Bootstrap(cfg, nil); err != nil {
		t.Fatal(err)
	}
	r := mustOpen(t, cfg)
	stop := running(t, r)
	untilLeader(t, r)
	var want []string
	for i := range 25 {
		want = append(want, fmt.Sprint(i))
		if _, err := r.Propose(within(t, 5*time.Second), []byte(want[i])); err != nil {
			t.Fatal(err)
		}
	}
	// The learner never starts.
	if err := r.ChangeMembership(within(t, 5*time.Second), Change{Kind: AddLearner, RaftID: 77}, []byte("learner")); err != nil {
		t.Fatal(err)
	}
	want = append(want, "learner")
	if err := stop(); err != nil {
		t.Fatal(err)
	}

	forced := cfg
	forced.RaftID, forced.History, forced.Machine = NewRaftID(), id.New(), &testMachine{}
	if err := ForceNew(cfg, nil); err == nil {
		t.Error("ForceNew with the old raft id and history succeeded, want an error")
	}
	if err := ForceNew(forced, func(uint64) ([][]byte, error) { return [][]byte{[]byte("forced")}, nil }); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(cfg.Dir, oldName)); err != nil {
		t.Errorf("the old directory is not kept: %v", err)
	}
	want = append(want, "forced")
	m := &testMachine{}
	forced.Machine = m
	r = mustOpen(t, forced)
	running(t, r)
	untilLeader(t, r)
	if _, err := r.Propose(within(t, 5*time.Second), []byte("more")); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(m.lines()); got != fmt.Sprint(append(want, "more")) {
		t.Errorf("the state machine holds %s, want %v", got, want)
	}
	if st := r.Status(); len(st.Voters) != 1 || len(st.Learners) != 0 || st.Voters[0] != forced.RaftID {
		t.Errorf("voters = %v, learners = %v; want only this member", st.Voters, st.Learners)
	}
	if _, err := Open(cfg); err == nil {
		t.Error("the directory of the new history was opened with the old history id")
	}
}

func TestARewriteAfterAFailedSnapshotNeedsNoNewEntry(t *testing.T) {
	t.Parallel()
	runInBubble(t, false, func(t *testing.T, r *Runner, d faultyDisk, _ *testMachine) {
		untilLeader(t, r)
		useSecondKey(t, r.cfg.Ring)
		propose(t, r, 1)
		synctest.Wait()
		d.fail.Store(true)
		if err := r.RewriteLog(t.Context(), 2); !errors.Is(err, errDisk) {
			t.Errorf("rewrite on the broken disk: %v, want its error", err)
		}
		d.fail.Store(false)
		if err := r.RewriteLog(t.Context(), 2); err != nil {
			t.Errorf("second rewrite: %v", err)
		}
	})
}

func TestAnIdleMemberReopensALogThatASnapshotHasFailed(t *testing.T) {
	t.Parallel()
	runInBubble(t, false, func(t *testing.T, r *Runner, _ faultyDisk, _ *testMachine) {
		untilLeader(t, r)
		propose(t, r, 1)
		synctest.Wait()
		const taken = "0000000000000001-00000000000000ff.snap"
		if err := os.Mkdir(filepath.Join(r.cfg.Dir, dirName, "snap", taken), 0o700); err != nil {
			t.Fatal(err)
		}
		at := &raftpb.SnapshotMetadata{Term: new(uint64(1)), Index: new(uint64(0xff)), ConfState: &raftpb.ConfState{}}
		if err := r.disk.Load().SaveSnapshot(&raftpb.Snapshot{Metadata: at}); err == nil {
			t.Fatal("a snapshot has replaced a directory, want an error")
		}
		time.Sleep(2 * diskCheckInterval)
		if r.Status().Failed == nil {
			t.Error("the status does not show the failed log")
		}
		time.Sleep(3 * reopenInterval)
		untilLeader(t, r)
		propose(t, r, 1)
	})
}

func useSecondKey(t *testing.T, ring *sealed.Keyring) {
	t.Helper()
	if err := ring.Add(2, sealed.NewSecret(bytes.Repeat([]byte{7}, sealed.KeyBytes))); err != nil {
		t.Fatal(err)
	}
	ring.RaiseActive(2)
}

// behindASnapshot runs a test in virtual time with a follower whose log has failed and was reopened, while a snapshot of the
// leader waited for the second data key. The leader has six transactions, and one of them waits behind that snapshot.
func behindASnapshot(t *testing.T, test func(t *testing.T, follower Config, m *testMachine, stop func() error)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		m := &testMachine{}
		_, first, second := twoMembers(t, m)
		ring, err := sealed.KeyringFromProto(first.Ring.Proto())
		if err != nil {
			t.Fatal(err)
		}
		second.Ring, second.MissingKey = ring, func(context.Context) error { return nil }
		leader := mustOpen(t, first)
		running(t, leader)
		untilLeader(t, leader)
		useSecondKey(t, first.Ring)
		propose(t, leader, 3)
		second, d := faulty(second, nil)
		stop := running(t, mustOpen(t, second))
		if err := errors.Join(leader.RewriteLog(t.Context(), 2), leader.ChangeMembership(t.Context(), Change{Kind: AddLearner, RaftID: second.RaftID}, []byte("learner"))); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		propose(t, leader, 1)
		time.Sleep(time.Second)
		d.fail.Store(true)
		propose(t, leader, 1)
		time.Sleep(time.Second)
		d.fail.Store(false)
		time.Sleep(2 * reopenInterval)
		test(t, second, m, stop)
	})
}

func TestASnapshotIsRestoredAlthoughItsLogHasFailedMeanwhile(t *testing.T) {
	t.Parallel()
	behindASnapshot(t, func(t *testing.T, follower Config, m *testMachine, stop func() error) {
		useSecondKey(t, follower.Ring)
		time.Sleep(3 * reopenInterval)
		if err := stop(); err != nil || m.len() != 6 {
			t.Errorf("the follower has %d transactions and ends with %v, want 6 and no error", m.len(), err)
		}
	})
}

func TestAStopClosesAReopenedLogThatIsNotInUseYet(t *testing.T) {
	t.Parallel()
	behindASnapshot(t, func(t *testing.T, follower Config, _ *testMachine, stop func() error) {
		_ = stop() // reports the missing key
		useSecondKey(t, follower.Ring)
		running(t, mustOpen(t, follower))
	})
}
