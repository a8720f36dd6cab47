package deployments

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// RollBackStack deploys the settings of an earlier deployment.
func (s *Server) RollBackStack(ctx context.Context, msg *controlv1.RollBackStackRequest) (*controlv1.RollBackStackResponse, error) {
	plan, err := s.start(ctx, msg.GetRequestId(), msg.GetMessage(), func(earlier *modelv1.Deployment) (*order, error) {
		snap, stack := s.control.DB().Snapshot(), msg.GetStack()
		if err := checkStackName(snap, stack); err != nil {
			return nil, err
		}
		history := s.engine.records.history(snap, stack)
		if err := checkStackExists(snap, stack, history); err != nil {
			return nil, err
		}
		target, err := rollbackTarget(history, stack, max(msg.GetNumber(), earlier.GetRollbackTo()))
		if err != nil {
			return nil, err
		}
		o := orderOfRollback(snap, history, target)
		o.stack.UpdateShared, o.stack.RegistryAuths = msg.GetUpdateShared(), msg.GetRegistryAuths()
		return o, nil
	})
	return &controlv1.RollBackStackResponse{Plan: plan}, err
}

// rollbackTarget returns the deployment with the number, or for 0 the last success that differs from the newest deployment.
func rollbackTarget(history []*modelv1.Deployment, stack string, number uint64) (*modelv1.Deployment, error) {
	refuse := func(format string, args ...any) error {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "roll back stack %s: %s", stack, fmt.Sprintf(format, args...)), "ctl stack history "+stack)
	}
	if last := len(history) - 1; number == 0 && last >= 0 && !isComplete(history[last]) {
		number = history[last].GetRollbackTo() // the user tries a rollback again, and does not want the version that it was to replace
	}
	if number != 0 {
		d, err := numbered(history, stack, number)
		if err == nil && !isComplete(d) {
			return nil, refuse("deployment %d has not succeeded", number)
		}
		return d, err
	}
	for _, d := range slices.Backward(history) {
		newest := history[len(history)-1]
		differs := d != newest && (!isSameRelease(d, newest) || !isComplete(newest) && hasTriedChanges(newest))
		switch {
		case differs && isComplete(d):
			return d, nil
		case differs && newest.GetRollbackTo() != 0: // a repeated command must not go back a second release
			return nil, refuse("the stack is rolled back to deployment %d already; to go further back, name the number of a deployment", newest.GetRollbackTo())
		}
	}
	return nil, refuse("its history does not have an earlier deployment that has succeeded with other settings")
}

// hasTriedChanges reports whether a deployment was to change an object, if only a job or a secret.
func hasTriedChanges(d *modelv1.Deployment) bool {
	return slices.ContainsFunc(d.GetSteps(), func(s *modelv1.DeploymentStep) bool { return s.GetStatus().GetAction() != keeps })
}

// orderOfRollback returns the stack of the deployment target as a rollback deploys it.
func orderOfRollback(snap *store.Snapshot, history []*modelv1.Deployment, target *modelv1.Deployment) *order {
	o := &order{rollbackTo: target.GetNumber(), stack: &controlv1.WantedStack{Name: target.GetStack(), ResolveImage: controlv1.ImageResolution_IMAGE_RESOLUTION_NEVER}}
	o.stack.InactiveServices = slices.Clone(target.GetInactiveServices())
	ports := portsSince(snap, history[slices.Index(history, target):])
	included := map[string]bool{}
	for _, step := range target.GetSteps() {
		s := step.GetService()
		switch {
		case step.GetNetwork() != nil:
			o.stack.Networks = append(o.stack.Networks, step.GetNetwork())
		case s == nil:
		case servicemode.IsJob(s.GetSpec()) && s.GetSpec().GetSchedule() == nil: // each change of such a job would run it
			o.stack.InactiveServices = append(o.stack.InactiveServices, step.GetName())
		default:
			s, included[step.GetName()] = proto.CloneOf(s), true
			o.keepClients(ports, s)
			o.stack.Services = append(o.stack.Services, s)
		}
	}
	for _, s := range o.stack.GetServices() {
		// A service that is down or fails must not keep the others from their return, so only the order counts.
		s.DependsOn = slices.DeleteFunc(s.GetDependsOn(), func(on *modelv1.Dependency) bool {
			on.Condition, on.Optional = accepted, true
			return !included[on.GetService()] || isForPort(on)
		})
	}
	for _, step := range target.GetSteps() {
		if step.GetFile() != nil {
			o.addFile(snap, step)
		}
	}
	var added []string
	for _, name := range o.stack.GetInactiveServices() {
		if run := servicemode.LastRun(serviceNamed(snap, name)); run != nil && run.GetEndedAt() == 0 {
			o.warn("job %s is still running, and the rollback does not stop it", name)
		}
	}
	for name := range servicesOf(snap, target.GetStack()) {
		if !included[name] && !slices.Contains(o.stack.GetInactiveServices(), name) {
			added = append(added, name)
		}
	}
	if slices.Sort(added); len(added) > 0 {
		o.warn("deployment %d does not have these services, and they stay as they are: %s; to remove them: ctl service rm %s",
			target.GetNumber(), strings.Join(added, ", "), strings.Join(added, " "))
	}
	return o
}

func (o *order) warn(format string, args ...any) {
	o.warnings = append(o.warnings, &controlv1.StackFinding{Text: fmt.Sprintf(format, args...)})
}

// addFile adds a secret or config that the services use. A secret, and a config whose data comes from a rotation, keep their present
// data, as external ones do.
func (o *order) addFile(snap *store.Snapshot, step *modelv1.DeploymentStep) {
	f := proto.CloneOf(step.GetFile())
	if !slices.ContainsFunc(o.stack.GetServices(), func(s *modelv1.StackService) bool { return refersTo(s.GetTemplate(), fileNameOf(f)) }) {
		return
	}
	named, recorded := snap.NamedFile(f.GetKind(), step.GetName()), snap.File(id.Of(step.GetStatus().GetObject()))
	switch {
	case f.GetExternal() || f.GetKind() == secretKind:
	case filespec.IsRotated(named):
		o.warn("config %s keeps its present data, because that comes from a rotation", step.GetName())
	case recorded == nil:
		o.faults = append(o.faults, &controlv1.StackFinding{Path: f.GetPath(), Text: "the swarm does not have the data of that time any more; deploy the earlier files"})
	default:
		f.Data = recorded.GetData()
	}
	f.External, f.FirstData = len(f.GetData()) == 0, modelv1.FirstData_FIRST_DATA_UNSPECIFIED // new random data would lock its users out
	o.stack.Files = append(o.stack.Files, f)
}

// checkPasswords adds a fault if the update of a rollback needs the password of a volume that the service does not have any more.
// The history has no password, and the dry run of an update accepts any.
func (p *planner) checkPasswords(snap *store.Snapshot, old *modelv1.Service, update *controlv1.UpdateServiceRequest, at []string) {
	isHidden := func(m *modelv1.Mount) bool { return volumespec.HasHiddenPassword(m.GetVolumeOptions()) }
	if !slices.ContainsFunc(update.GetTemplate().GetContainer().GetMounts(), isHidden) {
		return
	}
	if _, _, err := p.control.SettingsAfter(snap, id.Of(old.GetId()), update); err != nil {
		p.fault(at, "%v; deploy the earlier files", err)
	}
}
