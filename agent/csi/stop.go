package csi

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
)

const (
	// keepLimit limits how long the stop of a node plugin waits for unmounts. The volumes then wait for the next plugin.
	keepLimit = time.Minute
	// leaveLimit limits the calls of plugins when the node leaves its swarm. The agent then unmounts the volumes itself.
	leaveLimit = 15 * time.Second
)

// A pluginController controls the task of a node plugin.
type pluginController struct {
	exec.Controller
	m         *Manager
	task      id.ID
	driver    string
	keepUntil func() time.Time // the same for each attempt to stop
}

func newPluginController(c exec.Controller, m *Manager, task id.ID, driver string) pluginController {
	return pluginController{c, m, task, driver, sync.OnceValue(func() time.Time { return time.Now().Add(keepLimit) })}
}

func (c pluginController) Start(ctx context.Context) error {
	if err := c.m.share(c.driver); err != nil {
		return err
	}
	return c.Controller.Start(ctx)
}

func (c pluginController) Shutdown(ctx context.Context) error {
	if m := c.m; c.HasProcesses() {
		m.locked(func() { m.kept[c.task] = true })
		m.awaitUntil(ctx, c.keepUntil(), func() bool { return !m.needsPlugin(c.driver, c.task) })
		m.locked(func() { delete(m.kept, c.task) })
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	return c.Controller.Shutdown(ctx)
}

// needsPlugin reports whether a mounted volume of a driver is leaving the node, and no other task will run its plugin.
// The caller holds m.mu.
func (m *Manager) needsPlugin(driver string, task id.ID) bool {
	staying := map[id.ID]bool{}
	for x, t := range m.tasks {
		if m.stopping || t.Ended || t.Desired > taskstate.Complete {
			continue
		}
		if t.Node == driver && x != task {
			return false
		}
		for _, volume := range t.Volumes {
			staying[volume] = true
		}
	}
	for x, v := range m.volumes {
		if v.phase != unmounted && v.driver() == driver && !staying[x] {
			return true
		}
	}
	return false
}

// StopWithHost unmounts each volume as soon as its containers have ended, and mounts none any more. It never blocks.
func (m *Manager) StopWithHost() {
	m.update(func() {
		m.stopping = true
		for _, v := range m.volumes {
			if v.changes++; v.interrupt != nil {
				v.interrupt()
			}
		}
	})
}

// Leave unmounts all volumes of a node that leaves its swarm, and whose agent has stopped. It first calls removeOthers, which
// must remove all containers except those of the node plugins. A volume keeps its record if its driver has not confirmed the end.
func Leave(ctx context.Context, cfg Config, removeOthers func(plugins []id.ID) error) error {
	m, err := New(cfg)
	if err != nil || len(m.volumes) == 0 {
		return err
	}
	var plugins []id.ID
	m.tasks, m.stopping = map[id.ID]exec.CSITask{}, true
	for driver, p := range m.plugins {
		plugins = append(plugins, p.info.Task)
		m.tasks[p.info.Task] = exec.CSITask{Node: driver, Desired: taskstate.Running}
	}
	if err := removeOthers(plugins); err != nil {
		return err
	}
	calls, stop := context.WithTimeout(ctx, leaveLimit)
	var running sync.WaitGroup
	running.Go(func() { m.Run(calls) })
	m.await(calls, func() bool { return len(m.volumes) == 0 })
	stop()
	running.Wait()
	for _, v := range m.volumes {
		if v.record != nil {
			err = errors.Join(err, fmt.Errorf("driver %s has not unmounted volume %s within %s", v.driver(), v.record.Name, leaveLimit), m.clear(ctx, v))
		}
	}
	return err
}
