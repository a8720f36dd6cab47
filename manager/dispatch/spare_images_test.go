package dispatch

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagekey"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	"google.golang.org/protobuf/proto"
)

// spareForEachTask gives node 1 a spare image for each task.
func spareForEachTask(snap *store.Snapshot) map[id.ID]*dispatchv1.SpareImages {
	if !snap.Cluster().GetSpec().GetSpareImages() {
		return nil
	}
	list := &dispatchv1.SpareImages{}
	for t := range snap.Tasks() {
		list.Images = append(list.Images, &dispatchv1.SpareImage{Image: t.ID.String()})
	}
	return map[id.ID]*dispatchv1.SpareImages{nodeN(1): list}
}

func (r *replica) keepSpares(on bool) {
	c := proto.CloneOf(r.Snapshot().Cluster())
	c.Spec = &modelv1.ClusterSpec{SpareImages: &on}
	r.do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
}

func TestAnAgentGetsEachChangeOfItsSpareImagesOnce(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		r.service()
		r.task(10, 2)
		synctest.Wait() // Run has read the configuration
		follower.cfg.SpareImages = spareForEachTask
		go func() { _ = follower.updateSpareLists(ctx) }()
		req := opening(1)
		a := follower.open(ctx, t, 1, req)
		for i, step := range []struct {
			change func()
			want   int
		}{{func() {}, 0}, {func() { r.keepSpares(true) }, 1}, {func() { r.task(11, 2) }, 2}, {func() { r.keepSpares(false) }, 0}} {
			step.change()
			got := a.until("spare images", func(m *dispatchv1.SessionResponse) bool { return m.GetSpareImages() != nil }).GetSpareImages()
			if len(got.GetImages()) != step.want {
				t.Errorf("step %d: got %v, want %d images", i, got, step.want)
			}
		}
	})
}

func TestAnInventoryIsStoredAndOutlastsARestartOfItsAgent(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		a := follower.open(ctx, t, 1, opening(1))
		for i, step := range []struct {
			sent *modelv1.ImageInventory
			want []uint64
		}{
			{&modelv1.ImageInventory{Keys: []uint64{2, 1}}, []uint64{1, 2}},
			{nil, []uint64{1, 2}},
			{&modelv1.ImageInventory{}, nil},
			{&modelv1.ImageInventory{Keys: []uint64{3}}, []uint64{3}},
		} {
			beat := uint64(i + 2)
			a.sendAndWait(&dispatchv1.SessionRequest{Description: &modelv1.NodeDescription{Hostname: "dev01", Images: step.sent}})
			a.sendAndWait(&dispatchv1.SessionRequest{Heartbeat: beat})
			a.until("the heartbeat", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == beat })
			synctest.Wait()
			if got := r.Snapshot().Node(nodeN(1)).GetDescription().GetImages().GetKeys(); !slices.Equal(got, step.want) {
				t.Errorf("step %d: the record has the keys %v, want %v", i, got, step.want)
			}
		}
	})
}

func TestAnInventoryHasLimits(t *testing.T) {
	t.Parallel()
	fault := &modelv1.SpareImageFault{Reason: strings.Repeat("a\n", imagekey.MaxReason)}
	got := sanitizeInventory(&modelv1.ImageInventory{Keys: make([]uint64, 2*imagekey.MaxKeys), Faults: slices.Repeat([]*modelv1.SpareImageFault{fault}, 2*imagekey.MaxFaults)})
	reason := got.GetFaults()[0].GetReason()
	if len(got.GetKeys()) != imagekey.MaxKeys || len(got.GetFaults()) != imagekey.MaxFaults || len(reason) > imagekey.MaxReason+len("…") || strings.Contains(reason, "\n") {
		t.Errorf("got %d keys, %d faults and the reason %q, want them cut", len(got.GetKeys()), len(got.GetFaults()), reason)
	}
}
