package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/control/volumes"
	"github.com/skep-project/skep/manager/orchestrate"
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
		if !servicePasses(svc, f) || !usesOneOf(snap, idOf(svc.GetId()), networks) {
			return nil, false
		}
		view := viewer.view(svc)
		if mayOnlyDiscover(ctx) {
			view = discoveredService(view)
		}
		return view, true
	})
	return resp, nil
}

func servicePasses(svc *modelv1.Service, f *controlv1.Filter) bool {
	return lookup.IDPasses(idOf(svc.GetId()), f.GetIds()) && lookup.NamePasses(f.GetNames(), svc.GetSpec().GetName()) &&
		lookup.LabelsPass(svc.GetSpec().GetLabels(), f.GetLabels()) && modePasses(svc.GetSpec(), f.GetModes())
}

// GetService returns one service.
func (s *Server) GetService(ctx context.Context, msg *controlv1.GetServiceRequest) (*controlv1.GetServiceResponse, error) {
	snap := s.snapshot()
	svc, err := lookup.Service(snap, msg.GetRef())
	if err != nil {
		return nil, err
	}
	view := newServiceViewer(snap).view(svc)
	if mayOnlyDiscover(ctx) {
		view = discoveredService(view)
	}
	return &controlv1.GetServiceResponse{Service: view}, nil
}

// CreateService creates a service and its first revision.
func (s *Server) CreateService(ctx context.Context, msg *controlv1.CreateServiceRequest) (*controlv1.CreateServiceResponse, error) {
	var warnings []string
	newID := func(snap *store.Snapshot) (id.ID, error) {
		return id.New(), s.CheckOptions(ctx, snap, &modelv1.Service{Spec: msg.GetSpec()}, msg.GetTemplate())
	}
	a, aboutData, err := s.ChangeService(ctx, msg, newID, func(tx *store.Tx, x id.ID) (err error) {
		name := msg.GetSpec().GetName()
		if name == "" {
			name = randomServiceName(tx.Snapshot)
		}
		tpl := proto.CloneOf(msg.GetTemplate())
		if tpl == nil {
			tpl = &modelv1.TaskTemplate{} // so that one error reports all missing fields
		}
		if err := errors.Join(checkJobLevel(tx.FeatureLevel(), msg.GetSpec()), checkExclusiveLevel(tx.FeatureLevel(), msg.GetSpec()), checkPortLevel(tx.FeatureLevel(), msg.GetSpec(), tpl)); err != nil {
			return err
		}
		// The networks come first, because the valid settings of a container depend on them.
		networks, badNetworks := firstNetworks(tx, name, msg, tpl)
		if badNetworks != nil {
			networks = []*modelv1.NetworkMembership{{}} // it was to have some
		}
		tpl.Networks = networks
		badFiles := resolveFiles(tx, name, tpl, nil)
		spec, tpl, err := servicespec.Complete(msg.GetSpec(), tpl)
		if err := faults.Join(badNetworks, badFiles, err); err != nil {
			return err
		}
		spec.Name = name
		warnings = slices.Concat(restartWarnings(spec.GetRestart()), networkWarnings(tx.Snapshot, msg, tpl), exclusiveWarnings(tx.Snapshot, spec), templateWarnings(name, tpl),
			platformWarnings(tx.Snapshot, name, tpl))
		if err := createService(tx, x, spec, tpl, msg); err != nil {
			return err
		}
		warnings = append(warnings, outageWarnings(tx.Snapshot, tx.Service(x))...)
		return nil
	})
	return &controlv1.CreateServiceResponse{Id: a.Object.Bytes(), Warnings: append(warnings, aboutData...)}, err
}

func createService(tx *store.Tx, x id.ID, spec *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate, msg *controlv1.CreateServiceRequest) error {
	name := spec.GetName()
	if holder, held := tx.Holder(store.ClaimServiceName, name); held {
		return refuseName(tx.Service(holder), name)
	}
	if err := fillWaitModes(tx.FeatureLevel(), spec, defaultWaitModes(tx.FeatureLevel())); err != nil {
		return err
	}
	if err := cmp.Or(checkEndpointMode(tx.FeatureLevel(), spec), checkPolicyLevel(tx.FeatureLevel(), spec)); err != nil {
		return err
	}
	if err := checkNewZone(nil, spec); err != nil {
		return err
	}
	svc := &modelv1.Service{Id: x.Bytes(), Spec: spec}
	orchestrate.Revise(svc, 1, now(tx.Snapshot))
	updateJob(svc, nil, true, false, now(tx.Snapshot))
	if err := tx.Claim(store.ClaimServiceName, name, x); err != nil {
		return err
	}
	tpl.Defaults = swarmDefaults(tx.Snapshot)
	omitNoNewPrivileges(tx.FeatureLevel(), tpl, nil)
	choosePlatforms(tx.FeatureLevel(), tpl, nil)
	if err := faults.Join(volumes.PrepareMounts(tx.Snapshot, svc, spec, tpl, nil), chooseHostPorts(tx, spec, tpl, nil)); err != nil {
		return err
	}
	if err := putRevision(tx, x, 1, tpl); err != nil {
		return err
	}
	if err := errors.Join(claimNetworks(tx, svc), claimFiles(tx, svc)); err != nil {
		return err
	}
	if err := publishPorts(tx, nil, svc, "omit --network host, or publish a port of the task's own node: --publish mode=host,published=PORT,target=PORT"); err != nil {
		return err
	}
	if err := errors.Join(setSpelling(tx, svc, msg.GetDockerSpelling()), updateAuths(tx, svc, msg.GetRegistryAuth())); err != nil {
		return err
	}
	return tx.PutService(svc)
}

// UpdateService replaces the spec of a service and, if it differs, the template. It can
// also roll back to the previous revision.
func (s *Server) UpdateService(ctx context.Context, msg *controlv1.UpdateServiceRequest) (*controlv1.UpdateServiceResponse, error) {
	checked := msg
	find := func(snap *store.Snapshot) (id.ID, error) {
		svc, err := lookup.Service(snap, msg.GetRef())
		if err == nil {
			err = s.CheckOptions(ctx, snap, svc, templateToCheck(snap, svc, msg))
			checked = s.withoutFormerPlatforms(ctx, snap, svc, msg)
		}
		return idOf(svc.GetId()), err
	}
	var changed, warnings []string
	a, aboutData, err := s.ChangeService(ctx, msg, find, func(tx *store.Tx, x id.ID) (err error) {
		changed, warnings, err = applyUpdate(tx, x, checked)
		return err
	})
	if err != nil {
		return nil, err
	}
	if a.Repeated {
		return &controlv1.UpdateServiceResponse{Id: a.Object.Bytes(), Version: a.Index}, nil
	}
	return &controlv1.UpdateServiceResponse{Id: a.Object.Bytes(), Version: s.snapshot().Service(a.Object).GetMeta().GetVersion(), DefaultsChanged: changed, Warnings: append(warnings, aboutData...)}, nil
}

// applyUpdate applies msg to a service. changed describes the defaults that it gets.
func applyUpdate(tx *store.Tx, x id.ID, msg *controlv1.UpdateServiceRequest) (changed, warnings []string, err error) {
	old, err := editable(tx.Snapshot, x, msg)
	if err != nil {
		return nil, nil, err
	}
	svc := proto.CloneOf(old)
	if err := editService(tx, svc, msg); err != nil {
		return nil, nil, err
	}
	if err := errors.Join(claimNetworks(tx, svc), claimFiles(tx, svc)); err != nil {
		return nil, nil, err
	}
	hint := "connect the service to a network: ctl service update --network-add isolated " + svc.GetSpec().GetName()
	if msg.GetRollback() {
		hint = "remove the port before the rollback: ctl service update --publish-rm TARGET-PORT " + svc.GetSpec().GetName()
	}
	if err := publishPorts(tx, old, svc, hint); err != nil {
		return nil, nil, err
	}
	changed = changesSince(defaultsOf(tx, old), defaultsOf(tx, svc))
	warnings = slices.Concat(restartWarnings(msg.GetSpec().GetRestart()), disconnectWarnings(tx.Snapshot, old, msg.GetNetworksRm()), defaultsWarnings(tx, svc, msg))
	if svc.GetTarget() != old.GetTarget() {
		name, tpl := svc.GetSpec().GetName(), tx.Revision(x, svc.GetTarget()).GetTemplate()
		warnings = slices.Concat(warnings, templateWarnings(name, tpl), platformWarnings(tx.Snapshot, name, tpl))
		warnings = slices.Concat(warnings, oldRunWarnings(svc), outageWarnings(tx.Snapshot, svc))
	}
	if err := errors.Join(setSpelling(tx, svc, msg.GetDockerSpelling()), updateAuths(tx, svc, msg.GetRegistryAuth())); err != nil || proto.Equal(svc, old) {
		return changed, warnings, err
	}
	return changed, warnings, tx.PutService(svc)
}

// editable returns the service, or an error if msg may not change it.
func editable(snap *store.Snapshot, x id.ID, msg *controlv1.UpdateServiceRequest) (*modelv1.Service, error) {
	svc := snap.Service(x)
	have := svc.GetMeta().GetVersion()
	switch {
	case svc == nil:
		return nil, lookup.NotFound("service", msg.GetRef())
	case svc.GetRemoving():
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s is being removed", msg.GetRef())
	case msg.GetVersion() == 0 && !msg.GetRollback():
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "service %s: the version that the change is based on is missing", msg.GetRef())
	case msg.GetVersion() != 0 && !hasSettingsOf(svc, msg.GetVersion()):
		return nil, outOfSequence("service "+msg.GetRef(), have, msg.GetVersion())
	}
	return svc, nil
}

// hasSettingsOf reports whether a service has the settings that it had at a version. The runs of a job change its version,
// and no client can avoid them.
func hasSettingsOf(svc *modelv1.Service, version uint64) bool {
	have := svc.GetMeta().GetVersion()
	return version == have || svc.GetEditedAfter() != 0 && svc.GetEditedAfter() < version && version < have
}

// editService applies msg to svc, a copy of the service.
func editService(tx *store.Tx, svc *modelv1.Service, msg *controlv1.UpdateServiceRequest) error {
	if msg.GetRollback() {
		return rollBack(svc, now(tx.Snapshot))
	}
	running := tx.Revision(idOf(svc.GetId()), svc.GetTarget()).GetTemplate()
	next, badTemplate := nextTemplate(tx, msg, running)
	restorePasswords(next, running, tx.Revision(idOf(svc.GetId()), svc.GetPrevious()).GetTemplate())
	// This follows the change of the networks, because the valid settings of a container
	// depend on them.
	spec, next, err := servicespec.Complete(msg.GetSpec(), next)
	if err := faults.Join(badTemplate, err); err != nil {
		return err
	}
	if err := servicespec.CheckChange(svc.GetSpec(), spec); err != nil {
		return rpc.Errorf(errdefs.ErrNotImplemented, "%v", err)
	}
	if err := checkNewZone(svc.GetSpec(), spec); err != nil {
		return err
	}
	if err := fillWaitModes(tx.FeatureLevel(), spec, svc.GetSpec()); err != nil {
		return err
	}
	if err := cmp.Or(checkEndpointMode(tx.FeatureLevel(), spec), checkPolicyLevel(tx.FeatureLevel(), spec)); err != nil {
		return err
	}
	if err := checkPortLevel(tx.FeatureLevel(), spec, next); err != nil {
		return err
	}
	portspec.KeepChosen(svc.GetSpec().GetPorts(), spec.GetPorts())
	if err := faults.Join(volumes.PrepareMounts(tx.Snapshot, svc, spec, next, running), chooseHostPorts(tx, spec, next, running.GetHostPorts())); err != nil {
		return err
	}
	omitNoNewPrivileges(tx.FeatureLevel(), next, running)
	choosePlatforms(tx.FeatureLevel(), next, running)
	same, old := proto.Equal(svc.GetSpec(), spec), svc.GetSpec()
	svc.Spec = spec
	if next == nil || proto.Equal(running, next) {
		updateJob(svc, old, false, false, now(tx.Snapshot))
		if same { // an unchanged request resumes a paused update
			orchestrate.Resume(svc, now(tx.Snapshot))
		} else {
			clearUpdateResult(tx, svc)
		}
		return nil
	}
	if current := svc.GetCurrent(); proto.Equal(tx.Revision(idOf(svc.GetId()), current).GetTemplate(), next) {
		orchestrate.Revise(svc, current, now(tx.Snapshot)) // the request undoes an unfinished update, so the tasks that it has not reached stay
		return nil
	}
	number := svc.GetLastRevision() + 1
	orchestrate.Revise(svc, number, now(tx.Snapshot))
	updateJob(svc, old, true, next.GetForce() != running.GetForce(), now(tx.Snapshot))
	return putRevision(tx, idOf(svc.GetId()), number, next)
}

// clearUpdateResult removes the result of an earlier update from svc, a service that changes without an
// update. Docker's clients would take it for the result of this change.
func clearUpdateResult(tx *store.Tx, svc *modelv1.Service) {
	switch svc.GetUpdate().GetState() {
	case modelv1.UpdateState_UPDATE_STATE_COMPLETED:
		svc.Update = nil
	case modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED:
		for range tx.ClaimsOn(store.ClaimRotation, "") {
			return // the rotation of a secret fails if a service was rolled back
		}
		svc.Update = nil
	}
}

// nextTemplate returns the template that msg requests for a service, or nil if msg does not
// concern the template. running is the one that the service has now. With an error, the template is only fit to find
// other errors.
func nextTemplate(tx *store.Tx, msg *controlv1.UpdateServiceRequest, running *modelv1.TaskTemplate) (*modelv1.TaskTemplate, error) {
	networks := networkEdit{remove: msg.GetNetworksRm(), add: msg.GetNetworksAdd()}
	if msg.GetTemplate() == nil && !msg.GetLatestDefaults() && networks.isEmpty() {
		return nil, nil
	}
	next := proto.CloneOf(cmp.Or(msg.GetTemplate(), running))
	if len(next.GetNetworks()) == 0 {
		next.Networks = running.GetNetworks()
	}
	next.Defaults = running.GetDefaults()
	if msg.GetLatestDefaults() {
		if next.Defaults = max(next.GetDefaults(), swarmDefaults(tx.Snapshot)); next.GetDefaults() == 0 {
			return nil, request.RefuseLevel("the latest defaults need", featurelevel.Second, tx.FeatureLevel())
		}
	}
	after, err := networks.networksAfter(tx, msg.GetSpec().GetName(), next.GetNetworks(), running.GetNetworks())
	if err == nil {
		next.Networks = after
	}
	return next, faults.Join(err, resolveFiles(tx, msg.GetSpec().GetName(), next, running))
}

func rollBack(svc *modelv1.Service, now int64) error {
	name := svc.GetSpec().GetName()
	if svc.GetPrevious() == 0 {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s does not have a previous revision to roll back to", name),
			"change it with: ctl service update "+name)
	}
	return orchestrate.RollBack(svc, now)
}

// RemoveService marks a service for removal. The reconcile loop stops its tasks and then
// deletes it. The name and the ports are free at once, so a new service does not wait for the
// old tasks. Only the name of an exclusive service is free when its containers have ended.
func (s *Server) RemoveService(ctx context.Context, msg *controlv1.RemoveServiceRequest) (*controlv1.RemoveServiceResponse, error) {
	find := func(snap *store.Snapshot) (id.ID, error) { return idOrError(lookup.Service(snap, msg.GetRef())) }
	a, err := s.change(ctx, msg, find, func(tx *store.Tx, x id.ID) error {
		svc := tx.Service(x)
		if svc == nil || svc.GetRemoving() {
			return nil // already removed
		}
		svc = proto.CloneOf(svc)
		svc.Removing = true
		if !svc.GetSpec().GetExclusive() {
			if err := tx.Release(store.ClaimServiceName, svc.GetSpec().GetName(), x); err != nil {
				return err
			}
		}
		return errors.Join(tx.PutService(svc), setClaims(tx, store.ClaimPort, x, nil))
	})
	return &controlv1.RemoveServiceResponse{Id: a.Object.Bytes()}, err
}

// randomServiceName returns a random name that no service uses.
func randomServiceName(snap *store.Snapshot) string {
	for n := 0; ; n++ {
		name := nameAdjectives[rand.IntN(len(nameAdjectives))] + "_" + nameNouns[rand.IntN(len(nameNouns))]
		if n >= 3 {
			name = fmt.Sprintf("%s%d", name, rand.IntN(n))
		}
		if _, held := snap.Holder(store.ClaimServiceName, name); !held {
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
	mounts := slices.Clone(snap.Revision(idOf(svc.GetId()), svc.GetPrevious()).GetTemplate().GetContainer().GetMounts())
	mounts = slices.DeleteFunc(mounts, func(m *modelv1.Mount) bool { return !m.GetCheckOptions() })
	return &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Mounts: mounts}}
}
