package virtualtime

import (
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/skep-project/skep/agent/exec/exectest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An outageFault begins a fault, and returns the function that ends it.
type outageFault func(*outageHistory) (end func())

// Each episode has one of outageFaults and one of companionFaults. A companion must not make any request fail. The lists have
// the same even length, see dealFaults.
var (
	outageFaults    = []outageFault{blockNode, blockPair, takePort, blockHalfOrAll, deafenAgent, releaseOnLoopback, revertWorker, noFault}
	companionFaults = []outageFault{losePackets, losePackets, hangLogDisk, cloneWorker, cloneManager, noFault, noFault, noFault}
)

func noFault(*outageHistory) func() { return func() {} }

// block makes a firewall drop packets.
func (h *outageHistory) block(blocks func(from, to *host) bool) (end func()) {
	h.c.dataPath.change(func(f *dataPathFaults) { f.blocks = blocks })
	return func() { h.c.dataPath.change(func(f *dataPathFaults) { f.blocks = nil }) }
}

// cutOff returns the cause for a node that no other node reaches. Skep must repair the routes that do not need this node.
func (h *outageHistory) cutOff(n *host, reason string) outageCause {
	return outageCause{
		cutOff: n, explanation: []string{n.name, reason}, alert: []string{n.name, `"unreachable"`},
		lasts: func(r route) bool {
			return r.entry == n || !r.service.movable && slices.Equal(h.hostsOf(r.service), []*host{n})
		},
	}
}

func blockNode(h *outageHistory) func() {
	return h.blockNode(h.victim(), oneOf(h.rng, "to", "from", "to and from"))
}

func (h *outageHistory) blockNode(n *host, direction string) (end func()) {
	h.disturb("block the packets %s %s", direction, n.name)
	h.setCause(h.cutOff(n, "cannot reach it on the data path"))
	return h.block(func(from, to *host) bool { return to == n && direction != "from" || from == n && direction != "to" })
}

func blockPair(h *outageHistory) func() {
	a := h.victim()
	b := h.nodes[(slices.Index(h.nodes, a)+1+h.rng.IntN(len(h.nodes)-1))%len(h.nodes)]
	if h.rng.IntN(2) == 0 {
		a, b = b, a
	}
	h.disturb("block the packets from %s to %s", a.name, b.name)
	h.setCause(outageCause{
		explanation: []string{a.name, b.name, "data path"}, alert: []string{a.name, "peer_unreachable"},
		lasts: func(r route) bool { return r.entry == a || r.entry == b },
	})
	return h.block(func(from, to *host) bool { return from == a && to == b })
}

// blockHalfOrAll causes an outage in which no majority of the nodes reach each other.
func blockHalfOrAll(h *outageHistory) func() {
	all, order := h.rng.IntN(2) == 0, h.rng.Perm(len(h.nodes))
	inFirstHalf := func(n *host) bool { return slices.Contains(order[:len(order)/2], slices.Index(h.nodes, n)) }
	h.disturb("block the packets between the halves of %v; between all nodes: %v", order, all)
	h.setCause(outageCause{explanation: []string{"data path"}, alert: []string{"unreachable"}, lasts: func(route) bool { return true }})
	return h.block(func(from, to *host) bool { return all || inFirstHalf(from) != inFirstHalf(to) })
}

// takePort lets another program take the UDP port of a node, at times during a reboot.
func takePort(h *outageHistory) func() {
	n := h.victim()
	h.disturb("another program takes the UDP port of %s", n.name)
	h.setCause(h.cutOff(n, "another program uses UDP port"))
	h.c.dataPath.change(func(f *dataPathFaults) { f.portTaken = n })
	if h.rng.IntN(2) == 0 {
		h.rebootHost(n)
	}
	return func() { h.c.dataPath.change(func(f *dataPathFaults) { f.portTaken = nil }) }
}

// deafenAgent makes one node report all its peers as silent, although the data path works.
func deafenAgent(h *outageHistory) func() {
	n := h.victim()
	h.disturb("the agent of %s misses all answers", n.name)
	h.c.dataPath.change(func(f *dataPathFaults) { f.deaf = n })
	return func() { h.c.dataPath.change(func(f *dataPathFaults) { f.deaf = nil }) }
}

func losePackets(h *outageHistory) func() {
	h.disturb("the data path loses 30 %% of the packets")
	h.c.dataPath.change(func(f *dataPathFaults) { f.loss = 0.3 })
	return func() { h.c.dataPath.change(func(f *dataPathFaults) { f.loss = 0 }) }
}

func releaseOnLoopback(h *outageHistory) func() {
	return h.releaseOnLoopback(oneOf(h.rng, webService, apiService, apiService), oneOf(h.rng, stopFirst, stopFirst, startFirst), oneOf(h.rng, pauses, rollsBack), h.rng.IntN(4) == 0)
}

// releaseOnLoopback updates a service to a program that listens only on loopback. Clients may notice that only if the last old task
// stops first, or if the operator has allowed the release.
func (h *outageHistory) releaseOnLoopback(service outageService, order modelv1.UpdateOrder, onFailure modelv1.FailureAction, allowed bool) (end func()) {
	allow := func(allowed bool) func(*controlv1.UpdateServiceRequest) {
		return func(q *controlv1.UpdateServiceRequest) { q.Template.Container.Health.Probe.AllowLoopback = allowed }
	}
	h.disturb("%s gets a release on loopback with %v and %v; allowed: %v", service.name, order, onFailure, allowed)
	if allowed || order == stopFirst && service.tasks == 1 {
		h.setCause(outageCause{explanation: []string{service.name, "loopback"}, alert: []string{service.name}, lasts: func(r route) bool { return r.service == service }})
	}
	h.released = service
	h.release(service, "loopback", func(q *controlv1.UpdateServiceRequest) {
		allow(allowed)(q)
		q.Spec.Update.Order, q.Spec.Update.FailureAction = order, onFailure
	})
	h.mayEndUntil[service.name] = time.Now().Add(time.Hour)
	return func() {
		h.released = outageService{}
		delete(h.mayEndUntil, service.name)
		h.release(service, "good", allow(false))
		h.setCause(outageCause{})
		h.disturb("the release on loopback is replaced")
		h.pass(aftermath)
	}
}

// revertWorker boots a worker from an earlier state of its disk.
func revertWorker(h *outageHistory) func() {
	w := oneOf(h.rng, h.ws...)
	h.disturb("%s returns to a snapshot", w.name)
	h.forgetContainers(w)
	w.kill()
	w.await()
	w.loadState(h.snapshots[w])
	w.containers = exectest.NewHost()
	w.containers.SetScript(h.script)
	w.boot()
	w.start()
	h.await("a reverted worker runs its services again", workerService, func() bool { return slices.Contains(h.hostsOf(workerService), w) })
	return func() {}
}

// hangLogDisk writes the file with which the log writer of a node reports a hung disk. Virtual time has no log writer.
func hangLogDisk(h *outageHistory) func() {
	n := h.victim()
	h.disturb("the disk for logs hangs on %s", n.name)
	file := filepath.Join(n.disk, "run", "logs", "disk-fault")
	h.mustDo(os.MkdirAll(filepath.Dir(file), 0o700))
	h.mustDo(os.WriteFile(file, []byte(modelv1.LogDiskFault_CAUSE_HUNG.String()), 0o600))
	return func() {
		h.checkReported(n, "log_disk_hung")
		h.mustDo(os.Remove(file))
	}
}

func (h *outageHistory) mustDo(err error) {
	if h.c.t.Helper(); err != nil {
		h.c.t.Fatal(err)
	}
}

// checkReported checks that the metrics show a fault of a node.
func (h *outageHistory) checkReported(n *host, code string) {
	if !h.alerts.shows("node_fault", n.name, code) {
		h.brokenf("a fault that costs no request is still reported", "", "no metric has %s for %s; ctl explain prints %q", code, n.name, h.explain())
	}
}

func cloneWorker(h *outageHistory) func() { return h.cloneHost(oneOf(h.rng, h.ws...)) }

// cloneManager also checks that the swarm accepts a change without one of the other managers, which needs the vote of the original.
func cloneManager(h *outageHistory) func() {
	i := h.rng.IntN(len(h.ms))
	original, other := h.ms[i], h.ms[(i+1+h.rng.IntN(2))%len(h.ms)]
	end := h.cloneHost(original)
	return func() {
		h.withoutManager(other, func() {
			began := time.Now()
			err := h.asked.changeNode(original, &controlv1.UpdateNodeRequest{LabelsAdd: map[string]string{"voted": began.String()}})
			if err != nil {
				h.brokenf("the original of a clone keeps its vote", "", "a change without %s fails after %v: %v", other.name, time.Since(began), err)
			}
		})
		end()
	}
}

func (h *outageHistory) cloneHost(original *host) (end func()) {
	h.disturb("restart the daemon of %s, and start a clone", original.name)
	image := original.image()
	h.awaitManagers()
	h.clone = h.c.startClone(image)
	h.clone.containers.SetScript(h.script)
	return func() {
		h.checkReported(original, "cloned")
		h.clone.kill()
		h.clone = nil
	}
}
