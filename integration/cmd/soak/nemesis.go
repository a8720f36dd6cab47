package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/wait"
)

// A nemesis makes one fault after another. Its seed alone determines the sequence. The
// current leader and the load of the machine can still differ between runs.
type nemesis struct {
	*cluster.Fleet
	monitor *monitor
	// spare is a host outside the swarm, which is off unless it runs a clone.
	spare  *lab.Host
	record *recorder
	rng    *rand.Rand
	// waitRecovered waits until the swarm has recovered after all faults have ended.
	waitRecovered func(context.Context) error
}

// logf prints a line with the time of the history.
func (n *nemesis) logf(format string, args ...any) {
	fmt.Printf("%8v  %s\n", time.Duration(n.record.now()).Round(time.Second), fmt.Sprintf(format, args...))
}

// A fault is one kind of failure of hosts. make causes it and returns the repair.
type fault struct {
	name string
	// maxDuration is the longest duration, and minDuration the shortest.
	maxDuration, minDuration time.Duration
	// victims chooses the affected hosts.
	victims func(*nemesis, context.Context) []*cluster.Member
	inject  injector
	// inContact reports whether the managers stay in contact with the victims, so that their
	// tasks must stay there.
	inContact bool
}

// An injector makes a fault on the victims, and returns the repair. The caller runs a repair that is not nil also after an error.
type injector = func(*nemesis, context.Context, []*cluster.Member) (mend func(context.Context) error, err error)

// run makes faults until ctx ends or, with once, until each fault has occurred. It also repairs the last one.
func (n *nemesis) run(ctx context.Context, faults []fault, once bool) error {
	d := deck{faults: faults}
	for made := 0; ctx.Err() == nil && (!once || made < len(faults)); made++ {
		f := d.draw(n.rng)
		lasts := max(f.minDuration, time.Second+time.Duration(n.rng.Int64N(int64(f.maxDuration))))
		calm := n.rng.IntN(2) == 0
		if err := n.inject(ctx, f, lasts); err != nil {
			return fmt.Errorf("%s: %w", f.name, err)
		}
		if !calm {
			continue
		}
		if err := n.waitRecovered(context.WithoutCancel(ctx)); err != nil {
			return fmt.Errorf("after %s: %w", f.name, err)
		}
	}
	return nil
}

// A deck returns faults in random order. Each fault comes once before any is repeated, so
// a run of known length includes them all.
type deck struct {
	faults []fault
	left   []int // indexes of the remaining faults
}

func (d *deck) draw(rng *rand.Rand) fault {
	if len(d.left) == 0 {
		d.left = rng.Perm(len(d.faults))
	}
	next := d.left[0]
	d.left = d.left[1:]
	return d.faults[next]
}

// inject makes one fault, waits, and repairs it.
func (n *nemesis) inject(ctx context.Context, f fault, lasts time.Duration) error {
	victims := f.victims(n, ctx)
	if len(victims) == 0 {
		return nil
	}
	names := ""
	for _, v := range victims {
		names += " " + v.Name()
	}
	n.logf("%s:%s, for %v", f.name, names, lasts.Round(100*time.Millisecond))
	from := n.record.now()
	whole := context.WithoutCancel(ctx) // a fault is always repaired, even after ctx has ended
	mend, err := f.inject(n, whole, victims)
	if err == nil {
		wait.Sleep(ctx, lasts)
	}
	if mend != nil {
		err = errors.Join(err, mend(whole))
	}
	for _, v := range victims {
		n.record.put(line{Touch: &hostFault{Host: v.Name(), Fault: f.name, Heard: f.inContact, From: from, To: n.record.now()}})
	}
	return err
}

// Choices of victims.

func anyMember(n *nemesis, _ context.Context) []*cluster.Member {
	return []*cluster.Member{n.Members[n.rng.IntN(len(n.Members))]}
}

// anyWorker returns nil if the swarm has no worker. The nemesis then skips the fault.
func anyWorker(n *nemesis, _ context.Context) []*cluster.Member {
	workers := n.Members[len(n.Managers()):]
	if len(workers) == 0 {
		return nil
	}
	return []*cluster.Member{workers[n.rng.IntN(len(workers))]}
}

func anyManager(n *nemesis, _ context.Context) []*cluster.Member {
	all := n.Managers()
	return []*cluster.Member{all[n.rng.IntN(len(all))]}
}

// theLeader returns the first manager if there is no leader. It uses as many random
// numbers as the other choices.
func theLeader(n *nemesis, ctx context.Context) []*cluster.Member {
	drawn := anyManager(n, ctx)
	if m, err := n.Leader(ctx); err == nil {
		return []*cluster.Member{m}
	}
	return drawn
}

func anyTwo(n *nemesis, _ context.Context) []*cluster.Member {
	order := n.rng.Perm(len(n.Members))
	return []*cluster.Member{n.Members[order[0]], n.Members[order[1]]}
}

func allMembers(n *nemesis, _ context.Context) []*cluster.Member { return n.Members }

func allManagers(n *nemesis, _ context.Context) []*cluster.Member { return n.Managers() }
