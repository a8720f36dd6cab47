package virtualtime

import (
	"strings"
	"testing"
	"time"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// createPinnedVolume creates the volume db on a node.
func (h *host) createPinnedVolume(on *host) {
	h.c.t.Helper()
	ctx, stop := h.c.within(5 * time.Second)
	defer stop()
	if _, err := h.control().CreateVolume(ctx, &controlv1.CreateVolumeRequest{
		RequestId: requestID(), Name: "db", Node: on.id.String(), Options: map[string]string{"pin": "true"},
	}); err != nil {
		h.c.t.Fatal(err)
	}
}

// createDatabase creates the service db with the pinned volume db.
func (h *host) createDatabase(replicas uint64) {
	h.c.t.Helper()
	h.createWithVolume(replicated("db", replicas), onWorkers)
}

// createWithVolume creates a service with the pinned volume db.
func (h *host) createWithVolume(spec *modelv1.ServiceSpec, constraints ...string) {
	h.c.t.Helper()
	database := template("postgres:17")
	database.Placement = &modelv1.Placement{Constraints: constraints}
	database.Container.Mounts = []*modelv1.Mount{{
		Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "db", Target: "/data", VolumeOptions: map[string]string{"pin": "true"},
	}}
	ctx, stop := h.c.within(5 * time.Second)
	defer stop()
	if _, err := h.control().CreateService(ctx, &controlv1.CreateServiceRequest{RequestId: requestID(), Spec: spec, Template: database}); err != nil {
		h.c.t.Fatal(err)
	}
}

// TestAfterARestoreADatabaseReturnsToItsData creates a pinned volume after the backup, so the restored state
// does not know it.
func TestAfterARestoreADatabaseReturnsToItsData(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(3, m)
		data := m.mustBackup()
		m.createPinnedVolume(ws[1])
		m.kill()

		r := c.host("r1")
		resp := r.mustRestore(data, false)
		r.createDatabase(1)
		for _, w := range ws {
			w.mustJoinAgain(resp.GetWorkerToken(), r)
		}
		defer func() {
			if t.Failed() {
				r.logState("db")
			}
		}()
		c.until(3*lease, "the database running", func() bool { return len(r.tasks("db", isRunning)) == 1 })
		if len(r.tasks("db", on(ws[1]))) != 1 {
			t.Errorf("the database runs without its data, want it on %s", ws[1].name)
		}
	})
}

// TestAfterARestoreADatabaseWaitsForAHostThatJoinedAfterTheBackup: the restored state knows neither the host nor its
// volume. The database must not start empty on another host.
func TestAfterARestoreADatabaseWaitsForAHostThatJoinedAfterTheBackup(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		w := c.workers(1, m)[0]
		m.createDatabase(0)
		data := m.mustBackup()
		late := c.host("late")
		late.join(m, asWorker)
		m.createPinnedVolume(late)
		m.kill()

		r := c.host("r1")
		w.mustJoinAgain(r.mustRestore(data, false).GetWorkerToken(), r)
		ctx, stop := c.within(5 * time.Second)
		defer stop()
		v, err := r.control().GetService(ctx, &controlv1.GetServiceRequest{Ref: "db"})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := r.control().UpdateService(ctx, &controlv1.UpdateServiceRequest{
			RequestId: requestID(), Ref: "db", Version: v.GetService().GetService().GetMeta().GetVersion(), Spec: replicated("db", 1),
		}); err != nil {
			t.Fatal(err)
		}
		defer func() {
			if t.Failed() {
				r.logState("db")
			}
		}()
		c.until(3*lease, "the database waiting for its data", func() bool {
			return len(r.tasks("db", func(t *taskView) bool {
				return strings.Contains(t.GetTask().GetReason(), "volume db is unknown since the swarm was restored")
			})) == 1
		})
		c.throughout(3*lease, "no database without its data", func() bool { return len(r.tasks("db", isRunning)) == 0 })

		if err := <-late.leaving(true); err != nil {
			t.Fatal(err)
		}
		late.join(r, asWorker)
		c.until(3*lease, "the database running", func() bool { return len(r.tasks("db", isRunning)) == 1 })
		if len(r.tasks("db", on(late))) != 1 {
			t.Errorf("the database runs without its data, want it on %s", late.name)
		}
	})
}

// TestAfterARestoreAnExclusiveDatabaseWaitsForItsHost: the leases of the former history end before the host returns.
func TestAfterARestoreAnExclusiveDatabaseWaitsForItsHost(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(2, m)
		m.createPinnedVolume(ws[1])
		spec := replicated("db", 1)
		spec.Exclusive = true
		m.createWithVolume(spec, onWorkers)
		c.until(time.Minute, "the database running", func() bool { return len(m.tasks("db", isRunning)) == 1 })
		data := m.mustBackup()
		m.kill()

		r := c.host("r1")
		token := r.mustRestore(data, false).GetWorkerToken()
		ws[0].mustJoinAgain(token, r)
		c.throughout(2*time.Minute, "no database without its data", func() bool { return len(ws[0].containers.Running()) == 0 })
		ws[1].mustJoinAgain(token, r)
		c.until(3*time.Minute, "the database running at its data", func() bool {
			return len(r.tasks("db", isRunning)) == 1 && len(ws[1].containers.Running()) == 1
		})
	})
}

// TestADatabaseStartsOnTheHostThatHasRestoredItsSwarm: the host is a new node, beside its former record.
func TestADatabaseStartsOnTheHostThatHasRestoredItsSwarm(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		defer func() {
			if t.Failed() {
				m.logState("db")
			}
		}()
		m.createPinnedVolume(m)
		m.createWithVolume(replicated("db", 1))
		c.until(time.Minute, "the database running", func() bool { return len(m.tasks("db", isRunning)) == 1 })
		data := m.mustBackup()
		if err := <-m.leaving(true); err != nil {
			t.Fatal(err)
		}
		m.mustRestore(data, false)
		c.until(2*time.Minute, "the database running again", func() bool { return len(m.containers.Running()) == 1 })
	})
}
