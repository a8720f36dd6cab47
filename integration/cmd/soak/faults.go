package main

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/wait"
)

// allFaults returns every fault.
func allFaults() []fault {
	heard := quietFaults()
	for i := range heard {
		heard[i].inContact = true
	}
	return slices.Concat(losses(), sicknesses(), heard, trialFaults())
}

// losses returns the faults that cut hosts off from the managers, some of them only if
// they last.
func losses() []fault {
	const s = time.Second
	return []fault{
		{name: "daemon killed", maxDuration: 15 * s, victims: anyMember, inject: killDaemons},
		{name: "leader's daemon killed", maxDuration: 5 * s, victims: theLeader, inject: killDaemons},
		{name: "every daemon killed", maxDuration: 3 * s, victims: allMembers, inject: killDaemons},
		{name: "daemon stopped", maxDuration: 5 * s, victims: anyMember, inject: stopDaemons},
		{name: "all daemons restarted", maxDuration: 3 * s, victims: allMembers, inject: stopDaemons},
		{name: "power lost", maxDuration: 20 * s, victims: anyMember, inject: powerOff},
		{name: "leader loses power", maxDuration: 8 * s, victims: theLeader, inject: powerOff},
		{name: "power cut", maxDuration: 3 * s, victims: allMembers, inject: powerOff},
		{name: "site off for weeks", maxDuration: 8 * s, victims: allMembers, inject: siteOff},
		{name: "paused", maxDuration: 20 * s, victims: anyMember, inject: pause},
		{name: "leader paused", maxDuration: 8 * s, victims: theLeader, inject: pause},
		{name: "isolated", maxDuration: 20 * s, victims: anyMember, inject: isolate(lab.Both)},
		{name: "leader isolated", maxDuration: 8 * s, victims: theLeader, inject: isolate(lab.Both)},
		{name: "receives nothing", maxDuration: 15 * s, victims: anyMember, inject: isolate(lab.ToB)},
		{name: "sends nothing", maxDuration: 15 * s, victims: anyMember, inject: isolate(lab.ToA)},
		{name: "leader receives nothing", maxDuration: 8 * s, victims: theLeader, inject: isolate(lab.ToB)},
		{name: "leader sends nothing", maxDuration: 8 * s, victims: theLeader, inject: isolate(lab.ToA)},
		{name: "packets lost by one", maxDuration: 10 * s, victims: anyMember, inject: lossy},
		{name: "packets lost by all", maxDuration: 8 * s, victims: allMembers, inject: lossy},
		{name: "clock stepped", maxDuration: 30 * s, victims: anyMember, inject: stepClocks},
		{name: "leader's clock stepped", maxDuration: 30 * s, victims: theLeader, inject: stepClocks},
		{name: "clocks of all stepped", maxDuration: 15 * s, victims: allMembers, inject: stepClocks},
		{name: "log record incomplete", maxDuration: 5 * s, victims: anyManager, inject: tearTail},
		{name: "tail of the log lost", maxDuration: 5 * s, victims: anyManager, inject: loseTail},
		{name: "tail of the leader's log lost", maxDuration: 5 * s, victims: theLeader, inject: loseTail},
		{name: "disk read-only", maxDuration: 15 * s, victims: anyMember, inject: readOnly},
		{name: "disk of the leader read-only", maxDuration: 10 * s, victims: theLeader, inject: readOnly},
		{name: "directory copied back", maxDuration: 5 * s, victims: anyManager, inject: copyBack},
	}
}

// quietFaults returns the faults during which every host stays in contact with the
// managers.
func quietFaults() []fault {
	const s = time.Second
	return []fault{
		{name: "containerd killed", maxDuration: 3 * s, victims: anyMember, inject: killContainerd},
		{name: "two do not reach each other", maxDuration: 15 * s, victims: anyTwo, inject: part(lab.Both)},
		{name: "one does not reach another", maxDuration: 15 * s, victims: anyTwo, inject: part(lab.ToB)},
		{name: "disk full", maxDuration: 15 * s, victims: anyMember, inject: fill},
		{name: "disk of the leader full", maxDuration: 10 * s, victims: theLeader, inject: fill},
		{name: "disk hangs", maxDuration: 10 * s, victims: anyMember, inject: hang},
		{name: "disk of the leader hangs", maxDuration: 5 * s, victims: theLeader, inject: hang},
		{name: "disk slow", maxDuration: 15 * s, victims: anyMember, inject: slow},
		{name: "disks of all managers slow", maxDuration: 10 * s, victims: allManagers, inject: slow},
	}
}

// each calls do for every victim, one after the other.
func each(victims []*cluster.Member, do func(*cluster.Member) error) error {
	var all []error
	for _, v := range victims {
		all = append(all, do(v))
	}
	return errors.Join(all...)
}

// startAll returns the repair for stopped daemons: it starts them.
func startAll(victims []*cluster.Member) func(context.Context) error {
	return func(ctx context.Context) error {
		return each(victims, func(v *cluster.Member) error { return v.Start(ctx) })
	}
}

func killDaemons(_ *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	return startAll(victims), each(victims, func(v *cluster.Member) error { return v.KillDaemon(ctx) })
}

func stopDaemons(_ *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	return startAll(victims), each(victims, func(v *cluster.Member) error { return v.StopDaemon(ctx) })
}

func killContainerd(_ *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	return nil, each(victims, func(v *cluster.Member) error { return v.KillAll(ctx, "containerd") })
}

func powerOff(_ *nemesis, _ context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	return startAll(victims), each(victims, (*cluster.Member).PowerOff)
}

// weeksOff is longer than the lifetime of managers' certificates, but short enough that an expired one
// can still be renewed.
const weeksOff = 21 * 24 * time.Hour

// siteOff lets three weeks pass, during which a site is off: all hosts, or a manager and one other
// host. A running daemon cannot be moved through this time, so the other hosts reboot. They then
// continue without the site until the repair.
func siteOff(n *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	site := victims
	if n.rng.IntN(2) == 0 {
		site = append(anyManager(n, ctx), anyMember(n, ctx)...)
	}
	if err := n.AwaitReady(ctx, recoveryTimeout); err != nil { // otherwise a node may miss its renewal twice, and must join again
		return nil, err
	}
	if err := each(victims, (*cluster.Member).PowerOff); err != nil {
		return startAll(victims), err
	}
	var late, others []*cluster.Member
	for _, v := range victims {
		v.PassTime(weeksOff)
		if slices.Contains(site, v) {
			late = append(late, v)
		} else {
			others = append(others, v)
		}
	}
	n.logf("    %d of %d hosts are the site", len(late), len(victims))
	return startAll(late), startAll(others)(ctx)
}

func pause(_ *nemesis, _ context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	return func(context.Context) error {
		return each(victims, func(v *cluster.Member) error { return v.Resume() })
	}, each(victims, func(v *cluster.Member) error { return v.Pause() })
}

func heal(n *nemesis) func(context.Context) error { return n.Lab.Heal }

// isolate cuts a host off from all others: in both directions, only incoming (ToB) or
// only outgoing (ToA).
func isolate(way lab.Direction) func(*nemesis, context.Context, []*cluster.Member) (func(context.Context) error, error) {
	return func(n *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
		v := victims[0]
		return heal(n), each(n.Others(v), func(o *cluster.Member) error {
			return n.Lab.Partition(ctx, o.Host, v.Host, way)
		})
	}
}

func part(way lab.Direction) func(*nemesis, context.Context, []*cluster.Member) (func(context.Context) error, error) {
	return func(n *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
		return heal(n), n.Lab.Partition(ctx, victims[0].Host, victims[1].Host, way)
	}
}

// lossy drops 5 to 50 percent of the packets to and from the victims.
func lossy(n *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	percent := 5 + n.rng.IntN(46)
	return heal(n), each(victims, func(v *cluster.Member) error {
		return each(n.Others(v), func(o *cluster.Member) error {
			return n.Lab.Loss(ctx, v.Host, o.Host, lab.Both, percent)
		})
	})
}

// fill fills the disks completely, or below the free space that a manager requires.
func fill(n *nemesis, _ context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	leave := []int64{0, 64 << 20}[n.rng.IntN(2)]
	return func(context.Context) error {
		return each(victims, func(v *cluster.Member) error { return v.EmptyDisk() })
	}, each(victims, func(v *cluster.Member) error { return v.FillDisk(leave) })
}

// readOnly makes disks read-only. The repair reboots their hosts.
func readOnly(_ *nemesis, _ context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	return func(ctx context.Context) error {
		return each(victims, func(v *cluster.Member) error { return errors.Join(v.PowerOff(), v.RepairDisk(), v.Start(ctx)) })
	}, each(victims, func(v *cluster.Member) error { return v.ReadOnlyDisk() })
}

func release(victims []*cluster.Member) error {
	return each(victims, func(v *cluster.Member) error { return v.ReleaseDisk() })
}

func hang(_ *nemesis, _ context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	return func(context.Context) error { return release(victims) },
		each(victims, func(v *cluster.Member) error { return v.StallDisk() })
}

// slow blocks each disk most of the time, for up to 400 ms at once.
func slow(n *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	seed := n.rng.Int64()
	ctx, stop := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- stutter(ctx, victims, seed) }()
	return func(context.Context) error {
		stop()
		return <-done
	}, nil
}

func stutter(ctx context.Context, victims []*cluster.Member, seed int64) (err error) {
	for n := seed & 0xffff; ctx.Err() == nil && err == nil; n = n*75 + 74 {
		err = each(victims, func(v *cluster.Member) error { return v.StallDisk() })
		wait.Sleep(ctx, time.Duration(50+n%350)*time.Millisecond)
		err = errors.Join(err, release(victims))
		wait.Sleep(ctx, time.Duration(20+n%100)*time.Millisecond)
	}
	return err
}

// steps are the clock errors. They lie on both sides of three limits: the leader's
// allowed skew, the backdating of certificates, and the time for which managers remember
// a request.
var steps = []time.Duration{
	-49 * time.Hour, -2 * time.Hour, -20 * time.Minute, -7 * time.Second,
	2 * time.Second, time.Minute, 2 * time.Hour, 49 * time.Hour,
}

// stepClocks changes the clock of each victim's daemon by a different amount.
func stepClocks(n *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	return func(ctx context.Context) error {
			return each(victims, func(v *cluster.Member) error { return v.StepClock(ctx, 0) })
		}, each(victims, func(v *cluster.Member) error {
			by := steps[n.rng.IntN(len(steps))]
			n.logf("    the clock of %s is off by %v", v.Name(), by)
			return v.StepClock(ctx, by)
		})
}

// copyBack copies a manager's log, lets the manager continue, and then replaces the log
// with the copy. The manager must report that it must rejoin, and must work again after
// that. Only the leader knows what the manager has acknowledged, so after an election it may catch up instead.
func copyBack(n *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	v := victims[0]
	if err := n.AwaitReady(ctx, recoveryTimeout); err != nil { // otherwise the swarm may lose its quorum
		return nil, err
	}
	elections := n.Elections()
	swap := func(ctx context.Context, line string) error {
		err := v.KillDaemon(ctx)
		if err == nil {
			_, err = v.Run(ctx, line)
		}
		return errors.Join(err, v.Start(ctx))
	}
	mend := func(ctx context.Context) error {
		if err := swap(ctx, "cd /var/lib/skep && rm -rf raft && mv copy raft"); err != nil {
			return err
		}
		_, err := n.RejoinOrCatchUp(ctx, v, recoveryTimeout, func() bool { return n.Elections() > elections })
		return err
	}
	return mend, errors.Join(swap(ctx, "cp -a /var/lib/skep/raft /var/lib/skep/copy"), n.AwaitReady(ctx, recoveryTimeout))
}
