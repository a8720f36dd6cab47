package virtualtime

import (
	"bytes"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// createSecret creates the secret key.
func (h *host) createSecret(data string) *controlv1.CreateSecretResponse {
	h.c.t.Helper()
	ctx, stop := h.c.within(5 * time.Second)
	defer stop()
	resp, err := h.control().CreateSecret(ctx, &controlv1.CreateSecretRequest{RequestId: requestID(), Spec: &modelv1.FileSpec{Name: "key"}, Data: []byte(data)})
	if err != nil {
		h.c.t.Fatalf("create the secret: %v", err)
	}
	return resp
}

// rotateSecret replaces the data of the secret key.
func (h *host) rotateSecret(data string) {
	h.c.t.Helper()
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	if _, err := h.control().RotateSecret(ctx, &controlv1.RotateSecretRequest{RequestId: requestID(), Ref: "key", Data: []byte(data)}); err != nil {
		h.c.t.Fatalf("rotate the secret: %v", err)
	}
}

// secret returns the secret key, from a manager's replica.
func (h *host) secret() *modelv1.File {
	h.c.t.Helper()
	ctx, stop := h.c.within(5 * time.Second)
	defer stop()
	resp, err := h.control().GetSecret(rpc.Stale(ctx), &controlv1.GetSecretRequest{Ref: "key"})
	if err != nil {
		h.c.t.Fatalf("get the secret on %s: %v", h.name, err)
	}
	return resp.GetSecret()
}

// runKeyed creates a service with the secret key and waits until its tasks run.
func (h *host) runKeyed(name string, n uint64) {
	h.c.t.Helper()
	ctx, stop := h.c.within(5 * time.Second)
	defer stop()
	tpl := template(name + ":1")
	tpl.Secrets = []*modelv1.FileReference{{Name: "key"}}
	if _, err := h.control().CreateService(ctx, &controlv1.CreateServiceRequest{RequestId: requestID(), Spec: replicated(name, n), Template: tpl}); err != nil {
		h.c.t.Fatalf("create %s: %v", name, err)
	}
	h.c.until(5*time.Second, "tasks of "+name+" running", func() bool { return len(h.tasks(name, isRunning)) == int(n) })
}

// countWith returns how many running tasks of a service have the data in their secret.
func (h *host) countWith(service, data string) (n int) {
	h.c.t.Helper()
	for _, v := range h.tasks(service, isRunning) {
		for _, at := range h.c.hosts {
			if on(at)(v) && at.containers.Files(mustID(h.c.t, v.GetTask().GetId()))["/run/secrets/key"] == data {
				n++
			}
		}
	}
	return n
}

// TestARotationContinuesUnderTheNextLeader kills the leader while the service has tasks of both versions.
// Then the update of another service fails.
func TestARotationContinuesUnderTheNextLeader(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		ws := c.workers(2, ms[0])
		created := ms[0].createSecret("one")
		ms[1].runKeyed("web", 4)
		ms[1].rotateSecret("two")
		c.until(time.Minute, "one task with the next version", func() bool { return ms[1].countWith("web", "two") > 0 })
		ms[0].kill()
		if f := ms[1].secret(); !bytes.Equal(f.GetId(), created.GetId()) {
			t.Errorf("the name belongs to version %d during the update, want the first one", f.GetNumber())
		}
		c.until(2*time.Minute, "the name at the next version", func() bool { return ms[1].secret().GetNumber() == 2 })
		if n := ms[1].countWith("web", "two"); n != 4 {
			t.Errorf("%d tasks have the next version when it gets the name, want 4", n)
		}
		if n := len(ms[1].tasks("web", every)); n != 8 {
			t.Errorf("the rotation left %d tasks, want 4 and their predecessors", n)
		}

		second := ms[1].secret().GetId()
		for _, w := range ws {
			w.containers.SetScript(func(s exec.Spec) exectest.Script { // the containers of picky fail with any other version
				return exectest.Script{Ends: s.ServiceName == "picky" && !bytes.Equal(s.Template.GetSecrets()[0].GetFile(), second), Exit: exec.Exit{Code: 7}}
			})
		}
		ms[1].runKeyed("picky", 2)
		ms[1].rotateSecret("three")
		c.until(5*time.Minute, "the end of the failed rotation", func() bool {
			return ms[1].secret().GetRotation().GetState() == modelv1.FileRotationState_FILE_ROTATION_STATE_FAILED
		})
		f := ms[1].secret()
		if f.GetNumber() != 2 || !strings.HasPrefix(f.GetRotation().GetMessage(), "service picky: update paused: task ") {
			t.Errorf("secret %v after the failed rotation, want version 2 with the reason", f)
		}
		for name, n := range map[string]int{"web": 4, "picky": 2} {
			if got := ms[1].countWith(name, "two"); got != n {
				t.Errorf("%d tasks of %s have the former version, want %d", got, name, n)
			}
		}
	})
}

// TestABackupAfterRotationsCanBeRestored: a host that is off has a task of the first revision, whose secret was deleted since.
func TestABackupAfterRotationsCanBeRestored(t *testing.T) {
	inQuickBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(3, m)
		m.createSecret("one")
		m.runKeyed("web", 3)
		ws[0].kill()
		time.Sleep(time.Minute)
		for _, data := range []string{"two", "three"} {
			m.rotateSecret(data)
			c.until(5*time.Minute, "the end of the rotation", func() bool { return m.secret().GetRotation() == nil && m.countWith("web", data) == 3 })
		}
		for _, change := range []func(*controlv1.UpdateServiceRequest){
			func(q *controlv1.UpdateServiceRequest) { q.Spec.GetReplicated().Replicas = 4 },
			func(q *controlv1.UpdateServiceRequest) { q.Template.Container.Image = "web:2" },
		} {
			if err := m.edit("web", change); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Minute)
		}
		m.checkBackup("a scale and an update")
	})
}

// TestAFailedMoveLeavesTheServiceAsItWas: the leader moves a task to a new worker, and its first container there fails. The operator
// has started no update, so none may wait for him.
func TestAFailedMoveLeavesTheServiceAsItWas(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, &modelv1.ClusterSpec{AutoBalance: true})[0]
		c.workers(1, m)
		m.createSecret("one")
		m.runKeyed("web", 6)
		next := c.host("w2")
		var first atomic.Pointer[id.ID]
		next.containers.SetScript(func(s exec.Spec) exectest.Script {
			first.CompareAndSwap(nil, &s.Task)
			return exectest.Script{Ends: s.Task == *first.Load(), Exit: exec.Exit{Code: 1}}
		})
		next.join(m, asWorker)
		time.Sleep(30 * time.Minute)
		if n := len(m.tasks("web", isRunning)); first.Load() == nil || n != 6 {
			t.Errorf("%d tasks run, and one has failed on the new worker: %v; want 6 and true", n, first.Load() != nil)
		}
		m.rotateSecret("two")
		c.until(5*time.Minute, "the end of the rotation", func() bool { return m.countWith("web", "two") == 6 })
	})
}
