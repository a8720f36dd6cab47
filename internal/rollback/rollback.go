// Package rollback has what each client of the control API needs to show and to request the rollback of a service. The managers
// decide what a rollback does.
package rollback

import (
	"bytes"
	"slices"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/rollout"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Template returns the template that a rollback gives to a service, or nil if the service cannot be rolled back.
func Template(v *controlv1.ServiceView) *modelv1.TaskTemplate {
	if r := v.GetRollback(); r != nil {
		return r.GetTemplate()
	}
	return v.GetPreviousTemplate()
}

// Request makes req a rollback of the service v. A leader with version 0.4 returns to the previous revision as it is, so
// the request asks that leader for the previous release whenever the revision can have replaced data. Later leaders ignore that.
func Request(req *controlv1.UpdateServiceRequest, v *controlv1.ServiceView) {
	req.Rollback = true
	previous, target := v.GetPreviousTemplate(), v.GetTemplate()
	switch {
	case previous == nil:
		req.PreviousRelease = v.GetService().GetPreviousRelease() != 0
	case filespec.DifferOnlyInVersions(previous, target):
		req.PreviousRelease = !rollout.CanBeCancelled(v.GetService())
	default:
		kept := slices.Concat(target.GetSecrets(), target.GetConfigs())
		req.PreviousRelease = slices.ContainsFunc(slices.Concat(previous.GetSecrets(), previous.GetConfigs()), func(r *modelv1.FileReference) bool {
			return !slices.ContainsFunc(kept, func(k *modelv1.FileReference) bool { return bytes.Equal(k.GetFile(), r.GetFile()) })
		})
	}
}
