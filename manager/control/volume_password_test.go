package control

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// share returns a mount of an SMB share.
func share(target, options string) *modelv1.Mount {
	return &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "share" + strings.ReplaceAll(target, "/", "-"), Target: target,
		VolumeOptions: map[string]string{"type": "cifs", "device": "//files.test/share", "o": options}}
}

// shareWorld returns a swarm with the service web, which mounts a share with a password.
func shareWorld(t *testing.T) *world {
	w, req := newWorld(t, 3), web()
	w.setCallNode(swarmtest.NodeVolumes{}.Call)
	req.Template.Container.Mounts = []*modelv1.Mount{share("/data", "username=bee,password=hunter2,ro")}
	w.Create(req)
	return w
}

// shareOptions returns the stored options of the mounts of web.
func (w *world) shareOptions() string {
	w.Helper()
	svc := w.snapshot().ServiceByName("web")
	var out []string
	for _, m := range w.snapshot().Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate().GetContainer().GetMounts() {
		out = append(out, m.GetTarget()+" "+m.GetVolumeOptions()["o"])
	}
	return strings.Join(out, "; ")
}

func TestAnswersContainNoPasswordsOfVolumes(t *testing.T) {
	t.Parallel()
	w := shareWorld(t)
	if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Image = "alpine:2" }); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(w.Ctx())
	watch := &stream{ctx: ctx, sent: make(chan *controlv1.WatchServiceResponse)}
	ended := make(chan error, 1)
	go func() { ended <- w.WatchService(&controlv1.WatchServiceRequest{Ref: "web"}, watch) }()
	watched := <-watch.sent
	stop()
	<-ended
	list, err := w.ListServices(w.Ctx(), &controlv1.ListServicesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, answer := range []proto.Message{w.View("web"), list, watched} {
		text := fmt.Sprint(answer)
		if strings.Contains(text, "hunter2") || strings.Count(text, "username=bee,password=(hidden),ro") != 2 {
			t.Errorf("got %v, want both templates with the options of the volume and without the password", answer)
		}
	}
}

// TestAnUpdateKeepsTheHiddenPasswordOfAVolume changes a service as clients do: they send the template that
// they have read, with a change.
func TestAnUpdateKeepsTheHiddenPasswordOfAVolume(t *testing.T) {
	t.Parallel()
	w := shareWorld(t)
	mount := func(req *controlv1.UpdateServiceRequest) *modelv1.Mount {
		return req.GetTemplate().GetContainer().GetMounts()[0]
	}
	for _, tt := range []struct {
		name     string
		change   func(*controlv1.UpdateServiceRequest)
		revision uint64
		want     string
	}{
		{"unchanged", func(*controlv1.UpdateServiceRequest) {}, 1, "/data username=bee,password=hunter2,ro"},
		{"another image", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Image = "alpine:2" }, 2, "/data username=bee,password=hunter2,ro"},
		{"another target", func(req *controlv1.UpdateServiceRequest) { mount(req).Target = "/srv" }, 3, "/srv username=bee,password=hunter2,ro"},
		{"pinned", func(req *controlv1.UpdateServiceRequest) { mount(req).VolumeOptions["pin"] = "true" }, 4, "/srv username=bee,password=hunter2,ro"},
		{"another password in a second mount", func(req *controlv1.UpdateServiceRequest) {
			req.Template.Container.Mounts = append(req.Template.Container.Mounts, share("/new", "username=bee,password=honey,ro"))
		}, 5, "/srv username=bee,password=hunter2,ro; /new username=bee,password=honey,ro"},
		{"unchanged with two passwords", func(*controlv1.UpdateServiceRequest) {}, 5, "/srv username=bee,password=hunter2,ro; /new username=bee,password=honey,ro"},
		{"no mount", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Mounts = nil }, 6, ""},
		{"the mount of the previous template", func(req *controlv1.UpdateServiceRequest) {
			req.Template = w.View("web").GetPreviousTemplate()
		}, 7, "/srv username=bee,password=hunter2,ro; /new username=bee,password=honey,ro"},
	} {
		if err := w.Update("web", tt.change); err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}
		if got, revision := w.shareOptions(), w.View("web").GetService().GetTarget(); got != tt.want || revision != tt.revision {
			t.Errorf("%s: options %q in revision %d, want %q in %d", tt.name, got, revision, tt.want, tt.revision)
		}
		w.completeUpdate(t)
	}
}

func TestAHiddenPasswordGoesToNoOtherServer(t *testing.T) {
	t.Parallel()
	w := shareWorld(t)
	const want = "mount at /data: volume option o: the password is missing: replace (hidden) by the password"
	for key, value := range map[string]string{"device": "//other.test/share", "o": "username=bee,password=(hidden),ip=192.0.2.7"} {
		err := w.Update("web", func(req *controlv1.UpdateServiceRequest) {
			req.Template.Container.Mounts[0].VolumeOptions[key] = value
		})
		w.WantRefusal(err, errdefs.IsInvalidArgument, want, "")
	}
	copied := web()
	copied.Spec.Name, copied.Template = "copy", w.View("web").GetTemplate()
	_, err := w.CreateService(w.Ctx(), copied)
	w.WantRefusal(err, errdefs.IsInvalidArgument, want, "")
}
