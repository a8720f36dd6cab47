package control

import (
	"fmt"
	"path"
	"slices"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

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
				"see docs/how-to/docker-command.md", name, m.GetSource())}
		}
	}
	return nil
}
