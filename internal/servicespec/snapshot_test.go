package servicespec

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestOnlyAReplicatedJobMountsASnapshot(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*modelv1.ServiceSpec, *modelv1.ContainerSpec){
		"<nil>":                       func(*modelv1.ServiceSpec, *modelv1.ContainerSpec) {},
		"needs --mode replicated-job": func(s *modelv1.ServiceSpec, _ *modelv1.ContainerSpec) { s.Mode = nil },
		"null byte":                   func(_ *modelv1.ServiceSpec, c *modelv1.ContainerSpec) { c.Mounts[0].VolumeSnapshot.Command[0] = "\x00" },
		"only once":                   func(_ *modelv1.ServiceSpec, c *modelv1.ContainerSpec) { c.Mounts = append(c.Mounts, c.Mounts[0]) },
		".Service and .Task.Slot":     func(_ *modelv1.ServiceSpec, c *modelv1.ContainerSpec) { c.Mounts[0].Source = "{{.Node.ID}}" },
		"want volume-snapshot=":       func(_ *modelv1.ServiceSpec, c *modelv1.ContainerSpec) { c.Mounts[0].VolumeSnapshot.Method = 9 },
	} {
		job := &modelv1.ServiceSpec{Mode: &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}}
		c := &modelv1.ContainerSpec{Image: "alpine", Mounts: []*modelv1.Mount{{
			Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "db", Target: "/data",
			VolumeSnapshot: &modelv1.VolumeSnapshot{Method: volumespec.SnapshotCommand, Command: []string{"dump"}},
		}}}
		change(job, c)
		_, got, err := Complete(job, &modelv1.TaskTemplate{Container: c})
		if !strings.Contains(fmt.Sprint(err), want) || err == nil && !got.GetContainer().GetMounts()[0].GetReadOnly() {
			t.Errorf("got %v, %v; want the error %s, and no writable mount", got, err, want)
		}
		if shown := clusterspec.DiscoveredTemplate(got).String(); strings.Contains(shown, "dump") {
			t.Errorf("the role discovery sees %s, want no command", shown)
		}
	}
}
