package reconcile

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheSuccessorOfTheLastTaskStartsFirstOnlyWithoutDataAndHostPorts(t *testing.T) {
	t.Parallel()
	mount := func(kind modelv1.MountType, source string, readOnly bool) *modelv1.TaskTemplate {
		return &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{{Type: kind, Source: source, Target: "/m", ReadOnly: readOnly}}}}
	}
	plain, volume := &modelv1.TaskTemplate{}, mount(modelv1.MountType_MOUNT_TYPE_VOLUME, "data", false)
	for name, tt := range map[string]struct {
		old, next   *modelv1.TaskTemplate
		hostNetwork bool
		overlaps    bool
	}{
		"a plain task":           {old: plain, next: plain, overlaps: true},
		"a read-only bind mount": {old: plain, next: mount(modelv1.MountType_MOUNT_TYPE_BIND, "/etc/x", true), overlaps: true},
		"a writable bind mount":  {old: plain, next: mount(modelv1.MountType_MOUNT_TYPE_BIND, "/srv", false)},
		"an old volume":          {old: volume, next: plain},
		"a new volume":           {old: plain, next: volume},
		"a host port":            {old: plain, next: portTemplate(0)},
		"the host network":       {old: plain, next: plain, hostNetwork: true},
	} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 1, func(t *testing.T, tc *testCluster, f *fakeAgents) {
				tc.network(1, "10.1.0.0/24")
				complete := func(part *modelv1.TaskTemplate) *modelv1.TaskTemplate {
					template := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine"}, Placement: &modelv1.Placement{MaxReplicasPerNode: 1}}
					if proto.Merge(template, part); !tt.hostNetwork {
						template.Networks = inNetworks(1).GetNetworks()
					}
					return template
				}
				tc.create(1, 2, func(_ *modelv1.Service, template *modelv1.TaskTemplate) { proto.Merge(template, complete(tt.old)) })
				f.settleFor(time.Minute)
				tc.edit(1, complete(tt.next), nil)
				f.wantAlwaysRunning(1, time.Minute)
				updated, blocked := len(tc.tasks(1, runsRevision(2))) == 1, tc.store.Snapshot().Service(serviceID(1)).GetUpdate().GetBlocked()
				if updated != tt.overlaps || (blocked == "") != tt.overlaps {
					t.Errorf("updated: %t, blocked by %q; want an update that is not blocked: %t", updated, blocked, tt.overlaps)
				}
			})
		})
	}
}

// fakeHeartbeats has the heartbeats that a test sends for all nodes together.
type fakeHeartbeats struct {
	mu    sync.Mutex // guards last
	last  time.Time
	heard chan struct{}
}

func (h *fakeHeartbeats) HeardSince(_ id.ID, since time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.last.Before(since)
}

func (h *fakeHeartbeats) Heard() <-chan struct{} { return h.heard }

func (h *fakeHeartbeats) send() {
	h.mu.Lock()
	h.last = time.Now()
	h.mu.Unlock()
	h.heard <- struct{}{}
}

func TestEachStopWaitsForAHeartbeatThatIsNewerThanItsDecision(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tc, beats := newTestCluster(t), &fakeHeartbeats{heard: make(chan struct{}, 1)}
		tc.heartbeats = beats
		tc.node(0, nil)
		tc.node(1, nil)
		defer tc.start()()
		f := newFakeAgents(tc, 2, nil)
		tc.create(1, 2, nil)
		f.settleFor(time.Minute)
		beats.send()
		f.settleFor(time.Second)
		tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
		old := func(t *store.Task) bool { return running(t) && t.Revision == 1 }
		for left := 2; left > 0; left-- {
			f.settleFor(time.Minute + heartbeatRetry/2)
			tc.wantTasks(left, "of the old revision before the heartbeat", tc.tasks(1, old))
			beats.send()
			synctest.Wait()
			tc.wantTasks(left-1, "of the old revision right after the heartbeat", tc.tasks(1, old))
			time.Sleep(time.Millisecond) // the next decision is later than this heartbeat
		}
	})
}
