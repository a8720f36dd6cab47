package faketest

import (
	"context"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// awaitPromotion turns the update of svc that has just completed into one whose canaries have passed. All tasks have the
// target revision, so the service must have at most n replicas.
func awaitPromotion(svc *modelv1.Service, n uint64) {
	svc.Current, svc.Canaries = svc.GetPrevious(), n
	svc.Update = &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_UPDATING, StartedAt: Ago(time.Hour), WaitsSince: Ago(time.Minute)}
}

// PromoteService implements the Control service. The update completes at once.
func (s *Swarm) PromoteService(_ context.Context, q *controlv1.PromoteServiceRequest) (*controlv1.PromoteServiceResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall("PromoteService"); err != nil {
		return nil, err
	}
	v, err := s.service(q.GetRef())
	if err != nil {
		return nil, err
	}
	svc := v.GetService()
	if svc.GetCanaries() == 0 || q.GetRevision() != svc.GetTarget() {
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s has no canary of revision %d", svc.GetSpec().GetName(), q.GetRevision())
	}
	if svc.Canaries = q.GetCanaries(); svc.GetCanaries() == 0 {
		svc.Current, svc.Update = svc.GetTarget(), &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_COMPLETED}
	}
	s.notifyWatches()
	svc.Meta.Version = s.index
	return &controlv1.PromoteServiceResponse{Id: svc.GetId(), Version: s.index}, nil
}
