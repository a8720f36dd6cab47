package deployments

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The limits of the histories. A new deployment deletes old ones to stay within them.
const (
	// historyLength is the number of deployments of one stack.
	historyLength = 10
	// maxRecordBytes limits one record without the data of its configs. A larger deployment is refused.
	maxRecordBytes = 4 << 20
	// maxTeamBytes limits the records of a team with their configs, and maxSwarmBytes those of all stacks without a team. A
	// deployment is refused only if the running ones exceed the limit.
	maxTeamBytes  = 32 << 20
	maxSwarmBytes = 128 << 20
	// bytesPerStep is added to the size for the messages that the step can get.
	bytesPerStep = 1 << 10
	// orphanTime is how long a stack without services keeps its history, for example after "docker stack rm".
	orphanTime = 24 * time.Hour
)

// setSize sets the size of a new record, or refuses a record that is too large.
func setSize(d *modelv1.Deployment, files []*modelv1.StackFile) error {
	size := proto.Size(d)
	if size > maxRecordBytes {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "stack %s: its settings have %d KiB: at most %d", d.GetStack(), size>>10, maxRecordBytes>>10),
			"split the stack, or move large variables into configs")
	}
	for _, f := range files {
		if f.GetKind() == configKind {
			size += len(f.GetData())
		}
	}
	d.Size = uint64(size + bytesPerStep*len(d.GetSteps())) //nolint:gosec // not negative
	return nil
}

// surplus returns the records that must go so that d fits. all has the others, by stack and number.
func surplus(snap *store.Snapshot, all []*modelv1.Deployment, d *modelv1.Deployment) (remove []*modelv1.Deployment, err error) {
	var history []*modelv1.Deployment
	lastSuccess := map[string]*modelv1.Deployment{}
	for _, o := range all {
		switch isOwn := o.GetStack() == d.GetStack(); {
		case isOwn && hasOtherOwner(snap, o):
			remove = append(remove, o)
		case isOwn:
			history = append(history, o)
		}
		if isComplete(o) {
			lastSuccess[o.GetStack()] = o
		}
	}
	for len(history) >= historyLength {
		i := leastUseful(history)
		remove, history = append(remove, history[i]), slices.Delete(history, i, i+1)
	}
	team, limit, owner := snap.TeamOf(d.GetStack()), uint64(maxSwarmBytes), "the stacks without a team"
	if team != nil {
		limit, owner = maxTeamBytes, "team "+team.GetSpec().GetName()
	}
	rivals := slices.DeleteFunc(slices.Clone(all), func(o *modelv1.Deployment) bool {
		return snap.TeamOf(o.GetStack()) != team || slices.Contains(remove, o)
	})
	total := d.GetSize()
	for _, o := range rivals {
		total += o.GetSize()
	}
	slices.SortStableFunc(rivals, func(a, b *modelv1.Deployment) int {
		return cmp.Compare(a.GetMeta().GetCreatedAt(), b.GetMeta().GetCreatedAt())
	})
	for _, ofLastSuccesses := range []bool{false, true} { // a rollback needs these most
		for _, o := range rivals {
			mayGo := o.GetState() != running || o.GetStack() == d.GetStack()
			if total > limit && mayGo && (lastSuccess[o.GetStack()] == o) == ofLastSuccesses {
				remove, total = append(remove, o), total-o.GetSize()
			}
		}
	}
	if total > limit {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "stack %s: the running deployments of %s would have more than %d MiB", d.GetStack(), owner, limit>>20),
			`deploy again when others have ended; "ctl stack ls" shows them`)
	}
	return remove, nil
}

// leastUseful returns the index of the deployment that leaves a full history. That is the oldest one that was replaced before its
// first change or has only repeated the success before it, or else the oldest one. The last success stays, because a rollback returns to it.
func leastUseful(history []*modelv1.Deployment) int {
	changes := func(s *modelv1.DeploymentStep) bool { return s.GetStatus().GetAction() != keeps }
	hasChanged := func(s *modelv1.DeploymentStep) bool { return changes(s) && isApplied(s.GetStatus()) }
	for i := 1; i < len(history)-1; i++ {
		if history[i].GetState() == replaced && !slices.ContainsFunc(history[i].GetSteps(), hasChanged) {
			return i
		}
		if d := history[i]; isComplete(d) && isComplete(history[i-1]) && !slices.ContainsFunc(d.GetSteps(), changes) && isSameRelease(history[i-1], d) {
			return i
		}
	}
	if isComplete(history[0]) && !slices.ContainsFunc(history[1:], isComplete) {
		return 1
	}
	return 0
}

// isComplete reports whether a deployment has succeeded, and has given all its services their settings.
func isComplete(d *modelv1.Deployment) bool {
	waits := func(s *modelv1.DeploymentStep) bool { return s.GetService() != nil && isPostponed(s.GetStatus()) }
	return (d.GetState() == succeeded || d.GetState() == partial) && !slices.ContainsFunc(d.GetSteps(), waits)
}

// isSameRelease reports whether a rollback to a would lead to the same settings and configs as one to b.
func isSameRelease(a, b *modelv1.Deployment) bool {
	return maps.EqualFunc(releaseOf(a), releaseOf(b), proto.Equal)
}

func releaseOf(d *modelv1.Deployment) map[string]proto.Message {
	release, configs := map[string]proto.Message{}, map[string][]byte{}
	for _, step := range d.GetSteps() { // the configs come first
		if step.GetFile().GetKind() == configKind {
			configs[step.GetName()] = step.GetStatus().GetObject()
		}
		s := step.GetService()
		if s == nil || servicemode.IsJob(s.GetSpec()) && s.GetSpec().GetSchedule() == nil {
			continue
		}
		release["service "+step.GetName()] = withoutClients(&modelv1.StackService{Spec: s.GetSpec(), Template: s.GetTemplate(), Networks: s.GetNetworks()})
		for _, r := range s.GetTemplate().GetConfigs() {
			release["config "+r.GetName()] = &modelv1.FileReference{File: configs[r.GetName()]}
		}
	}
	return release
}

// removeOrphans deletes the histories of the stacks that have had no service and no deployment for a while, and those of former owners.
func (e *Engine) removeOrphans(ctx context.Context) error {
	return e.records.change(ctx, e.db, func(snap *store.Snapshot) (out edit, _ error) {
		all, isInUse := e.records.all(snap), map[string]bool{}
		for _, d := range all {
			if d.GetState() == running || snap.Now().Sub(time.Unix(0, d.GetEndedAt())) < orphanTime {
				isInUse[d.GetStack()] = true
			}
		}
		for svc := range snap.Services() {
			isInUse[stackOf(svc.GetSpec().GetLabels())] = true
		}
		const most = 100 // for one entry of the log; the next call deletes more
		out.remove = slices.DeleteFunc(all, func(d *modelv1.Deployment) bool {
			return isInUse[d.GetStack()] && (!hasOtherOwner(snap, d) || d.GetState() == running)
		})
		out.remove = out.remove[:min(len(out.remove), most)]
		return out, nil
	})
}

// ListDeployments returns the newest deployment of each stack.
func (s *Server) ListDeployments(context.Context, *controlv1.ListDeploymentsRequest) (*controlv1.ListDeploymentsResponse, error) {
	return &controlv1.ListDeploymentsResponse{Deployments: s.engine.Newest(s.control.DB().Snapshot())}, nil
}

// Newest returns the newest deployment of each stack in a snapshot, without its steps.
func (e *Engine) Newest(snap *store.Snapshot) (views []*controlv1.DeploymentView) {
	for _, d := range e.NewestRecords(snap) {
		views = append(views, headOf(d))
	}
	return views
}

// NewestRecords is Newest with the whole records. They have settings and credentials, so the caller must not send them to a client.
func (e *Engine) NewestRecords(snap *store.Snapshot) (newest []*modelv1.Deployment) {
	all := e.records.all(snap)
	for i, d := range all {
		if i == len(all)-1 || all[i+1].GetStack() != d.GetStack() {
			if hasOtherOwner(snap, d) {
				continue
			}
			newest = append(newest, d)
		}
	}
	return newest
}

// GetStackHistory returns the deployments of a stack.
func (s *Server) GetStackHistory(_ context.Context, msg *controlv1.GetStackHistoryRequest) (*controlv1.GetStackHistoryResponse, error) {
	snap := s.control.DB().Snapshot()
	if err := checkStackName(snap, msg.GetStack()); err != nil {
		return nil, err
	}
	history, resp := s.engine.records.history(snap, msg.GetStack()), &controlv1.GetStackHistoryResponse{}
	if msg.GetNumber() != 0 {
		d, err := numbered(history, msg.GetStack(), msg.GetNumber())
		return &controlv1.GetStackHistoryResponse{Deployments: []*controlv1.DeploymentView{viewOf(d, true)}}, err
	}
	for _, d := range history {
		resp.Deployments = append(resp.Deployments, viewOf(d, false))
	}
	return resp, nil
}

func numbered(history []*modelv1.Deployment, stack string, number uint64) (*modelv1.Deployment, error) {
	for _, d := range history {
		if d.GetNumber() == number {
			return d, nil
		}
	}
	return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "the history of stack %s does not have deployment %d", stack, number), "ctl stack history "+stack)
}

// headOf returns what every viewer may see of a deployment, without its steps.
func headOf(d *modelv1.Deployment) *controlv1.DeploymentView {
	return &controlv1.DeploymentView{
		Id: d.GetId(), Stack: d.GetStack(), Number: d.GetNumber(), User: d.GetDeployer().GetName(), Message: d.GetMessage(), RollbackTo: d.GetRollbackTo(),
		State: d.GetState(), Reason: d.GetReason(), StartedAt: d.GetMeta().GetCreatedAt(), EndedAt: d.GetEndedAt(), UncheckedImages: d.GetUncheckedImages(),
	}
}

// viewOf is headOf with the steps. It lists the visible fields, so a new field stays hidden until it is added here.
func viewOf(d *modelv1.Deployment, withChanges bool) *controlv1.DeploymentView {
	view := headOf(d)
	for _, step := range d.GetSteps() {
		s := step.GetStatus()
		status := &modelv1.StepStatus{State: s.GetState(), Action: s.GetAction(), Turn: s.GetTurn(), Object: s.GetObject(), Number: s.GetNumber(), Goal: s.GetGoal(),
			Message: s.GetMessage(), Hint: s.GetHint(), Warnings: s.GetWarnings(), Canaries: s.GetCanaries()}
		if withChanges {
			status.Changes = s.GetChanges()
		}
		view.Steps = append(view.Steps, &controlv1.StepView{
			Kind: kindOf(step), Name: step.GetName(), Status: status, Image: step.GetService().GetTemplate().GetContainer().GetImage()})
	}
	return view
}

func kindOf(step *modelv1.DeploymentStep) string {
	switch {
	case step.GetNetwork() != nil:
		return "network"
	case step.GetFile().GetKind() == secretKind:
		return "secret"
	case step.GetFile() != nil:
		return "config"
	}
	return "service"
}

// The limits of the changes that a step stores. DiffStack shows all.
const (
	maxStoredChanges   = 100
	maxStoredTextBytes = 300
)

// storedChanges returns the changes as the history keeps them. Of a new object, it keeps none, because the record has its settings.
func storedChanges(action modelv1.StepAction, all []*modelv1.SettingChange) (kept []*modelv1.SettingChange) {
	if action == creates {
		return nil
	}
	for _, c := range all[:min(len(all), maxStoredChanges)] {
		kept = append(kept, &modelv1.SettingChange{
			Action: c.GetAction(), Name: rpc.OneLine(c.GetName(), maxStoredTextBytes), Before: rpc.OneLine(c.GetBefore(), maxStoredTextBytes), After: rpc.OneLine(c.GetAfter(), maxStoredTextBytes)})
	}
	if len(all) > maxStoredChanges {
		kept = append(kept, changed("further settings", "…", "…"))
	}
	return kept
}

// serviceOf returns the service that a step has changed or found, or nil if that is gone.
func serviceOf(snap *store.Snapshot, status *modelv1.StepStatus) *modelv1.Service {
	return liveService(snap, id.Of(status.GetObject()))
}
