package images_test

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagekey"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// percent returns a disk whose usage is the result of used.
func percent(used func() uint64) func(context.Context) (free, total uint64, err error) {
	return func(context.Context) (uint64, uint64, error) { return 100 - used(), 100, nil }
}

var emptyDisk = percent(func() uint64 { return 0 })

func (th *testHost) inventory() *modelv1.ImageInventory {
	th.t.Helper()
	keys, err := th.runtime.ImageKeys(th.ctx)
	th.must(err)
	return &modelv1.ImageInventory{Keys: keys}
}

// heldImage returns an image whose downloads wait until release is closed, and the number of the downloads that have begun.
func heldImage(t *testing.T, release <-chan struct{}) (string, *atomic.Int32) {
	begun := new(atomic.Int32)
	return faultyRegistry(t, containerdtest.Busybox(t, nil), "/blobs/", func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
		begun.Add(1)
		select {
		case <-release:
			registry.ServeHTTP(w, r)
		case <-r.Context().Done():
		}
	}), begun
}

func TestAPrivateSpareImageStartsWithoutItsRegistryOnlyForItsService(t *testing.T) {
	th := newTestHost(t)
	server := privateRegistry(t)
	host := strings.TrimPrefix(server.URL, "http://")
	containerdtest.Push(t, server, "app:1", containerdtest.Busybox(t, nil), remote.WithAuth(&authn.Basic{Username: "bee", Password: "honey"}))
	image := host + "/app:1"
	spec := th.spec(imageTemplate(image))
	th.must(th.runtime.PullSpareWithUsage(th.ctx, image, spec.Service, &modelv1.RegistryAuth{Registry: host, Username: "bee", Password: []byte("honey")}, emptyDisk))
	server.Close()
	if own, other := imagekey.For(image, spec.Service).In(th.inventory()), imagekey.For(image, id.New()).In(th.inventory()); !own || other {
		t.Errorf("the inventory has the image for its service: %v, and for another one: %v; want only the first", own, other)
	}
	th.must(th.runtime.Task(spec).Prepare(th.ctx))
}

func TestTheInventoryTellsPulledFromLoadedImagesAndFollowsRemovals(t *testing.T) {
	th := newTestHost(t)
	th.pushImages()
	pulled, loaded := imagekey.For("library.test/idle:1", id.New()), imagekey.For("library.test/theirs:1", id.New())
	if inv := th.inventory(); !pulled.In(inv) || pulled.LoadedIn(inv) || !loaded.LoadedIn(inv) {
		t.Errorf("got %v, want idle:1 as pulled and theirs:1 as loaded", inv)
	}
	<-th.runtime.ImagesChanged()
	th.must(th.runtime.RemoveImageForTest(th.ctx, "library.test/idle:1"))
	if len(th.runtime.ImagesChanged()) == 0 || pulled.In(th.inventory()) {
		t.Error("the removal of an image was not announced, or the inventory still has the image")
	}
}

func TestASpareImageOutlastsUnusedImagesButNotAFullDisk(t *testing.T) {
	th := newTestHost(t)
	th.pushImages()
	th.runtime.KeepSpares([]string{"library.test/older:1"})
	if removed, _, err := th.runtime.PruneImages(th.ctx, false, true); err != nil || !slices.Equal(names(removed), []string{"idle:1"}) {
		t.Errorf("a prune would remove %v, %v; want only idle:1", names(removed), err)
	}
	for _, want := range [][]string{{"ended:1", "older:1", "runs:1", "theirs:1"}, {"ended:1", "runs:1", "theirs:1"}} {
		used := uint64(87) // one removal suffices for the limit, but not for the margin
		th.must(th.runtime.FreeDiskSpace(th.ctx, percent(func() uint64 { used--; return used })))
		if got := th.images(); !slices.Equal(got, want) {
			t.Errorf("images %v left, want %v", got, want)
		}
	}
}

func TestASparePullDisplacesOnlyUnusedImages(t *testing.T) {
	th := newTestHost(t)
	th.pushImages()
	th.runtime.KeepSpares([]string{"library.test/older:1", box})
	err := th.runtime.PullSpareWithUsage(th.ctx, box, id.New(), nil, percent(func() uint64 { return 81 }))
	if got, want := th.images(), []string{"ended:1", "older:1", "runs:1", "theirs:1"}; !errors.Is(err, exec.ErrNoRoom) || !slices.Equal(got, want) {
		t.Errorf("got %v and the images %v, want no room and %v", err, got, want)
	}
}

func TestASparePullEndsAtTheLimitOfTheDiskAndWaitsForMoreRoom(t *testing.T) {
	th := newTestHost(t)
	release := make(chan struct{})
	image, begun := heldImage(t, release)
	err := th.runtime.PullSpareWithUsage(th.ctx, image, id.New(), nil, percent(func() uint64 { return 70 + 11*uint64(min(1, begun.Load())) }))
	if !errors.Is(err, exec.ErrNoRoom) {
		t.Fatalf("on a disk that fills: %v, want no room", err)
	}
	close(release)
	if err := th.runtime.PullSpareWithUsage(th.ctx, image, id.New(), nil, percent(func() uint64 { return 70 })); !errors.Is(err, exec.ErrNoRoom) {
		t.Errorf("with the same room: %v, want no second download", err)
	}
	th.must(th.runtime.PullSpareWithUsage(th.ctx, image, id.New(), nil, percent(func() uint64 { return 60 })))
}

func TestASparePullGivesWayToThePullOfATask(t *testing.T) {
	th := newTestHost(t)
	release := make(chan struct{})
	spare, spareBegun := heldImage(t, nil)
	needed, _ := heldImage(t, release)
	spareEnded, prepared := make(chan error, 1), make(chan error, 1)
	go func() { spareEnded <- th.runtime.PullSpareWithUsage(th.ctx, spare, id.New(), nil, emptyDisk) }()
	th.eventually("the spare pull downloads", func() bool { return spareBegun.Load() > 0 })
	go func() { prepared <- th.runtime.Task(th.spec(imageTemplate(needed))).Prepare(th.ctx) }()
	if err := <-spareEnded; !errors.Is(err, exec.ErrSpareYielded) {
		t.Errorf("the running spare pull: %v, want it interrupted", err)
	}
	if err := th.runtime.PullSpareWithUsage(th.ctx, box, id.New(), nil, emptyDisk); !errors.Is(err, exec.ErrTaskPulls) {
		t.Errorf("another spare pull: %v, want it refused", err)
	}
	close(release)
	th.must(<-prepared)
}

func TestATaskContinuesTheSparePullOfItsImage(t *testing.T) {
	th := newTestHost(t)
	release := make(chan struct{})
	image, begun := heldImage(t, release)
	spareEnded, prepared := make(chan error, 1), make(chan error, 1)
	go func() { spareEnded <- th.runtime.PullSpareWithUsage(th.ctx, image, id.New(), nil, emptyDisk) }()
	th.eventually("the spare pull downloads", func() bool { return begun.Load() > 0 })
	go func() { prepared <- th.runtime.Task(th.spec(imageTemplate(image))).Prepare(th.ctx) }()
	th.eventually("the task waits for the pull", func() bool { return th.runtime.PullWaiters() == 2 })
	close(release)
	th.must(errors.Join(<-spareEnded, <-prepared))
	if _, failed := th.runtime.PullStats(); failed > 0 {
		t.Errorf("%d pulls were cancelled, want the task to continue the first one", failed)
	}
}
