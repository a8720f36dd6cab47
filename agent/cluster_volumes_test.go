package agent

import (
	"bytes"
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/csi"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

func TestEachChangeOfAClusterVolumeIsDescribedAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, node, volume := serve(t), id.New(), id.New().Bytes()
		m.set = &dispatchv1.Assignments{History: id.New().Bytes(), Index: 5, Complete: true, VolumeAttachments: &dispatchv1.AssignedAttachments{
			Attachments: []*dispatchv1.AssignedAttachment{{Id: id.New().Bytes(), Volume: volume, Driver: "disks", State: volumespec.Attaching}},
		}}
		cfg := m.config(node, exectest.NewHost().Runtime(m.cluster, node), t.TempDir())
		volumes, err := csi.New(csi.Config{StateDir: cfg.StateDir, Runtime: cfg.Runtime, Log: cfg.Log})
		if err != nil {
			t.Fatal(err)
		}
		cfg.ClusterVolumes = volumes
		a, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		var running sync.WaitGroup
		defer running.Wait()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		running.Go(func() { a.Run(ctx) })
		time.Sleep(time.Second)
		for _, want := range []bool{true, false} {
			synctest.Wait()
			m.mu.Lock()
			if got := volumespec.NodeReport(m.host, volume) != nil; got != want || !bytes.Equal(m.host.GetHistory(), m.set.GetHistory()) {
				t.Errorf("described %v; want the history, and the volume: %t", m.host, want)
			}
			m.mu.Unlock()
			volumes.SetAttachments(nil)
		}
	})
}
