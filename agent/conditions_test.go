package agent

import (
	"context"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	journalUnwritable = modelv1.NodeConditionType_NODE_CONDITION_TYPE_JOURNAL_UNWRITABLE
	diskPressure      = modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE
)

// withDisk is a runtime with a disk of total bytes, of which free bytes are free.
type withDisk struct {
	exec.Runtime
	free, total atomic.Uint64
	// freeFiles and files are the inodes. None means that there is no limit.
	freeFiles, files atomic.Uint64
}

func (d *withDisk) FileUsage(context.Context) (free, total uint64, err error) {
	return d.freeFiles.Load(), d.files.Load(), nil
}

func (d *withDisk) DiskUsage(ctx context.Context) (free, total uint64, err error) {
	if _, err := d.Describe(ctx); err != nil {
		return 0, 0, err
	}
	return d.free.Load(), d.total.Load(), nil
}

// wantConditions checks the agent's conditions and those that the manager received.
func wantConditions(t *testing.T, what string, a *Agent, m *manager, types ...modelv1.NodeConditionType) {
	t.Helper()
	time.Sleep(2 * probeInterval)
	synctest.Wait()
	m.mu.Lock()
	sent := m.conditions
	m.mu.Unlock()
	for of, list := range map[string][]*modelv1.NodeCondition{"agent": a.Conditions(), "manager": sent} {
		var got []modelv1.NodeConditionType
		for _, c := range list {
			got = append(got, c.GetType())
			if c.GetMessage() == "" || c.GetSince() == 0 {
				t.Errorf("%s: condition %v has no message or no time", what, c)
			}
		}
		if !slices.Equal(got, types) {
			t.Errorf("%s: conditions of the %s are %v, want %v", what, of, got, types)
		}
	}
}

func TestConditionsReflectHostState(t *testing.T) {
	t.Parallel()
	for name, hasDisk := range map[string]bool{"runtime with disk usage": true, "runtime without disk usage": false} {
		dir := filepath.Join(t.TempDir(), "agent")
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m, node, host := serve(t), id.New(), exectest.NewHost()
				disk := &withDisk{Runtime: host.Runtime(m.cluster, node)}
				disk.total.Store(100 << 30)
				disk.free.Store(50 << 30)
				cfg := m.config(node, disk.Runtime, dir)
				if hasDisk {
					cfg.Runtime = disk
				}
				a, stop := run(t, cfg)
				defer stop()
				wantConditions(t, "healthy host", a, m)
				host.SetDown(true)
				wantConditions(t, "runtime down", a, m, runtimeUnavailable)
				if err := a.journal.Close(); err != nil { // every later write fails
					t.Fatal(err)
				}
				if taken, err := a.worker.KeepManagers(cfg.Managers); !taken || err != nil {
					t.Fatalf("KeepManagers = %v, %v; want true", taken, err)
				}
				wantConditions(t, "runtime down and journal unwritable", a, m, journalUnwritable, runtimeUnavailable)
				host.SetDown(false)
				wantConditions(t, "runtime up again", a, m, journalUnwritable)
			})
		})
	}
}

// TestARuntimeThatAnswersAgainIsNoticedWithinSeconds: until then, the node gets no tasks.
func TestARuntimeThatAnswersAgainIsNoticedWithinSeconds(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "agent")
	synctest.Test(t, func(t *testing.T) {
		m, node, host := serve(t), id.New(), exectest.NewHost()
		a, stop := run(t, m.config(node, host.Runtime(m.cluster, node), dir))
		defer stop()
		host.SetDown(true)
		wantConditions(t, "runtime down", a, m, runtimeUnavailable)
		time.Sleep(probeInterval / 3) // between two checks of a runtime that answers
		host.SetDown(false)
		time.Sleep(2 * unavailableInterval)
		synctest.Wait()
		if got := a.Conditions(); len(got) > 0 {
			t.Errorf("conditions %v after the runtime answers again for %v, want none", got, 2*unavailableInterval)
		}
	})
}

func TestDiskPressureEndsAtTwiceItsLimit(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "agent")
	synctest.Test(t, func(t *testing.T) {
		m, node := serve(t), id.New()
		disk := &withDisk{Runtime: exectest.NewHost().Runtime(m.cluster, node)}
		const mib = 1 << 20
		disk.total.Store(100 << 30)
		disk.free.Store(1024 * mib)
		a, stop := run(t, m.config(node, disk, dir))
		defer stop()
		wantConditions(t, "1 GiB", a, m)
		disk.free.Store(1023 * mib)
		wantConditions(t, "less than 1 GiB", a, m, diskPressure)
		disk.free.Store(2047 * mib)
		wantConditions(t, "less than 2 GiB", a, m, diskPressure)
		disk.free.Store(2048 * mib)
		wantConditions(t, "2 GiB", a, m)
		disk.files.Store(10_000_000)
		disk.freeFiles.Store(lowFiles)
		wantConditions(t, "65536 inodes", a, m)
		disk.freeFiles.Store(lowFiles - 1)
		wantConditions(t, "less than 65536 inodes", a, m, diskPressure)
		disk.freeFiles.Store(2*lowFiles - 1)
		wantConditions(t, "less than 131072 inodes", a, m, diskPressure)
		disk.freeFiles.Store(2 * lowFiles)
		wantConditions(t, "131072 inodes", a, m)
		disk.total.Store(10000 * mib)
		disk.free.Store(500 * mib)
		wantConditions(t, "5 % of a small disk", a, m)
		disk.free.Store(499 * mib)
		wantConditions(t, "less than 5 % of a small disk", a, m, diskPressure)
	})
}
