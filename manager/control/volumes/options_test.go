package volumes_test

import (
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestAgentsCheckOnlyNewOrChangedOptions updates a service as clients do: they send the template
// that they have read, with a change.
func TestAgentsCheckOnlyNewOrChangedOptions(t *testing.T) {
	t.Parallel()
	w := volumeWorld(t, nil)
	directory := func(path string) []*modelv1.Mount {
		return []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data",
			VolumeOptions: map[string]string{"type": "none", "o": "bind", "device": path}}}
	}
	req := web()
	req.Template.Container.Mounts = directory("/srv/one")
	w.EditStoredTemplate(w.Create(req), func(t *modelv1.TaskTemplate) { t.Container.Mounts[0].CheckOptions = false })
	for _, tt := range []struct {
		name     string
		change   func(*modelv1.ContainerSpec)
		revision uint64
		checked  bool
	}{
		{"the same options", func(c *modelv1.ContainerSpec) { c.Image = "alpine:2" }, 2, false},
		{"other options", func(c *modelv1.ContainerSpec) { c.Mounts = directory("/srv/two") }, 3, true},
		{"no change", func(*modelv1.ContainerSpec) {}, 3, true},
		{"another image", func(c *modelv1.ContainerSpec) { c.Image = "alpine:3" }, 4, true},
	} {
		if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { tt.change(req.GetTemplate().GetContainer()) }); err != nil {
			t.Fatal(err)
		}
		svc := w.Snapshot().ServiceByName("web")
		checked := w.Snapshot().Revision(swarmtest.ID(svc.GetId()), svc.GetTarget()).GetTemplate().GetContainer().GetMounts()[0].GetCheckOptions()
		if svc.GetTarget() != tt.revision || checked != tt.checked {
			t.Errorf("%s: revision %d, checked %v; want %d, %v", tt.name, svc.GetTarget(), checked, tt.revision, tt.checked)
		}
		if w.View("web").GetTemplate().GetContainer().GetMounts()[0].GetCheckOptions() {
			t.Errorf("%s: clients see check_options", tt.name)
		}
	}
}

func TestAnUpdateIsRefusedIfTheDataOfItsVolumeHasOtherOptions(t *testing.T) {
	t.Parallel()
	directory := func(path string) map[string]string {
		return map[string]string{"type": "none", "o": "bind", "device": path}
	}
	for name, tt := range map[string]struct {
		onNode, next string
		unused       bool
		refusal      string
	}{
		"used with the old options": {"/srv/one", "/srv/two", false, "service db: volume data exists on node dev01 with device=/srv/one, and the service would have device=/srv/two"},
		"never mounted":             {"/srv/one", "/srv/two", true, ""},
		"the options of the data":   {"/srv/two", "/srv/two", false, ""},
		"unchanged, but different":  {"/srv/two", "/srv/one", false, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := volumeWorld(t, swarmtest.NodeVolumes{1: {{Name: "data", Path: "/volumes/data", Options: directory(tt.onNode), Unused: tt.unused, Tasks: [][]byte{num(91).Bytes()}}}})
			req := pinnedService("db", "data")
			req.Template.Container.Mounts[0].VolumeOptions = directory("/srv/one")
			w.Task(91, w.Create(req), 1, 1, taskstate.Running)
			change := func(req *controlv1.UpdateServiceRequest) {
				req.Template.Container.Image, req.Template.Container.Mounts[0].VolumeOptions = "alpine:2", directory(tt.next)
			}
			var inDryRun []string
			if tt.refusal != "" {
				inDryRun = []string{"0 volumes: " + tt.refusal}
			}
			w.WantDryRun([]*controlv1.TrialChange{w.Edit("db", change)}, inDryRun...)
			err := w.Update("db", change)
			if tt.refusal != "" {
				w.WantRefusal(err, errdefs.IsFailedPrecondition, tt.refusal, "ctl volume rm dev01/data")
			} else if err != nil {
				t.Error(err)
			}
		})
	}
}

func TestARollbackIsRefusedIfTheNodeWouldRejectItsVolumeOptions(t *testing.T) {
	t.Parallel()
	directory := func(path string) map[string]string {
		return map[string]string{"type": "none", "o": "bind", "device": path}
	}
	for name, tt := range map[string]struct {
		checked         bool
		onNode, refusal string
	}{
		"used with the new options":   {true, "/srv/two", "service db: volume data exists on node dev01 with device=/srv/two, and the service would have device=/srv/one"},
		"used with the old options":   {true, "/srv/one", ""},
		"the node accepts the others": {false, "/srv/two", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onNode := &modelv1.NodeVolume{Name: "data", Path: "/volumes/data", Options: directory(tt.onNode), Unused: true, Tasks: [][]byte{num(91).Bytes()}}
			w := volumeWorld(t, swarmtest.NodeVolumes{1: {onNode}})
			req := pinnedService("db", "data")
			req.Template.Container.Mounts[0].VolumeOptions = directory("/srv/one")
			db := w.Create(req)
			w.EditStoredTemplate(db, func(t *modelv1.TaskTemplate) { t.Container.Mounts[0].CheckOptions = tt.checked })
			w.Task(91, db, 1, 1, taskstate.Running)
			if err := w.Update("db", func(req *controlv1.UpdateServiceRequest) {
				req.Template.Container.Mounts[0].VolumeOptions = directory("/srv/two")
			}); err != nil {
				t.Fatal(err)
			}
			onNode.Unused = false
			_, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{RequestId: newRequestID(), Ref: "db", Rollback: true})
			if tt.refusal != "" {
				w.WantRefusal(err, errdefs.IsFailedPrecondition, tt.refusal, "ctl volume rm dev01/data")
			} else if err != nil {
				t.Error(err)
			}
		})
	}
}
