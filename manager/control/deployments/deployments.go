// Package deployments plans the deployments of stacks, carries them out on the leader, and keeps their history. A manager has one
// Engine, and calls its method Run while it leads. A Server answers the methods of the control API for one scope of callers.
//
// It owns the order in which the objects of a stack change. Each change is a request to the handlers of package control, in the name
// of the user, so their admission decides what is allowed. Package convergence judges whether a service has reached its goal.
// docs/dev/decisions/0121-the-leader-runs-a-deployment.md has the reasons.
//
// Invariants:
//
//   - Nothing changes before a dry run of all steps has passed, and deploying the same stack again changes no object.
//   - A service changes at most once, and only after its dependencies are met.
//   - The transaction that changes a service also records the step, and fails if the deployment has ended.
//   - A record has no data of a secret. After its end, it has no credential and no password of a volume.
package deployments

import (
	"context"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/nodes"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Control is the control server for one scope: the whole swarm, or some teams.
type Control interface {
	controlv1.ControlServer
	// DB has the objects of the scope.
	DB() *store.DB
	// StateAfter returns the state that the accepted ones of some changes would leave.
	StateAfter(ctx context.Context, snap *store.Snapshot, changes []*controlv1.TrialChange) *store.Snapshot
	// SettingsAfter returns the settings that the admission would store for an update. It does not ask whether they are allowed.
	SettingsAfter(snap *store.Snapshot, service id.ID, update *controlv1.UpdateServiceRequest) (*modelv1.ServiceSpec, *modelv1.TaskTemplate, error)
	// SeesValues reports whether the caller may know the variables and the data of the objects with a name.
	SeesValues(ctx context.Context, name string) bool
	// UsersOf returns the services that use a version of a secret or config.
	UsersOf(snap *store.Snapshot, named *modelv1.File) []*modelv1.Service
	// Statuses returns the function that describes a service of the snapshot.
	Statuses(ctx context.Context, snap *store.Snapshot, pulls nodes.Progress) func(service id.ID) *controlv1.WatchServiceStatusResponse
	// WatchPulls is that of package nodes.
	WatchPulls(ctx context.Context, to chan<- nodes.Progress, services ...id.ID) (stop func())
}

// A Server answers the methods for deployments.
type Server struct {
	engine  *Engine
	control Control
}

// NewServer returns the server for the scope of control.
func NewServer(engine *Engine, control Control) *Server { return &Server{engine, control} }

// The names that this package uses most often.
const (
	running   = modelv1.DeploymentState_DEPLOYMENT_STATE_RUNNING
	succeeded = modelv1.DeploymentState_DEPLOYMENT_STATE_SUCCEEDED
	partial   = modelv1.DeploymentState_DEPLOYMENT_STATE_PARTIAL
	promotion = modelv1.DeploymentState_DEPLOYMENT_STATE_AWAITS_PROMOTION
	failed    = modelv1.DeploymentState_DEPLOYMENT_STATE_FAILED
	cancelled = modelv1.DeploymentState_DEPLOYMENT_STATE_CANCELLED
	replaced  = modelv1.DeploymentState_DEPLOYMENT_STATE_REPLACED

	stepNew       = modelv1.StepState_STEP_STATE_UNSPECIFIED
	stepWaiting   = modelv1.StepState_STEP_STATE_WAITING
	stepStarted   = modelv1.StepState_STEP_STATE_STARTED
	stepDone      = modelv1.StepState_STEP_STATE_DONE
	stepPartial   = modelv1.StepState_STEP_STATE_PARTIAL
	stepFailed    = modelv1.StepState_STEP_STATE_FAILED
	stepRefused   = modelv1.StepState_STEP_STATE_REFUSED
	stepSkipped   = modelv1.StepState_STEP_STATE_SKIPPED
	stepPostponed = modelv1.StepState_STEP_STATE_POSTPONED

	keeps   = modelv1.StepAction_STEP_ACTION_UNSPECIFIED
	creates = modelv1.StepAction_STEP_ACTION_CREATE
	updates = modelv1.StepAction_STEP_ACTION_UPDATE
	removes = modelv1.StepAction_STEP_ACTION_REMOVE

	accepted  = modelv1.DependencyCondition_DEPENDENCY_CONDITION_UNSPECIFIED
	healthy   = modelv1.DependencyCondition_DEPENDENCY_CONDITION_HEALTHY
	completed = modelv1.DependencyCondition_DEPENDENCY_CONDITION_COMPLETED

	secretKind = modelv1.FileKind_FILE_KIND_SECRET
	configKind = modelv1.FileKind_FILE_KIND_CONFIG
)

// isPending reports whether the leader has neither started a step nor given it up.
func isPending(s *modelv1.StepStatus) bool {
	return s.GetState() == stepNew || s.GetState() == stepWaiting
}

// hasConverged reports whether the object of a step has reached its goal wherever it can.
func hasConverged(s *modelv1.StepStatus) bool {
	return s.GetState() == stepDone || s.GetState() == stepPartial
}

// isApplied reports whether the change of a step is stored.
func isApplied(s *modelv1.StepStatus) bool {
	return hasConverged(s) || s.GetState() == stepStarted || s.GetState() == stepFailed
}

// isOfService reports whether a step concerns a service. The others come first.
func isOfService(step *modelv1.DeploymentStep) bool {
	return step.GetNetwork() == nil && step.GetFile() == nil
}

// serviceNamed returns the service that has a name, or nil if there is none or it is being removed.
func serviceNamed(snap *store.Snapshot, name string) *modelv1.Service {
	x, _ := snap.Holder(store.ClaimServiceName, name)
	return liveService(snap, x)
}

func liveService(snap *store.Snapshot, x id.ID) *modelv1.Service {
	if svc := snap.Service(x); !svc.GetRemoving() {
		return svc
	}
	return nil
}

func templateOf(snap *store.Snapshot, svc *modelv1.Service, revision uint64) *modelv1.TaskTemplate {
	return snap.Revision(id.Of(svc.GetId()), revision).GetTemplate()
}

func targetOf(snap *store.Snapshot, svc *modelv1.Service) *modelv1.TaskTemplate {
	return templateOf(snap, svc, svc.GetTarget())
}

func nameOf(s *modelv1.StackService) string { return s.GetSpec().GetName() }

func newRequestID() []byte { return id.New().Bytes() }
