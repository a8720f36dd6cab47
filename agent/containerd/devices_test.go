package containerd_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// makeDevice creates an offered device with a number that has no driver, and returns its path.
func (th *testHost) makeDevice(minor uint32) string {
	th.t.Helper()
	p := filepath.Join(th.Dir, "devices", "probe")
	th.must(os.MkdirAll(filepath.Dir(p), 0o700))
	th.must(unix.Mknod(p, unix.S_IFCHR|0o666, int(unix.Mkdev(60, minor)))) // reserved for experiments
	return p
}

// TestContainerGetsTheOfferedDevice opens a device without a driver. This fails in one way if the container
// may use the device, and in another way if not.
func TestContainerGetsTheOfferedDevice(t *testing.T) {
	th := newTestHost(t)
	probe := th.makeDevice(1)
	d, err := th.runtime.Describe(th.ctx)
	th.must(err)
	if got := strings.Join(d.GetDevices(), " "); got != probe {
		t.Errorf("the node offers %q, want %s", got, probe)
	}

	tmpl := shell("cat /dev/probe; echo x >/dev/probe; true")
	tmpl.Container.Devices = []*modelv1.Device{{Source: probe, Target: "/dev/probe", Permissions: "r"}}
	_, out := th.run(tmpl)
	if lines := strings.Split(out, "\n"); len(lines) != 3 || !strings.HasSuffix(lines[0], "No such device or address") || !strings.HasSuffix(lines[1], "Operation not permitted") {
		t.Errorf("reading and writing a device that is read-only for the container: %q", out)
	}

	tmpl.Container.Devices[0].Source = "/dev/null"
	if err := th.runtime.Task(th.spec(tmpl)).Prepare(th.ctx); !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), "this node does not offer device /dev/null") {
		t.Errorf("a device that is not offered: %v, want a rejection", err)
	}
}

func TestContainerDoesNotStartWithOtherDevices(t *testing.T) {
	th := newTestHost(t)
	probe := th.makeDevice(1)
	tmpl := shell("true")
	tmpl.Container.Devices = []*modelv1.Device{{Source: probe}}
	changed, withdrawn := th.runtime.Task(th.spec(tmpl)), th.runtime.Task(th.spec(tmpl))
	th.must(errors.Join(changed.Prepare(th.ctx), withdrawn.Prepare(th.ctx), os.Remove(probe)))
	if err := withdrawn.Start(th.ctx); !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), "this node does not offer device "+probe) {
		t.Errorf("start without the device: %v, want a rejection", err)
	}
	th.makeDevice(2)
	if err := changed.Start(th.ctx); !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), "have changed since the container was created") {
		t.Errorf("start with another device at the same path: %v, want a rejection", err)
	}
}
