package control

import (
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/manager/control/request"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// defaultWaitModes returns a spec with the wait modes for updates and rollbacks of a new
// service, or nil below the second feature level. Updates monitor each new task, because
// a new version can be faulty. Rollbacks only wait until a task runs, because they must
// be quick and the old version has run before.
func defaultWaitModes(level uint32) *modelv1.ServiceSpec {
	if level < featurelevel.Second {
		return nil
	}
	return &modelv1.ServiceSpec{
		Update:   &modelv1.UpdateConfig{Wait: modelv1.UpdateWait_UPDATE_WAIT_MONITORED},
		Rollback: &modelv1.UpdateConfig{Wait: modelv1.UpdateWait_UPDATE_WAIT_RUNNING},
	}
}

// fillWaitModes copies missing wait modes from another spec; spec must be complete. Clients
// of the first release never set them. It returns an error if spec sets one while some
// managers may not know the field.
func fillWaitModes(level uint32, spec, from *modelv1.ServiceSpec) error {
	for _, c := range []struct{ to, from *modelv1.UpdateConfig }{
		{spec.GetUpdate(), from.GetUpdate()}, {spec.GetRollback(), from.GetRollback()},
	} {
		switch {
		case c.to == nil: // a job
		case c.to.GetWait() == modelv1.UpdateWait_UPDATE_WAIT_UNSPECIFIED:
			c.to.Wait = c.from.GetWait()
		case level < featurelevel.Second:
			return request.RefuseLevel("the wait mode of an update needs", featurelevel.Second, level)
		}
	}
	return nil
}
