package control

import (
	"fmt"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// defaultsChanges lists the changes of each version of TaskTemplate.defaults. Agents
// apply these defaults (see defaultSets in agent/containerd). A service keeps the version
// with which it was created, so an upgrade of the daemon does not change its containers.
var defaultsChanges = [][]string{
	0: nil, // the original defaults
	1: {
		"containers see /run of the image instead of an empty tmpfs",
		"containers on hosts with AppArmor run under the profile skep-default",
		"containers on hosts with cgroup v2 have a cgroup namespace of their own, so that /sys/fs/cgroup shows their own limits",
		"the health check of the image runs, and an unhealthy task is replaced; --no-healthcheck turns it off",
		"each path that the image declares as a volume is one, which ends with its task, unless it is in a mount of the service",
		"containers on the host's network do not have the capability NET_RAW; --cap-add NET_RAW adds it",
	},
	2: {
		"programs with setuid, setgid or file capabilities, such as sudo, gain their privileges; --no-new-privileges prevents it, " +
			"and so does the next deployment of a stack file with that security_opt",
		`a user with an empty group, such as "app:", has its own groups instead of group 0`,
	},
	3: {
		"a helper process, /.skep-hc, stays in containers whose health check is a command, and starts that command with far less CPU time; " +
			"--no-health-helper prevents it",
	},
}

// defaultsWarnings returns a warning for an update that asks for the latest defaults, if the swarm withholds them.
func defaultsWarnings(tx *store.Tx, svc *modelv1.Service) []string {
	has := defaultsOf(tx, svc)
	if has >= clusterspec.LatestDefaults {
		return nil
	}
	return []string{fmt.Sprintf(`service %s has container defaults %d, as the swarm; "ctl swarm update --container-defaults latest" makes version %d available`,
		svc.GetSpec().GetName(), has, clusterspec.LatestDefaults)}
}

// changesSince returns the changes between two versions of the defaults.
func changesSince(old, now uint32) []string {
	var changes []string
	for n := old + 1; n <= now && int(n) < len(defaultsChanges); n++ {
		changes = append(changes, defaultsChanges[n]...)
	}
	return changes
}

// defaultsOf returns the version of the defaults in the target revision of a service.
func defaultsOf(tx *store.Tx, svc *modelv1.Service) uint32 {
	return tx.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate().GetDefaults()
}
