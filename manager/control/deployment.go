package control

import (
	"cmp"
	"context"
	"log/slog"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/deployments"
	"github.com/skep-project/skep/manager/control/nodes"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// RunDeployments carries out the deployments of stacks until ctx ends. Only the leader calls it.
func (s *Server) RunDeployments(ctx context.Context, log *slog.Logger) error {
	return s.engine.Run(ctx, log)
}

// revokeDeployments cancels the running deployments of a user.
func (s *Server) revokeDeployments(ctx context.Context, user id.ID) error {
	return s.engine.Revoke(ctx, func(by *modelv1.Deployer) bool { return id.Of(by.GetUser()) == user })
}

// deploymentControl implements [deployments.ControlOf].
func (s *Server) deploymentControl(ctx context.Context, teams []string, isChange bool) (deployments.Control, error) {
	if len(teams) == 0 {
		return forDeployments{s}, nil
	}
	scoped, err := s.forTeams(ctx, teams, isChange)
	return forDeployments{scoped}, err
}

// forDeployments implements [deployments.Control].
type forDeployments struct{ *Server }

func (f forDeployments) DB() *store.DB { return f.cfg.DB }

func (forDeployments) SeesValues(ctx context.Context, name string) bool { return seesValues(ctx, name) }

func (f forDeployments) StateAfter(ctx context.Context, snap *store.Snapshot, changes []*controlv1.TrialChange) *store.Snapshot {
	d := dryRun{server: f.Server, snap: snap}
	for _, change := range changes {
		if after, err := d.try(ctx, change, imageAnswer{}); err == nil || teams.BrokenRules(err) != nil {
			d.snap = after
		}
	}
	return d.snap
}

func (forDeployments) SettingsAfter(snap *store.Snapshot, service id.ID, msg *controlv1.UpdateServiceRequest) (spec *modelv1.ServiceSpec, template *modelv1.TaskTemplate, err error) {
	_, _ = snap.Try(func(tx *store.Tx) error { // the steps write nothing that counts
		a := newAdmission(tx, service, comparison)
		a.wanted = wanted{spec: msg.GetSpec(), template: proto.CloneOf(cmp.Or(msg.GetTemplate(), a.running)), networks: networkEdit{remove: msg.GetNetworksRm(), add: msg.GetNetworksAdd()}}
		err = a.admit()
		spec, template = a.spec, a.template
		return nil
	})
	return spec, template, err
}

func (forDeployments) UsersOf(snap *store.Snapshot, named *modelv1.File) (services []*modelv1.Service) {
	ft := fileTypeOf(named.GetKind())
	for _, u := range ft.users(snap, ft.versions(snap, named)) {
		services = append(services, u.service)
	}
	return services
}

func (forDeployments) Statuses(ctx context.Context, snap *store.Snapshot, pulls nodes.Progress) func(id.ID) *controlv1.WatchServiceStatusResponse {
	viewer := newServiceViewer(snap)
	return func(service id.ID) *controlv1.WatchServiceStatusResponse {
		resp := viewer.watchedStatus(ctx, service, pulls)
		resp.Now = now(snap)
		return resp
	}
}
