package virtualtime

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skep-project/skep/ca"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestRepeatedRenewalsKeepNodesReady(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		const life = 10 * time.Minute
		m := c.managers(1, &modelv1.ClusterSpec{CertExpiry: int64(life), ManagerCertExpiry: int64(life)})[0]
		ws := c.workers(2, m)
		m.mustRun("web", 4)
		m.ready(3)
		before := ids(m.tasks("web", every))
		blips := 0
		for began := time.Now(); time.Since(began) < 2*time.Hour; time.Sleep(heartbeatPeriod) {
			for name, v := range m.nodes() {
				if s := v.GetNode().GetStatus().GetState(); s != ready {
					blips++
					t.Logf("after %v: %s is %v: %s", time.Since(began), name, s, v.GetNode().GetStatus().GetMessage())
				}
			}
		}
		if blips > 0 {
			t.Errorf("a node was not ready %d times", blips)
		}
		if after := ids(m.tasks("web", every)); !slices.Equal(before, after) {
			t.Errorf("tasks %v, want the same as before: %v", after, before)
		}
		for _, h := range append(ws, m) {
			me, _ := h.identity()
			cred, err := me.Credential()
			if err != nil {
				t.Fatal(err)
			}
			if g := cred.Identity.Generation; g < 2*6 || cred.Identity.NotAfter.Before(time.Now()) {
				t.Errorf("%s has generation %d until %v", h.name, g, cred.Identity.NotAfter)
			}
		}
		for _, h := range append(ws, m) {
			t.Logf("%s opened %d sessions", h.name, len(slices.DeleteFunc(c.log.since(c.log.began, "session opened"), func(r record) bool { return r.host != h.name })))
		}
	})
}

// A nodeWatch watches a service with a task on each node. It records every time that a node
// is reported as unreachable, however short.
type nodeWatch struct {
	c    *cluster
	stop context.CancelFunc
	done chan struct{}

	mu      sync.Mutex // guards the fields below
	changes int
	gaps    []string
}

// watchEveryNode creates a global service and watches the nodes of its tasks.
func (h *host) watchEveryNode(name string, nodes int) *nodeWatch {
	t := h.c.t
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	tpl := template("app:1")
	tpl.Placement = nil
	_, err := h.control().CreateService(ctx, &controlv1.CreateServiceRequest{
		RequestId: requestID(), Template: tpl,
		Spec: &modelv1.ServiceSpec{Name: name, Mode: &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	h.c.until(10*time.Second, "a task on each node", func() bool { return len(h.tasks(name, isRunning)) == nodes })
	stream, err := h.control().WatchService(ctx, &controlv1.WatchServiceRequest{Ref: name})
	if err != nil {
		t.Fatal(err)
	}
	w := &nodeWatch{c: h.c, stop: stop, done: make(chan struct{})}
	go func() {
		defer close(w.done)
		for {
			m, err := stream.Recv()
			if err != nil {
				return
			}
			w.recordGaps(m)
		}
	}()
	return w
}

func (w *nodeWatch) recordGaps(m *controlv1.WatchServiceResponse) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.changes++
	for _, task := range m.GetTasks() {
		if task.GetUnknownSince() != 0 {
			w.gaps = append(w.gaps, task.GetNodeName()+" at "+time.Since(w.c.log.began).String())
		}
	}
}

// finish ends the watch and returns the gaps it recorded. It fails if there were no
// observations.
func (w *nodeWatch) finish() []string {
	w.c.t.Helper()
	w.stop()
	<-w.done
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.changes < 2 {
		w.c.t.Errorf("the watch received %d updates, want at least 2", w.changes)
	}
	return w.gaps
}

// identityOf returns the identity in the certificate on a host's disk.
func identityOf(t *testing.T, h *host) ca.Identity {
	t.Helper()
	me, _ := h.identity()
	cred, err := me.Credential()
	if err != nil {
		t.Fatal(err)
	}
	return cred.Identity
}

// sessionsOf counts the sessions that a host opened after a time. A session from exactly
// that time existed before.
func (l *logRecorder) sessionsOf(h *host, since time.Time) int {
	return len(slices.DeleteFunc(l.since(since, "session opened"), func(r record) bool { return r.host != h.name || r.at.Equal(since) }))
}

func TestRenewalReplacesSessionWithoutGap(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		const life = 10 * time.Minute
		ms := c.managers(3, &modelv1.ClusterSpec{CertExpiry: int64(life), ManagerCertExpiry: int64(life)})
		all := append(slices.Clone(ms), c.workers(2, ms[0])...)
		ms[0].ready(5)
		w := ms[0].watchEveryNode("every", 5)
		began := time.Now()
		before := map[*host]uint64{}
		for _, h := range all {
			before[h] = identityOf(t, h).Generation
		}
		time.Sleep(25 * time.Minute)
		if gaps := w.finish(); len(gaps) > 0 {
			t.Errorf("nodes were reported as unreachable: %v", gaps)
		}
		for _, h := range all {
			renewals := int(identityOf(t, h).Generation - before[h])
			if opened := c.log.sessionsOf(h, began); renewals < 3 || opened < renewals {
				t.Errorf("%s renewed %d times and opened %d sessions, want one for each of at least 3", h.name, renewals, opened)
			}
		}
	})
}

func TestSessionContinuesWhileNewOneIsRefused(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		const life = 10 * time.Minute
		m := c.managers(1, &modelv1.ClusterSpec{CertExpiry: int64(life)})[0]
		w := c.workers(1, m)[0]
		m.ready(2)
		nw := m.watchEveryNode("every", 2)
		began := time.Now()
		c.until(life, "the certificate renewed", func() bool {
			renewed := c.log.since(began, "certificate renewed")
			if len(renewed) > 0 {
				c.net.refuseConns(w.addr, m.addr, true) // before the agent dials for its next session
			}
			return len(renewed) > 0
		})
		time.Sleep(time.Minute)
		if tried := len(c.log.since(began, "opening another session failed, keeping the current one")); tried == 0 {
			t.Error("no log message about the refused session, want one")
		}
		if n := c.log.sessionsOf(w, began); n > 0 {
			t.Errorf("%d sessions opened while connections were refused, want 0", n)
		}
		c.net.refuseConns(w.addr, m.addr, false)
		c.until(5*time.Second, "a session with the new certificate", func() bool { return c.log.sessionsOf(w, began) == 1 })
		time.Sleep(life) // after the old certificate has expired
		if gaps := nw.finish(); len(gaps) > 0 {
			t.Errorf("nodes were reported as unreachable: %v", gaps)
		}
	})
}

func TestLateRenewalLeavesNoGap(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		const life = 10 * time.Minute
		m := c.managers(1, &modelv1.ClusterSpec{CertExpiry: int64(life)})[0]
		w := c.workers(1, m)[0]
		m.ready(2)
		n := m.watchEveryNode("every", 2)
		end := identityOf(t, w).NotAfter
		time.Sleep(life / 4)
		c.net.refuseConns(w.addr, m.addr, true) // the node can renew only shortly before expiry
		time.Sleep(time.Until(end) - 3*time.Second)
		if g := identityOf(t, w).Generation; g != 1 {
			t.Fatalf("generation %d, want 1 because the node cannot renew", g)
		}
		c.net.refuseConns(w.addr, m.addr, false)
		if err := m.update(w, asManager, 0); err != nil { // the role change triggers the renewal, without waiting for the next attempt
			t.Fatal(err)
		}
		time.Sleep(time.Until(end) - 100*time.Millisecond)
		if who := identityOf(t, w); who.Generation < 2 {
			t.Fatalf("generation %d, want a renewal before the expiry", who.Generation)
		}
		time.Sleep(2 * time.Minute)
		if gaps := n.finish(); len(gaps) > 0 {
			t.Errorf("nodes were reported as unreachable: %v", gaps)
		}
	})
}
