package control

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// restartWarnings returns a warning if the restart window ends before all attempts are
// possible. The limit of attempts then has no effect. Docker Swarm accepts such a policy,
// so this is not an error.
func restartWarnings(r *modelv1.RestartPolicy) []string {
	most, delay, window := r.GetMaxAttempts(), r.GetDelay(), r.GetWindow()
	if most == 0 || window == 0 || float64(window) > float64(most)*float64(delay) { // as floats, because the product can overflow an int64
		return nil
	}
	return []string{fmt.Sprintf("restart window %v: failed tasks are restarted without limit, because the window is too short for %d attempts with a delay of %v; "+
		"use a longer window, or no window", time.Duration(window), most, time.Duration(delay))}
}

// templateWarnings returns the warnings for a new template of a service.
func templateWarnings(name string, tpl *modelv1.TaskTemplate) []string {
	return append(dockerSocketWarnings(name, tpl), engineLabelWarnings(name, tpl.GetPlacement())...)
}

// engineLabelWarnings returns a warning if a placement refers to labels of Docker's daemon. It is no error, because Docker
// Swarm has them.
func engineLabelWarnings(name string, p *modelv1.Placement) []string {
	for _, text := range slices.Concat(p.GetConstraints(), p.GetSpread()) {
		if key := strings.TrimPrefix(strings.ToLower(strings.TrimSpace(text)), "spread="); strings.HasPrefix(key, "engine.labels.") {
			return []string{fmt.Sprintf("service %s is placed by %q, but nodes have no engine labels; use node.labels, which "+
				`"ctl node update --label-add KEY=VALUE NODE" sets`, name, text)}
		}
	}
	return nil
}

// dockerSockets are the paths at which programs expect the socket of Docker's daemon.
var dockerSockets = []string{"/var/run/docker.sock", "/run/docker.sock"}

// dockerSocketWarnings returns a warning if a service mounts the socket of Docker's daemon. A node without Docker rejects
// the tasks, and one with Docker gives them root on the host but nothing of this swarm. It is no error, because a daemon
// can serve its own socket at that path.
func dockerSocketWarnings(name string, tpl *modelv1.TaskTemplate) []string {
	for _, m := range tpl.GetContainer().GetMounts() {
		if m.GetType() == modelv1.MountType_MOUNT_TYPE_BIND && slices.Contains(dockerSockets, path.Clean(m.GetSource())) {
			return []string{fmt.Sprintf("service %s mounts %s, the socket of Docker, which the swarm does not create; for Docker's API of this swarm, start the "+
				"managers' daemons with --docker-socket /run/skep/docker/docker.sock,role=discovery and mount the directory /run/skep/docker; "+
				"see docs/how-to/docker-command.md, and docs/how-to/portainer.md for Portainer", name, m.GetSource())}
		}
	}
	return nil
}

// outageWarnings returns the warnings for a new template with which a service runs nowhere.
func outageWarnings(snap *store.Snapshot, svc *modelv1.Service) []string {
	spec, revision := svc.GetSpec(), snap.Revision(id.Of(svc.GetId()), svc.GetTarget())
	// The tasks of other services show the reason, and their users know all their constraints.
	team := snap.TeamOf(spec.GetName())
	if spec.GetGlobal() == nil && team == nil || teams.HasNode(snap, team, revision) {
		return nil
	}
	return []string{fmt.Sprintf("service %s runs on no node, because none satisfies %s", spec.GetName(),
		strings.Join(slices.Concat(team.GetSpec().GetConstraints(), revision.GetTemplate().GetPlacement().GetConstraints()), " and "))}
}
