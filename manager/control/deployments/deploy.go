package deployments

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxMessageBytes limits the message of a deployment. A longer one is refused.
const maxMessageBytes = 500

// An order is what a request wants deployed, with what its handler has found about it.
type order struct {
	stack            *controlv1.WantedStack
	rollbackTo       uint64
	faults, warnings []*controlv1.StackFinding
}

// DiffStack returns the plan of a deployment.
func (s *Server) DiffStack(ctx context.Context, msg *controlv1.DiffStackRequest) (*controlv1.DiffStackResponse, error) {
	p, err := s.plan(ctx, msg.GetStack(), 0, true)
	if err != nil {
		return nil, err
	}
	plan := &controlv1.StackPlan{Faults: p.faults, Warnings: p.warnings}
	if len(p.faults) == 0 {
		plan.Deployment = viewOf(p.record, true)
	}
	return &controlv1.DiffStackResponse{Plan: plan}, nil
}

// DeployStack starts a deployment.
func (s *Server) DeployStack(ctx context.Context, msg *controlv1.DeployStackRequest) (*controlv1.DeployStackResponse, error) {
	plan, err := s.start(ctx, msg.GetRequestId(), msg.GetMessage(), func(*modelv1.Deployment) (*order, error) { return &order{stack: msg.GetStack()}, nil })
	return &controlv1.DeployStackResponse{Plan: plan}, err
}

// start plans an order, records it, and stores its networks, secrets and configs. The record comes first, so that it has every change
// and ends the deployment before it. A repeated request continues the deployment of its first attempt, which getOrder then gets.
func (s *Server) start(ctx context.Context, requestID []byte, message string, getOrder func(earlier *modelv1.Deployment) (*order, error)) (*controlv1.StackPlan, error) {
	x, err := deploymentID(ctx, requestID)
	if len(message) > maxMessageBytes || !utf8.ValidString(message) {
		err = rpc.Errorf(errdefs.ErrInvalidArgument, "message of %d bytes: want a text of at most %d", len(message), maxMessageBytes)
	}
	if err != nil {
		return nil, err
	}
	db, plan := s.control.DB(), &controlv1.StackPlan{}
	d := s.engine.records.get(db.Snapshot(), x)
	if d != nil && d.GetState() != running {
		return &controlv1.StackPlan{Deployment: viewOf(d, false)}, nil
	}
	o, err := getOrder(d)
	if err != nil {
		return nil, err
	}
	for isRecorded := d != nil; !isRecorded; {
		p, err := s.plan(ctx, o.stack, o.rollbackTo, false)
		if err != nil {
			return nil, err
		}
		if plan.Faults, plan.Warnings = slices.Concat(o.faults, p.faults), slices.Concat(o.warnings, p.warnings); len(plan.GetFaults()) > 0 {
			return plan, nil
		}
		p.record.Id, p.record.Message, p.record.Deployer = x, message, deployerOf(ctx, s.engine.db.Snapshot())
		err = s.record(ctx, p.record, o.stack)
		if isRecorded = err == nil; !isRecorded && !errors.Is(err, errOutdatedPlan) { // the deadline of the call ends the loop
			return nil, err
		}
	}
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), objectsTime) // only this call has the data
	defer stop()
	if err := s.engine.storeObjects(ctx, x, o.stack.GetFiles()); err != nil && !errors.Is(err, errEnded) {
		return nil, err
	}
	plan.Deployment = viewOf(s.engine.records.get(db.Snapshot(), x), false)
	return plan, nil
}

// deploymentID returns the id of the deployment that a request starts. The caller cannot choose it.
func deploymentID(ctx context.Context, requestID []byte) ([]byte, error) {
	if len(requestID) != id.Size {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "request id of %d bytes: want %d", len(requestID), id.Size)
	}
	caller, _ := rpc.FromContext(ctx)
	sum := sha256.Sum256(slices.Concat(requestID, []byte(caller.Key())))
	return sum[:id.Size], nil
}

// errOutdatedPlan means that the deployment before has created a service during the plan, which the removals lack.
var errOutdatedPlan = errors.New("the stack has changed during the plan")

// record adds a deployment to the history of its stack, and ends the one before it.
func (s *Server) record(ctx context.Context, d *modelv1.Deployment, wanted *controlv1.WantedStack) error {
	d.State = running
	for _, step := range d.GetSteps() {
		step.Status.Changes = storedChanges(step.GetStatus().GetAction(), step.GetStatus().GetChanges())
	}
	if err := setSize(d, wanted.GetFiles()); err != nil {
		return err
	}
	defer s.engine.wake()
	return s.engine.records.change(ctx, s.control.DB(), func(snap *store.Snapshot) (e edit, err error) {
		if s.engine.records.get(snap, d.GetId()) != nil { // another attempt of the request was faster
			return e, nil
		}
		if wanted.GetPrune() && !slices.Equal(leftServices(servicesOf(snap, d.GetStack()), wanted), d.GetLeftServices()) {
			return e, errOutdatedPlan
		}
		d.Number = 1
		for _, other := range s.engine.records.of(snap, d.GetStack()) {
			if d.Number = other.GetNumber() + 1; isOpen(other) {
				e.end(other, replaced, fmt.Sprintf("deployment %d of user %s has replaced it", d.GetNumber(), d.GetDeployer().GetName()))
			}
		}
		e.add = d
		e.remove, err = surplus(snap, s.engine.records.all(snap), d)
		return e, err
	})
}

// CancelDeployment ends the running deployment of a stack.
func (s *Server) CancelDeployment(ctx context.Context, msg *controlv1.CancelDeploymentRequest) (*controlv1.CancelDeploymentResponse, error) {
	caller, _ := rpc.FromContext(ctx)
	resp := &controlv1.CancelDeploymentResponse{}
	defer s.engine.wake()
	return resp, s.engine.records.change(ctx, s.control.DB(), func(snap *store.Snapshot) (e edit, _ error) {
		history := s.engine.records.of(snap, msg.GetStack())
		resp.Cancelled = nil
		for _, d := range history {
			if d.GetState() == running {
				e.end(d, cancelled, "user "+caller.User+" has cancelled it")
				resp.Cancelled = headOf(d)
			}
		}
		if msg.GetRemoveHistory() {
			e.remove = history
			return e, nil
		}
		return e, cmp.Or(checkStackName(snap, msg.GetStack()), checkStackExists(snap, msg.GetStack(), history))
	})
}

// checkStackExists returns an error for a stack without a history and without a service.
func checkStackExists(snap *store.Snapshot, stack string, history []*modelv1.Deployment) error {
	if len(history) > 0 || len(servicesOf(snap, stack)) > 0 {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "nothing found in stack: %s", stack), `"ctl stack ls" lists them`)
}

const (
	// awaitTime is how long AwaitDeployment waits for a change.
	awaitTime = 2 * time.Second
	// maxShownServices limits the statuses in its answer.
	maxShownServices = 20
)

// AwaitDeployment returns the progress of a deployment.
func (s *Server) AwaitDeployment(ctx context.Context, msg *controlv1.AwaitDeploymentRequest) (*controlv1.AwaitDeploymentResponse, error) {
	db, x := s.control.DB(), msg.GetDeployment()
	news := &news{}
	if s.engine.records.get(db.Snapshot(), x).GetState() == running {
		news = s.engine.newsOf(id.Of(x))
		if news.count == msg.GetSeen() && s.engine.records.checkRunning(db.Snapshot(), x) == nil {
			select {
			case <-news.outdated:
			case <-time.After(awaitTime):
			case <-ctx.Done():
				return nil, context.Cause(ctx)
			}
			news = s.engine.newsOf(id.Of(x))
		}
	}
	snap := db.Snapshot()
	d := s.engine.records.get(snap, x)
	switch {
	case d == nil && storesDeployments(snap):
		return nil, rpc.Errorf(errdefs.ErrNotFound, "the deployment has ended, because its stack was removed, has changed its team, or has many newer deployments")
	case d == nil:
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "the deployment has stopped, because its stack was removed or the leader has changed; below feature level 7, a new leader does not continue a deployment"),
			"deploy the stack again")
	}
	resp := &controlv1.AwaitDeploymentResponse{Deployment: viewOf(d, false), Progress: news.count}
	var statusOf func(id.ID) *controlv1.WatchServiceStatusResponse
	for _, step := range d.GetSteps() {
		if step.GetStatus().GetState() == stepStarted && len(resp.GetServices()) < maxShownServices {
			if statusOf == nil {
				statusOf = s.control.Statuses(ctx, snap, news.pulls)
			}
			resp.Services = append(resp.Services, statusOf(id.Of(step.GetStatus().GetObject())))
		}
	}
	return resp, nil
}

// withState returns a copy of a status with another state and message.
func withState(s *modelv1.StepStatus, state modelv1.StepState, message, hint string) *modelv1.StepStatus {
	const most = 4000 // a refusal can quote many settings
	s = proto.CloneOf(s)
	s.State, s.Message, s.Hint = state, rpc.OneLine(message, most), rpc.OneLine(hint, most)
	return s
}
