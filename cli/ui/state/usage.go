package state

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

const (
	// usagePause is the pause between two changes of the usage that is shown. The first comes after firstUsage, when each node
	// has sent two values.
	usagePause = 5 * time.Second
	firstUsage = 1500 * time.Millisecond
	// usagePausePerTask makes nodes send less often in a large swarm, up to maxUsagePause, so that the cost stays the same.
	usagePausePerTask = 10 * time.Millisecond
	maxUsagePause     = 10 * time.Minute
)

// HostUsage is what all programs of a host use. The values are shares from 0 to 1.
type HostUsage struct {
	CPU, Memory, Disk float64
	// DiskSize is in bytes. It is 0 if Disk is not known.
	DiskSize uint64
}

// errResized ends a stream whose interval no longer fits the number of tasks.
var errResized = errors.New("the number of tasks has changed")

// readUsage passes the counters of tasks and hosts to the meter.
func (s *session) readUsage(ctx context.Context, api controlv1.ControlClient) {
	for pause := time.Duration(0); wait.Sleep(ctx, pause); {
		interval, known := s.usageInterval()
		if pause = minPause; !known {
			continue
		}
		err := Receive(ctx, api.WatchStats, &controlv1.WatchStatsRequest{Interval: int64(interval), Nodes: true}, func(m *controlv1.WatchStatsResponse) error {
			s.meter.add(m)
			if fitting, _ := s.usageInterval(); fitting > 2*interval || interval > 2*fitting {
				return errResized
			}
			return nil
		})
		if !errors.Is(err, errResized) { // the swarm is shown with the last values
			pause = usagePause
		}
	}
}

// usageInterval returns how often nodes should send their usage. known is false before the first list of tasks.
func (s *session) usageInterval() (interval time.Duration, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return min(maxUsagePause, usagePause+time.Duration(len(s.facts.tasks))*usagePausePerTask), s.facts.cluster != nil
}

// keepUsage copies the values of the meter to the facts.
func (s *session) keepUsage(ctx context.Context, _ controlv1.ControlClient) {
	for pause := firstUsage + minPause; wait.Sleep(ctx, pause); {
		tasks, hosts := s.meter.values()
		s.update(func(f *facts) { f.usage, f.hostUsage = tasks, hosts })
		if len(tasks)+len(hosts) > 0 {
			pause = usagePause
		}
	}
}

// A meter turns counters into the usage since their last values. The zero value is ready to use.
type meter struct {
	mu        sync.Mutex                      // guards the fields below
	lastTasks map[string]*controlv1.TaskUsage // by task id, like tasks
	tasks     map[string]Usage
	lastHosts map[string]*controlv1.NodeUsage // by node id, like hosts
	hosts     map[string]*HostUsage
}

func (m *meter) add(resp *controlv1.WatchStatsResponse) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.tasks == nil {
		m.lastTasks, m.tasks, m.lastHosts, m.hosts = map[string]*controlv1.TaskUsage{}, map[string]Usage{}, map[string]*controlv1.NodeUsage{}, map[string]*HostUsage{}
	}
	if resp.GetTargets() != nil {
		m.keepOnly(resp.GetTargets().GetTasks())
	}
	for _, to := range resp.GetTasks() {
		id := string(to.GetTask())
		m.tasks[id], m.lastTasks[id] = usageBetween(m.lastTasks[id], to), to
	}
	if to := resp.GetNode(); to != nil {
		id := string(to.GetNode())
		if from := m.lastHosts[id]; from != nil && to.GetCpuTotal() > from.GetCpuTotal() {
			m.hosts[id] = hostUsageBetween(from, to)
		}
		m.lastHosts[id] = to
	}
}

// keepOnly forgets the tasks that have ended.
func (m *meter) keepOnly(running []*controlv1.StatsTarget) {
	runs := make(map[string]bool, len(running))
	for _, t := range running {
		runs[string(t.GetTask())] = true
	}
	for id := range m.tasks {
		if !runs[id] {
			delete(m.tasks, id)
			delete(m.lastTasks, id)
		}
	}
}

func (m *meter) values() (map[string]Usage, map[string]*HostUsage) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.tasks), maps.Clone(m.hosts)
}

// usageBetween returns the usage of a task. from is nil for its first value.
func usageBetween(from, to *controlv1.TaskUsage) Usage {
	u := Usage{Memory: to.GetMemory()}
	if from != nil && to.GetAt() > from.GetAt() && to.GetCpu() >= from.GetCpu() {
		u.CPUs = float64(to.GetCpu()-from.GetCpu()) / float64(to.GetAt()-from.GetAt())
	}
	return u
}

func hostUsageBetween(from, to *controlv1.NodeUsage) *HostUsage {
	share := func(part, all uint64) float64 { return float64(min(part, all)) / float64(max(1, all)) }
	return &HostUsage{
		CPU:    share(to.GetCpu()-min(to.GetCpu(), from.GetCpu()), to.GetCpuTotal()-from.GetCpuTotal()),
		Memory: share(to.GetMemory(), to.GetMemoryTotal()), Disk: share(to.GetDisk(), to.GetDiskTotal()), DiskSize: to.GetDiskTotal(),
	}
}
