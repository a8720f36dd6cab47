package containerd_test

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/workload"
	"github.com/skep-project/skep/agent/workload/workloadtest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withIdentities starts an agent whose tasks have the settings.
func (th *testHost) withIdentities(settings *modelv1.ServiceIdentity) (*workloadtest.Managers, *workload.Keeper) {
	managers := workloadtest.New(th.t, settings)
	keeper, _ := managers.Start(workload.Config{
		Dir: filepath.Join(th.Dir, "run", "identity"), Log: slog.New(slog.NewTextHandler(th.t.Output(), nil)),
		Container: func(task id.ID) exec.Controller {
			return th.runtime.Task(exec.Spec{Cluster: th.cluster, Node: th.node, Task: task})
		},
	})
	th.identities = keeper
	th.runtime = th.newRuntime(th.cluster, th.node)
	return managers, keeper
}

func TestIdentity(t *testing.T) {
	if containerdtest.RanInOpenRoot(t) {
		return
	}
	th := newTestHost(t)
	tmpl := shell("true")
	tmpl.Identity = &modelv1.ServiceIdentity{}
	if err := th.runtime.Task(th.spec(tmpl)).Prepare(th.ctx); !errors.Is(err, taskstate.ErrRejected) {
		t.Errorf("a runtime without identities: %v", err)
	}
	renew(guarded(t, th), time.Hour, time.Hour)
	for name, test := range map[string]func(*testing.T, *testHost){
		"the files have the owners of the container in both modes": filesHaveOwners,
		"a renewal runs the command and then sends the signal":     renewalReachesTheProgram,
	} {
		t.Run(name, func(t *testing.T) {
			own := *th
			own.t = t
			test(t, &own)
		})
	}
}

func filesHaveOwners(t *testing.T, th *testHost) {
	const script = `cd /run/identity; stat -L -c '%n %u:%g %a' tls.crt tls.key spiffe.sock; head -c 10 tls.key; touch x; echo $SPIFFE_ENDPOINT_SOCKET`
	th.withIdentities(&modelv1.ServiceIdentity{})
	for _, mode := range []modelv1.Userns{modelv1.Userns_USERNS_HOST, modelv1.Userns_USERNS_PRIVATE} {
		for settings, want := range map[*modelv1.ServiceIdentity]string{
			{}:                          "tls.crt 0:0 444\ntls.key 1000:1001 400\nspiffe.sock 1000:1001 600\n-----BEGIN",
			{Gid: new(uint32(100_000))}: "tls.crt 0:0 444\ntls.key 0:100000 440\nspiffe.sock 0:100000 660\nhead: tls.key: Permission denied\n",
		} {
			tmpl := withUserns(mode, shell("exec 2>&1;"+script))
			tmpl.Identity, tmpl.Container.User = settings, "1000:1001"
			tmpl.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_TMPFS, Target: "/run"}}
			if _, got := th.run(tmpl); got != want+"touch: x: Read-only file system\nunix:///run/identity/spiffe.sock\n" {
				t.Errorf("%v with %v:\n%s\nwant %s", mode, settings, got, want)
			}
		}
	}
	if left, err := os.ReadDir(filepath.Join(th.Dir, "run", "identity")); err != nil || len(left) > 0 {
		t.Errorf("ended containers keep their keys: %v (%v)", left, err)
	}
}

func renewalReachesTheProgram(t *testing.T, th *testHost) {
	settings := &modelv1.ServiceIdentity{Signal: "HUP", Command: "cp /run/identity/tls.crt /dev/shm/copy"}
	managers, keeper := th.withIdentities(settings)
	for _, exclusive := range []bool{false, true} {
		tmpl := shell(`trap 'cmp /run/identity/tls.crt /dev/shm/copy && echo reloaded' HUP; trap exit TERM; echo ready; while :; do sleep 0.1; done`)
		tmpl.Identity, tmpl.Container.Init, tmpl.Container.Mounts = settings, !exclusive, hostLibraries()
		spec := th.spec(tmpl)
		spec.Exclusive = exclusive
		c := th.runtime.Task(spec)
		th.must(errors.Join(c.Prepare(th.ctx), c.Start(th.ctx)))
		th.eventually("the program runs", func() bool { return strings.Contains(th.printed(spec), "ready") })
		var kind unix.Statfs_t
		if err := unix.Statfs(keeper.Files(spec.Task), &kind); err != nil || kind.Type != unix.TMPFS_MAGIC {
			t.Errorf("the keys are on a file system of type %x (%v)", kind.Type, err)
		}
		keeper.SetTrust(managers.Rotate(true))
		th.eventually("the program has the new certificate", func() bool { return strings.Contains(th.printed(spec), "reloaded") })
		th.must(c.Remove(th.ctx))
		if _, err := os.Stat(filepath.Dir(keeper.Files(spec.Task))); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("a removed container keeps its keys: %v", err)
		}
	}
}
