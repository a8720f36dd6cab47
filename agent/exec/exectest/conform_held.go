package exectest

import (
	"errors"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// mounting returns a copy of a template with one more mount.
func mounting(template *modelv1.TaskTemplate, kind modelv1.MountType, source, target string) *modelv1.TaskTemplate {
	out := proto.CloneOf(template)
	out.Container.Mounts = append(out.Container.Mounts, &modelv1.Mount{Type: kind, Source: source, Target: target})
	return out
}

// withAndWithoutVolume returns a template as it is and with a named volume, by a description.
func withAndWithoutVolume(template *modelv1.TaskTemplate) map[string]*modelv1.TaskTemplate {
	return map[string]*modelv1.TaskTemplate{
		"without a volume": template,
		"with a volume":    mounting(template, modelv1.MountType_MOUNT_TYPE_VOLUME, "conform", "/data"),
	}
}

func releasesHeld(t *testing.T, r *conformanceRun) {
	for name, template := range withAndWithoutVolume(r.Forever) {
		s := r.spec(template)
		c := r.runtime().Task(s)
		r.cleanup(t, c)
		for range 2 {
			must(t, name+": prepare held", c.PrepareHeld(r.ctx))
		}
		l, ok := r.listed(t, s.Task)
		if !ok || l.Started || l.CreatedAt.IsZero() != volumespec.HasNamedVolumes(template) {
			t.Errorf("%s: List returned %+v, %v; want a task that has not started, and has a container only without a volume", name, l, ok)
		}
		released := r.runtime().Task(s)
		must(t, name+": prepare", released.Prepare(r.ctx))
		must(t, name+": start", released.Start(r.ctx))
		l, _ = r.listed(t, s.Task)
		wantListed(t, l, true, true)
	}
}

func rejectsHeld(t *testing.T, r *conformanceRun) {
	badMount := mounting(r.Forever, modelv1.MountType_MOUNT_TYPE_BIND, t.TempDir()+"/missing", "/mnt")
	for fault, faulty := range map[string]*modelv1.TaskTemplate{"missing image": r.Missing, "missing source": badMount} {
		for name, template := range withAndWithoutVolume(faulty) {
			c := r.runtime().Task(r.spec(template))
			r.cleanup(t, c)
			if err := c.PrepareHeld(r.ctx); !errors.Is(err, taskstate.ErrRejected) {
				t.Errorf("%s, %s: %v, want a rejection", fault, name, err)
			}
		}
	}
}

func abandonsHeld(t *testing.T, r *conformanceRun) {
	for name, template := range withAndWithoutVolume(networked(r.Forever)) {
		s := r.spec(template)
		c := r.runtime().Task(s)
		must(t, name+": prepare held", c.PrepareHeld(r.ctx))
		must(t, name+": shut down", c.Shutdown(r.ctx))
		l, _ := r.listed(t, s.Task)
		wantListed(t, l, false, false)
		must(t, name+": remove", c.Remove(r.ctx))
		if _, ok := r.listed(t, s.Task); ok || r.connected(s) {
			t.Errorf("%s: after its removal, the task is listed: %v, and connected: %v", name, ok, r.connected(s))
		}
	}
}
