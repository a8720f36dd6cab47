package images_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/containerd/containerd/v2/pkg/namespaces"
	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/internal/id"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// names returns the last parts of the images' names.
func names(all []*localv1.Image) []string {
	out := []string{}
	for _, img := range all {
		out = append(out, img.GetName()[strings.LastIndex(img.GetName(), "/")+1:])
	}
	return out
}

// images returns the names of the images in the stand's containerd.
func (th *testHost) images() []string {
	th.t.Helper()
	all, err := th.runtime.Images(th.ctx)
	th.must(err)
	return names(all)
}

// pushImages creates a registry with five images. No task uses "idle" and "older", a task of
// "ended" has ended, a task of "runs" runs, and "theirs" was not pulled for a task. All tasks belong to one service.
func (th *testHost) pushImages() {
	th.t.Helper()
	server := containerdtest.NewRegistry(th.t, nil)
	containerdtest.Alias(th.t, th.HostsDir, "library.test", server.URL)
	service := id.New()
	for i, app := range []string{"older", "idle", "ended", "runs"} {
		containerdtest.Push(th.t, server, app+":1", containerdtest.Busybox(th.t, func(c *v1.Config) {
			c.Env = append(c.Env, "APP="+app)
			c.Entrypoint, c.Cmd = []string{"sh", "-c"}, []string{"true"}
			if app == "runs" {
				c.Cmd = []string{"trap 'exit 0' TERM; while :; do sleep 0.05; done"}
			}
		}))
		spec := th.spec(imageTemplate("library.test/" + app + ":1"))
		spec.Service, spec.CreatedIndex = service, uint64(7+i)
		c := th.runtime.Task(spec)
		th.must(c.Prepare(th.ctx))
		th.must(c.Start(th.ctx))
		if app == "runs" {
			continue
		}
		_, err := c.Wait(th.ctx)
		th.must(err)
		if app != "ended" {
			th.must(c.Remove(th.ctx))
		}
	}
	c, own := th.containerd()
	img, err := c.ImageService().Get(own, "library.test/runs:1")
	th.must(err)
	img.Name, img.Labels = "library.test/theirs:1", nil
	_, err = c.ImageService().Create(own, img)
	th.must(err)
}

func TestImagesListsUse(t *testing.T) {
	th := newTestHost(t)
	th.pushImages()
	all, err := th.runtime.Images(th.ctx)
	th.must(err)
	want := map[string]localv1.ImageUse{
		"ended:1": localv1.ImageUse_IMAGE_USE_ENDED, "idle:1": localv1.ImageUse_IMAGE_USE_NONE, "older:1": localv1.ImageUse_IMAGE_USE_NONE,
		"runs:1": localv1.ImageUse_IMAGE_USE_RUNNING, "theirs:1": localv1.ImageUse_IMAGE_USE_NONE,
	}
	for i, name := range names(all) {
		img := all[i]
		pulled := name != "theirs:1"
		if img.GetUse() != want[name] || img.GetSize() == 0 || !strings.HasPrefix(img.GetDigest(), "sha256:") || (img.GetPulledAt() != 0) != pulled || pulled && img.GetUsedAt() < img.GetPulledAt() {
			t.Errorf("%v, want use %v, a size, a digest and, for a pulled image, its pull time", img, want[name])
		}
	}
	if len(all) != len(want) {
		t.Errorf("images %v, want %d", names(all), len(want))
	}
}

func TestPruneRemovesUnusedImages(t *testing.T) {
	th := newTestHost(t)
	th.pushImages()
	for _, tt := range []struct {
		all, dry      bool
		removed, left []string
	}{
		{false, true, []string{"idle:1", "older:1"}, []string{"ended:1", "idle:1", "older:1", "runs:1", "theirs:1"}},
		{false, false, []string{"idle:1", "older:1"}, []string{"ended:1", "runs:1", "theirs:1"}},
		{false, false, []string{}, []string{"ended:1", "runs:1", "theirs:1"}},
		{true, true, []string{"ended:1", "theirs:1"}, []string{"ended:1", "runs:1", "theirs:1"}},
		{true, false, []string{"ended:1", "theirs:1"}, []string{"runs:1"}},
	} {
		removed, _, err := th.runtime.PruneImages(th.ctx, tt.all, tt.dry)
		if left := th.images(); err != nil || !slices.Equal(names(removed), tt.removed) || !slices.Equal(left, tt.left) {
			t.Errorf("all %v, dry run %v: removed %v, left %v, %v; want %v and %v", tt.all, tt.dry, names(removed), left, err, tt.removed, tt.left)
		}
	}
	th.run(imageTemplate("library.test/idle:1")) // pulls it again
}

// TestPruneKeepsImagesOfOtherNamespaces: other programs may use the same containerd, each in a
// namespace of its own.
func TestPruneKeepsImagesOfOtherNamespaces(t *testing.T) {
	th := newTestHost(t)
	th.run(shell("true"))
	c, own := th.containerd()
	img, err := c.ImageService().Get(own, box)
	th.must(err)
	theirs := namespaces.WithNamespace(th.ctx, "other")
	_, err = c.ImageService().Create(theirs, img)
	th.must(err)
	if removed, _, err := th.runtime.PruneImages(th.ctx, true, false); err != nil || len(removed) != 1 {
		t.Errorf("removed %v, %v; want the image of this namespace", names(removed), err)
	}
	if left, err := c.ImageService().List(theirs); err != nil || len(left) != 1 {
		t.Errorf("the other namespace has %v, %v; want its image", left, err)
	}
}

func TestLeastRecentlyUsedImagesAreRemovedFirst(t *testing.T) {
	th := newTestHost(t)
	th.pushImages()
	for _, tt := range []struct {
		name string
		// used is the disk usage: at first and after each removal.
		used []uint64
		left []string
	}{
		{"usage below the limit", []uint64{85}, []string{"ended:1", "idle:1", "older:1", "runs:1", "theirs:1"}},
		{"removal until the usage is below the margin", []uint64{86, 80}, []string{"ended:1", "idle:1", "runs:1", "theirs:1"}},
		{"images of ended tasks stay below the limit", []uint64{90, 85}, []string{"ended:1", "runs:1", "theirs:1"}},
		{"images of ended tasks are removed above the limit", []uint64{86, 86}, []string{"runs:1", "theirs:1"}},
		{"other images stay on a full disk", []uint64{100}, []string{"runs:1", "theirs:1"}},
	} {
		asked := 0
		err := th.runtime.FreeDiskSpace(th.ctx, func(context.Context) (free, total uint64, err error) {
			used := tt.used[min(asked, len(tt.used)-1)]
			asked++
			return 100 - used, 100, nil
		})
		if left := th.images(); err != nil || !slices.Equal(left, tt.left) {
			t.Errorf("%s: %v, images %v left, want %v", tt.name, err, left, tt.left)
		}
	}
}

func TestCleanupKeepsTheImageThatAServiceHasRunLast(t *testing.T) {
	th := newTestHost(t)
	th.pushImages()
	last, c := th.start(imageTemplate("library.test/older:1"))
	_, err := c.Wait(th.ctx)
	th.must(err)
	prepared := th.spec(imageTemplate("library.test/idle:1"))
	prepared.Service, prepared.CreatedIndex = last.Service, last.CreatedIndex+1
	th.must(th.runtime.Task(prepared).Prepare(th.ctx))
	th.must(th.runtime.FreeDiskSpace(th.ctx, func(context.Context) (free, total uint64, err error) { return 0, 100, nil }))
	if got, want := th.images(), []string{"idle:1", "older:1", "runs:1", "theirs:1"}; !slices.Equal(got, want) {
		t.Errorf("images %v left, want %v", got, want)
	}
}

func TestPrepareSucceedsDuringImageRemoval(t *testing.T) {
	th := newTestHost(t)
	own, other := 0, 0
	for name, r := range map[string]struct {
		by      *containerd.Runtime
		removed *int
	}{"this runtime": {th.runtime, &own}, "another program": {th.newRuntime(th.cluster, th.node), &other}} {
		for range 8 {
			var wg sync.WaitGroup
			wg.Go(func() {
				gone, _, err := r.by.PruneImages(th.ctx, true, false)
				if err != nil {
					t.Errorf("PruneImages by %s: %v", name, err)
				}
				*r.removed += len(gone)
			})
			c := th.runtime.Task(th.spec(shell("true")))
			if err := c.Prepare(th.ctx); err != nil {
				t.Errorf("Prepare while %s removes the image: %v", name, err)
			}
			wg.Wait()
			th.must(c.Remove(th.ctx))
		}
	}
	if other == 0 { // only the other runtime can remove the image, because this one has locked it
		t.Error("no image was removed, want some")
	}
}
