package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
)

// sicknesses returns the faults during which a host sends heartbeats, but cannot observe or stop its tasks. Its tasks
// may be replaced like those of a lost host.
func sicknesses() []fault {
	const longest = 2 * time.Minute // about half of the faults last until the tasks count as stuck
	return []fault{
		{name: "sick: disk frozen", maxDuration: longest, victims: anyWebHost, inject: freezeAndKill},
		{name: "sick: disk of the leader frozen", maxDuration: longest, victims: theLeader, inject: freezeAndKill},
		{name: "sick: shim stopped", maxDuration: longest, victims: anyWebHost, inject: stopShimAndKill},
		{name: "sick: containerd damaged", maxDuration: longest / 2, victims: anyWebHost, inject: damageContainerd},
	}
}

// anyWebHost returns a host that runs a replica of webService, or any host if none does.
func anyWebHost(n *nemesis, _ context.Context) []*cluster.Member {
	replicas := n.ProcessesOf(webService)
	order := n.rng.Perm(len(n.Members))
	first := slices.IndexFunc(order, func(i int) bool { return slices.ContainsFunc(replicas, n.Members[i].Runs) })
	return []*cluster.Member{n.Members[order[max(first, 0)]]}
}

// programOn waits until the swarm has recovered and returns a program of the host, if possible one of webService.
func (n *nemesis) programOn(ctx context.Context, m *cluster.Member) (cluster.Process, error) {
	if err := n.waitRecovered(ctx); err != nil {
		return cluster.Process{}, err
	}
	for _, p := range slices.Concat(n.ProcessesOf(webService), n.Processes()) {
		if m.Runs(p) {
			n.logf("    the program of %s.%s is killed", p.Service, p.Slot)
			return p, nil
		}
	}
	return cluster.Process{}, fmt.Errorf("%s runs no container", m.Name())
}

// freezeAndKill freezes the disk of a host and kills one of its programs.
func freezeAndKill(n *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	v := victims[0]
	p, err := n.programOn(ctx, v)
	if err != nil {
		return nil, err
	}
	return func(context.Context) error { return v.ReleaseDisk() }, errors.Join(v.StallDisk(), p.Kill())
}

// stopShimAndKill stops one shim of a host and kills the program of its container.
func stopShimAndKill(n *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	v := victims[0]
	p, err := n.programOn(ctx, v)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) error { return v.ContinueShim(ctx, p.Task) }, errors.Join(v.StopShim(ctx, p.Task), p.Kill())
}

// damageContainerd cuts the power of a host, and boots it at once with a containerd that cannot start.
func damageContainerd(n *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	v := victims[0]
	if err := n.waitRecovered(ctx); err != nil { // after a repair, containerd may have no database yet
		return nil, err
	}
	return func(ctx context.Context) error {
		return errors.Join(v.StopDaemon(ctx), v.RepairContainerd(), v.Start(ctx))
	}, errors.Join(v.PowerOff(), v.DamageContainerd(), v.Start(ctx))
}
