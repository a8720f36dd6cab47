package virtualtime

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

// revocationFaults are the faults through which a revocation must hold. Each function calls
// revoke with the manager to use and returns when the fault has happened. The result, if not
// nil, ends the fault.
var revocationFaults = map[string]func(c *cluster, ms []*host, revoke func(via *host)) (repair func()){
	"read-only disk": func(c *cluster, ms []*host, revoke func(*host)) func() {
		repair := ms[0].makeReadOnly()
		c.othersWrite(ms)
		revoke(ms[1]) // the first manager cannot store it
		return repair
	},
	"full disk": func(c *cluster, ms []*host, revoke func(*host)) func() {
		repair := ms[0].fillDisk()
		c.othersWrite(ms)
		revoke(ms[1])
		return repair
	},
	"leader without the log entry": func(c *cluster, ms []*host, revoke func(*host)) func() {
		state := filepath.Join(ms[0].disk, "state")
		path, before := segment(c.t, state)
		revoke(ms[0])
		ms[0].kill()
		ms[0].await()
		if now, _ := segment(c.t, state); now != path {
			c.t.Fatal("the log has a new file, so its end cannot be removed")
		}
		truncateLog(c.t, state, before[len(before)-1], 0)
		c.until(10*time.Second, "another leader", func() bool {
			return slices.ContainsFunc(ms[1:], func(m *host) bool { return m.info().GetLeader() })
		})
		ms[0].start()
		return nil
	},
	"weeks without power": func(_ *cluster, ms []*host, revoke func(*host)) func() {
		revoke(ms[0])
		for _, m := range ms {
			m.kill()
		}
		time.Sleep(21 * 24 * time.Hour)
		for _, m := range ms {
			m.start()
		}
		return nil
	},
	"restart of all managers": func(_ *cluster, ms []*host, revoke func(*host)) func() {
		revoke(ms[0])
		for _, m := range ms {
			m.stop()
		}
		for _, m := range ms {
			m.shutdown()
		}
		for _, m := range ms {
			m.start()
		}
		return nil
	},
}

// othersWrite waits until the managers accept a write without the first one.
func (c *cluster) othersWrite(ms []*host) {
	c.t.Helper()
	n := 0
	c.until(20*time.Second, "a write without the first manager", func() bool {
		n++
		_, err := ms[1].create(3*time.Second, replicated(fmt.Sprintf("probe-%d", n), 0))
		return err == nil && !ms[0].info().GetLeader()
	})
}

// TestRevocationsHoldThroughFaults revokes the certificate of a worker, removes another one and
// demotes a manager. No manager may accept their copied keys during a fault or after it.
func TestRevocationsHoldThroughFaults(t *testing.T) {
	for name, fault := range revocationFaults {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				all := c.managers(5, nil) // a quorum remains without the demoted one and a faulty one
				ms, demoted := all[:4], all[4]
				ws := c.workers(2, ms[0])
				ms[0].ready(7)
				copies := map[string]func(context.Context, *host) error{
					"the revoked worker":  ws[0].thief().openSession,
					"the removed worker":  ws[1].thief().openSession,
					"the demoted manager": demoted.thief().getKeyring,
				}
				for _, h := range append(ws, demoted) {
					h.kill()
				}
				ctx, stop := c.within(30 * 24 * time.Hour)
				defer stop()
				for who, call := range copies {
					if err := call(ctx, ms[1]); err != nil {
						t.Fatalf("%s before the revocation: %v, want accepted", who, err)
					}
				}
				repair := fault(c, ms, func(via *host) { via.revokeAll(ws[0], ws[1], demoted) })

				time.Sleep(revocationLimit)
				for range 4 {
					c.expectRefused(ctx, ms, copies)
					time.Sleep(15 * time.Second) // a certificate has few connections
				}
				if repair != nil {
					repair()
				}
				time.Sleep(15 * time.Second)
				c.expectRefused(ctx, ms, copies)
				for who, call := range copies {
					if err := call(ctx, ms[1]); !denied(err) {
						t.Errorf("%s after the fault: %v, want denied", who, err)
					}
				}
			})
		})
	}
}

// revokeAll revokes the certificate of one node, removes another and demotes a third.
func (h *host) revokeAll(revoked, removed, demoted *host) {
	t := h.c.t
	t.Helper()
	ctx, stop := h.c.within(30 * time.Second)
	defer stop()
	if _, err := h.control().UpdateNode(ctx, &controlv1.UpdateNodeRequest{RequestId: requestID(), Ref: revoked.id.String(), Revoke: true}); err != nil {
		t.Fatalf("revoke the certificate of %s: %v", revoked.name, err)
	}
	if _, err := h.control().RemoveNode(ctx, &controlv1.RemoveNodeRequest{RequestId: requestID(), Ref: removed.id.String(), Force: true}); err != nil {
		t.Fatalf("remove %s: %v", removed.name, err)
	}
	if err := h.update(demoted, asWorker, 0); err != nil {
		t.Fatalf("demote %s: %v", demoted.name, err)
	}
}

// expectRefused checks that no manager accepts a call.
func (c *cluster) expectRefused(ctx context.Context, ms []*host, calls map[string]func(context.Context, *host) error) {
	c.t.Helper()
	for who, call := range calls {
		for _, m := range ms {
			if err := call(ctx, m); err == nil {
				c.t.Errorf("%s accepts %s", m.name, who)
			}
		}
	}
}

// openSession opens a node's session at a manager and closes it.
func (th *thief) openSession(ctx context.Context, m *host) error {
	ctx, stop := context.WithTimeout(ctx, 5*time.Second)
	defer stop()
	_, err := th.session(ctx, m)
	return err
}

// getKeyring requests the managers' data keys.
func (th *thief) getKeyring(ctx context.Context, m *host) error {
	ctx, stop := context.WithTimeout(ctx, 5*time.Second)
	defer stop()
	_, err := raftv1.NewMembersClient(th.conn(m)).Ring(ctx, &raftv1.RingRequest{})
	return err
}
