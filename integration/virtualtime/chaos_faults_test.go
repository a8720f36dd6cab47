package virtualtime

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The faults that a run counts.
const (
	diskReadOnly   = "disk of a manager read-only"
	diskFull       = "disk of a manager full"
	logEndLost     = "end of the leader's log lost"
	allOffForWeeks = "every host off for weeks"
	allRestarted   = "every daemon restarted"
)

// powerCut ends every host for 21 days, three times the life of a manager's certificate.
// It waits for another turn while a node has not renewed its certificate since the last
// time: a node may renew for 30 days after the end of its certificate.
func (c *chaos) powerCut() {
	if slices.ContainsFunc(c.c.hosts, func(h *host) bool { return identityOf(c.c.t, h).NotAfter.Before(time.Now()) }) {
		return
	}
	c.logf("every host is off for 21 days")
	c.faults[allOffForWeeks]++
	for _, h := range c.c.hosts {
		if !slices.Contains(c.down, h) {
			h.kill()
		}
		h.containers.Reboot()
		h.boot()
	}
	c.down = slices.Clone(c.c.hosts)
	time.Sleep(21 * 24 * time.Hour)
	c.startHosts()
}

// restartAll stops every daemon at the same time, in order, and starts them again.
func (c *chaos) restartAll() {
	c.logf("every daemon restarts")
	c.faults[allRestarted]++
	var all sync.WaitGroup
	for _, h := range c.c.hosts {
		if !slices.Contains(c.down, h) {
			all.Go(h.shutdown)
		}
	}
	all.Wait()
	c.down = slices.Clone(c.c.hosts)
	c.startHosts()
}

// breakDisk makes the disk of a manager read-only or full, in turns, until repairDisks.
func (c *chaos) breakDisk(m *host) {
	if slices.Contains(c.down, m) || c.broken[m] != nil {
		return
	}
	synctest.Wait() // so that the manager does not replace its log at the same time
	if !m.writesLog() {
		return
	}
	fault, breakIt := diskFull, m.fillDisk
	if c.faults[diskFull] > c.faults[diskReadOnly] {
		fault, breakIt = diskReadOnly, m.makeReadOnly
	}
	c.logf("%s: %s", m.name, fault)
	c.faults[fault]++
	c.broken[m] = breakIt()
}

func (c *chaos) repairDisks() {
	for _, m := range c.ms {
		if repair := c.broken[m]; repair != nil {
			c.logf("the disk of %s is repaired", m.name)
			repair()
		}
	}
	clear(c.broken)
}

// writesLog reports whether the daemon has the log of a manager open.
func (h *host) writesLog() bool {
	open, _ := filepath.Glob("/proc/self/fd/*")
	logs, _ := filepath.Glob(filepath.Join(h.disk, "state/raft/wal/*.wal"))
	return len(logs) > 0 && slices.ContainsFunc(open, func(fd string) bool {
		file, err := os.Readlink(fd)
		return err == nil && file == slices.Max(logs)
	})
}

// loseLogEnd restarts the leader without the end of its log, which others have
// acknowledged. It happens once in a run, and only while all managers vote: a second
// loss could be that of a quorum.
func (c *chaos) loseLogEnd() {
	leads := slices.IndexFunc(c.ms, func(m *host) bool { return !slices.Contains(c.down, m) && m.info().GetLeader() })
	if c.lostLogEnd != nil || leads < 0 || len(c.broken) > 0 {
		return
	}
	m := c.ms[leads]
	nodes := m.nodesIfManager()
	for _, other := range c.ms {
		if v := nodes[other.name]; !v.GetManager().GetVoter() || v.GetNode().GetRole() != asManager {
			return
		}
	}
	state := filepath.Join(m.disk, "state")
	path, before := segment(c.c.t, state)
	for range 3 {
		c.changeService("scale", func(spec *modelv1.ServiceSpec, _ *modelv1.TaskTemplate) {
			spec.GetReplicated().Replicas = uint64(c.rng.IntN(7))
		})
	}
	time.Sleep(2 * time.Second) // the manager records once a second how far it has acknowledged
	m.kill()
	m.await()
	if now, _ := segment(c.c.t, state); now == path {
		c.logf("leader %s loses the end of its log", m.name)
		c.faults[logEndLost]++
		truncateLog(c.c.t, state, before[len(before)-1], c.rng.IntN(3))
		c.lostLogEnd = m
	}
	m.start()
}

// rejoin demotes the manager that lost the end of its log, if that is what it asks for.
func (c *chaos) rejoin() {
	m := c.lostLogEnd
	if m == nil {
		return
	}
	others := slices.DeleteFunc(slices.Clone(c.ms), func(other *host) bool { return other == m })
	refused := false
	c.c.until(time.Minute, m.name+" to recover or to report that it must rejoin", func() bool {
		_, reason := m.stateAndError()
		refused = strings.Contains(reason, "must rejoin")
		return refused || reason == ""
	})
	if !refused {
		return
	}
	c.logf("%s must rejoin", m.name)
	c.c.until(time.Minute, m.name+" to be a worker", func() bool {
		return slices.ContainsFunc(others, func(via *host) bool {
			v := via.nodesIfManager()[m.name]
			return via.update(m, asWorker, 0) == nil && v != nil && v.GetManager() == nil && v.GetNode().GetRole() == asWorker
		})
	})
}
