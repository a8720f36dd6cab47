package control

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/manager/networks"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An operation is a request after which the leader continues the work.
type operation struct {
	name    string
	prepare func(*world) error // optional
	run     func(*world) error
}

func operations() []operation {
	update := func(image string) func(*world) error {
		return func(w *world) error {
			return w.update("web", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Image = image })
		}
	}
	rotateSecret := func(w *world) error {
		_, err := w.RotateSecret(w.ctx(), &controlv1.RotateSecretRequest{RequestId: newRequestID(), Ref: "key", Data: []byte("two")})
		return err
	}
	removeService := func(w *world) error {
		_, err := w.RemoveService(w.ctx(), &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: "web"})
		return err
	}
	return []operation{
		{name: "service create", prepare: removeService, run: func(w *world) error { _, err := w.CreateService(w.ctx(), webWithAll()); return err }},
		{name: "service update", run: update("alpine:2")},
		{name: "service rollback", prepare: update("alpine:2"), run: func(w *world) error { return w.rollBack("web") }},
		{name: "service balance", prepare: func(w *world) error { w.setAvailability("dev03", modelv1.Availability_AVAILABILITY_ACTIVE); return nil }, run: func(w *world) error {
			_, err := w.BalanceServices(w.ctx(), &controlv1.BalanceServicesRequest{RequestId: newRequestID()})
			return err
		}},
		{name: "service rm", run: removeService},
		{name: "network rm", prepare: removeService, run: func(w *world) error { return w.removeNetwork("front") }},
		{name: "secret rotate", run: rotateSecret},
		{name: "secret rm", prepare: removeService, run: func(w *world) error { _, err := w.removeSecret("key"); return err }},
		{name: "volume rm", run: func(w *world) error {
			_, err := w.RemoveVolume(w.ctx(), &controlv1.RemoveVolumeRequest{RequestId: newRequestID(), Ref: "db"})
			return err
		}},
	}
}

// webWithAll returns a request for the service web with a network, a secret and a port.
func webWithAll() *controlv1.CreateServiceRequest {
	req := publishing("web", "8080:80")
	req.Spec.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 4}}
	req.Networks = []*controlv1.NetworkRef{{Ref: "front"}}
	req.Template.Secrets = []*modelv1.FileReference{{Name: "key"}}
	return req
}

// TestNoInterruptedOperationLeavesAMark loses the leader after each entry of an operation. The next leader completes the operation
// or leaves the state as it was, so that the same request then succeeds.
func TestNoInterruptedOperationLeavesAMark(t *testing.T) {
	t.Parallel()
	for _, op := range operations() {
		t.Run(op.name, func(t *testing.T) {
			t.Parallel()
			entries := 0
			for interrupted := true; interrupted; entries++ {
				synctest.Test(t, func(t *testing.T) { interrupted = interruptAfter(t, op, entries) })
			}
			if entries < 2 {
				t.Error("the operation wrote no entry")
			}
		})
	}
}

// interruptAfter reports whether the operation writes more than the given number of entries.
func interruptAfter(t *testing.T, op operation, entries int) (interrupted bool) {
	t.Helper()
	w := volumeWorld(t, nodeVolumesFake{1: {{Name: "db", Id: num(90).Bytes()}}, 2: nil, 3: nil})
	for n := range byte(3) {
		w.observe(n+1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
	}
	w.do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: num(90).Bytes(), Name: "db", Node: num(1).Bytes(), Used: true}}})
	w.setAvailability("dev03", modelv1.Availability_AVAILABILITY_DRAIN)
	w.network("front")
	w.secret("key", "one")
	w.create(webWithAll())
	w.lead()
	if op.prepare != nil {
		if err := op.prepare(w); err != nil {
			t.Fatal(err)
		}
		w.lead()
	}

	w.log.Before = func([]byte) error {
		if entries == 0 {
			interrupted = true
			return errdefs.ErrUnavailable
		}
		entries--
		return nil
	}
	if err := op.run(w); err != nil && !interrupted {
		t.Errorf("the request failed without an interruption: %v", err)
	}
	_ = w.leadOnce()
	w.log.Before = nil
	w.lead()
	if marks := marksOf(w.snapshot()); len(marks) > 0 {
		t.Errorf("left after the interruption: %q", marks)
	}
	if err := op.run(w); err != nil && !errdefs.IsNotFound(err) && !errdefs.IsAlreadyExists(err) {
		t.Errorf("the same request after the interruption: %v", err)
	}
	w.lead()
	if marks := marksOf(w.snapshot()); len(marks) > 0 {
		t.Errorf("left after the second request: %q", marks)
	}
	return interrupted
}

// leadOnce runs the leader's loops until they wait.
func (w *world) leadOnce() error {
	w.Helper()
	w.settle(nil)
	log := slog.New(slog.DiscardHandler)
	return errors.Join(RotateSecrets(w.Context(), w.cfg.DB, log), GrowNetworks(w.Context(), w.cfg.DB), networks.Step(w.Context(), w.cfg.DB), w.FinishVolumeRemovals(w.Context()))
}

// lead runs the leader's loops for an hour.
func (w *world) lead() {
	w.Helper()
	for range 30 {
		if err := w.leadOnce(); err != nil {
			w.Error(err)
		}
		w.log.Advance(2 * time.Minute)
	}
}

// marksOf returns the steps of operations that have not ended.
func marksOf(snap *store.Snapshot) (marks []string) {
	add := func(found bool, kind, name, mark string) {
		if found {
			marks = append(marks, fmt.Sprintf("%s %s: %s", kind, name, mark))
		}
	}
	for v := range snap.Services() {
		name := v.GetSpec().GetName()
		add(v.GetRemoving(), "service", name, "removing")
		add(len(v.GetMoves()) > 0, "service", name, "moves")
		add(v.GetCurrent() != v.GetTarget(), "service", name, "target")
		add(v.GetUpdate() != nil && v.GetUpdate().GetCompletedAt() == 0, "service", name, "update")
	}
	for n := range snap.Networks() {
		add(n.GetRemoving(), "network", n.GetSpec().GetName(), "removing")
	}
	for f := range snap.Files(modelv1.FileKind_FILE_KIND_SECRET) {
		used := slices.ContainsFunc(slices.Collect(snap.AllRevisions()), func(r *modelv1.Revision) bool { return refersTo(r.GetTemplate().GetSecrets(), idOf(f.GetId())) })
		add(f.GetRemoving() && !used, "secret", f.GetSpec().GetName(), "removing")
		add(f.GetRotation() != nil, "secret", f.GetSpec().GetName(), "rotation")
		add(len(f.GetReplaces()) > 0, "secret", f.GetSpec().GetName(), "replaces")
	}
	for v := range snap.Volumes() {
		add(v.GetRemoving(), "volume", v.GetName(), "removing")
		add(store.IsMoving(v, snap.Now()), "volume", v.GetName(), "move")
	}
	return marks
}
