package main

import (
	"context"
	"errors"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
)

const (
	// loadPause is the time between two requests under load.
	loadPause = 50 * time.Millisecond
	// logPause is the time between two requests that must fill the pipes of a container, which hold more than 1 MiB, in about 30 s.
	logPause = 100 * time.Millisecond
)

// steadyTrials returns the conditions under which every node keeps working, so that no task may move.
func steadyTrials() []trial {
	lone := []webTarget{loneService}
	nothingMoves := func([]*cluster.Member) expectation { return expectation{Stays: allServices(loneService)} }
	nothingFails := func([]*cluster.Member) expectation {
		return expectation{Harmless: true, Stays: allServices(loneService)}
	}
	return []trial{
		{name: "steady: no fault", victims: anyMember, staged: lone, expect: nothingFails, duration: harmlessTime, inContact: true},
		{name: "steady: load", victims: anyMember, staged: lone, expect: nothingMoves, requestPause: loadPause, inContact: true},
		{name: "steady: 30 % loss on the data path", victims: allMembers, staged: lone, inject: loseOnDataPath, expect: nothingMoves, requestPause: loadPause, inContact: true},
		{name: "log disk hangs", victims: anyMember, staged: lone, inject: hangLogDisk, expect: logDiskHung, duration: harmlessTime, requestPause: logPause, inContact: true},
		{name: "new host name", victims: anyMember, staged: []webTarget{boundService}, inject: renameHost, expect: hostRenamed, duration: harmlessTime},
	}
}

// loseOnDataPath drops 30 % of the packets of the data path that arrive at each victim.
func loseOnDataPath(_ *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	return dropPackets(ctx, victims, "input", "numgen random mod 100 < 30")
}

func hangLogDisk(_ *nemesis, _ context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	return func(context.Context) error { return victims[0].ReleaseLogDisk() }, victims[0].StallLogDisk()
}

// logDiskHung expects that the disk is named, and that a server which logs each request keeps answering.
func logDiskHung(victims []*cluster.Member) expectation {
	host := victims[0].Name()
	return expectation{
		Cause: host + ": it drops the output of its containers, because the disk of its logs does not answer", Alert: "SkepNodeFault code=log_disk_hung node=" + host,
		Harmless: true, Stays: allServices(loneService),
	}
}

// renameHost gives the first victim another host name, and restarts its daemon.
func renameHost(_ *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	v := victims[0]
	rename := func(ctx context.Context, name string) error {
		_, err := v.Run(ctx, "hostname "+name)
		return errors.Join(err, v.StopDaemon(ctx), v.Start(ctx))
	}
	return func(ctx context.Context) error { return rename(ctx, v.Name()) }, rename(ctx, v.Name()+"-new")
}

// hostRenamed expects that both names and the service that needs the previous one are reported, and that this service keeps its task.
func hostRenamed(victims []*cluster.Member) expectation {
	host := victims[0].Name()
	return expectation{
		Cause: host + ": its host was renamed from " + host + " to " + host + "-new.*" + boundService.name, Alert: "SkepNodeFault code=host_renamed node=" + host,
		Harmless: true, Stays: allServices(boundService),
	}
}
