package stack

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicestatus"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// await adds a service to those for which the deployment waits. The service fails if it converges with other containers or other data
// than the files have. It may get new versions of external secrets and configs. revision is the target that the deployment expects.
// plan is nil for a service that is not in the files.
func (d *deployment) await(m progress.Member, revision uint64, plan planner) {
	var deployed *modelv1.TaskTemplate
	m.Verify = func(now *controlv1.ServiceView) error {
		t := now.GetTemplate()
		if deployed == nil && (now.GetService().GetTarget() == revision || !hasOtherSettings(now, plan)) { // somebody can have replaced them before the first look
			deployed = t
		}
		if other := d.otherVersions(t, t); len(other) > 0 {
			return fmt.Errorf("another deployment, a rotation or a rollback has given it other data of %s than the files have", other[0].object())
		}
		if deployed == nil || !filespec.DifferOnlyInVersions(deployed, t) {
			return errors.New("another update or a rollback has replaced the settings of the files")
		}
		return nil
	}
	d.deployed = append(d.deployed, m)
}

// hasOtherSettings reports whether plan, which may be nil, would change the settings of the containers of a service.
func hasOtherSettings(s *controlv1.ServiceView, plan planner) bool {
	if plan == nil {
		return false
	}
	u, err := plan(s)
	return err != nil || u.changesSettings
}

// awaitRun waits while a job has a run that an update would interrupt, because half of a migration is worse than a late one. It
// does not wait for a run whose tasks fail or cannot start. It reports whether it has waited.
func (d *deployment) awaitRun(ctx context.Context, job, name string) (bool, error) {
	for waited := false; ; waited = true {
		found, err := conn.ListServicesWithStatus(ctx, d.api, &controlv1.Filter{Ids: []string{job}})
		if err != nil || len(found) == 0 {
			return waited, err
		}
		run, status := servicemode.LastRun(found[0].GetService()), found[0].GetStatus()
		if run == nil || run.GetEndedAt() != 0 || status.GetRunning() == 0 && status.GetState() != servicestatus.Progressing {
			return waited, nil
		}
		if !waited {
			d.streams().Info("job %s is still running; the deployment waits for the end of run %d, or for: ctl service rm %[1]s", name, run.GetNumber())
		}
		d.api.Waiting("run %d of job %s to end", run.GetNumber(), name)
		if err := d.api.Pause(ctx); err != nil {
			return true, err
		}
	}
}

// isUnfinished reports whether the deployment must wait for an update or a rollback that an earlier command has begun. Old tasks
// still run, and an update can be rolled back, so the service is not yet what the files describe.
//
// Moves, forced restarts, rotations and canaries that wait for their promotion keep the settings of the files. They count only if
// they are blocked, and so may never end, or if another service depends on this one.
func (d *deployment) isUnfinished(s *controlv1.ServiceView) bool {
	svc, previous := s.GetService(), s.GetPreviousTemplate()
	r := rollout.Of(svc)
	onlyRestarts := filespec.DifferOnlyInVersions(previous, s.GetTemplate()) && !proto.Equal(previous, s.GetTemplate()) && !d.isGettingVersions(s)
	keepsSettings := r.Kind == rollout.Moves || r.AwaitsPromotion || onlyRestarts
	return r.InProgress && (!keepsSettings || svc.GetUpdate().GetBlocked() != "" || d.isAwaited(svc.GetSpec().GetName()))
}
