package control

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// oneOffKept is the time after its end at which the leader removes a one-off job.
	oneOffKept = time.Hour
	// maxOneOffs limits the one-off jobs of a service, because one log entry removes them with it. A further one is refused.
	maxOneOffs = 32
)

// RunService creates a one-off job from the current revision of a service.
func (s *Server) RunService(ctx context.Context, msg *controlv1.RunServiceRequest) (*controlv1.RunServiceResponse, error) {
	var job *oneOff
	prepare := func(snap *store.Snapshot) (_ id.ID, err error) {
		if job, err = newOneOff(snap, msg); err == nil {
			s.askAboutImage(ctx, snap, job)
		}
		return id.New(), err
	}
	var warnings []string
	// The warnings about volumes propose updates, which the job refuses.
	a, _, err := s.ChangeService(ctx, msg, prepare, func(tx *store.Tx, x id.ID) (err error) {
		warnings, err = job.create(tx, x)
		return err
	})
	if err != nil {
		return nil, err
	}
	return &controlv1.RunServiceResponse{Id: a.Object.Bytes(), Name: s.snapshot().Service(a.Object).GetSpec().GetName(), Warnings: warnings}, nil
}

// askAboutImage gets the signatures and platforms that the source does not have for the image of a job.
func (s *Server) askAboutImage(ctx context.Context, snap *store.Snapshot, job *oneOff) {
	job.image = s.askRegistry(ctx, snap.Cluster().GetImageTrust(), queryNewImage(snap, &modelv1.Service{ImageProofs: job.source.GetImageProofs()}, job.template, job.auth))
	current := &modelv1.Service{Id: job.source.GetId(), Target: job.source.GetCurrent()}
	change := &controlv1.UpdateServiceRequest{Ref: job.request.GetRef(), Template: job.template, RegistryAuth: job.auth}
	job.template = s.withoutFormerPlatforms(ctx, snap, current, change).GetTemplate()
}

// create stores the job with the id x.
func (o *oneOff) create(tx *store.Tx, x id.ID) (warnings []string, err error) {
	if err := o.checkState(tx.Snapshot); err != nil {
		return nil, err
	}
	a := newAdmission(tx, x, newSettings)
	a.running = o.original // so the job can keep what the source can, such as a former version of a secret
	a.wanted = wanted{spec: o.spec, template: proto.CloneOf(o.template), auth: o.auth, image: o.image, proofs: slices.Clone(o.source.GetImageProofs())}
	if len(o.template.GetNetworks()) == 0 {
		a.networks.add = []*controlv1.NetworkRef{{Ref: clusterspec.HostNetwork}}
	}
	a.svc.OneOff = &modelv1.OneOff{
		Source: o.source.GetId(), SourceName: o.source.GetSpec().GetName(), Interactive: o.request.GetInteractive(),
		DeadlineAt: now(tx.Snapshot) + cmp.Or(o.request.GetDeadline(), int64(defaultOneOffDeadline)),
	}
	a.svc.DefaultPins = maps.Clone(o.source.GetDefaultPins())
	a.chooseTarget = a.startOneOff
	err = a.admit()
	return append(a.warnings, o.warnings...), err
}

// checkState refuses a job that the state has no place for.
func (o *oneOff) checkState(snap *store.Snapshot) error {
	name := o.source.GetSpec().GetName()
	switch {
	case isRemoved(snap, o.source.GetId()):
		return lookup.NotFound("service", name)
	case snap.TeamOf(o.spec.GetName()) != snap.TeamOf(name):
		return refuseRun(name, "the name of its job, "+o.spec.GetName()+", would have another owner", ownJobHint)
	case len(oneOffsOf(snap, o.source.GetId())) >= maxOneOffs:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s has %d one-off jobs, which is the limit", name, maxOneOffs),
			`remove those that have ended; "ctl service ls --filter mode=replicated-job" lists them`)
	}
	return nil
}

// startOneOff gives the job its only revision and run.
func (a *admission) startOneOff() error {
	r := &modelv1.Revision{Service: a.svc.GetId(), Number: 1, Template: a.template, FeatureLevel: featurelevel.OfTemplate(a.template)}
	a.svc.Spec = a.spec
	orchestrate.Revise(a.svc, r.GetNumber(), now(a.tx.Snapshot))
	orchestrate.StartRun(a.svc, 0, now(a.tx.Snapshot))
	return a.tx.PutRevision(r)
}

// keepOneOff refuses each change of a one-off job, because it could run the command again.
func (a *admission) keepOneOff() error {
	if a.old.GetOneOff() == nil {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s is a one-off job, which can only be removed", a.old.GetSpec().GetName()),
		"start another one with: ctl service run "+a.old.GetOneOff().GetSourceName()+" COMMAND")
}

func isRemoved(snap *store.Snapshot, service []byte) bool {
	svc := snap.Service(id.Of(service))
	return svc == nil || svc.GetRemoving()
}

// oneOffsOf returns the one-off jobs of a service that are not being removed.
func oneOffsOf(snap *store.Snapshot, source []byte) (jobs []id.ID) {
	for svc := range snap.Services() {
		if bytes.Equal(svc.GetOneOff().GetSource(), source) && !svc.GetRemoving() {
			jobs = append(jobs, id.Of(svc.GetId()))
		}
	}
	return jobs
}

// RemoveOneOffJobs removes the one-off jobs that no client has removed in time, and those that were created while their source
// was removed. The leader calls it periodically.
func RemoveOneOffJobs(ctx context.Context, db *store.DB) error {
	var errs []error
	snap := db.Snapshot()
	for svc := range snap.Services() {
		if svc.GetOneOff() == nil || svc.GetRemoving() {
			continue
		}
		end := cmp.Or(servicemode.LastRun(svc).GetEndedAt(), svc.GetOneOff().GetDeadlineAt())
		if now(snap) >= end+int64(oneOffKept) || isRemoved(snap, svc.GetOneOff().GetSource()) {
			_, err := db.Update(ctx, nil, func(tx *store.Tx) error { return removeService(tx, id.Of(svc.GetId())) })
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
