package containerd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"

	taskv2 "github.com/containerd/containerd/api/runtime/task/v2"
	taskv3 "github.com/containerd/containerd/api/runtime/task/v3"
	taskapi "github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/ttrpc"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-project/skep/agent/exec"
)

// A MissedExit is a container that ended while containerd was down. Only its shim still has
// the exit, and a starting containerd ends that shim without reading the exit.
type MissedExit struct {
	namespace, container string
	exit                 exec.Exit
}

// FindMissedExits gets the exits of such containers from their shims. Call it before containerd
// starts. dir is containerd's directory of container bundles. It skips shims that do
// not answer.
func FindMissedExits(ctx context.Context, dir string) []MissedExit {
	bundles, _ := filepath.Glob(filepath.Join(dir, "*", "*")) // the pattern is well formed
	var out []MissedExit
	for _, bundle := range bundles {
		name := filepath.Base(bundle)
		end, err := missedExitOf(ctx, bundle, name)
		if err != nil || end == nil {
			continue
		}
		out = append(out, MissedExit{namespace: filepath.Base(filepath.Dir(bundle)), container: name, exit: *end})
	}
	return out
}

// missedExitOf returns the exit of a bundle's container; nil if it has not ended.
func missedExitOf(ctx context.Context, bundle, name string) (*exec.Exit, error) {
	address, version, err := shimAddress(bundle)
	if err != nil {
		return nil, err
	}
	conn, err := net.DialTimeout("unix", address, retryPause)
	if err != nil {
		return nil, err
	}
	cl := ttrpc.NewClient(conn)
	defer cl.Close() //nolint:errcheck // the connection is only read
	ctx, stop := context.WithTimeout(ctx, 2*time.Second)
	defer stop()
	end, err := stateOf(ctx, cl, version, name)
	if err == nil && end != nil {
		addOOMKills(end, oomKills(cgroupRoot, bundleCgroup(bundle)))
	}
	return end, err
}

// stateOf asks a shim for the exit of its container; nil if it has not ended. If the
// container's process is gone, it waits until the shim knows the exit.
func stateOf(ctx context.Context, cl *ttrpc.Client, version int, name string) (*exec.Exit, error) {
	if version >= 3 {
		shim := taskv3.NewTTRPCTaskClient(cl)
		resp, err := shim.State(ctx, &taskv3.StateRequest{ID: name})
		if err != nil || resp.GetStatus() != taskapi.Status_STOPPED && processExists(resp.GetPid()) {
			return nil, err
		}
		end, err := shim.Wait(ctx, &taskv3.WaitRequest{ID: name})
		if err != nil {
			return nil, err
		}
		return shimExit(end.GetExitStatus(), end.GetExitedAt().AsTime()), nil
	}
	shim := taskv2.NewTTRPCTaskClient(cl)
	resp, err := shim.State(ctx, &taskv2.StateRequest{ID: name})
	if err != nil || resp.GetStatus() != taskapi.Status_STOPPED && processExists(resp.GetPid()) {
		return nil, err
	}
	end, err := shim.Wait(ctx, &taskv2.WaitRequest{ID: name})
	if err != nil {
		return nil, err
	}
	return shimExit(end.GetExitStatus(), end.GetExitedAt().AsTime()), nil
}

// processExists reports whether a process exists. Without a pid, the container has not
// started, so it returns true.
func processExists(pid uint32) bool {
	return pid == 0 || !errors.Is(syscall.Kill(int(pid), 0), syscall.ESRCH)
}

// bundleCgroup returns the cgroup in a bundle's configuration.
func bundleCgroup(bundle string) string {
	var spec specs.Spec
	data, err := os.ReadFile(filepath.Join(bundle, "config.json"))
	if err != nil || json.Unmarshal(data, &spec) != nil || spec.Linux == nil {
		return ""
	}
	return spec.Linux.CgroupsPath
}

// RecordExits stores the exits in the labels of their containers, through the containerd at
// address.
func RecordExits(ctx context.Context, address string, missed []MissedExit) error {
	if len(missed) == 0 {
		return nil
	}
	conn, err := dial(address)
	if err != nil {
		return err
	}
	cl, err := client.NewWithConn(conn)
	if err != nil {
		return errors.Join(err, conn.Close())
	}
	defer cl.Close() //nolint:errcheck // every answer has been read
	var errs []error
	for _, e := range missed {
		if err := e.store(namespaces.WithNamespace(ctx, e.namespace), cl); err != nil {
			errs = append(errs, fmt.Errorf("store the exit of container %s: %w", e.container, err))
		}
	}
	return errors.Join(errs...)
}

func (e MissedExit) store(ctx context.Context, cl *client.Client) error {
	found, err := cl.LoadContainer(ctx, e.container)
	if err != nil {
		return ignoreNotFound(err)
	}
	labels, err := found.Labels(ctx)
	if err != nil || labels[exec.LabelTask] == "" || exitOf(labels) != nil {
		return ignoreNotFound(err) // not a container of this program, or its exit is already stored
	}
	_, err = found.SetLabels(ctx, exitLabels(e.exit))
	return ignoreNotFound(err)
}
