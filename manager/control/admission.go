package control

import (
	"cmp"
	"errors"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/control/volumes"
	"github.com/skep-project/skep/manager/floating"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An admission is one change of a service on its way into the state. Create, update, rollback, the rotation of a secret,
// previews and dry runs all pass admissionSteps. What needs a node or a registry is asked before the transaction.
type admission struct {
	tx     *store.Tx
	origin origin
	// old is nil for a new service. svc becomes the new record.
	old, svc *modelv1.Service
	// running is the template of the target revision of old, or the one that a one-off job copies.
	running *modelv1.TaskTemplate
	// chooseTarget sets the target revision of svc, and starts the update to it.
	chooseTarget func() error
	// name is that of the service. team owns it, and teamCheck collects the rules that it breaks; both are nil without a team.
	name      string
	team      *modelv1.Team
	teamCheck *teamspec.Check
	// portFault is the refusal of the ports of a team's service.
	portFault error
	wanted
	warnings []string
}

// wanted is the content of a request.
type wanted struct {
	spec *modelv1.ServiceSpec
	// template belongs to the admission. It is nil if the request does not concern the template.
	template       *modelv1.TaskTemplate
	networks       networkEdit
	latestDefaults bool
	canaries       uint64
	auth           *modelv1.RegistryAuth
	spelling       []byte
	// stack is nil outside of a deployment.
	stack *controlv1.StackContext
	// image is about the new image of the service, and proofs are about those that it has.
	image  imageAnswer
	proofs []*modelv1.ImageProof
}

// An origin is a set of the ways in which a change arises. Rollbacks and rotations use settings that the managers have accepted
// before, so that newer rules for settings cannot prevent them.
type origin uint16

const (
	newSettings origin = 1 << iota // create and update
	rollback
	fileRotation
	teamRules   // new rules forbid the previous revision
	imageCheck  // registries have shown more proofs; nothing else changes
	teamRelease // the service loses its team; only its withheld names change
	promotion   // only the number of canaries changes
	comparison  // a deployment asks which settings an update would store; nothing changes

	anySettings = newSettings | comparison
	anyRequest  = newSettings | rollback
	anyRevision = anyRequest | fileRotation | teamRules
)

// admissionSteps is the only way in for a service. A new rule is a new line.
var admissionSteps = []struct {
	run     func(*admission) error
	origins origin
}{
	{(*admission).keepOneOff, anyRequest},
	{(*admission).findTeam, anyRequest | comparison},
	{(*admission).chooseDefaults, anySettings},
	{(*admission).pinImage, newSettings},
	{(*admission).prepareNodePlugin, anySettings},
	{(*admission).resolveAndValidate, anySettings},
	{(*admission).claimName, newSettings},
	{(*admission).checkAgainstOld, newSettings},
	{(*admission).inherit, anySettings},
	{(*admission).checkMinimum, anySettings},
	{(*admission).checkSurplusCanStop, newSettings},
	{(*admission).chooseUserns, anySettings},
	{(*admission).keepHostPorts, anySettings},
	{(*admission).prepareMountsAndHostPorts, newSettings},
	{(*admission).keepPortLimits, anySettings},
	{(*admission).limitTasksOfTeam, anySettings},
	{(*admission).checkFeatureLevel, newSettings},
	{(*admission).adaptEarlierRevisions, rollback}, // those that version 0.3 has stored
	{(*admission).revise, anyRevision | promotion},
	{(*admission).keepPreviousRelease, anyRequest | fileRotation},
	{(*admission).adaptEarlierRevisions, anyRevision},
	{(*admission).setCanaries, anyRequest},
	{(*admission).checkCanaryTarget, anyRequest},
	{(*admission).checkTeamRules, anyRequest},
	{(*admission).checkLabelsOfTeam, newSettings},
	{(*admission).checkClusterVolumes, anyRequest},
	{(*admission).checkBackupBucket, anyRequest},
	{(*admission).keepNamesWithheld, newSettings},
	{(*admission).keepImageProofs, anyRequest | imageCheck},
	{(*admission).checkImageTrust, anyRequest},
	{(*admission).claimNetworksAndFiles, anyRevision},
	{(*admission).publishPorts, anyRequest | teamRules},
	{(*admission).awaitClosedPorts, anyRequest},
	{(*admission).keepClientData, anyRequest},
	{(*admission).store, anyRevision | imageCheck | teamRelease | promotion},
	{(*admission).checkTeamLimits, anyRequest},
	{(*admission).checkWriters, anyRequest},
	{(*admission).warnOfOlderData, rollback},
	{(*admission).warnOfLimits, anyRequest},
	{(*admission).warn, anyRequest},
}

// newAdmission begins a change of the service x, which need not exist yet.
func newAdmission(tx *store.Tx, x id.ID, o origin) *admission {
	old := tx.Service(x)
	svc := cmp.Or(proto.CloneOf(old), &modelv1.Service{Id: x.Bytes()})
	return &admission{tx: tx, origin: o, old: old, svc: svc, running: tx.Revision(x, old.GetTarget()).GetTemplate()}
}

// admit runs the steps until one refuses the change. The broken rules of a team end no step, so that one refusal names them all.
func (a *admission) admit() (err error) {
	for _, step := range admissionSteps {
		if err == nil && step.origins&a.origin != 0 {
			err = step.run(a)
		}
	}
	return faults.Join(teams.Refusal("service", a.name, a.teamCheck), a.portFault, err)
}

func (a *admission) templateOf(revision uint64) *modelv1.TaskTemplate {
	return a.tx.Revision(id.Of(a.svc.GetId()), revision).GetTemplate()
}

// chooseDefaults sets the version of the container defaults. A service keeps its own until a request asks for the latest.
func (a *admission) chooseDefaults() error {
	if a.template == nil {
		return nil
	}
	if a.template.Defaults = a.running.GetDefaults(); a.running == nil || a.latestDefaults {
		a.template.Defaults = max(a.running.GetDefaults(), clusterspec.ContainerDefaults(a.tx.Cluster().GetSpec()))
	}
	return nil
}

// resolveAndValidate replaces names by ids, fills in defaults and reports all faults together. The networks come first,
// because the valid settings of a container depend on them.
func (a *admission) resolveAndValidate() error {
	name := a.spec.GetName()
	if a.old == nil {
		name = a.name
	}
	var unresolved error
	if a.template != nil {
		unresolved = faults.Join(a.resolveNetworks(name), resolveFiles(a.tx, name, a.template, a.running))
		restorePasswords(a.template, a.running, a.templateOf(a.old.GetPrevious()))
	}
	spec, template, err := servicespec.Complete(a.spec, a.template)
	if err := faults.Join(unresolved, err); err != nil {
		return err
	}
	spec.Name, a.spec, a.template = name, spec, template
	return nil
}

func (a *admission) claimName() error {
	name := a.spec.GetName()
	if a.old != nil {
		return nil
	}
	if holder, held := a.tx.Holder(store.ClaimServiceName, name); held {
		return refuseName(a.tx.Service(holder), name)
	}
	return a.tx.Claim(store.ClaimServiceName, name, id.Of(a.svc.GetId()))
}

// checkAgainstOld refuses what a service cannot change, and a new time zone that not every leader has.
func (a *admission) checkAgainstOld() error {
	if err := servicespec.CheckChange(a.old.GetSpec(), a.spec); err != nil {
		return rpc.Errorf(errdefs.ErrNotImplemented, "%v", err)
	}
	return checkNewZone(a.old.GetSpec(), a.spec)
}

// inherit keeps what the request leaves open.
func (a *admission) inherit() error {
	servicespec.Inherit(a.spec, a.old.GetSpec())
	if a.tx.Base().FeatureLevel() < featurelevel.Seventh { // each step is monitored anyway
		a.spec.MonitorsEachStep = false
	}
	choosePlatforms(a.template, a.running)
	return nil
}

func (a *admission) prepareMountsAndHostPorts() error {
	return faults.Join(
		inSetting(volumesSetting, volumes.PrepareMounts(a.tx, volumes.ServiceChange{Service: a.svc, Spec: a.spec, Next: a.template, Running: a.running, Stack: a.stack})),
		inSetting(portsSetting, chooseHostPorts(a.tx, a.spec, a.template)))
}

func (a *admission) checkWriters() error {
	return inSetting(volumesSetting, volumes.CheckWriters(a.tx, id.Of(a.svc.GetId()), a.stack))
}

// checkFeatureLevel refuses settings that some managers may not know.
func (a *admission) checkFeatureLevel() error {
	if err := request.CheckLevel(a.tx.Snapshot, a.spec); err != nil {
		return err
	}
	if proto.Equal(a.template, a.running) {
		return nil
	}
	return request.CheckLevel(a.tx.Snapshot, a.template)
}

func (a *admission) revise() error { return a.chooseTarget() }

func (a *admission) claimNetworksAndFiles() error {
	return errors.Join(claimNetworks(a.tx, a.svc), claimFiles(a.tx, a.svc))
}

func (a *admission) publishPorts() error {
	hint := "connect the service to a network: ctl service update --network-add isolated " + a.svc.GetSpec().GetName()
	if a.old == nil {
		hint = "omit --network host, or publish a port of the task's own node: --publish mode=host,published=PORT,target=PORT"
	} else if a.origin == rollback {
		hint = "remove the port before the rollback: ctl service update --publish-rm TARGET-PORT " + a.svc.GetSpec().GetName()
	}
	err := inSetting(portsSetting, checkAndClaimPorts(a.tx, a.old, a.svc, hint))
	if a.team != nil { // the limits of the team are checked later, and one refusal names all
		a.portFault, err = err, nil
	}
	return err
}

// keepClientData adds the registry credentials, and the spelling of a client of Docker's API.
func (a *admission) keepClientData() error {
	return errors.Join(setSpelling(a.svc, a.spelling), updateAuths(a.tx, a.svc, a.auth))
}

func (a *admission) store() error {
	if proto.Equal(a.svc, a.old) {
		return nil
	}
	return a.tx.PutService(a.svc)
}

func (a *admission) warn() error {
	snap, name, target := a.tx.Snapshot, a.svc.GetSpec().GetName(), a.templateOf(a.svc.GetTarget())
	a.warnings = slices.Concat(restartWarnings(a.spec.GetRestart()), a.warnings, disconnectWarnings(snap, a.old, a.networks.remove), a.canaryWarnings(),
		a.hostnameWarnings(), a.hostNetworkPortWarnings())
	if a.latestDefaults {
		a.warnings = append(a.warnings, defaultsWarnings(a.tx, a.svc)...)
	}
	if a.old == nil {
		a.warnings = slices.Concat(a.warnings, networkWarnings(snap, target), exclusiveWarnings(snap, a.spec))
	}
	a.warnings = append(a.warnings, lostTaskWarnings(snap, a.old, a.svc)...)
	if a.svc.GetTarget() != a.old.GetTarget() {
		a.warnings = slices.Concat(a.warnings, templateWarnings(name, target), platformWarnings(snap, name, target), oldRunWarnings(a.svc), outageWarnings(snap, a.svc),
			identityWarnings(snap, a.svc.GetSpec(), a.running.GetIdentity(), target.GetIdentity()), a.loginWarnings(target), a.withheldWarnings(target),
			floating.PortWarnings(a.tx.Base(), snap))
	}
	return nil
}

// A settingError is the refusal of one part of a service, for which a client can show the line of a stack file.
type settingError struct {
	error
	setting string
}

func (e settingError) Unwrap() error { return e.error }

// These are the values of TrialRefusal.setting.
const (
	portsSetting   = "ports"
	volumesSetting = "volumes"
	imageSetting   = "image"
)

func inSetting(setting string, err error) error {
	if err == nil {
		return nil
	}
	return settingError{err, setting}
}
