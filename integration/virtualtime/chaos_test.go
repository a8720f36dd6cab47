package virtualtime

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// chaosSteps is the number of steps in one run.
const chaosSteps = 40

// chaosFaults lists the faults that must happen in at least one run. The others need no
// precondition.
var chaosFaults = []string{diskReadOnly, diskFull, logEndLost, allOffForWeeks, allRestarted}

// TestSwarmConvergesAfterRandomFaults makes faults and changes in an order chosen
// from a seed, and then ends all faults. Each node must be ready, each service must match
// its spec, and each container must belong to a task.
func TestSwarmConvergesAfterRandomFaults(t *testing.T) {
	happened := map[uint64]map[string]int{} // the faults of each seed
	t.Cleanup(func() { checkChaosFaults(t, happened) })
	for _, seed := range chaosSeeds() {
		faults := map[string]int{}
		happened[seed] = faults
		t.Run(fmt.Sprintf("seed %d", seed), func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				ms := c.managers(3, nil)
				c.workers(3, ms[0])
				cha := &chaos{c: c, ms: ms, rng: rand.New(rand.NewPCG(seed, 0)), want: map[string]uint64{}, broken: map[*host]func(){}, faults: faults}
				for _, name := range []string{"a", "b"} {
					ms[0].mustRun(name, 4)
					cha.want[name] = 4
				}
				for range chaosSteps {
					cha.step()
					time.Sleep(time.Duration(cha.rng.IntN(6000)) * time.Millisecond)
				}
				cha.heal()
				cha.check()
			})
		})
	}
}

// chaos is one run.
type chaos struct {
	c    *cluster
	ms   []*host
	rng  *rand.Rand
	want map[string]uint64 // replicas
	down []*host           // hosts whose daemon is stopped
	gen  int
	// broken has the repair of each manager whose disk is read-only or full.
	broken     map[*host]func()
	lostLogEnd *host
	faults     map[string]int // number of faults of each kind in chaosFaults
}

// checkChaosFaults checks that the runs included every kind of fault. A run with fewer seeds
// than usual may miss some.
func checkChaosFaults(t *testing.T, happened map[uint64]map[string]int) {
	for _, fault := range chaosFaults {
		n := 0
		for _, faults := range happened {
			n += faults[fault]
		}
		t.Logf("%s: %d times", fault, n)
		if n == 0 && len(happened) >= chaosSeedCount && !t.Failed() {
			t.Errorf("no run had the fault %q", fault)
		}
	}
}

func (c *chaos) any() *host { return c.c.hosts[c.rng.IntN(len(c.c.hosts))] }

func (c *chaos) logf(format string, args ...any) {
	c.c.t.Logf("t=%v CHAOS %s", time.Since(c.c.log.began), fmt.Sprintf(format, args...))
}

// step makes one random fault or change.
func (c *chaos) step() {
	h, o := c.any(), c.any()
	switch c.rng.IntN(22) {
	case 0, 1:
		c.logf("isolate %s", h.name)
		c.c.net.isolate(h.addr, true)
	case 2, 3:
		c.c.net.change(func() { clear(c.c.net.isolated) })
		c.logf("end every isolation")
	case 4:
		c.logf("split %s %s", h.name, o.name)
		c.c.net.split(h.addr, o.addr, true)
	case 5:
		c.logf("hold %s to %s", h.name, o.name)
		c.c.net.hold(h.addr, o.addr, true)
	case 6:
		c.c.net.change(func() { clear(c.c.net.held) })
		c.logf("release every held path")
	case 7, 8:
		c.stopHost(h)
	case 9, 10:
		c.startHosts()
	case 11:
		if tasks := h.containers.Running(); len(tasks) > 0 {
			c.logf("a container on %s ends", h.name)
			h.containers.Exit(tasks[c.rng.IntN(len(tasks))], exec.Exit{Code: 1, At: time.Now()})
		}
	case 12:
		c.changeService("scale", func(spec *modelv1.ServiceSpec, _ *modelv1.TaskTemplate) {
			spec.GetReplicated().Replicas = uint64(c.rng.IntN(7))
		})
	case 13:
		c.changeService("update", func(_ *modelv1.ServiceSpec, template *modelv1.TaskTemplate) {
			c.gen++
			template.Container.Image = fmt.Sprintf("app:%d", c.gen)
		})
	case 14:
		c.changeRole(c.ms[1+c.rng.IntN(2)], asWorker)
	case 15:
		c.changeRole(c.ms[1+c.rng.IntN(2)], asManager)
	case 16:
		c.powerCut()
	case 17:
		c.restartAll()
	case 18, 19:
		c.breakDisk(c.ms[c.rng.IntN(3)])
	case 20:
		c.repairDisks()
	case 21:
		c.loseLogEnd()
	}
}

// changeRole requests another role for a node, through any manager that accepts the request.
func (c *chaos) changeRole(of *host, role modelv1.Role) {
	via := c.ms[c.rng.IntN(3)]
	if slices.Contains(c.down, via) {
		return
	}
	c.logf("make %s a %v through %s: %v", of.name, role, via.name, via.update(of, role, 0))
}

// stopHost stops a host's daemon in one of three ways.
func (c *chaos) stopHost(h *host) {
	if slices.Contains(c.down, h) {
		return
	}
	c.down = append(c.down, h)
	switch c.rng.IntN(3) {
	case 0:
		c.logf("kill %s", h.name)
		h.kill()
	case 1:
		c.logf("stop %s", h.name)
		h.shutdown()
	default:
		c.logf("reboot %s", h.name)
		h.kill()
		h.containers.Reboot()
		h.boot()
	}
}

func (c *chaos) startHosts() {
	for _, h := range c.down {
		c.logf("start %s", h.name)
		h.start()
	}
	c.down = nil
}

// changeService changes a service if a manager accepts the change. If a change gets no response,
// the test reads its result later.
func (c *chaos) changeService(what string, change func(*modelv1.ServiceSpec, *modelv1.TaskTemplate)) {
	via := c.ms[c.rng.IntN(3)]
	name := []string{"a", "b"}[c.rng.IntN(2)]
	if slices.Contains(c.down, via) {
		return
	}
	ctx, stop := c.c.within(3 * time.Second)
	defer stop()
	got, err := via.control().GetService(ctx, &controlv1.GetServiceRequest{Ref: name})
	if err != nil {
		c.logf("%s %s: %v", what, name, err)
		return
	}
	v := got.GetService()
	change(v.GetService().GetSpec(), v.GetTemplate())
	_, err = via.control().UpdateService(ctx, &controlv1.UpdateServiceRequest{
		RequestId: requestID(), Ref: name, Version: v.GetService().GetMeta().GetVersion(),
		Spec: v.GetService().GetSpec(), Template: v.GetTemplate(),
	})
	c.logf("%s %s through %s: %v", what, name, via.name, err)
}

// heal ends every fault.
func (c *chaos) heal() {
	c.c.net.change(func() { clear(c.c.net.held); clear(c.c.net.isolated) })
	c.startHosts()
	c.repairDisks()
	c.logf("healed")
	c.rejoin()
	for _, m := range c.ms {
		c.c.until(time.Minute, m.name+" to be a manager", func() bool {
			return slices.ContainsFunc(c.ms, func(via *host) bool { return via.update(m, asManager, 0) == nil })
		})
	}
	c.c.until(time.Minute, "three voters", func() bool {
		voters := 0
		for _, v := range c.ms[0].nodesIfManager() {
			if v.GetManager().GetVoter() {
				voters++
			}
		}
		return voters == 3
	})
}

// check checks the conditions that must hold at the end.
func (c *chaos) check() {
	m := c.ms[0]
	c.c.until(10*time.Second, "a read with a quorum", func() bool {
		ctx, stop := c.c.within(3 * time.Second)
		defer stop()
		return c.read(ctx) == nil
	})
	c.c.until(30*time.Second, "every node ready", func() bool {
		for _, v := range m.nodes() {
			if v.GetNode().GetStatus().GetState() != ready {
				return false
			}
		}
		return true
	})
	last := ""
	defer func() { c.logf("%s", last) }()
	c.c.until(2*time.Minute, "every service with its replicas", func() bool {
		var up int
		last, up = "", 0
		ok := true
		for name, want := range c.want {
			tasks := ids(m.tasks(name, isRunning))
			last += fmt.Sprintf("%s: %d of %d run; ", name, len(tasks), want)
			ok = ok && len(tasks) == int(want)
			up += len(tasks)
		}
		found := 0
		for _, h := range c.c.hosts {
			found += len(h.containers.Running())
			last += fmt.Sprintf("%s has %d; ", h.name, len(h.containers.Running()))
		}
		return ok && found == up
	})
	for _, h := range c.c.hosts {
		for _, task := range h.containers.Tasks() {
			if got := h.containers.Starts(task); got > 1 {
				c.c.t.Errorf("task %s was started %d times on %s", task, got, h.name)
			}
		}
	}
}

// read reads the spec of each service.
func (c *chaos) read(ctx context.Context) error {
	for name := range c.want {
		got, err := c.ms[0].control().GetService(ctx, &controlv1.GetServiceRequest{Ref: name})
		if err != nil {
			return err
		}
		c.want[name] = got.GetService().GetService().GetSpec().GetReplicated().GetReplicas()
	}
	return nil
}
