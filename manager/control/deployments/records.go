package deployments

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// records reads and writes deployments. From feature level 7, they are in the state. Below it, the leader keeps new ones in its
// memory, and forgets them when it stops leading.
type records struct {
	mu sync.Mutex // guards the writes of memory
	// memory is nil unless this manager leads. Its list never changes.
	memory atomic.Pointer[[]*modelv1.Deployment]
}

// lead begins the time in which the memory can have records. The result ends it.
func (r *records) lead() (stop func()) {
	set := func(list *[]*modelv1.Deployment) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.memory.Store(list)
	}
	set(new([]*modelv1.Deployment))
	return func() { set(nil) }
}

// inMemory returns the records in memory that the snapshot's scope has, and that match.
func (r *records) inMemory(snap *store.Snapshot, matches func(*modelv1.Deployment) bool) (found []*modelv1.Deployment) {
	for _, d := range *cmp.Or(r.memory.Load(), new([]*modelv1.Deployment)) {
		if matches(d) && snap.InScope(d.GetStack()) {
			found = append(found, d)
		}
	}
	return found
}

func byStackAndNumber(all []*modelv1.Deployment) []*modelv1.Deployment {
	slices.SortFunc(all, func(a, b *modelv1.Deployment) int {
		return cmp.Or(cmp.Compare(a.GetStack(), b.GetStack()), cmp.Compare(a.GetNumber(), b.GetNumber()))
	})
	return all
}

// all returns the deployments by stack and number.
func (r *records) all(snap *store.Snapshot) []*modelv1.Deployment {
	return byStackAndNumber(slices.AppendSeq(r.inMemory(snap, func(*modelv1.Deployment) bool { return true }), snap.Deployments()))
}

// of returns the records of a stack, the oldest first.
func (r *records) of(snap *store.Snapshot, stack string) []*modelv1.Deployment {
	return byStackAndNumber(slices.AppendSeq(r.inMemory(snap, func(d *modelv1.Deployment) bool { return d.GetStack() == stack }), snap.DeploymentsOf(stack)))
}

// history is of without the records of a former owner of the stack.
func (r *records) history(snap *store.Snapshot, stack string) []*modelv1.Deployment {
	return slices.DeleteFunc(r.of(snap, stack), func(d *modelv1.Deployment) bool { return hasOtherOwner(snap, d) })
}

// hasOtherOwner reports whether the stack has changed its team since d. The record has the variables and configs of the former one.
func hasOtherOwner(snap *store.Snapshot, d *modelv1.Deployment) bool {
	return !bytes.Equal(snap.TeamOf(d.GetStack()).GetId(), d.GetTeam())
}

// open returns the deployments that are running or await a promotion.
func (r *records) open(snap *store.Snapshot) []*modelv1.Deployment {
	return slices.AppendSeq(r.inMemory(snap, isOpen), snap.OpenDeployments())
}

func isOpen(d *modelv1.Deployment) bool { return d.GetState() == running || d.GetState() == promotion }

// get returns the deployment with an id, or nil.
func (r *records) get(snap *store.Snapshot, x []byte) *modelv1.Deployment {
	for _, d := range r.inMemory(snap, func(d *modelv1.Deployment) bool { return bytes.Equal(d.GetId(), x) }) {
		return d
	}
	return snap.Deployment(id.Of(x))
}

// An edit is a change of records. Its parts take effect in this order.
type edit struct {
	progress []*modelv1.DeploymentProgress
	remove   []*modelv1.Deployment
	add      *modelv1.Deployment
}

// end adds the end of a deployment.
func (e *edit) end(d *modelv1.Deployment, state modelv1.DeploymentState, reason string) {
	e.progress = append(e.progress, &modelv1.DeploymentProgress{Deployment: d.GetId(), State: state, Reason: reason})
}

// errEnded is the error of a change for a deployment that is not running any more.
var errEnded = errors.New("the deployment has ended")

// change makes the edit that decide returns for the present state. decide can run several times.
func (r *records) change(ctx context.Context, db *store.DB, decide func(*store.Snapshot) (edit, error)) error {
	if snap := db.Snapshot(); snap.FeatureLevel() < featurelevel.Floor {
		return rpc.RefuseBelowFloor(snap.FeatureLevel())
	} else if !storesDeployments(snap) {
		return r.changeMemory(snap, func() (edit, error) { return decide(snap) })
	}
	var e edit
	_, err := db.Update(ctx, nil, func(tx *store.Tx) (err error) {
		if e, err = decide(tx.Base()); err != nil {
			return err
		}
		return r.write(tx, e)
	})
	if e.add = nil; err != nil || r.memory.Load() == nil {
		return err
	}
	return r.changeMemory(db.Snapshot(), func() (edit, error) { return e, nil }) // for those that began before the level rose
}

// write adds the part of an edit that concerns the state to a transaction.
func (r *records) write(tx *store.Tx, e edit) error {
	for _, p := range e.progress {
		d := tx.Deployment(id.Of(p.GetDeployment()))
		if d == nil {
			continue
		}
		if err := tx.AdvanceDeployment(p); err != nil {
			return err
		}
		for _, step := range p.GetSteps() {
			if err := keepConfig(tx, d, d.GetSteps()[step.GetStep()], step.GetStatus()); err != nil {
				return err
			}
		}
	}
	if e.add != nil { // before the removals, which can delete a config
		if err := tx.PutDeployment(e.add); err != nil {
			return err
		}
		for _, step := range e.add.GetSteps() {
			if err := keepConfig(tx, e.add, step, step.GetStatus()); err != nil {
				return err
			}
		}
	}
	for _, d := range e.remove {
		if err := tx.Delete(store.KindDeployment, d.GetId()); err != nil {
			return err
		}
	}
	return nil
}

// keepConfig keeps the version of a config in a step that is done, for a rollback.
func keepConfig(tx *store.Tx, d *modelv1.Deployment, step *modelv1.DeploymentStep, status *modelv1.StepStatus) error {
	config := tx.File(id.Of(status.GetObject()))
	if step.GetFile().GetKind() != configKind || status.GetState() != stepDone || config == nil {
		return nil
	}
	kind, key := store.InUse(store.KindConfig), store.InUseKey(id.Of(config.GetId()), id.Of(d.GetId()))
	if _, held := tx.Holder(kind, key); held {
		return nil
	}
	tx.Expect(store.KindConfig, config.GetId(), config.GetMeta().GetVersion())
	return tx.Claim(kind, key, id.Of(d.GetId()))
}

// changeMemory makes the part of an edit that concerns the memory.
func (r *records) changeMemory(snap *store.Snapshot, decide func() (edit, error)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.memory.Load() == nil {
		return rpc.Errorf(errdefs.ErrUnavailable, "this manager does not carry out deployments at the moment")
	}
	e, err := decide()
	if err != nil {
		return err
	}
	list, now := slices.Clone(*r.memory.Load()), snap.Now().UnixNano()
	find := func(x []byte) int {
		return slices.IndexFunc(list, func(d *modelv1.Deployment) bool { return bytes.Equal(d.GetId(), x) })
	}
	for _, p := range e.progress {
		if i := find(p.GetDeployment()); i >= 0 {
			if list[i], err = store.Advanced(list[i], p, now); err != nil {
				return errEnded
			}
		}
	}
	for _, d := range e.remove {
		if i := find(d.GetId()); i >= 0 {
			list = slices.Delete(list, i, i+1)
		}
	}
	if e.add != nil {
		e.add.Meta = &modelv1.Meta{CreatedAt: now}
		list = append(list, e.add)
	}
	r.memory.Store(&list)
	return nil
}

// advance stores the progress of a deployment, or returns errEnded.
func (r *records) advance(ctx context.Context, db *store.DB, p *modelv1.DeploymentProgress) error {
	return r.change(ctx, db, func(snap *store.Snapshot) (edit, error) {
		return edit{progress: []*modelv1.DeploymentProgress{p}}, r.checkRunning(snap, p.GetDeployment())
	})
}

func (r *records) checkRunning(snap *store.Snapshot, deployment []byte) error {
	if r.get(snap, deployment).GetState() != running {
		return errEnded
	}
	return nil
}
