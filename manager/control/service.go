package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicestatus"
	"github.com/skep-project/skep/manager/control/clustervolumes"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ListServices returns the services that match the filter, by id.
func (s *Server) ListServices(ctx context.Context, msg *controlv1.ListServicesRequest) (*controlv1.ListServicesResponse, error) {
	f := msg.GetFilter()
	if err := lookup.CheckFilter("services", f, "ids", "names", "labels", "modes", "networks"); err != nil {
		return nil, err
	}
	snap, resp := s.snapshot(), &controlv1.ListServicesResponse{}
	networks, err := networkIDs(snap, f)
	if err != nil {
		return nil, err
	}
	viewer := newServiceViewer(snap)
	resp.Services, resp.NextPage = listPage(msg.GetPage(), snap.Services(), func(svc *modelv1.Service) (*controlv1.ServiceView, bool) {
		if !servicePasses(svc, f) || !usesOneOf(snap, id.Of(svc.GetId()), networks) {
			return nil, false
		}
		return visibleService(ctx, viewer.view(svc)), true
	})
	return resp, nil
}

func servicePasses(svc *modelv1.Service, f *controlv1.Filter) bool {
	return lookup.IDPasses(id.Of(svc.GetId()), f.GetIds()) && lookup.NamePasses(f.GetNames(), svc.GetSpec().GetName()) &&
		lookup.LabelsPass(svc.GetSpec().GetLabels(), f.GetLabels()) && modePasses(svc.GetSpec(), f.GetModes())
}

// GetService returns one service.
func (s *Server) GetService(ctx context.Context, msg *controlv1.GetServiceRequest) (*controlv1.GetServiceResponse, error) {
	snap := s.snapshot()
	svc, err := lookup.Service(snap, msg.GetRef())
	if err != nil {
		return nil, err
	}
	return &controlv1.GetServiceResponse{Service: visibleService(ctx, newServiceViewer(snap).viewWithSlots(svc, servicestatus.MaxSlots))}, nil
}

// CreateService creates a service and its first revision.
func (s *Server) CreateService(ctx context.Context, msg *controlv1.CreateServiceRequest) (*controlv1.CreateServiceResponse, error) {
	var warnings []string
	var image imageAnswer
	var before *store.Snapshot
	create := func(tx *store.Tx, x id.ID) (err error) {
		warnings, err = createService(tx, x, msg, image)
		return err
	}
	newID := func(snap *store.Snapshot) (id.ID, error) {
		before = snap
		image = s.askRegistry(ctx, snap.Cluster().GetImageTrust(), queryNewImage(snap, nil, msg.GetTemplate(), msg.GetRegistryAuth()))
		x := id.New()
		if err := cmp.Or(s.CheckOptions(ctx, snap, &modelv1.Service{Spec: msg.GetSpec()}, msg.GetTemplate()), s.prepareIdentity(ctx, msg.GetTemplate())); err != nil {
			return x, err
		}
		return x, s.refuseListenersOf(ctx, snap, x, portspec.All(msg.GetSpec(), msg.GetTemplate()), create)
	}
	a, aboutData, err := s.ChangeService(ctx, msg, newID, create)
	if err != nil {
		return nil, err
	}
	return &controlv1.CreateServiceResponse{Id: a.Object.Bytes(), Warnings: slices.Concat(warnings, aboutData, s.closedPortWarnings(ctx, before, a.Object))}, nil
}

func createService(tx *store.Tx, x id.ID, msg *controlv1.CreateServiceRequest, image imageAnswer) (warnings []string, err error) {
	a := newAdmission(tx, x, newSettings)
	a.chooseTarget, a.wanted = a.applySettings, wanted{
		spec: msg.GetSpec(), networks: networkEdit{add: msg.GetNetworks()}, auth: msg.GetRegistryAuth(), spelling: msg.GetDockerSpelling(), image: image, stack: msg.GetStack(),
		template: cmp.Or(proto.CloneOf(msg.GetTemplate()), &modelv1.TaskTemplate{}), // so that one error reports all missing fields
	}
	err = a.admit()
	return a.warnings, err
}

// UpdateService replaces the spec of a service and, if it differs, the template. It can
// also roll back to the previous release.
func (s *Server) UpdateService(ctx context.Context, msg *controlv1.UpdateServiceRequest) (*controlv1.UpdateServiceResponse, error) {
	checked, image := msg, imageAnswer{}
	var changed, warnings []string
	var before *store.Snapshot
	update := func(tx *store.Tx, x id.ID) (err error) {
		changed, warnings, err = applyUpdate(tx, x, checked, image)
		return err
	}
	find := func(snap *store.Snapshot) (id.ID, error) {
		svc, err := lookup.Service(snap, msg.GetRef())
		if err == nil {
			err = cmp.Or(s.CheckOptions(ctx, snap, svc, templateToCheck(snap, svc, msg)), s.prepareIdentity(ctx, msg.GetTemplate()))
			image = s.askRegistry(ctx, snap.Cluster().GetImageTrust(), queryUpdate(snap, svc, msg))
			checked = s.withoutFormerPlatforms(ctx, snap, svc, msg)
		}
		if before = snap; err == nil && !msg.GetRollback() {
			err = s.refuseListenersOf(ctx, snap, id.Of(svc.GetId()), portspec.All(msg.GetSpec(), msg.GetTemplate()), update)
		}
		return id.Of(svc.GetId()), err
	}
	a, aboutData, err := s.ChangeService(ctx, msg, find, update)
	if err != nil {
		return nil, err
	}
	if a.Repeated {
		return &controlv1.UpdateServiceResponse{Id: a.Object.Bytes(), Version: a.Index}, nil
	}
	resp := &controlv1.UpdateServiceResponse{Id: a.Object.Bytes(), Version: s.snapshot().Service(a.Object).GetMeta().GetVersion(), DefaultsChanged: changed}
	resp.Warnings = slices.Concat(warnings, aboutData, s.closedPortWarnings(ctx, before, a.Object))
	return resp, nil
}

// applyUpdate applies msg to a service. changed describes the defaults that it gets.
func applyUpdate(tx *store.Tx, x id.ID, msg *controlv1.UpdateServiceRequest, image imageAnswer) (changed, warnings []string, err error) {
	if err := checkEditable(tx.Service(x), msg); err != nil {
		return nil, nil, err
	}
	a := newAdmission(tx, x, newSettings)
	a.chooseTarget, a.wanted = a.applySettings, wanted{
		spec: msg.GetSpec(), networks: networkEdit{remove: msg.GetNetworksRm(), add: msg.GetNetworksAdd()}, latestDefaults: msg.GetLatestDefaults(),
		auth: msg.GetRegistryAuth(), spelling: msg.GetDockerSpelling(), image: image, canaries: msg.GetCanaries(), stack: msg.GetStack(),
	}
	switch {
	case msg.GetRollback():
		a.origin, a.chooseTarget = rollback, a.rollBack
	case msg.GetTemplate() != nil || a.latestDefaults || !a.networks.isEmpty():
		a.template = proto.CloneOf(cmp.Or(msg.GetTemplate(), a.running))
	}
	if err := a.admit(); err != nil {
		return nil, nil, err
	}
	return changesSince(a.running.GetDefaults(), defaultsOf(tx, a.svc)), a.warnings, nil
}

// checkEditable returns an error if msg may not change svc, which can be nil.
func checkEditable(svc *modelv1.Service, msg *controlv1.UpdateServiceRequest) error {
	have := svc.GetMeta().GetVersion()
	switch {
	case svc == nil:
		return lookup.NotFound("service", msg.GetRef())
	case svc.GetRemoving():
		return rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s is being removed", msg.GetRef())
	case msg.GetVersion() == 0 && !msg.GetRollback():
		return rpc.Errorf(errdefs.ErrInvalidArgument, "service %s: the version that the change is based on is missing", msg.GetRef())
	case msg.GetVersion() != 0 && !hasSettingsOf(svc, msg.GetVersion()):
		return request.OutOfSequence("service "+msg.GetRef(), have, msg.GetVersion())
	}
	return nil
}

// hasSettingsOf reports whether a service has the settings that it had at a version. The runs of a job change its version,
// and no client can avoid them.
func hasSettingsOf(svc *modelv1.Service, version uint64) bool {
	have := svc.GetMeta().GetVersion()
	return version == have || svc.GetEditedAfter() != 0 && svc.GetEditedAfter() < version && version < have
}

// RemoveService marks a service and its one-off jobs for removal. The reconcile loop stops its tasks and then
// deletes it. The name and the ports are free at once, so a new service does not wait for the
// old tasks. Only the name of an exclusive service is free when its containers have ended.
func (s *Server) RemoveService(ctx context.Context, msg *controlv1.RemoveServiceRequest) (*controlv1.RemoveServiceResponse, error) {
	find := func(snap *store.Snapshot) (id.ID, error) { return idOrError(lookup.Service(snap, msg.GetRef())) }
	a, err := s.change(ctx, msg, find, func(tx *store.Tx, x id.ID) error {
		if err := checkTasksCanStop(tx.Snapshot, x); err != nil {
			return err
		}
		return removeService(tx, x)
	})
	return &controlv1.RemoveServiceResponse{Id: a.Object.Bytes()}, err
}

func removeService(tx *store.Tx, x id.ID) error {
	svc := tx.Service(x)
	if svc == nil || svc.GetRemoving() {
		return nil // already removed
	}
	if err := clustervolumes.CheckServiceRemoval(tx.Snapshot, svc); err != nil {
		return err
	}
	for _, job := range oneOffsOf(tx.Snapshot, svc.GetId()) {
		if err := removeService(tx, job); err != nil {
			return err
		}
	}
	svc = proto.CloneOf(svc)
	svc.Removing, svc.UnconfirmedNodes = true, nodesBehindPorts(tx.Snapshot, svc)
	if !svc.GetSpec().GetExclusive() {
		if err := tx.Release(store.ClaimServiceName, svc.GetSpec().GetName(), x); err != nil {
			return err
		}
	}
	return errors.Join(tx.PutService(svc), setClaims(tx, store.ClaimPort, x, nil))
}

// randomServiceName returns a random name that no service uses.
func randomServiceName(snap *store.Snapshot) string {
	for n := 0; ; n++ {
		name := teams.NamePrefix(snap) + nameAdjectives[rand.IntN(len(nameAdjectives))] + "_" + nameNouns[rand.IntN(len(nameNouns))]
		if n >= 3 {
			name = fmt.Sprintf("%s%d", name, rand.IntN(n))
		}
		if !snap.IsForTeams() && snap.TeamOf(name) != nil {
			name = strings.ReplaceAll(name, "_", "") // teams can own each first word
		}
		if _, held := snap.Holder(store.ClaimServiceName, name); !held && (snap.IsForTeams() || snap.TeamOf(name) == nil) {
			return name
		}
	}
}

// randomServiceName combines these words.
var (
	nameAdjectives = []string{
		"able", "airy", "bold", "brave", "bright", "brisk", "busy", "calm", "clear", "clever", "deft", "eager", "early",
		"fair", "fleet", "fond", "gentle", "glad", "golden", "hardy", "humming", "keen", "kind", "late", "lively", "lucky",
		"merry", "mild", "neat", "nimble", "patient", "plain", "proud", "quick", "quiet", "ready", "steady", "sunny", "swift", "wise",
	}
	nameNouns = []string{
		"amber", "apiary", "bee", "bloom", "borage", "brood", "cell", "clover", "colony", "comb", "drone", "field", "flower",
		"forager", "frame", "garden", "guard", "heather", "hive", "honey", "keeper", "lavender", "linden", "mason", "mead",
		"meadow", "nectar", "nurse", "orchard", "pollen", "queen", "scout", "skep", "smoker", "sorrel", "swarm", "thyme", "wax", "willow", "wing",
	}
)

// templateToCheck returns the template whose volume options an update gives to a service. For a rollback, it has only the
// mounts that agents check: the tasks of a revision that an older version has accepted start with any options.
func templateToCheck(snap *store.Snapshot, svc *modelv1.Service, msg *controlv1.UpdateServiceRequest) *modelv1.TaskTemplate {
	if !msg.GetRollback() {
		return msg.GetTemplate()
	}
	mounts := slices.Clone(rollbackTemplate(snap, svc).GetContainer().GetMounts())
	mounts = slices.DeleteFunc(mounts, func(m *modelv1.Mount) bool { return !m.GetCheckOptions() })
	return &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Mounts: mounts}}
}
