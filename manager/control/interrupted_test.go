package control

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	backups "github.com/skep-project/skep/manager/backup"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/networks"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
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
			return w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Image = image })
		}
	}
	rotateSecret := func(data string) func(*world) error {
		return func(w *world) error {
			_, err := w.RotateSecret(w.Ctx(), &controlv1.RotateSecretRequest{RequestId: newRequestID(), Ref: "key", Data: []byte(data)})
			return err
		}
	}
	removeService := func(w *world) error {
		_, err := w.RemoveService(w.Ctx(), &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: "web"})
		return err
	}
	return []operation{
		{name: "service create", prepare: removeService, run: func(w *world) error { _, err := w.CreateService(w.Ctx(), webWithAll()); return err }},
		{name: "service update", run: update("alpine:2")},
		{name: "service rollback", prepare: update("alpine:2"), run: func(w *world) error { return w.rollBack("web") }},
		{name: "service balance", prepare: func(w *world) error { w.SetAvailability("dev03", modelv1.Availability_AVAILABILITY_ACTIVE); return nil }, run: func(w *world) error {
			_, err := w.BalanceServices(w.Ctx(), &controlv1.BalanceServicesRequest{RequestId: newRequestID()})
			return err
		}},
		{name: "service rm", run: removeService},
		{name: "network rm", prepare: removeService, run: func(w *world) error { return w.removeNetwork("front") }},
		{name: "secret rotate", run: rotateSecret("two")},
		{name: "secret rotate that fails", run: rotateSecret("wrong")},
		{name: "secret rm", prepare: removeService, run: func(w *world) error { _, err := w.removeSecret("key"); return err }},
		{name: "secret rm while its service is removed", run: func(w *world) error {
			if err := removeService(w); err != nil && !errdefs.IsNotFound(err) {
				return err
			}
			_, err := w.removeSecret("key")
			return err
		}},
		{name: "config rotate", run: func(w *world) error {
			_, err := w.RotateConfig(w.Ctx(), &controlv1.RotateConfigRequest{RequestId: newRequestID(), Ref: "conf", Data: []byte("two")})
			return err
		}},
		{name: "config rm", prepare: removeService, run: func(w *world) error {
			_, err := w.RemoveConfig(w.Ctx(), &controlv1.RemoveConfigRequest{RequestId: newRequestID(), Ref: "conf"})
			return err
		}},
		{name: "job", run: func(w *world) error {
			req := web()
			req.Spec = &modelv1.ServiceSpec{Name: "job", Mode: &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 2, MaxConcurrent: 1}}}
			_, err := w.CreateService(w.Ctx(), req)
			return err
		}},
		{name: "volume rm", run: func(w *world) error {
			_, err := w.RemoveVolume(w.Ctx(), &controlv1.RemoveVolumeRequest{RequestId: newRequestID(), Ref: "db"})
			return err
		}},
	}
}

// webWithAll returns a request for the service web with a network, a secret, a config and a port.
func webWithAll() *controlv1.CreateServiceRequest {
	req := publishing("web", "8080:80")
	req.Spec.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 4}}
	req.Networks = []*controlv1.NetworkRef{{Ref: "front"}}
	req.Template.Secrets = []*modelv1.FileReference{{Name: "key"}}
	req.Template.Configs = []*modelv1.FileReference{{Name: "conf"}}
	return req
}

// TestNoInterruptedOperationLeavesAMark loses the leader after each entry of an operation. The next leader completes the operation
// or leaves the state as it was, so that the same request then succeeds.
func TestNoInterruptedOperationLeavesAMark(t *testing.T) {
	t.Parallel()
	for _, op := range operations() {
		t.Run(op.name, func(t *testing.T) {
			t.Parallel()
			entries := int64(0)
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
func interruptAfter(t *testing.T, op operation, entries int64) (interrupted bool) {
	t.Helper()
	w := newWorld(t, 3)
	w.setCallNode(swarmtest.NodeVolumes{1: {{Name: "db", Id: num(90).Bytes()}}, 2: nil, 3: nil}.Call)
	for n := range byte(3) {
		w.Observe(n+1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
	}
	w.PutVolume(90, "db", 1, false)
	w.SetAvailability("dev03", modelv1.Availability_AVAILABILITY_DRAIN)
	w.Network("front")
	w.secret("key", "one")
	if _, err := w.CreateConfig(w.Ctx(), &controlv1.CreateConfigRequest{RequestId: newRequestID(), Spec: &modelv1.FileSpec{Name: "conf"}, Data: []byte("one")}); err != nil {
		t.Fatal(err)
	}
	w.Create(webWithAll())
	w.lead()
	if op.prepare != nil {
		if err := op.prepare(w); err != nil {
			t.Fatal(err)
		}
		w.lead()
	}

	faults := w.backupFaults() // the test's certificates and keys are not real
	var proposed atomic.Int64
	w.Raft.Before = func([]byte) error {
		if proposed.Add(1) > entries {
			return errdefs.ErrUnavailable
		}
		return nil
	}
	if err := op.run(w); err != nil && proposed.Load() <= entries {
		t.Errorf("the request failed without an interruption: %v", err)
	}
	for round := 0; round < leadRounds && proposed.Load() <= entries; round++ {
		_ = w.leadOnce() // fails at the interruption
		w.Pass(leadPause)
	}
	interrupted, w.Raft.Before = proposed.Load() > entries, nil
	if got := w.backupFaults(); !slices.Equal(got, faults) {
		t.Errorf("faults of a backup after %d entries: %q, want only %q", entries, got, faults)
	}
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

// backupFaults returns the reasons for which a restore would refuse a backup of the state.
func (w *world) backupFaults() []string {
	return (&backups.Image{Store: w.Store}).Check(time.Now())
}

// leadOnce runs the leader's loops until they wait. Jobs complete, and tasks with a secret that contains "wrong" fail.
func (w *world) leadOnce() error {
	w.Helper()
	w.Settle(func(t *store.Task) *modelv1.TaskStatus {
		snap := w.snapshot()
		isWrong := func(r *modelv1.FileReference) bool { return string(snap.File(id.Of(r.GetFile())).GetData()) == "wrong" }
		switch {
		case t.Run != 0:
			return &modelv1.TaskStatus{State: taskstate.Complete}
		case slices.ContainsFunc(snap.Revision(t.Service, t.Revision).GetTemplate().GetSecrets(), isWrong):
			return &modelv1.TaskStatus{State: taskstate.Failed, Error: "wrong key"}
		}
		return &modelv1.TaskStatus{State: taskstate.Running}
	})
	log := slog.New(slog.DiscardHandler)
	ctx, db := w.Context(), w.DB
	return errors.Join(RotateSecrets(ctx, db, log), RotateConfigs(ctx, db, log), GrowNetworks(ctx, db), networks.Step(ctx, db), w.KeepVolumes(ctx))
}

// leadRounds rounds with leadPause between them are enough for each operation.
const (
	leadRounds = 12
	leadPause  = 2 * time.Minute
)

// lead runs the leader's loops until each operation has ended.
func (w *world) lead() {
	w.Helper()
	for range leadRounds {
		if err := w.leadOnce(); err != nil {
			w.Error(err)
		}
		w.Pass(leadPause)
	}
}

// marksOf returns the steps of operations that have not ended.
func marksOf(snap *store.Snapshot) (marks []string) {
	add := func(found bool, kind, name, mark string) {
		if found {
			marks = append(marks, fmt.Sprintf("%s %s: %s", kind, name, mark))
		}
	}
	for svc := range snap.Services() {
		name := svc.GetSpec().GetName()
		add(svc.GetRemoving(), "service", name, "removing")
		add(len(svc.GetMoves()) > 0, "service", name, "moves")
		add(svc.GetCurrent() != svc.GetTarget(), "service", name, "target")
		add(svc.GetUpdate() != nil && svc.GetUpdate().GetCompletedAt() == 0, "service", name, "update")
		add(slices.ContainsFunc(svc.GetJob().GetRuns(), func(r *modelv1.JobRun) bool { return r.GetEndedAt() == 0 }), "service", name, "run")
	}
	for n := range snap.Networks() {
		add(n.GetRemoving(), "network", n.GetSpec().GetName(), "removing")
	}
	for _, ft := range []fileType{secrets, configs} {
		for f := range snap.Files(ft.kind) {
			add(f.GetRemoving() && !isInRevision(snap, f), ft.name, f.GetSpec().GetName(), "removing")
			add(filespec.IsRotating(f), ft.name, f.GetSpec().GetName(), "rotation")
			add(len(f.GetReplaces()) > 0, ft.name, f.GetSpec().GetName(), "replaces")
		}
	}
	for c := range snap.ClaimsOn(store.ClaimRotation, "") {
		add(true, "claim", c.GetKey(), "rotation")
	}
	for v := range snap.Volumes() {
		add(v.GetRemoving(), "volume", v.GetName(), "removing")
		add(store.IsMoving(v, snap.Now()), "volume", v.GetName(), "move")
	}
	return marks
}

// isInRevision reports whether a service can need f, for example for a rollback.
func isInRevision(snap *store.Snapshot, f *modelv1.File) bool {
	return slices.ContainsFunc(slices.Collect(snap.AllRevisions()), func(r *modelv1.Revision) bool {
		return refersTo(slices.Concat(r.GetTemplate().GetSecrets(), r.GetTemplate().GetConfigs()), id.Of(f.GetId()))
	})
}
