package dockerapi

import (
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ignoreNoNewPrivileges removes that setting from an update if it is the only change of the tasks, and the defaults of the
// service forbid new privileges anyway. Earlier versions did not store it, so an unchanged request would replace the tasks.
func ignoreNoNewPrivileges(req *controlv1.UpdateServiceRequest, stored *modelv1.TaskTemplate) {
	if clusterspec.AllowsNewPrivileges(stored.GetDefaults()) || len(req.GetNetworksRm())+len(req.GetNetworksAdd()) > 0 {
		return
	}
	without := proto.CloneOf(req.GetTemplate())
	if !without.GetContainer().GetNoNewPrivileges() {
		return
	}
	without.Container.NoNewPrivileges = false
	if proto.Equal(without, stored) {
		req.Template = without
	}
}
