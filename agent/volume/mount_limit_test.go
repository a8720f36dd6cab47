package volume

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/testenv"
)

var media = exec.Volume{Name: "media", Target: "/media", Options: map[string]string{"type": "nfs", "device": ":/media", "o": "addr=192.0.2.1,password=hidden"}}

// withSilentServer returns a manager whose mounts wait until answer is closed. Then they mount a file system in memory.
func withSilentServer(t *testing.T) (m *Manager, answer chan struct{}) {
	t.Helper()
	m, answer = New(t.TempDir()), make(chan struct{})
	m.kernelMount = func(_, target, _ string, _ uintptr, _ string) error {
		<-answer
		return unix.Mount("none", target, "tmpfs", 0, "")
	}
	t.Cleanup(func() { _ = unix.Unmount(m.path(media.Name, dataDir), unix.MNT_DETACH) }) // fails if the test has passed
	return m, answer
}

func expectMounted(t *testing.T, m *Manager, when string, want bool) {
	t.Helper()
	synctest.Wait()
	if got, err := mountinfo.Mounted(m.path(media.Name, dataDir)); got != want || err != nil {
		t.Errorf("%s: mounted %v, %v; want %v", when, got, err, want)
	}
}

// TestASilentFileServerRejectsTheTask calls Detach as the runtime does before it returns a rejection.
func TestASilentFileServerRejectsTheTask(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, answer := withSilentServer(t)
		defer synctest.Wait()
		defer close(answer)
		began := time.Now()
		for _, task := range []id.ID{id.New(), id.New()} {
			_, err := m.Attach(t.Context(), task, media)
			if want := "volume media: mount :/media (type nfs): no answer within 20s"; !errors.Is(err, taskstate.ErrRejected) || err.Error() != want {
				t.Errorf("got %v, want the rejection %q", err, want)
			}
			_ = m.Detach(t.Context(), task) // fails for the last user
		}
		if took := time.Since(began); took != mountTimeout {
			t.Errorf("two tasks were rejected after %v, want %v", took, mountTimeout)
		}
	})
}

func TestALateMountLeavesNothingMountedWithoutAUser(t *testing.T) {
	testenv.Need(t, testenv.Root)
	t.Parallel()
	for name, patience := range map[string]time.Duration{"rejected": time.Hour, "stopped": time.Second} {
		synctest.Test(t, func(t *testing.T) {
			m, answer := withSilentServer(t)
			first, next := id.New(), id.New()
			ctx, stop := context.WithTimeout(t.Context(), patience)
			defer stop()
			if _, err := m.Attach(ctx, first, media); err == nil || errors.Is(err, taskstate.ErrRejected) != (name == "rejected") {
				t.Errorf("a task that is %s: %v", name, err)
			}
			close(answer)
			expectMounted(t, m, "after the answer for a task that was "+name, false)
			_, err := m.Attach(t.Context(), next, media)
			must(t, err)
			expectMounted(t, m, "while the next task runs", true)
			must(t, m.Unmount(t.Context(), next))
			expectMounted(t, m, "after the next task", false)
			must(t, errors.Join(m.Detach(t.Context(), next), m.Detach(t.Context(), first)))
		})
	}
}

// TestAVolumeIsNotDeletedDuringALateMount: the deletion could reach the files of the server.
func TestAVolumeIsNotDeletedDuringALateMount(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, answer := withSilentServer(t)
		task, v := id.New(), exec.Volume{Target: media.Target, Options: media.Options}
		if _, err := m.Attach(t.Context(), task, v); !errors.Is(err, taskstate.ErrRejected) {
			t.Errorf("got %v, want a rejection", err)
		}
		dir := m.path(nameOf(task, v))
		if err := m.Detach(t.Context(), task); err == nil || !strings.Contains(err.Error(), "has not ended yet") || !exists(dir) {
			t.Errorf("during the mount: %v, the volume exists: %v; want an error and the volume", err, exists(dir))
		}
		close(answer)
		synctest.Wait()
		if err := m.Detach(t.Context(), task); err != nil || exists(dir) {
			t.Errorf("after the mount: %v, the volume exists: %v; want it deleted", err, exists(dir))
		}
	})
}

// TestATaskWaitsForOtherWorkOnItsVolume: another task can need minutes to copy the files of its image into the volume.
func TestATaskWaitsForOtherWorkOnItsVolume(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := New(t.TempDir())
		m.kernelMount = func(string, string, string, uintptr, string) error { return nil }
		leave, err := m.locks.Lock(t.Context(), media.Name)
		must(t, err)
		time.AfterFunc(10*mountTimeout, leave)
		_, err = m.Attach(t.Context(), id.New(), media)
		must(t, err)
	})
}
