package clitest

import (
	"context"
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/clustervolume"
	"github.com/skep-project/skep/manager/clustervolume/drivertest"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Driver is the storage system behind the cluster volumes.
type Driver = drivertest.Driver

// StartDriver runs the plugins of a CSI driver as the global service "disks", and the leader's workers for cluster volumes.
func (s *Swarm) StartDriver(name string) *Driver {
	s.Helper()
	driver := &Driver{}
	OnNodeCall(s, func(_ context.Context, _ byte, call *dispatchv1.CallDriverRequest, answer *dispatchv1.CallDriverResponse) error {
		return driver.Answer(call, answer)
	})
	s.Create(&controlv1.CreateServiceRequest{
		RequestId: swarmtest.NewRequestID(), Spec: &modelv1.ServiceSpec{Name: "disks", Mode: &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}},
		Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "driver", CsiController: name, CsiNode: name}},
	})
	for n := byte(1); n <= s.cfg.Nodes; n++ {
		s.Describe(n, func(d *modelv1.NodeDescription) {
			d.CsiNodes = []*modelv1.CSINode{{Driver: name, NodeId: d.GetHostname()}}
			d.History, d.ClusterVolumes = s.Snapshot().Cluster().GetHistory(), s.attachments(n)
		})
	}
	s.every(2, s.confirmAttachments)
	s.running.Go(func() {
		clustervolume.Run(s.ctx, clustervolume.Config{DB: s.DB, Barrier: s.leader.Barrier, CallNode: s.callNode, Log: discard})
	})
	s.Await("the plugins", func() bool { return len(clustervolume.Controllers(s.Snapshot(), name)) == int(s.cfg.Nodes) })
	return driver
}

// attachments returns the report of node n after it has taken each step that the leader has asked for.
func (s *Swarm) attachments(n byte) (reports []*modelv1.ClusterVolumeReport) {
	for v := range s.Snapshot().ClusterVolumes() {
		if a := volumespec.AttachmentTo(v, swarmtest.Num(n).Bytes()); a != nil {
			reports = append(reports, &modelv1.ClusterVolumeReport{Volume: v.GetId(), Attachment: a.GetId(), State: a.GetState()})
		}
	}
	return reports
}

// confirmAttachments lets each ready node report its attachments if they have changed.
func (s *Swarm) confirmAttachments(context.Context) (err error) {
	snap := s.Snapshot()
	for n := range snap.Nodes() {
		node := id.Of(n.GetId())
		isReported := slices.EqualFunc(n.GetDescription().GetClusterVolumes(), s.attachments(node[15]), func(a, b *modelv1.ClusterVolumeReport) bool { return proto.Equal(a, b) })
		if isReady(snap, node) && !isReported {
			err = errors.Join(err, s.Raft.Do(s.observation(node[15], n.GetStatus())))
		}
	}
	return err
}
