package control

import (
	"fmt"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/manager/control/clustervolumes"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// chooseUserns decides whether the containers get user namespaces. Only the default of a new service gives way to a setting that
// needs the users of the host, so that an update never weakens a service by itself.
func (a *admission) chooseUserns() error {
	if a.template == nil {
		return nil
	}
	c := a.template.GetContainer()
	byDefault := a.old == nil && c.GetUserns() == modelv1.Userns_USERNS_UNSPECIFIED
	c.Userns = containerspec.StoredUserns(c.GetUserns(), a.presentUserns())
	conflict := clustervolumes.UsernsConflict(a.tx.Snapshot, &modelv1.Service{Id: a.svc.GetId(), Spec: a.spec}, a.template)
	switch {
	case conflict == "" || !containerspec.HasUserNamespace(a.template):
		return nil
	case a.needsUserNamespace(): // checkTeamRules refuses the users of the host, and names all that an admin must allow
	case byDefault:
		a.warnings = append(a.warnings, fmt.Sprintf("service %s has the users of the host, because %s does not work with user namespaces", a.name, conflict))
	default:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "service %s: %s does not work with user namespaces", a.name, conflict),
			`use "--userns host", in a stack file "userns_mode: host"`)
	}
	c.Userns = modelv1.Userns_USERNS_UNSPECIFIED
	return nil
}

// presentUserns returns the choice that applies if a request has none.
func (a *admission) presentUserns() modelv1.Userns {
	switch {
	case a.old != nil:
		return a.running.GetContainer().GetUserns()
	case a.needsUserNamespace():
		return modelv1.Userns_USERNS_PRIVATE
	}
	return a.tx.Cluster().GetSpec().GetDefaultUserns()
}

func (a *admission) needsUserNamespace() bool {
	return a.team != nil && !teamspec.AllowsHostUsers(a.team.GetSpec())
}
