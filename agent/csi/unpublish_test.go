package csi_test

import (
	"context"
	"errors"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	csiv1 "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/containerd/errdefs"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/csi"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestADetachingVolumeIsUnmountedAfterItsLastContainer(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		first, second := f.mounted(), f.use(f.data)
		f.detach()
		f.end(second)
		pass(time.Minute)
		f.wantRunning(first)
		f.wantCalls("")
		f.wantReport(f.data.GetId(), volumespec.Detaching, true)
		f.end(first)
		f.wantCalls("Unpublish Unstage")
		f.wantReport(f.data.GetId(), volumespec.Detaching, false)
		if left, err := os.ReadDir(f.DriverDir(driver)); err != nil || len(left) > 0 {
			t.Errorf("the driver's directory has %v, %v; want nothing", left, err)
		}
	})
}

func TestATaskThatWaitsForAnotherVolumeKeepsNoMount(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.wantWaiting(f.use(f.data, attached("other")), "volume other")
		f.detach()
		f.wantCalls("Stage Publish Unpublish Unstage")
	})
}

func TestAContainerWhoseAttachmentHasVanishedIsKilledAlsoDuringACall(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		user := f.mounted()
		f.on("NodeExpandVolume", hangs)
		f.grow(100)
		f.assign()
		f.wantKilled(user, "volume data: it is not attached")
		f.wantReport(nil, 0, false)
	})
}

func TestAReturningNodeUnmountsBeforeItUsesANewAttachment(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		stale, former := f.mounted(), f.data.GetId()
		f.end(f.plugin)
		f.data.Id = id.New().Bytes()
		f.assign(f.data)
		f.wantKilled(stale, "not attached")
		user := f.use(f.data)
		f.wantWaiting(user, "no task runs its node plugin")
		f.wantReport(former, 0, true)
		f.startPlugin()
		f.wantCalls("Unpublish Unstage Stage Publish")
		f.wantRunning(user)
		f.wantReport(f.data.GetId(), volumespec.Attached, true)
	})
}

func TestAnUnverifiedAttachmentKeepsItsMount(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		user := f.mounted()
		f.data.Unverified = true
		f.assign(f.data)
		f.wantRunning(user)
		f.wantReport(f.data.GetId(), volumespec.Attached, true)
	})
}

func TestAVolumeCountsAsMountedUntilItIsUnstaged(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.end(f.mounted())
		f.on("NodeUnstageVolume", fails(codes.Internal, "busy"))
		f.detach()
		f.wantReport(f.data.GetId(), volumespec.Detaching, true)
	})
}

func TestTheAgentUnmountsWhatAPluginHasForgotten(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.end(f.mounted())
		f.on("NodeUnpublishVolume", returns(&csiv1.NodeUnpublishVolumeResponse{}))
		f.on("NodeUnstageVolume", fails(codes.NotFound, "no such volume"))
		f.detach()
		f.wantReport(f.data.GetId(), volumespec.Detaching, false)
	})
}

func TestANewDaemonReportsItsMountsAtOnceAndKeepsTheirUsers(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		user := f.mounted()
		f.halt()
		f.open()
		f.wantReport(f.data.GetId(), 0, true)
		if got := volumespec.NodePlugin(f.description(), driver); got.GetNodeId() != "host-1" {
			t.Errorf("reported the plugin %v, want its last node id", got)
		}
		f.start()
		spec := mounting(f.data)
		spec.Cluster, spec.Node, spec.Task = f.cfg.Cluster, f.cfg.Node, user.id
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		f.must(f.Task(spec).Start(ctx))
		f.detach()
		f.wantRunning(user)
		f.wantCalls("")
	})
}

func TestANewDaemonUndoesAnUnfinishedMountWithoutAManager(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.on("NodePublishVolume", hangs)
		f.use(f.data)
		f.halt()
		f.start()
		f.wantCalls("Stage Publish Unpublish Unstage")
		f.wantReport(nil, 0, false)
	})
}

func TestAfterARebootThePluginUndoesTheFormerMount(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.mounted()
		f.reboot()
		f.wantReport(f.data.GetId(), 0, true)
		f.startPlugin()
		f.wantCalls("Unpublish Unstage")
		f.wantReport(nil, 0, false)
	})
}

func TestWithoutAPluginOnlyARebootEndsARecord(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.end(f.mounted())
		f.end(f.plugin)
		f.detach()
		pass(time.Hour)
		f.wantReport(f.data.GetId(), volumespec.Detaching, true)
		f.reboot()
		pass(time.Minute)
		f.halt()
		f.open()
		if got := f.description(); proto.Size(got) > 0 {
			t.Errorf("reported %v, want nothing", got)
		}
	})
}

func TestADeadMountEndsItsUsersAndIsReplaced(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		user := f.mounted()
		f.killMounts()
		f.restartPlugin()
		f.wantKilled(user, "the mount is dead")
		next := f.use(f.data)
		pass(5 * time.Second)
		f.wantRunning(next)
	})
}

func TestAMountThatDoesNotAnswerKeepsItsUsersAndGetsNoNewOnes(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		user, stalled := f.mounted(), make(chan struct{})
		f.change(func() { f.stalled = stalled })
		f.restartPlugin()
		next := f.use(f.data)
		pass(time.Minute)
		f.wantWaiting(next, "has not answered")
		f.halt() // does not wait for the probe
		close(stalled)
		f.wantRunning(user)
	})
}

func TestAnUnmountDeletesNoFiles(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.end(f.mounted())
		table := filepath.Join(f.VolumeDir(id.ID(f.data.GetVolume())), "table")
		f.must(errors.Join(os.Mkdir(filepath.Dir(table), 0o700), os.WriteFile(table, nil, 0o600)))
		f.detach()
		f.wantReport(f.data.GetId(), volumespec.Detaching, false)
		_, err := os.Stat(table)
		f.must(err)
	})
}

func (f *fixture) recordFile() string {
	return filepath.Join(f.cfg.StateDir, "csi/_records", id.ID(f.data.GetVolume()).String()+".volume")
}

func TestARecordOfANewerVersionStopsTheDaemon(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.must(os.WriteFile(f.recordFile(), []byte(`{"format": 2}`), 0o600))
		if _, err := csi.New(f.cfg); !errors.Is(err, errdefs.ErrNotImplemented) {
			t.Errorf("got %v, want %v", err, errdefs.ErrNotImplemented)
		}
	})
}

func TestADamagedRecordBlocksOnlyItsVolumeUntilAReboot(t *testing.T) {
	t.Parallel()
	for _, text := range []string{``, `{}`, `{"format": 1, "driver": ".."}`} {
		withFixture(t, func(_ *testing.T, f *fixture) {
			user, other := f.mounted(), attached("other")
			f.halt()
			f.must(os.WriteFile(f.recordFile(), []byte(text), 0o600))
			f.start()
			f.assign(f.data, other)
			f.wantRunning(user)
			f.wantRunning(f.use(other))
			f.wantWaiting(f.use(f.data), "reboot")
			f.wantReport(nil, 0, true)
			f.reboot()
			f.startPlugin()
			f.assign(f.data)
			f.wantRunning(f.use(f.data))
		})
	}
}

func TestARecordThatCannotBeDeletedKeepsNoVolumeOnTheNode(t *testing.T) {
	t.Parallel()
	withFixture(t, func(_ *testing.T, f *fixture) {
		f.end(f.mounted())
		f.must(errors.Join(os.Remove(f.recordFile()), os.MkdirAll(filepath.Join(f.recordFile(), "obstacle"), 0o700)))
		f.detach()
		f.wantReport(f.data.GetId(), volumespec.Detaching, false)
	})
}

func TestTheMountOfAnExclusiveTaskEndsAfterItsLeaseAndItsContainer(t *testing.T) {
	t.Parallel()
	for _, loseLease := range []func(*fixture){
		func(f *fixture) { f.SetLease(exec.Lease{Stop: exec.Uptime()}) },
		func(f *fixture) { f.halt(); f.start() },
	} {
		withFixture(t, func(_ *testing.T, f *fixture) {
			spec := mounting(f.data)
			spec.Exclusive = true
			f.SetLease(exec.Lease{Stop: math.MaxInt64})
			f.end(f.launch(spec, &modelv1.ContainerSpec{}))
			user := f.launch(spec, &modelv1.ContainerSpec{})
			loseLease(f)
			pass(time.Second)
			f.wantCalls("Stage Publish")
			f.host.Exit(user.id, exec.Exit{})
			pass(time.Second)
			f.wantCalls("Unpublish Unstage")
			f.assign(f.data)
			f.SetLease(exec.Lease{Stop: math.MaxInt64})
			f.wantRunning(f.launch(spec, &modelv1.ContainerSpec{}))
		})
	}
}

// A container with a bind mount of / has copies of the mounts. Each lasts until its directory is removed on the host.
func TestCopiesOfItsMountsKeepAVolumeNeitherBusyNorDirty(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.end(f.mounted())
		const copied = 0o700 | os.ModeSticky
		target := f.VolumeDir(id.ID(f.data.GetVolume()))
		staging := filepath.Join(target, "../staging")
		f.must(errors.Join(os.Mkdir(target, copied), os.Chmod(staging, copied)))
		f.on("NodeUnstageVolume", func(context.Context, any) (any, error) {
			for _, dir := range []string{target, staging} {
				if info, err := os.Stat(dir); err == nil && info.Mode()&copied == copied {
					return nil, errors.Join(f.Unmount(staging), errors.New("the device is in use"))
				}
			}
			_, err := os.Stat(staging)
			return nil, err
		})
		f.detach()
		f.wantReport(f.data.GetId(), volumespec.Detaching, false)
		if f.flushed != target {
			t.Errorf("flushed the mount %q, want %s", f.flushed, target)
		}
	})
}
