package images_test

import (
	"context"
	"errors"
	"log/slog"
	"math/rand"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestDiskUsageIsOfTheImageDisk(t *testing.T) {
	th := newTestHost(t)
	free, total, err := th.runtime.DiskUsage(th.ctx)
	th.must(err)
	var fs unix.Statfs_t
	th.must(unix.Statfs(th.Dir, &fs))
	if want := fs.Blocks * uint64(fs.Bsize); total != want || free == 0 || free > total {
		t.Errorf("DiskUsage = %d free of %d bytes, want a total of %d", free, total, want)
	}
}

func TestCancelledPullDeletesLease(t *testing.T) {
	th := newTestHost(t)
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	th.must(err)
	t.Cleanup(func() { silent.Close() })
	containerdtest.Alias(t, th.HostsDir, "silent.test", "http://"+silent.Addr().String())
	c, own := th.containerd()
	leases := func() int {
		found, err := c.LeasesService().List(own)
		th.must(err)
		return len(found)
	}
	ctx, stop := context.WithCancel(th.ctx)
	done := make(chan error)
	go func() { done <- th.runtime.Task(th.spec(imageTemplate("silent.test/app:1"))).Prepare(ctx) }()
	th.eventually("the pull has a lease", func() bool { return leases() > 0 })
	stop()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Errorf("Prepare: %v, want context.Canceled", err)
	}
	th.must(th.runtime.Close()) // waits for all pulls to end
	if n := leases(); n != 0 {
		t.Errorf("%d leases left, want none", n)
	}
}

func TestImageOfOtherArchitectureIsRejected(t *testing.T) {
	th := newTestHost(t)
	server := containerdtest.NewRegistry(t, nil)
	containerdtest.Alias(t, th.HostsDir, "far.test", server.URL)
	img := containerdtest.Busybox(t, nil)
	about, err := img.ConfigFile()
	th.must(err)
	about = about.DeepCopy()
	about.Architecture = "s390x"
	img, err = mutate.ConfigFile(img, about)
	th.must(err)
	containerdtest.Push(t, server, "app:1", img)
	err = th.runtime.Task(th.spec(imageTemplate("far.test/app:1"))).Prepare(th.ctx)
	if !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), "image far.test/app:1 is for linux/s390x, this node runs linux/") {
		t.Errorf("Prepare: %v, want a rejection because of the architecture", err)
	}
}

func TestPulledImageHasTimeLabel(t *testing.T) {
	th := newTestHost(t)
	before := time.Now()
	th.run(shell("true"))
	c, own := th.containerd()
	img, err := c.ImageService().Get(own, box)
	th.must(err)
	at, err := time.Parse(time.RFC3339Nano, img.Labels["skep.pulled"])
	if err != nil || at.Before(before) || at.After(time.Now()) {
		t.Errorf("labels %v, want the time of the pull", img.Labels)
	}
}

func TestResolveImageReturnsCurrentDigest(t *testing.T) {
	t.Parallel()
	server := containerdtest.NewRegistry(t, nil)
	dir := t.TempDir()
	containerdtest.Alias(t, dir, "tags.test", server.URL)
	r, err := containerd.New(containerd.Config{
		Address: filepath.Join(dir, "no-containerd.sock"), Cluster: id.New(), Node: id.New(), StateDir: dir, HostsDir: dir, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	resolve := func(image, want string) {
		t.Helper()
		if got, err := r.ResolveImage(t.Context(), image, nil); err != nil || got != want {
			t.Errorf("%s: %q, %v; want %q", image, got, err, want)
		}
	}
	pushed := func(seed int64) string {
		img, err := random.Image(64, 1, random.WithSource(rand.NewSource(seed)))
		if err != nil {
			t.Fatal(err)
		}
		return containerdtest.Push(t, server, "app:1", img)
	}
	first := pushed(1)
	resolve("tags.test/app:1", "tags.test/app:1@"+first)
	second := pushed(2)
	if first == second {
		t.Fatal("both images have the same digest")
	}
	resolve("tags.test/app:1", "tags.test/app:1@"+second)
	resolve("tags.test/app@"+first, "tags.test/app@"+first)

	index, err := random.Index(64, 1, 2)
	if err != nil {
		t.Fatal(err)
	}
	ref, err := name.ParseReference(strings.TrimPrefix(server.URL, "http://")+"/app:latest", name.Insecure)
	if err != nil {
		t.Fatal(err)
	}
	if err := remote.WriteIndex(ref, index); err != nil {
		t.Fatal(err)
	}
	digest, err := index.Digest()
	if err != nil {
		t.Fatal(err)
	}
	resolve("tags.test/app", "tags.test/app:latest@"+digest.String())
	own := v1.Platform{OS: "linux", Architecture: "arm", Variant: "v7"}
	img, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: own.OS, Architecture: own.Architecture, Variant: own.Variant})
	if err != nil {
		t.Fatal(err)
	}
	containerdtest.Push(t, server, "one:1", img)
	all := mutate.AppendManifests(empty.Index, mutate.IndexAddendum{Add: img, Descriptor: v1.Descriptor{Platform: &own}},
		mutate.IndexAddendum{Add: empty.Image, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "unknown", Architecture: "unknown"}}})
	if ref, err = name.ParseReference(strings.TrimPrefix(server.URL, "http://")+"/all:1", name.Insecure); err != nil {
		t.Fatal(err)
	}
	if err := remote.WriteIndex(ref, all); err != nil {
		t.Fatal(err)
	}
	for _, image := range []string{"tags.test/one:1", "tags.test/all:1"} {
		if got, err := r.ImagePlatforms(t.Context(), image, nil); err != nil || len(got) != 1 || got[0] != "linux/arm/v7" {
			t.Errorf("%s: platforms %q, %v; want linux/arm/v7", image, got, err)
		}
	}
	if err := remote.WriteIndex(ref, mutate.AppendManifests(all, mutate.IndexAddendum{Add: index})); err != nil {
		t.Fatal(err)
	}
	if got, err := r.ImagePlatforms(t.Context(), "tags.test/all:1", nil); err != nil || got != nil {
		t.Errorf("an index with an entry for any platform: platforms %q, %v; want none", got, err)
	}
	if _, err := r.ResolveImage(t.Context(), "tags.test/other", nil); err == nil || !strings.Contains(err.Error(), "no such image tags.test/other:latest") {
		t.Errorf("ResolveImage of a missing image: %v, want an error", err)
	}
	pinned := "tags.test/one:1@" + containerdtest.Push(t, server, "one:1", img)
	for _, when := range []string{"at first", "without the registry"} {
		if got, err := r.ImagePlatforms(t.Context(), pinned, nil); err != nil || len(got) != 1 {
			t.Errorf("%s: an image with a digest has the platforms %q, %v; want one", when, got, err)
		}
		server.Close()
	}
}

func TestResolveImageUsesCredentials(t *testing.T) {
	t.Parallel()
	server := privateRegistry(t)
	host := strings.TrimPrefix(server.URL, "http://")
	img, err := random.Image(64, 1)
	if err != nil {
		t.Fatal(err)
	}
	digest := containerdtest.Push(t, server, "app:1", img, remote.WithAuth(&authn.Basic{Username: "bee", Password: "honey"}))
	dir := t.TempDir()
	r, err := containerd.New(containerd.Config{
		Address: filepath.Join(dir, "no-containerd.sock"), Cluster: id.New(), Node: id.New(), StateDir: dir, HostsDir: dir, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	got, err := r.ResolveImage(t.Context(), host+"/app:1", &modelv1.RegistryAuth{Registry: host, Username: "bee", Password: []byte("honey")})
	if want := host + "/app:1@" + digest; err != nil || got != want {
		t.Errorf("%q, %v; want %q", got, err, want)
	}
	_, err = r.ResolveImage(t.Context(), host+"/app:1", &modelv1.RegistryAuth{Registry: host, Username: "bee", Password: []byte("waxwax")})
	if err == nil || !strings.Contains(err.Error(), "refuses user bee") || strings.Contains(err.Error(), "waxwax") {
		t.Errorf("a wrong password: %v; want a refusal that does not contain it", err)
	}
}
