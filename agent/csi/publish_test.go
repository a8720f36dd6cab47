package csi_test

import (
	"context"
	"errors"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	csiv1 "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/csicall"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestATaskWaitsUntilItsAttachmentIsAttachedAndVerified(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.data.State = volumespec.Attaching
		f.assign(f.data)
		user := f.use(f.data)
		f.wantReport(f.data.GetId(), volumespec.Attaching, false)
		f.data.State, f.data.Unverified = volumespec.Attached, true
		f.assign(f.data)
		pass(time.Hour)
		f.wantWaiting(user, "not attached")
		f.wantCalls("")
		f.data.Unverified = false
		f.assign(f.data)
		f.wantRunning(user)
		f.wantReport(f.data.GetId(), volumespec.Attached, true)
	})
}

func TestTasksShareOneMountAcrossRestarts(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.end(f.mounted())
		f.wantRunning(f.use(f.data))
		f.wantRunning(f.use(f.data))
		f.wantCalls("")
	})
}

func TestATaskWaitsForAContainerThatTheManagersDoNotKnow(t *testing.T) {
	t.Parallel()
	withFixture(t, func(_ *testing.T, f *fixture) {
		leftover := f.mounted()
		delete(f.tasks, leftover.id)
		user := f.use(f.data)
		f.wantWaiting(user, "has not ended")
		f.host.Exit(leftover.id, exec.Exit{})
		pass(time.Second)
		f.wantRunning(user)
	})
}

func TestAPluginWithoutStagingOnlyPublishes(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.on("NodeGetCapabilities", returns(&csiv1.NodeGetCapabilitiesResponse{}))
		f.restartPlugin()
		f.end(f.use(f.data))
		f.detach()
		f.wantCalls("Publish Unpublish")
	})
}

func TestAMountIsRecordedAndReportedBeforeItsFirstCall(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.on("NodeStageVolume", hangs)
		f.use(f.data)
		f.wantReport(f.data.GetId(), volumespec.Attached, true)
		record, err := os.ReadFile(filepath.Join(f.cfg.StateDir, "csi/_records", id.ID(f.data.GetVolume()).String()+".volume"))
		if err != nil || strings.Contains(string(record), "s3cret") {
			t.Errorf("got the record %s, %v; want one without the secret", record, err)
		}
	})
}

func TestWithoutARecordNothingIsMounted(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.must(os.Mkdir(filepath.Join(f.cfg.StateDir, "csi/_records", id.ID(f.data.GetVolume()).String()+".volume.new"), 0o700))
		f.wantWaiting(f.use(f.data), "record the mount")
		f.wantCalls("")
	})
}

func TestNoContainerGetsAMountThatTheHostDoesNotSee(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.on("NodePublishVolume", returns(&csiv1.NodePublishVolumeResponse{}))
		f.wantWaiting(f.use(f.data), "not visible on the host")
	})
}

func TestAMountThatHasDisappearedIsReplacedForTheNextTask(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.end(f.mounted())
		f.must(f.Unmount("/"))
		f.wantRunning(f.use(f.data))
		f.wantCalls("Unpublish Unstage Stage Publish")
	})
}

func TestAMountThatIsDeadFromTheStartIsReplaced(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.on("NodePublishVolume", func(context.Context, any) (any, error) { f.killMounts(); return nil, nil })
		user := f.use(f.data)
		f.wantWaiting(user, "the mount is dead")
		f.on("NodePublishVolume", nil)
		pass(time.Minute)
		f.wantRunning(user)
	})
}

func TestAnExclusiveTaskGetsNoMountWithoutItsLease(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		spec := mounting(f.data)
		spec.Exclusive = true
		user := f.launch(spec, &modelv1.ContainerSpec{})
		for _, lease := range []exec.Lease{{Stop: exec.Uptime()}, {Stop: math.MaxInt64, Ended: f.tasks[user.id].CreatedIndex}} {
			f.SetLease(lease)
			pass(time.Second)
			f.wantWaiting(user, "not confirmed")
			f.wantCalls("")
		}
		f.SetLease(exec.Lease{Stop: math.MaxInt64})
		pass(time.Second)
		f.wantRunning(user)
	})
}

func TestAFailedCallIsRepeatedWithPausesThatANewPluginEnds(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.on("NodeStageVolume", fails(codes.Internal, "s3cret is wrong"))
		user := f.use(f.data)
		pass(4 * time.Second)
		f.wantCalls("Stage Stage Stage Stage")
		if got, want := f.report().GetFault(), "NodeStageVolume: Internal: *** is wrong"; got != want {
			t.Errorf("got the fault %q, want %q", got, want)
		}
		pass(10 * time.Minute)
		f.on("NodeStageVolume", nil)
		f.restartPlugin()
		f.wantRunning(user)
		if got := f.report().GetFault(); got != "" {
			t.Errorf("the fault %q stays", got)
		}
	})
}

func TestAHangingVolumeDelaysNoOther(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		other := attached("other")
		f.assign(f.data, other)
		f.on("NodeStageVolume", hangs)
		user := f.use(f.data)
		f.on("NodeStageVolume", nil)
		f.wantRunning(f.use(other))
		pass(csicall.Slow)
		f.wantWaiting(user, csicall.SlowFault("NodeStageVolume"))
		pass(csicall.Timeout)
		f.wantRunning(user)
	})
}

func TestAVolumeThatIsDetachedWhileItIsStagedIsNotPublished(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.on("NodeStageVolume", func(context.Context, any) (any, error) { time.Sleep(5 * time.Second); return nil, nil })
		f.use(f.data)
		f.detach()
		f.wantReport(f.data.GetId(), volumespec.Detaching, true)
		pass(5 * time.Second)
		f.wantCalls("Stage Unpublish Unstage")
		f.wantReport(f.data.GetId(), volumespec.Detaching, false)
	})
}

func TestOnlyTheEmptyLostAndFoundOfANewVolumeIsRemoved(t *testing.T) {
	t.Parallel()
	for other, stays := range map[string]bool{"": false, "table": true, "lost+found/12": true} {
		withFixture(t, func(t *testing.T, f *fixture) {
			target := filepath.Join(f.DriverDir(driver), id.ID(f.data.GetVolume()).String(), "target")
			f.must(errors.Join(os.MkdirAll(target+"/lost+found", 0o700), os.MkdirAll(target+"/"+other, 0o700)))
			f.mounted()
			if _, err := os.Stat(target + "/lost+found"); (err == nil) != stays {
				t.Errorf("with %q: %v, want that it stays: %t", other, err, stays)
			}
		})
	}
}

func (f *fixture) grow(size int64) {
	f.data.Info.CapacityBytes, f.data.Info.NodeExpansion = size, true
	f.assign(f.data)
}

func TestAFileSystemGrowsOnceForEachCapacity(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.mounted()
		for _, size := range []int64{100, 200} {
			f.grow(size)
			pass(time.Minute)
			f.wantCalls("Expand")
			if got := f.report().GetExpandedBytes(); got != size {
				t.Errorf("reported %d bytes, want %d", got, size)
			}
		}
	})
}

func TestARefusedGrowthIsNotRepeatedAndDelaysNoTask(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.mounted()
		f.on("NodeExpandVolume", fails(codes.FailedPrecondition, "in use"))
		f.grow(100)
		pass(10 * time.Minute)
		f.wantRunning(f.use(f.data))
		f.wantCalls("Expand")
		if got := f.report(); got.GetExpandedBytes() != 0 || got.GetFault() == "" {
			t.Errorf("reported %v, want a fault and no growth", got)
		}
	})
}

func TestNoFaultHasAPasswordOfTheVolume(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.data.Access = &modelv1.VolumeAccess{MountOptions: []string{"password=one,ro"}}
		f.data.Info.Context, f.data.Context = map[string]string{"url": "redis://u:two@db"}, map[string]string{"token": `th"ree`}
		f.assign(f.data)
		echo := fails(codes.Internal, `-o password=one,ro u:two@db "th\"ree" s3cret`)
		f.on("NodeStageVolume", echo)
		f.on("NodeUnpublishVolume", echo)
		for _, cause := range []func(){func() { f.use(f.data) }, func() { f.data.Secrets = nil; f.detach() }} {
			cause()
			if got, want := f.report().GetFault(), `-o password=***,ro u:***@db "***" ***`; !strings.HasSuffix(got, want) {
				t.Errorf("got the fault %q, want %q", got, want)
			}
		}
	})
}
