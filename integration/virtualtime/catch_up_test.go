package virtualtime

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// behindRounds is how often a manager falls behind in one run.
const behindRounds = 2

// leaderKeepsLogFor is longer than the time after which the leader ignores a silent member when it
// truncates the log.
const leaderKeepsLogFor = time.Second

// TestLaggingManagerCatchesUpDuringWrites lets a manager miss more entries
// than the log keeps, in a way chosen from a seed. The manager must catch up by a
// snapshot, despite kills and held paths during the transfer, and must have every
// acknowledged write.
func TestLaggingManagerCatchesUpDuringWrites(t *testing.T) {
	for _, seed := range chaosSeeds() {
		t.Run(fmt.Sprintf("seed %d", seed), func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				ms := c.managers(3, &modelv1.ClusterSpec{SnapshotInterval: 40})
				ms[0].ready(3)
				r := &catchUpRun{c: c, ms: ms, rng: rand.New(rand.NewPCG(seed, 1))}
				for range behindRounds {
					r.round()
				}
			})
		})
	}
}

// catchUpRun is one run.
type catchUpRun struct {
	c   *cluster
	ms  []*host
	rng *rand.Rand
}

func (c *catchUpRun) logf(format string, args ...any) {
	c.c.t.Logf("t=%v BEHIND %s", time.Since(c.c.log.began), fmt.Sprintf(format, args...))
}

// upTo returns a random duration of up to d.
func (c *catchUpRun) upTo(d time.Duration) time.Duration {
	return time.Duration(c.rng.Int64N(int64(d)))
}

// round makes one manager miss writes and come back.
func (c *catchUpRun) round() {
	late := c.ms[c.rng.IntN(len(c.ms))]
	w := &writes{of: c.ms[0], acked: map[string]int{}}
	var all sync.WaitGroup
	for _, m := range c.ms {
		if m != late {
			all.Go(func() { w.write(m) })
		}
	}
	defer all.Wait()
	defer w.stopped.Store(true)
	began := time.Now()
	back, killed := c.disconnect(late)
	time.Sleep(leaderKeepsLogFor) // the leader keeps the log for a member that responded recently
	more := w.count() + 60
	c.c.until(30*time.Second, "enough writes to require a snapshot", func() bool { return w.count() > more })
	back()
	for range c.rng.IntN(3) {
		time.Sleep(c.upTo(600 * time.Millisecond))
		if c.rng.IntN(2) == 0 {
			c.logf("%s is killed again", late.name)
			late.kill()
			late.start()
			continue
		}
		other := c.ms[c.rng.IntN(len(c.ms))]
		c.logf("%s receives nothing from %s for a while", late.name, other.name)
		c.c.net.hold(other.addr, late.addr, true)
		time.Sleep(c.upTo(2 * time.Second))
		c.c.net.hold(other.addr, late.addr, false)
	}
	c.c.until(20*time.Second, late.name+" with every acknowledged write", func() bool { return w.visibleThrough(late) })
	// Only a killed host must need a snapshot. Messages to a host that was only
	// unreachable arrive when it is reachable again.
	if killed && !slices.ContainsFunc(c.c.log.since(began, "snapshot from the leader installed"), func(r record) bool { return r.host == late.name }) {
		c.c.t.Errorf("%s received no snapshot, want one", late.name)
	}
}

// disconnect stops or isolates a manager. It returns a function that reverses this.
func (c *catchUpRun) disconnect(late *host) (back func(), killed bool) {
	if c.rng.IntN(2) == 0 {
		c.logf("%s is killed", late.name)
		late.kill()
		return late.start, true
	}
	c.logf("%s is isolated", late.name)
	c.c.net.isolate(late.addr, true)
	return func() { c.c.net.isolate(late.addr, false) }, false
}

// writes records the writes of several writers to one record.
type writes struct {
	of      *host
	stopped atomic.Bool

	mu    sync.Mutex // guards the field below
	acked map[string]int
}

// write sets labels through one manager, one after another, until the run ends.
func (w *writes) write(via *host) {
	for i := 1; !w.stopped.Load(); i++ {
		req := &controlv1.UpdateNodeRequest{
			RequestId: requestID(), Ref: w.of.id.String(), LabelsAdd: map[string]string{fmt.Sprintf("%s-%d", via.name, i%20): strconv.Itoa(i)},
		}
		for began := time.Now(); ; {
			ctx, stop := via.c.within(5 * time.Second)
			_, err := via.control().UpdateNode(ctx, req)
			stop()
			if err == nil {
				break
			}
			if time.Since(began) > 15*time.Second {
				via.c.t.Errorf("write through %s: %v", via.name, err)
				return
			}
			time.Sleep(50 * time.Millisecond)
		}
		w.mu.Lock()
		w.acked[fmt.Sprintf("%s-%d", via.name, i%20)] = i
		w.mu.Unlock()
		time.Sleep(10 * time.Millisecond)
	}
}

func (w *writes) count() (n int) {
	for _, i := range w.now() {
		n = max(n, i)
	}
	return n
}

func (w *writes) now() map[string]int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.acked)
}

// visibleThrough reports whether a read through a manager returns every write acknowledged
// before it.
func (w *writes) visibleThrough(via *host) bool {
	acked := w.now()
	ctx, stop := via.c.within(3 * time.Second)
	defer stop()
	resp, err := via.control().GetNode(ctx, &controlv1.GetNodeRequest{Ref: w.of.id.String()})
	if err != nil {
		return false
	}
	labels := resp.GetNode().GetNode().GetSpec().GetLabels()
	for k, least := range acked {
		if got, err := strconv.Atoi(labels[k]); err != nil || got < least {
			via.c.t.Errorf("read through %s: label %s is %q, want at least the acknowledged %d", via.name, k, labels[k], least)
		}
	}
	return true
}
