package agent

import (
	"context"
	"errors"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/wait"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withDelays is a runtime whose probes take time. Its write ends with writeErr.
type withDelays struct {
	exec.Runtime
	read, write time.Duration
	writeErr    error
}

func (d withDelays) FileUsage(context.Context) (free, total uint64, err error) { return 0, 0, nil }

func (d withDelays) DiskUsage(ctx context.Context) (free, total uint64, err error) {
	wait.Sleep(ctx, d.read)
	return 0, 0, ctx.Err()
}

func (d withDelays) ProbeWrite(ctx context.Context) error {
	wait.Sleep(ctx, d.write)
	return errors.Join(ctx.Err(), d.writeErr)
}

func TestAHungWriteIsAConditionUntilItEnds(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "agent")
	synctest.Test(t, func(t *testing.T) {
		m, node, host := serve(t), id.New(), exectest.NewHost()
		a, stop := run(t, m.config(node, host.Runtime(m.cluster, node), dir))
		defer stop()
		host.Hang(exectest.Writes)
		wantConditions(t, "hung write", a, m, modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_UNRESPONSIVE)
		host.Hang(0)
		wantConditions(t, "repaired", a, m)
	})
}

func TestOnlyAProbeWithoutAnAnswerMakesTasksStuck(t *testing.T) {
	t.Parallel()
	const slow = probeTimeout - time.Second
	for name, tt := range map[string]struct {
		runtime withDelays
		want    modelv1.UnresponsiveTask_Cause
	}{
		"hung read":       {withDelays{read: time.Hour}, sickness.Runtime},
		"hung write":      {withDelays{write: time.Hour}, sickness.Disk},
		"slow answers":    {withDelays{read: slow, write: slow}, 0},
		"slow, full disk": {withDelays{write: slow, writeErr: syscall.ENOSPC}, 0},
	} {
		dir := filepath.Join(t.TempDir(), "agent")
		synctest.Test(t, func(t *testing.T) {
			m, node, service := serve(t), id.New(), id.New().Bytes()
			m.set = &dispatchv1.Assignments{
				History: id.New().Bytes(), Index: 9, Complete: true,
				Put:       []*dispatchv1.Assignment{{Task: id.New().Bytes(), Service: service, Revision: 1, Slot: 1, CreatedIndex: 8, Desired: taskstate.Running}},
				Templates: []*dispatchv1.Template{{Service: service, Revision: 1, Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "web"}}}},
			}
			tt.runtime.Runtime = exectest.NewHost().Runtime(m.cluster, node)
			_, stop := run(t, m.config(node, tt.runtime, dir))
			defer stop()
			time.Sleep(3 * time.Minute)
			m.mu.Lock()
			defer m.mu.Unlock()
			if m.stuck != tt.want {
				t.Errorf("%s: the manager received a stuck task for %v, want %v", name, m.stuck, tt.want)
			}
		})
	}
}
