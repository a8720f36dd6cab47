package reconcile

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/testenv"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// createDemanding creates a service that reserves memory, and can have one more obstacle to its placement.
func (tc *testCluster) createDemanding(n int, rng *rand.Rand) {
	tc.create(n, 1+rng.Uint64N(3), func(s *modelv1.Service, t *modelv1.TaskTemplate) {
		t.Reservations = &modelv1.Resources{MemoryBytes: 1 + rng.Int64N(5)}
		t.Placement = &modelv1.Placement{MaxReplicasPerNode: rng.Uint64N(3)}
		switch volume := fmt.Sprintf("data%d-{{.Task.Slot}}", n); rng.IntN(9) {
		case 0:
			proto.Merge(t, pinnedTemplate(0, volume))
		case 1:
			t.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: volume, Target: "/data"}}
		case 2:
			proto.Merge(t, portTemplate(0))
		case 3:
			s.Spec.Exclusive = true
		case 4:
			s.Spec.Restart.Condition = modelv1.RestartCondition_RESTART_CONDITION_NONE
		case 5:
			s.Spec.Mode, t.Placement = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}, nil
		}
	})
}

func TestThePreviewOfALossCountsTheTasksThatRunAfterIt(t *testing.T) {
	t.Parallel()
	for seed := range uint64(500) {
		// With seed 315, an update in progress decides between two equal nodes.
		if seed >= 40 && seed != 315 && !testenv.IsLong() {
			continue
		}
		t.Run(fmt.Sprint(seed), func(t *testing.T) { loseEachNode(t, rand.New(rand.NewPCG(seed, 0))) })
	}
}

// loseEachNode lets the nodes of a random swarm fail one after the other, and compares each result with its preview.
func loseEachNode(t *testing.T, rng *rand.Rand) {
	const nodes, services = 5, 7
	runCluster(t, nodes, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		for n := range nodes {
			tc.describe(n, func(d *modelv1.NodeDescription) { d.Resources = &modelv1.Resources{MemoryBytes: 14} })
		}
		for s := range services {
			tc.createDemanding(s, rng)
		}
		settled := func() map[id.ID]int {
			f.settleFor(20 * time.Second)
			counts := make(map[id.ID]int)
			for s := range services {
				counts[serviceID(s)] = len(tc.tasks(s, func(t *store.Task) bool { return running(t) && f.up[int(t.Node[15])] }))
			}
			return counts
		}
		settled()
		tc.beginLastingChange(rng, nodes)
		for _, lost := range rng.Perm(nodes) {
			want := settled()
			losses, err := PreviewLoss(tc.store.Snapshot(), nodeID(lost))
			for _, l := range losses {
				want[l.Service] = l.Running - l.Waiting
			}
			f.loseNode(lost)
			settled()
			tc.endLeases(&logv1.LeaseEnded{Node: nodeID(lost).Bytes()})
			if got := settled(); err != nil || !maps.Equal(got, want) {
				t.Fatalf("without node %d: %v run, want %v, %v", lost, got, want, err)
			}
		}
	})
}

// beginLastingChange can begin a drain, or an update of service 0 that finds no room, has a long delay or waits for a promotion.
func (tc *testCluster) beginLastingChange(rng *rand.Rand, nodes int) {
	next := proto.CloneOf(tc.store.Snapshot().Revision(serviceID(0), 1).GetTemplate())
	change := rng.IntN(5)
	tc.t.Logf("lasting change %d", change)
	switch next.Force++; change {
	case 0:
		tc.drainForEver(rng.IntN(nodes))
	case 1:
		next.Reservations.MemoryBytes = 100
		tc.edit(0, next, nil)
	case 2:
		tc.edit(0, next, func(s *modelv1.Service) { s.Spec.Update.Delay = int64(time.Hour) })
	case 3:
		tc.tryTemplate(next, min(1, tc.store.Snapshot().Service(serviceID(0)).GetSpec().GetReplicated().GetReplicas()))
	}
}
