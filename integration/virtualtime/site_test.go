package virtualtime

import (
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/rpc"
)

// TestSiteWithManagerAndWorkersComesBack cuts a manager and two workers off together.
// Their tasks are replaced elsewhere. Afterwards the two workers must stop the replaced
// tasks, and start none of those that were assigned to them before the loss was noticed.
//
// The manager of the site forwards a request to the leader before it notices the loss. The connection
// can deliver the request after the outage, so the result must be unknown. Only a task of this
// request may start in the site, because the leader creates it after the return.
func TestSiteWithManagerAndWorkersComesBack(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		ws := c.workers(6, ms[0])
		ms[0].mustRun("web", 9)
		ms[0].ready(9)
		site := []*host{ms[2], ws[0], ws[1]}
		split := func(cut bool) {
			for _, in := range site {
				for _, out := range c.hosts {
					if !slices.Contains(site, out) {
						c.net.split(in.addr, out.addr, cut)
					}
				}
			}
		}
		inSite := func(v *taskView) bool { return on(ws[0])(v) || on(ws[1])(v) }
		started := func() (n int) {
			forwarded := ids(ms[0].tasks("forwarded", every))
			for _, w := range ws[:2] {
				for _, task := range w.containers.Tasks() {
					if !slices.Contains(forwarded, task.String()) {
						n += w.containers.Starts(task)
					}
				}
			}
			return n
		}
		allReady := func() bool {
			for _, m := range []*host{ms[0], ms[2]} {
				for _, v := range m.nodes() {
					if v.GetNode().GetStatus().GetState() != ready {
						return false
					}
				}
			}
			return true
		}
		before := started()
		// Every node sends a heartbeat. The leader does not count a second opening of a session without one.
		time.Sleep(lease)

		split(true)
		if _, err := ms[0].create(5*time.Second, replicated("late", 18)); err != nil {
			t.Fatal(err)
		}
		c.until(lease/2, "a task assigned to the site before its loss is noticed", func() bool { return len(ms[0].tasks("late", inSite)) > 0 })
		if _, err := ms[2].create(3*time.Second, replicated("forwarded", 1)); rpc.RefusalOf(err).GetUnknown() == nil {
			t.Errorf("the manager of the site answered a write without a quorum with %v, want an unknown result", err)
		}
		elsewhere := func() bool {
			tasks := append(ms[0].tasks("web", isRunning), ms[0].tasks("late", isRunning)...)
			return len(tasks) == 27 && !slices.ContainsFunc(tasks, inSite)
		}
		c.until(3*lease, "all 27 tasks running outside the site", elsewhere)
		if n := len(ms[0].tasks("forwarded", every)); n != 0 {
			t.Errorf("%d tasks of the forwarded request exist before the site is back, want 0", n)
		}

		split(false)
		c.until(time.Second, "every node ready and one container for each task", func() bool {
			containers := 0
			for _, h := range c.hosts {
				containers += len(h.containers.Running())
			}
			return allReady() && containers == 27+len(ms[0].tasks("forwarded", isRunning))
		})
		c.throughout(2*lease, "the tasks stay where they are, and every node is ready", func() bool { return elsewhere() && allReady() })
		if after := started(); after != before {
			t.Errorf("the workers of the site started %d containers after the loss of their connection, want 0", after-before)
		}
	})
}
