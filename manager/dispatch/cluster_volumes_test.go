package dispatch

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// attachVolume writes a volume with failover, a secret and one attachment.
func (r *replica) attachVolume(node byte, state modelv1.VolumeAttachmentState) {
	if r.Snapshot().File(nodeN(61)) == nil {
		secret := &modelv1.File{Id: nodeN(61).Bytes(), Kind: modelv1.FileKind_FILE_KIND_SECRET, Data: []byte("s3cret")}
		r.do(&logv1.Operation{Op: &logv1.Operation_PutFile{PutFile: secret}})
	}
	r.do(&logv1.Operation{Op: &logv1.Operation_PutClusterVolume{PutClusterVolume: &modelv1.ClusterVolume{
		Id:          nodeN(60).Bytes(),
		Spec:        &modelv1.ClusterVolumeSpec{Name: "data", Failover: true, Secrets: []*modelv1.VolumeSecret{{Key: "token", Secret: nodeN(61).Bytes()}}},
		Attachments: []*modelv1.VolumeAttachment{{Id: nodeN(70 + node).Bytes(), Node: nodeN(node).Bytes(), State: state}},
	}}})
}

func TestANodeGetsTheSecretsOfAVolumeOnlyWhileItIsAttached(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		open := opening(1)
		a := follower.open(ctx, t, 1, open)
		next := func() []*dispatchv1.AssignedAttachment {
			m := a.until("attachments", func(m *dispatchv1.SessionResponse) bool { return m.GetAssignments().GetVolumeAttachments() != nil })
			return m.GetAssignments().GetVolumeAttachments().GetAttachments()
		}
		for i, secret := range []string{"", "s3cret", ""} {
			state := volumespec.Attaching + modelv1.VolumeAttachmentState(i)
			r.attachVolume(1, state)
			if got := next(); len(got) != 1 || got[0].GetState() != state || string(got[0].GetSecrets()["token"]) != secret {
				t.Errorf("got %v, want %v with the secret %q", got, state, secret)
			}
			r.attachVolume(1, state) // no change, so no message
			synctest.Wait()
		}
		r.attachVolume(2, volumespec.Attached)
		if got := next(); len(got) != 0 {
			t.Errorf("after the volume has moved: got %v, want none", got)
		}
	})
}

func TestACompleteSetHasTheClusterVolumesOfTasksAndTheAttachments(t *testing.T) {
	t.Parallel()
	r := newReplica(t)
	r.service()
	r.attachVolume(1, volumespec.Attached)
	r.do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
		Id: nodeN(10).Bytes(), Service: nodeN(50).Bytes(), Revision: 1, Node: nodeN(1).Bytes(), ClusterVolumes: [][]byte{nodeN(60).Bytes()},
	}}})
	w := newAssignedWork(nodeN(1), &templates{})
	for range 2 {
		got := w.complete(r.Snapshot())
		if len(got.GetVolumeAttachments().GetAttachments()) != 1 || !bytes.Equal(got.GetPut()[0].GetClusterVolumes()["data"], nodeN(60).Bytes()) {
			t.Errorf("got %v, want the attachment and the volume of the task", got)
		}
	}
}

func TestANodeKeepsItsMountWhileARestoredAttachIsRepeated(t *testing.T) {
	t.Parallel()
	got := assignedAttachment(newReplica(t).Snapshot(), &modelv1.ClusterVolume{}, &modelv1.VolumeAttachment{State: volumespec.Attaching, Used: 7})
	if got.GetState() != volumespec.Attached || !got.GetUnverified() {
		t.Errorf("got %v, want it attached and unverified", got)
	}
}

func TestTheLeaseOfANodeEndsOnceForAnAttachmentWithoutATask(t *testing.T) {
	t.Parallel()
	inBubble(t, func(_ context.Context, t *testing.T, r *replica, _, _ *manager) {
		after := func(d time.Duration) uint64 { time.Sleep(d); return r.Snapshot().Node(nodeN(1)).GetLeaseEnded() }
		r.attachVolume(1, volumespec.Attached)
		used := r.Snapshot().Index()
		if early, due, late := after(17*time.Second), after(2*time.Second), after(time.Minute); early != 0 || due < used || late != due {
			t.Errorf("lease_ended is %d, %d and %d; want 0, then twice the same index from %d", early, due, late, used)
		}
	})
}

func TestTheEndOfASessionCarriesItsLastReportOfClusterVolumes(t *testing.T) {
	t.Parallel()
	s := &session{description: &modelv1.NodeDescription{ClusterVolumes: []*modelv1.ClusterVolumeReport{{State: volumespec.Detaching}}}}
	if got := s.endLiveness(time.Now()).GetDescription(); got != s.description {
		t.Errorf("got %v, want %v", got, s.description)
	}
}

func TestReportsOfPluginsAndClusterVolumesAreBounded(t *testing.T) {
	t.Parallel()
	good := &modelv1.CSINode{Driver: "good", NodeId: "i-1", Topology: map[string]string{"zone": "a"}, MaxVolumes: 16}
	d := &modelv1.NodeDescription{
		CsiNodes: []*modelv1.CSINode{good, good, {Driver: "../bad"}, {Driver: "long", NodeId: strings.Repeat("x", maxDriverNodeID+1)},
			{Driver: "escape", NodeId: "i-1", Topology: map[string]string{"zone": "\x1b[2J"}}},
	}
	for range 2 * volumespec.MaxNodeAttachments {
		d.ClusterVolumes = append(d.ClusterVolumes,
			&modelv1.ClusterVolumeReport{Volume: id.New().Bytes(), Attachment: make([]byte, 4096), Mounted: true, Fault: strings.Repeat("x", 4096)})
	}
	got := sanitizeDescription(d)
	if p := got.GetCsiNodes(); len(p) != 3 || !proto.Equal(p[0], good) || p[1].GetNodeId()+p[2].GetNodeId() != "" {
		t.Errorf("plugins = %v, want the good one, and two without a node id", p)
	}
	if v := got.GetClusterVolumes(); len(v) != volumespec.MaxNodeAttachments || !v[0].GetMounted() || proto.Size(got) > unitBytes {
		t.Errorf("%d volumes in %d bytes, want %d mounted ones that fit into a unit", len(v), proto.Size(got), volumespec.MaxNodeAttachments)
	}
}
