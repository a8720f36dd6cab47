package containerd

import (
	"context"
	"os"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
)

// The kernel counts kills and throttling from the start of a container, and does not say when they happened. So the runtime
// reads the counters regularly, and keeps the recent readings in memory.
const (
	shortageInterval = 15 * time.Second
	// shortageWindow is the age at which a reading is dropped.
	shortageWindow = 5 * time.Minute
)

// A shortageReading has the counters of a container at one time.
type shortageReading struct {
	at       time.Time
	oomKills uint64
	// limited is the total length of the scheduler's periods in which the container has used up its CPU limit.
	limited time.Duration
}

// shortageHistory is what the readings of one container have shown.
type shortageHistory struct {
	readings []shortageReading // the oldest first, at least shortageInterval apart
	oomKills uint64
	lastKill time.Time // zero: there was none, or its time is not known
}

// shortages keeps the recent readings of all containers. The zero value is ready for use.
type shortages struct {
	mu     sync.Mutex // guards the fields below
	byTask map[id.ID]*shortageHistory
	// knowsAll is true once each container from before the start of the daemon has a reading.
	knowsAll bool
}

// add records a reading, and returns what it shows together with the earlier ones.
func (s *shortages) add(task id.ID, now shortageReading) exec.Shortage {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.byTask[task]
	if h == nil {
		h = &shortageHistory{}
		if !s.knowsAll { // the kills can be of any age
			h.oomKills = now.oomKills
		}
		if s.byTask == nil {
			s.byTask = map[id.ID]*shortageHistory{}
		}
		s.byTask[task] = h
	}
	if now.oomKills > h.oomKills {
		h.oomKills, h.lastKill = now.oomKills, now.at
	}
	h.dropOld(now.at)
	if n := len(h.readings); n == 0 || now.at.Sub(h.readings[n-1].at) >= shortageInterval {
		h.readings = append(h.readings, now)
	}
	first := h.readings[0]
	// A concurrent caller can have added a later reading first.
	return exec.Shortage{LastOOMKill: h.lastKill, Observed: max(0, now.at.Sub(first.at)), Limited: max(0, now.limited-first.limited)}
}

func (h *shortageHistory) dropOld(now time.Time) {
	h.readings = slices.DeleteFunc(h.readings, func(r shortageReading) bool { return now.Sub(r.at) > shortageWindow })
}

// readAll adds a reading for each container below the cgroup parent, and forgets the containers without a recent one.
func (s *shortages) readAll(root, parent string, now time.Time) {
	for _, above := range []string{parent, path.Join(parent, teamsCgroup)} {
		entries, _ := os.ReadDir(cgroupDir(root, "pids", above)) // the first container creates the directory
		for _, e := range entries {
			if task, err := id.Parse(e.Name()); err == nil {
				s.add(task, readShortage(root, path.Join(above, e.Name()), now))
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.knowsAll = true
	for task, h := range s.byTask {
		if h.dropOld(now); len(h.readings) == 0 {
			delete(s.byTask, task)
		}
	}
}

// readShortage reads the counters of a cgroup. The kernel's throttled time is a sum over all CPUs, and so says little about
// the share of the time for which a program was held up. The number of throttled periods does.
func readShortage(root, group string, now time.Time) shortageReading {
	periods, _ := counter(path.Join(cgroupDir(root, "cpu", group), "cpu.stat"), "nr_throttled")
	return shortageReading{at: now, oomKills: uint64(oomKills(root, group)), limited: time.Duration(periods) * cpuPeriod * time.Microsecond}
}

// watchShortages reads the counters of all containers until ctx ends.
func (r *Runtime) watchShortages(ctx context.Context) {
	for {
		r.shortages.readAll(cgroupRoot, r.cfg.CgroupParent, time.Now())
		if !wait.Sleep(ctx, shortageInterval) {
			return
		}
	}
}
