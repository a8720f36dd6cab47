package control

import (
	"context"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxCanaries is above the replicas of any service. A request with more is refused.
const maxCanaries = 1 << 20

func checkCanaryCount(service string, n uint64) error {
	if n > maxCanaries {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "service %s: %d canaries, want at most %d", service, n, maxCanaries)
	}
	return nil
}

// PromoteService gives the revision of the canaries to all slots, or to more of them.
func (s *Server) PromoteService(ctx context.Context, msg *controlv1.PromoteServiceRequest) (*controlv1.PromoteServiceResponse, error) {
	find := func(snap *store.Snapshot) (id.ID, error) { return idOrError(lookup.Service(snap, msg.GetRef())) }
	answer, err := s.change(ctx, msg, find, func(tx *store.Tx, x id.ID) error {
		if err := checkCanaryPromotion(tx.Service(x), msg); err != nil {
			return err
		}
		a := newAdmission(tx, x, promotion)
		a.chooseTarget = func() error {
			orchestrate.SetCanaries(a.svc, msg.GetCanaries())
			return nil
		}
		return a.admit()
	})
	if err != nil {
		return nil, err
	}
	return &controlv1.PromoteServiceResponse{Id: answer.Object.Bytes(), Version: answer.Index}, nil
}

// checkCanaryPromotion returns an error if msg may not promote the canaries of svc, which can be nil.
func checkCanaryPromotion(svc *modelv1.Service, msg *controlv1.PromoteServiceRequest) error {
	service := svc.GetSpec().GetName()
	refuse := func(why string) error {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "promote service %s: %s", service, why), fmt.Sprintf(`"ctl explain %s" shows the state of its update`, service))
	}
	switch r, to := rollout.Of(svc), msg.GetCanaries(); {
	case svc == nil:
		return lookup.NotFound("service", msg.GetRef())
	case svc.GetRemoving():
		return refuse("it is being removed")
	case r.Canaries == 0:
		return refuse("it has no canary")
	case msg.GetRevision() != svc.GetTarget():
		return refuse(fmt.Sprintf("its canaries have revision %d, not %d", svc.GetTarget(), msg.GetRevision()))
	case r.Paused:
		return refuse("a canary has failed, and the update is paused")
	case !r.AwaitsPromotion:
		return refuse("its canaries have not passed their monitoring yet")
	case to != 0 && to <= r.Canaries:
		return rpc.Errorf(errdefs.ErrInvalidArgument, "promote service %s: want more canaries than the present %d", service, r.Canaries)
	default:
		return checkCanaryCount(service, to)
	}
}

// concernsCanaries reports whether svc has canaries, and they or its other slots use a version of f. Such a file must not be
// rotated: the rotation would wait for the promotion, and a rollback of the canaries would fail it for all services.
func (ft fileType) concernsCanaries(snap *store.Snapshot, svc *modelv1.Service, f *modelv1.File) bool {
	if rollout.Of(svc).Canaries == 0 || svc.GetRemoving() {
		return false
	}
	referencesOf := func(revision uint64) []*modelv1.FileReference {
		return filespec.ReferencesOf(ft.kind, snap.Revision(id.Of(svc.GetId()), revision).GetTemplate())
	}
	used := slices.Concat(referencesOf(svc.GetCurrent()), referencesOf(svc.GetTarget()))
	return slices.ContainsFunc(ft.versions(snap, f), func(x id.ID) bool { return refersTo(used, x) })
}

// refuseDuringCanaries returns an error if canaries prevent the rotation of f.
func (ft fileType) refuseDuringCanaries(snap *store.Snapshot, f *modelv1.File) error {
	for svc := range snap.Services() {
		if name := svc.GetSpec().GetName(); ft.concernsCanaries(snap, svc, f) {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s %s cannot be rotated: service %s, which uses it, has a canary", ft.name, f.GetSpec().GetName(), name),
				fmt.Sprintf("complete the update with: ctl service promote %s; or go back with: ctl service rollback %s", name, name))
		}
	}
	return nil
}
