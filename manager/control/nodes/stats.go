package nodes

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

const (
	// minStatsInterval and maxStatsInterval limit the pause between two values of a node. WatchStats refuses others. It looks
	// for tasks that have started or ended in the same interval.
	minStatsInterval = time.Second
	maxStatsInterval = 10 * time.Minute
	// statsRetry is the pause before WatchStats asks a node again that did not answer.
	statsRetry = 10 * time.Second
)

// WatchStats sends what running tasks use, once in each interval for each node. A node that does not answer
// does not delay the others.
func (s *Server) WatchStats(msg *controlv1.WatchStatsRequest, client grpc.ServerStreamingServer[controlv1.WatchStatsResponse]) error {
	snap := s.snapshot()
	if err := s.checkUse(); err != nil {
		return err
	}
	interval := cmp.Or(time.Duration(msg.GetInterval()), minStatsInterval)
	if interval < minStatsInterval || interval > maxStatsInterval {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "statistics: interval %v: want %v to %v", interval, minStatsInterval, maxStatsInterval)
	}
	msg.Nodes = msg.GetNodes() && !snap.IsForTeams() // teams get the values of their tasks only
	tasks, err := statsTasks(snap, msg.GetRefs())
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(client.Context())
	w := &statsWatcher{open: s.cfg.OpenNode, request: msg, values: make(chan *controlv1.NodeStatsResponse), failures: make(chan nodeFailure), nodes: make(map[id.ID]*watchedNode)}
	defer w.running.Wait()
	defer stop()
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		w.update(ctx, snap, tasks)
		if err := w.sendTargets(snap, tasks, client.Send); err != nil {
			return err
		}
		if err := w.pass(ctx, tick.C, client.Send); err != nil {
			return err
		}
		if now := s.snapshot(); now.Index() != snap.Index() {
			snap = now
			tasks, _ = statsTasks(snap, msg.GetRefs()) // a task of the first request may have ended
		}
	}
}

// statsTasks returns the running tasks to which refs refer, or all without refs.
func statsTasks(snap *store.Snapshot, refs []string) (found []*store.Task, err error) {
	if err := lookup.CheckRefs("statistics", refs); err != nil {
		return nil, err
	}
	if len(refs) == 0 {
		for t := range snap.Tasks() {
			if lookup.HasContainer(t) {
				found = append(found, t)
			}
		}
	}
	for _, ref := range refs {
		if svc := snap.ServiceByName(ref); svc != nil {
			for t := range snap.TasksByService(id.Of(svc.GetId())) {
				if lookup.HasContainer(t) {
					found = append(found, t)
				}
			}
			continue
		}
		t, missing := lookup.RunningTask(snap, ref)
		if missing != nil {
			err = missing
			continue
		}
		found = append(found, t)
	}
	slices.SortFunc(found, func(a, b *store.Task) int { return id.Compare(a.ID, b.ID) })
	return slices.CompactFunc(found, func(a, b *store.Task) bool { return a.ID == b.ID }), err
}
