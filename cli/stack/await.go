package stack

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/rollout"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// await adds a service to those for which the deployment waits. The service fails if it converges with other containers than it
// had at the beginning of the wait, or with other data than the files. It may get new versions of external secrets and configs.
func (d *deployment) await(m progress.Member) {
	var deployed *modelv1.TaskTemplate
	m.Verify = func(now *controlv1.ServiceView) error {
		t := now.GetTemplate()
		if deployed == nil {
			deployed = t
		}
		if other := d.otherVersions(t, t); len(other) > 0 {
			return fmt.Errorf("another deployment, a rotation or a rollback has given it other data of %s than the files have", other[0].object())
		}
		if !filespec.DifferOnlyInVersions(deployed, t) {
			return errors.New("another update or a rollback has replaced the settings of the files")
		}
		return nil
	}
	d.deployed = append(d.deployed, m)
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
