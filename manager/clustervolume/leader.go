package clustervolume

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// Config contains what [Run] needs. All fields are required.
type Config struct {
	DB *store.DB
	// Barrier returns nil after a quorum has confirmed that this manager leads, and its state is current.
	Barrier func(context.Context) error
	// CallNode sends a request to the agent of a node, and stores its answer in response.
	CallNode func(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, request, response proto.Message) error
	Log      *slog.Logger
}

// passPause is the least time between two passes over all volumes. Changes within it share one pass.
const passPause = 50 * time.Millisecond

// A leader has the workers during the time in which this manager leads.
type leader struct {
	cfg     Config
	running sync.WaitGroup
	// workers belongs to the goroutine of Run. A worker sends the id of its volume to ended.
	workers map[id.ID]*worker
	ended   chan id.ID

	mu     sync.Mutex // guards probes
	probes map[string]probe
}

// Run runs a worker for each volume that has work, until ctx ends. Only the leader calls it.
func Run(ctx context.Context, cfg Config) {
	l := &leader{cfg: cfg, workers: map[id.ID]*worker{}, ended: make(chan id.ID), probes: map[string]probe{}}
	defer l.running.Wait()
	l.awaitFirstVolume(ctx)
	w := cfg.DB.Watch(store.Key{Kind: store.KindClusterVolume}, store.Key{Kind: store.KindTask}, store.Key{Kind: store.KindNode},
		store.Key{Kind: store.KindService}, store.Key{Kind: store.KindCluster})
	defer w.Close()
	for pass := time.After(0); ; {
		select {
		case <-ctx.Done():
			return
		case <-pass:
			pass = nil
			l.pass(ctx)
			continue
		case <-w.C():
			w.Take() // the changes do not matter: the pass reads the state
		case x := <-l.ended:
			delete(l.workers, x)
		}
		if pass == nil {
			pass = time.After(passPause)
		}
	}
}

// awaitFirstVolume saves a swarm without cluster volumes the watch of all tasks.
func (l *leader) awaitFirstVolume(ctx context.Context) {
	w := l.cfg.DB.Watch(store.Key{Kind: store.KindClusterVolume})
	defer w.Close()
	for range l.cfg.DB.Snapshot().ClusterVolumes() {
		return
	}
	select {
	case <-ctx.Done():
	case <-w.C():
	}
}

// pass wakes all workers, and starts the missing ones.
func (l *leader) pass(ctx context.Context) {
	for _, w := range l.workers {
		wait.Notify(w.wake)
	}
	snap, tasks := l.cfg.DB.Snapshot(), map[id.ID][]*store.Task{}
	for t := range snap.TasksWithClusterVolumes() {
		for _, x := range t.ClusterVolumes {
			tasks[x] = append(tasks[x], t)
		}
	}
	for v := range snap.ClusterVolumes() {
		if x := id.Of(v.GetId()); l.workers[x] == nil && !withTasks(snap, v, tasks[x]).next(id.New).Idle() {
			l.start(ctx, x)
		}
	}
}

func (l *leader) start(ctx context.Context, volume id.ID) {
	w := &worker{leader: l, volume: volume, wake: make(chan struct{}, 1), outcomes: make(chan outcome), attempts: map[callKey]*attempt{}}
	l.workers[volume] = w
	l.running.Go(func() {
		w.run(ctx)
		select {
		case l.ended <- volume:
		case <-ctx.Done():
		}
	})
}

// A probe has the capabilities of the controller task that the leader has last called for a driver.
type probe struct {
	task *store.Task
	can  capabilities
}

func (l *leader) lastProbe(driver string) (probe, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p, ok := l.probes[driver]
	return p, ok
}

// capabilities probes a task, unless it was the last one.
func (l *leader) capabilities(ctx context.Context, p *plugin) (capabilities, error) {
	if last, ok := l.lastProbe(p.driver); ok && last.task.ID == p.task.ID {
		return last.can, nil
	}
	can, err := p.probe(ctx)
	if err == nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.probes[p.driver] = probe{p.task, can}
	}
	return can, err
}

// needsNoController reports whether a call is about attachments, and the current revision of the driver is known to make none.
// The tasks of an NFS volume then start and move while its controller is down.
func (l *leader) needsNoController(snap *store.Snapshot, c Call) bool {
	driver := c.Volume.GetSpec().GetDriver()
	last, ok := l.lastProbe(driver)
	if !ok || last.can.attaches || !c.Action.concernsAttachments() {
		return false
	}
	svc := ControllerService(snap, driver)
	return id.Of(svc.GetId()) == last.task.Service && svc.GetTarget() == last.task.Revision
}
