package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/lab"
)

// voteLimit is the time in which the managers must confirm that the original of a clone is ready, and votes if it is a manager.
const voteLimit = 10 * time.Second

// copiedDiskTrials returns the faults in which a machine boots from a snapshot of a disk.
func copiedDiskTrials() []trial {
	lone := []webTarget{loneService}
	return []trial{
		{name: "clone of a worker", victims: anyWorker, staged: lone, injectSnapshot: startClone, expect: cloned, duration: harmlessTime, inContact: true},
		{name: "clone of a manager", victims: anyManager, staged: lone, injectSnapshot: startClone, expect: cloned, duration: harmlessTime, inContact: true},
		{name: "worker returns to a snapshot", victims: anyWorker, staged: []webTarget{boundService}, injectSnapshot: revertDisk, expect: reverted},
	}
}

// addSpareHost adds the host for clones.
func addSpareHost(f *cluster.Fleet) (*lab.Host, error) {
	h, err := f.Lab.Host("clone")
	if err != nil {
		return nil, err
	}
	return h, h.CreateDisk(diskBytes)
}

// startClone boots the spare host from the snapshot, at its own address. The repair switches the clone off.
func startClone(s lab.Snapshot) injector {
	return func(n *nemesis, ctx context.Context, _ []*cluster.Member) (func(context.Context) error, error) {
		if err := n.spare.RestoreDisk(s); err != nil {
			return nil, err
		}
		if err := n.spare.Boot(ctx); err != nil {
			return nil, err
		}
		return func(ctx context.Context) error {
			err := n.AwaitReady(ctx, voteLimit)
			if err != nil {
				err = fmt.Errorf("while the clone runs: %w", err)
			}
			return errors.Join(err, n.spare.Kill())
		}, n.spare.StartDaemon(ctx)
	}
}

// cloned expects that the clone is named, and that it costs the original no task and no request.
func cloned(victims []*cluster.Member) expectation {
	host := victims[0].Name()
	return expectation{
		Cause: host + ": another machine uses its identity", Alert: "SkepNodeFaultCritical code=cloned node=" + host,
		Harmless: true, Stays: allServices(loneService),
	}
}

// revertDisk cuts the power of a host, and boots it from the snapshot. There is no repair.
func revertDisk(s lab.Snapshot) injector {
	return func(_ *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
		v := victims[0]
		return nil, errors.Join(v.PowerOff(), v.RestoreDisk(s), v.Start(ctx))
	}
}

// reverted expects that the host serves again without help, even a service that its snapshot does not know and that no other node may run.
func reverted(victims []*cluster.Member) expectation {
	return expectation{
		Cause: victims[0].Name() + " (is down|does not answer|was restarted)", Alert: "SkepNodeDown|SkepServiceDown service=" + boundService.name,
		Recovers: []string{webService, boundService.name},
	}
}
