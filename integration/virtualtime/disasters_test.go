package virtualtime

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// disasters is the number of outages, moves and restores in one history.
	disasters = 3
	// repairRounds is how often the operator reads the errors of all nodes before the history fails.
	repairRounds = 8
)

// A disasterHistory changes members, rotates the root and takes backups. In between it loses the power, the addresses or the
// managers. Its operator then runs only the commands that an error or a guide names.
type disasterHistory struct {
	memberHistory
	// services counts the services that the swarm must have.
	services int
	backups  []savedSwarm
	// mayLeave contains the hosts for which a guide accepts a new node id.
	mayLeave map[*host]bool
	subnet   int
}

// A savedSwarm is a backup with the number of its services.
type savedSwarm struct {
	data     []byte
	services int
}

func TestMembersRecoverFromDisastersInARandomHistory(t *testing.T) {
	for seed := *historyFrom; seed < *historyFrom+*historyCount; seed++ {
		t.Run(fmt.Sprintf("seed %d", seed), func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				dh := &disasterHistory{memberHistory: memberHistory{c: c, rng: rand.New(rand.NewPCG(seed, 8))}, mayLeave: map[*host]bool{}}
				managers := 1 + dh.rng.IntN(3)
				c.workers(4-managers, c.managers(managers, &modelv1.ClusterSpec{SnapshotInterval: 100})[0])
				if _, err := dh.leader().control().CreateService(t.Context(), &controlv1.CreateServiceRequest{RequestId: requestID(),
					Spec: replicated("web", 3), Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "app:1"}}}); err != nil {
					t.Fatal(err)
				}
				dh.services++
				dh.backUp()
				for range disasters {
					for range 3 {
						dh.do(dh.change, dh.change, dh.rotateRoot, dh.rotateRoot, dh.distrustNode, dh.backUp, dh.backUp)
						time.Sleep(time.Duration(dh.rng.IntN(4000)) * time.Millisecond)
					}
					dh.do(dh.losePower, dh.losePower, dh.restore, dh.restore, dh.moveHosts)
					dh.repair()
					dh.check()
				}
			})
		})
	}
}

// do runs one of the steps.
func (dh *disasterHistory) do(steps ...func()) { steps[dh.rng.IntN(len(steps))]() }

func (dh *disasterHistory) anyHost() *host { return dh.c.hosts[dh.rng.IntN(len(dh.c.hosts))] }

// findLeader returns the leader, unless there is none or it asks for a new cluster.
func (dh *disasterHistory) findLeader() *host {
	for _, h := range dh.c.hosts {
		if i := h.info(); i.GetLeader() && !strings.Contains(i.GetError(), forceNewCommand) {
			return h
		}
	}
	return nil
}

func (dh *disasterHistory) leader() (h *host) {
	dh.c.until(lease, "a leader", func() bool { h = dh.findLeader(); return h != nil })
	return h
}

// rotateRoot requests a rotation, which the managers may refuse. The next step may come before its end.
func (dh *disasterHistory) rotateRoot() {
	ctx, stop := dh.c.within(10 * time.Second)
	defer stop()
	_, err := dh.leader().control().RotateRoot(ctx, &controlv1.RotateRootRequest{RequestId: requestID()})
	dh.c.t.Logf("step: rotate the root: %v", err)
}

// distrustNode demotes a node as compromised, which the managers may refuse, and waits for the new keys.
func (dh *disasterHistory) distrustNode() {
	ctx, stop := dh.c.within(10 * time.Second)
	defer stop()
	h := dh.anyHost()
	_, err := dh.leader().control().CondemnNode(ctx, &controlv1.CondemnNodeRequest{RequestId: requestID(), Ref: h.name})
	dh.c.t.Logf("step: %s is compromised: %v", h.name, err)
	if err == nil {
		dh.c.until(5*time.Minute, "the new keys", func() bool { time.Sleep(time.Second); return dh.leader().recoveryComplete() })
	}
}

func (dh *disasterHistory) backUp() {
	dh.c.until(30*time.Second, "a backup", func() bool {
		data, err := dh.leader().backup(false)
		if err == nil {
			dh.c.t.Logf("step: backup %d", len(dh.backups))
			dh.backups = append(dh.backups, savedSwarm{data, dh.services})
		}
		return err == nil
	})
}

// losePower exceeds the lifetime of the certificates of managers (7 days) and workers (90), and the 30 days after each.
func (dh *disasterHistory) losePower() {
	days := []time.Duration{4, 8, 33, 36, 40, 100, 400}[dh.rng.IntN(7)]
	dh.c.t.Logf("step: no power for %d days", days)
	cutPower(dh.c.hosts, days*day)
}

func (dh *disasterHistory) moveHosts() {
	dh.subnet++
	dh.c.t.Logf("step: all hosts move to subnet %d", dh.subnet)
	renumber(dh.c.hosts, dh.subnet)
}

// restore follows the guide: it restores any backup on any host, and starts the others one at a time.
func (dh *disasterHistory) restore() {
	c := dh.c
	backup, at, newDisk := dh.rng.IntN(len(dh.backups)), dh.anyHost(), dh.rng.IntN(2) == 0
	c.t.Logf("step: restore backup %d on %s, new disk: %v", backup, at.name, newDisk)
	for _, h := range c.hosts {
		h.kill()
	}
	if at.await(); newDisk {
		at.disk, at.containers, at.former = c.t.TempDir(), exectest.NewHost(), nil
		at.boot()
	}
	at.start()
	if _, err := at.restore(dh.backups[backup].data, true); err != nil {
		if !strings.Contains(err.Error(), "joined the swarm after the backup") {
			c.t.Fatalf("restore: %v", err)
		}
		dh.leave(at)
		at.mustRestore(dh.backups[backup].data, true)
	}
	at.id, dh.services = identityOf(c.t, at).Node, dh.backups[backup].services
	for _, h := range c.hosts {
		if h == at {
			continue
		}
		h.start()
		time.Sleep(3 * time.Second)
		dh.mayLeave[h] = at.nodes()[h.name] == nil || h.info().GetLeader() // unknown to the backup, or the only manager
		if h.info().GetLeader() {
			dh.leave(h)
			h.join(at, asWorker)
			continue
		}
		dh.rejoin(h, at)
	}
}

func (dh *disasterHistory) leave(h *host) {
	if err := <-h.leaving(true); err != nil {
		dh.c.t.Fatalf("leave on %s: %v", h.name, err)
	}
}

// rejoin runs the join on a host, and follows its hint.
func (dh *disasterHistory) rejoin(h, leader *host) {
	t := dh.c.t
	_, err := h.joinAgain(leader.defaultToken(), leader)
	t.Logf("operator: join on %s: %v", h.name, err)
	if strings.Contains(rpc.HintOf(err), formerRootFlag) {
		_, err = h.joinFormerRoot(leader.defaultToken(), leader)
		t.Logf("operator: join on %s with %s: %v", h.name, formerRootFlag, err)
	}
	if strings.Contains(rpc.HintOf(err), "ctl swarm leave") {
		if !dh.mayLeave[h] {
			t.Fatalf("%s must give up its id and its containers: %v", h.name, err)
		}
		dh.leave(h)
		h.join(leader, asWorker)
	}
}

// repair runs the commands in the errors of the nodes until all nodes work.
func (dh *disasterHistory) repair() {
	c := dh.c
	for range repairRounds {
		time.Sleep(2 * lease)
		leader := dh.findLeader()
		if leader == nil {
			dh.forceNewIfNamed()
			continue
		}
		working := dh.removeFormerNodes(leader)
		for _, h := range c.hosts {
			text := h.info().GetError()
			working = working && text == "" && leader.nodesIfManager()[h.name].GetNode().GetStatus().GetState() == ready
			if strings.Contains(text, joinCommand) {
				dh.rejoin(h, leader)
			}
		}
		if working {
			clear(dh.mayLeave)
			return
		}
	}
	for _, h := range c.hosts {
		c.t.Errorf("%s: %v", h.name, h.info())
	}
	c.t.Fatal("the commands in the errors have not brought the swarm back")
}

// forceNewIfNamed forces a new cluster on the manager with the newest state, if any error names the command.
func (dh *disasterHistory) forceNewIfNamed() {
	if !slices.ContainsFunc(dh.c.hosts, func(h *host) bool { return strings.Contains(h.info().GetError(), forceNewCommand) }) {
		return
	}
	var newest *host
	for _, h := range dh.c.hosts {
		if newest == nil || h.info().GetApplied() > newest.info().GetApplied() {
			newest = h
		}
	}
	dh.c.t.Logf("operator: force a new cluster on %s", newest.name)
	newest.mustForceNew()
}

// removeFormerNodes removes the nodes that no host is any more, and reports whether none is left.
func (dh *disasterHistory) removeFormerNodes(leader *host) bool {
	ctx, stop := dh.c.within(10 * time.Second)
	defer stop()
	resp, err := leader.control().ListNodes(ctx, &controlv1.ListNodesRequest{})
	for _, n := range resp.GetNodes() {
		node := mustID(dh.c.t, n.GetNode().GetId())
		if err == nil && !dh.hasHost(node) {
			_, err = leader.control().RemoveNode(ctx, &controlv1.RemoveNodeRequest{RequestId: requestID(), Ref: node.String(), Force: true})
			dh.c.t.Logf("operator: remove node %s: %v", node, err)
		}
	}
	return err == nil
}

func (dh *disasterHistory) hasHost(node id.ID) bool {
	return slices.ContainsFunc(dh.c.hosts, func(h *host) bool { return h.id == node })
}

// check checks that the swarm accepts a change, has its services, ends its rotation, and runs each task once.
func (dh *disasterHistory) check() {
	c := dh.c
	dh.write(fmt.Sprintf("s%d", dh.services))
	dh.services++
	ctx, stop := c.within(10 * time.Second)
	defer stop()
	if got, err := dh.leader().control().ListServices(ctx, &controlv1.ListServicesRequest{}); err != nil || len(got.GetServices()) != dh.services {
		c.t.Fatalf("%d services, error %v; want %d", len(got.GetServices()), err, dh.services)
	}
	c.until(2*time.Minute, "no rotation in progress", func() bool { v := dh.leader().root(); return v != nil && v.GetRotation() == nil })
	c.until(time.Minute, "three tasks and three containers", func() bool {
		return len(dh.leader().tasks("web", isRunning)) == 3 && c.runningContainers() == 3
	})
}

// runningContainers counts the containers that run on all hosts.
func (c *cluster) runningContainers() (n int) {
	for _, h := range c.hosts {
		n += len(h.containers.Running())
	}
	return n
}
