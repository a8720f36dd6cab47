package containerd_test

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/volume"
	"github.com/skep-project/skep/internal/imagetrust/imagetrusttest"
	"github.com/skep-project/skep/internal/tarcopy"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestWhatANodeDoesForATeamCountsAsTheTeams shares one containerd among its parts, because a start takes seconds.
func TestWhatANodeDoesForATeamCountsAsTheTeams(t *testing.T) {
	th := newTestHost(t)
	for _, part := range []struct {
		name string
		test func(*testing.T, *testHost)
	}{
		{"a copy counts for the memory of its task", copiesAreCharged},
		{"a team has 16 copies at a time", copiesWait},
		{"an image sets no shorter interval of checks", imageChecksAreLimited},
		{"a huge config of an image is not read", hugeConfigsAreRefused},
		{"nor is a stored one with a false size", falseSizesAreRefused},
		{"its registry on the node leads to no other port there", redirectsIntoTheNodeAreRefused},
		{"a long command line is not read whole", commandLinesAreCut},
		{"its files on the disk are measured", filesAreMeasured},
		{"all teams leave a reserve", teamsLeaveAReserve}, // last, because it limits the host
	} {
		t.Run(part.name, func(t *testing.T) {
			own := *th
			own.t = t
			part.test(t, &own)
		})
	}
}

// prepareForTeam prepares a task of a team, and removes it after the test.
func (th *testHost) prepareForTeam(tmpl *modelv1.TaskTemplate) (exec.Spec, exec.Controller) {
	th.t.Helper()
	spec := th.spec(tmpl)
	spec.Team = func() *modelv1.TeamSpec { return &modelv1.TeamSpec{Name: "shop", Stacks: []string{"shop"}} }
	c := th.runtime.Task(spec)
	th.must(c.Prepare(th.ctx))
	th.t.Cleanup(func() { th.must(c.Remove(th.ctx)) })
	return spec, c
}

func (th *testHost) startForTeam(tmpl *modelv1.TaskTemplate) (exec.Spec, exec.Controller) {
	th.t.Helper()
	spec, c := th.prepareForTeam(tmpl)
	th.must(c.Start(th.ctx))
	return spec, c
}

// copyZeros copies a file to a directory of a team's task.
func (th *testHost) copyZeros(spec exec.Spec, dir string, size int64) error {
	th.t.Helper()
	files, err := th.runtime.OpenCopy(th.ctx, spec.Task, "shop")
	th.must(err)
	defer files.Close()
	var head bytes.Buffer
	th.must(tar.NewWriter(&head).WriteHeader(&tar.Header{Name: "zeros", Size: size}))
	return files.Extract(io.MultiReader(&head, bytes.NewReader(make([]byte, size))), dir, nil, false)
}

func copiesAreCharged(t *testing.T, th *testHost) {
	tmpl := shell("exec sleep 1000")
	tmpl.Limits = &modelv1.Limits{MemoryBytes: 16 << 20}
	tmpl.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_TMPFS, Target: "/scratch"}}
	created, _ := th.startForTeam(tmpl)
	adopted, c := th.start(tmpl) // its cgroup is also that of an older version
	for _, spec := range []exec.Spec{created, adopted} {
		th.must(th.copyZeros(spec, "/tmp", 40<<20))
		th.must(th.copyZeros(spec, "/scratch", 8<<20))
		if u, err := th.runtime.Usage(spec.Task); err != nil || u.Memory < 8<<20 {
			t.Errorf("the task uses %d bytes, %v; want the 8 MiB of the copy", u.Memory, err)
		}
		if err := th.copyZeros(spec, "/scratch", 40<<20); !errors.Is(err, tarcopy.ErrKilled) {
			t.Errorf("a copy above the limit: %v, want %v", err, tarcopy.ErrKilled)
		}
		if all, err := th.runtime.Processes(spec.Task); len(all) != 1 {
			t.Errorf("processes after that copy: %v, %v; want that of the container", all, err)
		}
	}
	th.must(c.Remove(th.ctx))
}

func copiesWait(t *testing.T, th *testHost) {
	spec, _ := th.startForTeam(shell(forever))
	for _, team := range strings.Fields(strings.Repeat("shop ", 16) + "bank") {
		files, err := th.runtime.OpenCopy(th.ctx, spec.Task, team)
		th.must(err)
		t.Cleanup(func() { files.Close() })
	}
	ctx, cancel := context.WithCancel(th.ctx)
	cancel()
	for range 10 { // with a free slot, the result would be random
		if _, err := th.runtime.OpenCopy(ctx, spec.Task, "shop"); err == nil || !strings.Contains(err.Error(), "16 copies of team shop") {
			t.Fatalf("a further copy: %v, want that it waits", err)
		}
	}
}

func imageChecksAreLimited(t *testing.T, th *testHost) {
	server := containerdtest.NewRegistry(t, nil)
	containerdtest.Alias(t, th.HostsDir, "checked.test", server.URL)
	containerdtest.Push(t, server, "box:1", containerdtest.Busybox(t, func(c *v1.Config) {
		c.Healthcheck = &v1.HealthConfig{Test: []string{"CMD", "true"}, Interval: time.Millisecond}
	}))
	tmpl := shell(forever)
	tmpl.Defaults, tmpl.Container.Image = 1, "checked.test/box:1"
	_, c := th.prepareForTeam(tmpl)
	if h, err := c.Health(th.ctx); h.Check.GetInterval() != int64(time.Second) {
		t.Errorf("check %v, %v; want an interval of 1 s", h.Check, err)
	}
}

func hugeConfigsAreRefused(t *testing.T, th *testHost) {
	server := containerdtest.NewRegistry(t, nil)
	containerdtest.Alias(t, th.HostsDir, "huge.test", server.URL)
	containerdtest.Push(t, server, "box:1", containerdtest.Busybox(t, func(c *v1.Config) { c.Domainname = strings.Repeat("x", 16<<20) }))
	tmpl := shell(forever)
	tmpl.Container.Image = "huge.test/box:1"
	if err := th.runtime.Task(th.spec(tmpl)).Prepare(th.ctx); !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), "at most 16 MiB") {
		t.Errorf("prepare: %v, want a rejection with the limit", err)
	}
}

func redirectsIntoTheNodeAreRefused(t *testing.T, th *testHost) {
	var called atomic.Bool
	local := serve(t, func(w http.ResponseWriter, r *http.Request) {
		called.Store(true)
		http.NotFound(w, r)
	})
	containerdtest.Alias(t, th.HostsDir, "leading.test", serve(t, http.RedirectHandler(local, http.StatusFound).ServeHTTP))
	for _, team := range []*modelv1.TeamSpec{{Name: "shop"}, nil} {
		tmpl := shell(forever)
		tmpl.Container.Image = "leading.test/box" + team.GetName() + ":1"
		spec := th.spec(tmpl)
		spec.Team = func() *modelv1.TeamSpec { return team }
		err := th.runtime.Task(spec).Prepare(th.ctx)
		if got, want := called.Swap(false), team == nil; got != want {
			t.Errorf("team %v: called %v, want %v; the error is %v", team, got, want, err)
		}
	}
}

// falseSizesAreRefused has a config that the node does not download, because it has the same bytes as a layer of another image.
func falseSizesAreRefused(t *testing.T, th *testHost) {
	registry := imagetrusttest.NewRegistry(t, false)
	containerdtest.Alias(t, th.HostsDir, "false.test", serve(t, registry.ServeHTTP))
	put := func(mediaType string, data []byte) imagespec.Descriptor {
		return imagespec.Descriptor{MediaType: mediaType, Digest: registry.PutBlob("box", data), Size: int64(len(data))}
	}
	layer := put(imagespec.MediaTypeImageLayer, make([]byte, 17<<20)) // an empty archive
	prepare := func(tag string, config imagespec.Descriptor) error {
		text, err := json.Marshal(imagespec.Manifest{MediaType: imagespec.MediaTypeImageManifest, Config: config, Layers: []imagespec.Descriptor{layer}})
		th.must(err)
		registry.PutManifest("box", tag, imagespec.MediaTypeImageManifest, text)
		tmpl := shell(forever)
		tmpl.Container.Image = "false.test/box:" + tag
		c := th.runtime.Task(th.spec(tmpl))
		t.Cleanup(func() { th.must(c.Remove(th.ctx)) })
		return c.Prepare(th.ctx)
	}
	config := fmt.Appendf(nil, `{"os":"linux","architecture":%q,"rootfs":{"type":"layers","diff_ids":[%q]}}`, runtime.GOARCH, layer.Digest)
	th.must(prepare("1", put(imagespec.MediaTypeImageConfig, config)))
	err := prepare("2", imagespec.Descriptor{MediaType: imagespec.MediaTypeImageConfig, Digest: layer.Digest, Size: 100})
	if !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), "at most 16 MiB") {
		t.Errorf("prepare: %v, want a rejection with the limit", err)
	}
}

func commandLinesAreCut(t *testing.T, th *testHost) {
	spec, _ := th.startForTeam(shell("echo started; sleep 1000; : " + strings.Repeat("x", 100_000)))
	th.eventually("the shell runs", func() bool { return th.printed(spec) != "" })
	all, err := th.runtime.Processes(spec.Task)
	th.must(err)
	for _, p := range all {
		if len(p.Command) > 5000 {
			t.Errorf("a command line has %d bytes, want about 4 KiB", len(p.Command))
		}
	}
}

func filesAreMeasured(t *testing.T, th *testHost) {
	tmpl := shell("dd if=/dev/urandom of=/tmp/f bs=1M count=2; dd if=/dev/urandom of=/data/f bs=1M count=3")
	tmpl.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "shop_data", Target: "/data"}}
	spec, c := th.startForTeam(tmpl)
	_, err := c.Wait(th.ctx)
	th.must(err)
	_, all, err := th.runtime.DiskObjects(th.ctx)
	th.must(err)
	volumes, err := volume.New(filepath.Join(th.Dir, "volumes")).DiskObjects(th.ctx)
	if all = append(all, volumes...); len(all) != 3 {
		t.Fatalf("objects %v, %v; want the images, the container and the volume", all, err)
	}
	for i, least := range []uint64{100 << 10, 2 << 20, 3 << 20} {
		size, err := all[i].Measure(th.ctx)
		th.must(err)
		if ofTask := bytes.Equal(all[i].About.GetTask(), spec.Task.Bytes()); size.Bytes < least || size.Files == 0 || ofTask != (i > 0) {
			t.Errorf("%v has %+v, want at least %d bytes, and its task", all[i].About, size, least)
		}
	}
}

// limitHost gives the parent cgroup a limit, in the file of cgroup v1 or v2.
func (th *testHost) limitHost(controller, fileV1, fileV2, limit string) {
	th.t.Helper()
	err := os.WriteFile(filepath.Join("/sys/fs/cgroup", controller, th.CgroupParent, fileV1), []byte(limit), 0)
	if errors.Is(err, os.ErrNotExist) {
		err = os.WriteFile(filepath.Join("/sys/fs/cgroup", th.CgroupParent, fileV2), []byte(limit), 0)
	}
	th.must(err)
}

// teamsLeaveAReserve has a host with 400 MiB and 400 process ids, of which teams get 200 MiB and 300.
func teamsLeaveAReserve(t *testing.T, th *testHost) {
	spec, _ := th.startForTeam(shell("exec sleep 1000"))
	th.limitHost("memory", "memory.limit_in_bytes", "memory.max", "400M")
	th.limitHost("pids", "pids.max", "pids.max", "400")
	for script, want := range map[string]func(exec.Exit, string) bool{
		"dd if=/dev/zero of=/dev/null bs=220M count=1": func(end exec.Exit, _ string) bool { return end.OOM },
		"for i in $(seq 290); do sleep 1000 & done":    func(_ exec.Exit, out string) bool { return strings.Contains(out, "can't fork") },
	} {
		tmpl := shell(script)
		tmpl.Limits = &modelv1.Limits{MemoryBytes: 1 << 30, Pids: 1000}
		greedy, c := th.startForTeam(tmpl)
		if end, err := c.Wait(th.ctx); err != nil || !want(end, th.printed(greedy)) {
			t.Errorf("%s: ended with %+v and %q, %v; want the limit of all teams", script, end, th.printed(greedy), err)
		}
	}
	th.must(os.WriteFile(filepath.Join(th.Dir, "agent", "tasks", spec.Task.String(), "files-size"), []byte("150000000"), 0o600))
	late, c := th.prepareForTeam(shell(forever))
	if err := c.Start(th.ctx); !errors.Is(err, taskstate.ErrRejected) {
		t.Errorf("a start beside 150 MB of secrets: %v, want a rejection", err)
	}
	if _, err := th.runtime.Usage(late.Task); !errors.Is(err, exec.ErrGone) {
		t.Errorf("usage of the rejected task: %v, want no process", err)
	}
}
