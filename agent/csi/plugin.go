package csi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	csiv1 "github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/skep-project/skep/internal/csicall"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
)

const (
	// probePeriod is the pause between two calls of Probe while a plugin is ready.
	probePeriod = 10 * time.Second
	// firstPoll and lastPoll are the bounds of the pause after a plugin was not ready.
	firstPoll, lastPoll = 50 * time.Millisecond, 3 * time.Second

	// These limit the answer to NodeGetInfo, in bytes and segments. A plugin with a larger one has a fault.
	maxNodeID, maxSegments, maxSegmentText = 256, 16, 256

	faultStarting = "its node plugin has not answered yet"
	faultNoTask   = "no task runs its node plugin"
)

// A plugin is the node plugin of a driver, through all its tasks. Only watchPlugin changes it after the start.
type plugin struct {
	driver  string
	watched bool
	info    pluginRecord
	ready   *endpoint // nil with a fault
	fault   string
}

// An endpoint is a task whose node plugin has answered, with its capabilities.
type endpoint struct {
	task            id.ID
	stages, expands bool
}

// endpointOf returns the node plugin of a driver, or why it cannot be called. The caller holds m.mu.
func (m *Manager) endpointOf(driver string) (*endpoint, error) {
	p := cmp.Or(m.plugins[driver], &plugin{fault: faultNoTask})
	if p.ready == nil {
		return nil, fmt.Errorf("driver %s: %s", driver, p.fault)
	}
	return p.ready, nil
}

// pluginTasks returns the tasks that may run a node plugin now, the newest first. needed is false if no task or volume of this
// node names the driver. The caller holds m.mu.
func (m *Manager) pluginTasks(driver string) (tasks []id.ID, needed bool) {
	for x, t := range m.tasks {
		if t.Node != driver {
			continue
		}
		if needed = true; !t.Ended && t.Desired > taskstate.Ready {
			tasks = append(tasks, x)
		}
	}
	for _, v := range m.volumes {
		needed = needed || v.driver() == driver
	}
	slices.SortFunc(tasks, func(a, b id.ID) int {
		return cmp.Or(cmp.Compare(m.tasks[b].CreatedIndex, m.tasks[a].CreatedIndex), id.Compare(a, b))
	})
	return tasks, needed
}

// watchPlugin keeps the state of a plugin current, until ctx ends or the node does not need the driver any more.
func (m *Manager) watchPlugin(ctx context.Context, p *plugin) {
	for pause := firstPoll; ctx.Err() == nil; {
		var tasks []id.ID
		var needed bool
		m.locked(func() { tasks, needed = m.pluginTasks(p.driver) })
		if !needed && m.dropPlugin(ctx, p) {
			return
		}
		m.checkPlugin(ctx, p, tasks)
		if pause = min(pause+pause/8, lastPoll); p.ready != nil || len(tasks) == 0 {
			pause = probePeriod
		}
		if m.awaitUntil(ctx, time.Now().Add(pause), func() bool {
			now, stillNeeded := m.pluginTasks(p.driver)
			return !stillNeeded || !slices.Equal(now, tasks)
		}) {
			pause = firstPoll
		}
	}
}

// dropPlugin ends the reports of a plugin, unless the node needs it again.
func (m *Manager) dropPlugin(ctx context.Context, p *plugin) (dropped bool) {
	if err := m.removeRecord(p.driver + pluginSuffix); err != nil {
		m.cfg.Log.WarnContext(ctx, "deleting the record of a node plugin failed, will retry at the next start", slog.Any("err", err))
	}
	m.update(func() {
		if _, needed := m.pluginTasks(p.driver); !needed {
			delete(m.plugins, p.driver)
			dropped = true
		}
	})
	return dropped
}

// checkPlugin probes the task that was ready. If it is not any more, the first of tasks that answers replaces it.
func (m *Manager) checkPlugin(ctx context.Context, p *plugin, tasks []id.ID) {
	if p.ready != nil && slices.Contains(tasks, p.ready.task) && m.probePlugin(ctx, p.ready.task) == nil {
		return
	}
	fault := ""
	for _, task := range tasks {
		ready, info, err := m.identify(ctx, p.driver, task)
		if err == nil {
			m.pluginStarted(ctx, p, ready, info)
			return
		}
		fault = cmp.Or(fault, err.Error())
	}
	// Each new text is an entry in the swarm's log, and a driver's message can differ at each poll.
	fault = cmp.Or(fault, faultNoTask)
	if ctx.Err() == nil && faultKind(fault) != faultKind(p.fault) {
		m.update(func() { p.ready, p.fault = nil, fault })
	}
}

// faultKind returns a fault without its digits, which belong to times, ports and ids of requests.
func faultKind(fault string) string {
	return string(slices.DeleteFunc([]byte(fault), func(b byte) bool { return b >= '0' && b <= '9' }))
}

// pluginStarted ends the pauses of the driver's volumes. Their mounts are probed, because they can have ended with the former plugin.
func (m *Manager) pluginStarted(ctx context.Context, p *plugin, ready *endpoint, info pluginRecord) {
	if err := m.writeRecord(p.driver+pluginSuffix, info); err != nil {
		m.cfg.Log.WarnContext(ctx, "storing the node id of a plugin failed, the next daemon will ask the plugin", slog.Any("err", err))
	}
	m.update(func() {
		p.ready, p.info, p.fault = ready, info, ""
		for _, v := range m.volumes {
			if v.driver() == p.driver {
				v.needsProbe = true
				v.changes++
			}
		}
	})
}

func (m *Manager) probePlugin(ctx context.Context, task id.ID) error {
	ctx, stop := context.WithTimeout(ctx, csicall.Slow)
	defer stop()
	var answer csiv1.ProbeResponse
	if err := m.call(ctx, task, csiv1.Identity_Probe_FullMethodName, &csiv1.ProbeRequest{}, &answer); err != nil {
		return err
	}
	if ready := answer.GetReady(); ready != nil && !ready.GetValue() {
		return errors.New("its node plugin answers that it is not ready")
	}
	return nil
}

// identify checks that a task runs the node plugin of the driver, and asks for its capabilities and its id of this node.
func (m *Manager) identify(ctx context.Context, driver string, task id.ID) (ready *endpoint, info pluginRecord, err error) {
	if err := m.probePlugin(ctx, task); err != nil {
		return nil, info, err
	}
	var about csiv1.GetPluginInfoResponse
	if err := m.call(ctx, task, csiv1.Identity_GetPluginInfo_FullMethodName, &csiv1.GetPluginInfoRequest{}, &about); err != nil {
		return nil, info, err
	}
	if about.GetName() != driver {
		return nil, info, fmt.Errorf("the plugin has the name %.70q; use that name in --csi-node", about.GetName())
	}
	var can csiv1.NodeGetCapabilitiesResponse
	if err := m.call(ctx, task, csiv1.Node_NodeGetCapabilities_FullMethodName, &csiv1.NodeGetCapabilitiesRequest{}, &can); err != nil {
		return nil, info, err
	}
	ready = &endpoint{task: task}
	for _, c := range can.GetCapabilities() {
		ready.stages = ready.stages || c.GetRpc().GetType() == csiv1.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME
		ready.expands = ready.expands || c.GetRpc().GetType() == csiv1.NodeServiceCapability_RPC_EXPAND_VOLUME
	}
	info, err = m.nodeInfo(ctx, task)
	return ready, info, err
}

func (m *Manager) nodeInfo(ctx context.Context, task id.ID) (pluginRecord, error) {
	var node csiv1.NodeGetInfoResponse
	if err := m.call(ctx, task, csiv1.Node_NodeGetInfo_FullMethodName, &csiv1.NodeGetInfoRequest{}, &node); err != nil {
		return pluginRecord{}, err
	}
	info := pluginRecord{
		Format: recordFormat, Task: task, NodeID: node.GetNodeId(),
		Topology: node.GetAccessibleTopology().GetSegments(), MaxVolumes: max(0, node.GetMaxVolumesPerNode()),
	}
	if n := len(info.NodeID); n == 0 || n > maxNodeID {
		return info, fmt.Errorf("NodeGetInfo: the node id has %d bytes, want 1 to %d", n, maxNodeID)
	}
	for key, value := range info.Topology {
		if len(info.Topology) > maxSegments || max(len(key), len(value)) > maxSegmentText {
			return info, fmt.Errorf("NodeGetInfo: want a topology of at most %d segments, with keys and values of at most %d bytes", maxSegments, maxSegmentText)
		}
	}
	return info, nil
}
