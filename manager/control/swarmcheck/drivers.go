package swarmcheck

import (
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func csiDriver(t *modelv1.TaskTemplate) (detail string, flags []string) {
	switch c := t.GetContainer(); {
	case c.GetCsiNode() != "":
		return "it runs the node plugin of " + c.GetCsiNode() + ", with all rights on its nodes", nil
	case c.GetCsiController() != "":
		return "it runs the controller of " + c.GetCsiController() + ", and gets the secrets of its volumes", nil
	}
	return "", nil
}

// exceptNodePlugins leaves the rights of node plugins to csiDriver, because no flag could lower them.
func exceptNodePlugins(check templateCheck) func(*store.Snapshot) weaknesses {
	return eachService(func(t *modelv1.TaskTemplate) (string, []string) {
		if t.GetContainer().GetCsiNode() != "" {
			return "", nil
		}
		return check(t)
	})
}
