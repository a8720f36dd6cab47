package daemon

import (
	"context"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/dockerapi"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/node"
	"github.com/skep-project/skep/internal/rpc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// dockerSockets parses the values of --docker-socket, PATH,role=ROLE. A role is required: to the kernel, a
// program in a container that mounts the socket is root. The role rotator cannot use Docker's API.
func dockerSockets(values []string) (sockets []node.DockerSocket, err error) {
	for _, value := range values {
		path, option, _ := strings.Cut(value, ",")
		path = strings.TrimPrefix(strings.TrimSpace(path), "unix://")
		name, found := strings.CutPrefix(strings.TrimSpace(option), "role=")
		role, known := rpc.RoleNamed(name)
		switch {
		case !filepath.IsAbs(path):
			return nil, iostreams.UsageError("docker-socket %q: want an absolute path and a role, for example /run/skep/docker/docker.sock,role=discovery", value)
		case !found || !known || role == modelv1.UserRole_USER_ROLE_ROTATOR:
			return nil, iostreams.UsageError("docker-socket %q: want role=discovery, viewer, operator or admin after the path and a comma", value)
		}
		path = filepath.Clean(path)
		if slices.ContainsFunc(sockets, func(d node.DockerSocket) bool { return d.Path == path }) {
			return nil, iostreams.UsageError("docker-socket: %s is given twice", path)
		}
		sockets = append(sockets, node.DockerSocket{Path: path, Role: role})
	}
	return sockets, nil
}

// dockerAPI returns the functions with which the node serves Docker's API.
func dockerAPI(log *slog.Logger) node.DockerAPI {
	return node.DockerAPI{
		Listen: dockerapi.Listen,
		Serve: func(ctx context.Context, l net.Listener, b node.DockerBackend) error {
			return dockerapi.New(dockerapi.Config{Control: b.Control, Role: b.Role, Node: dockerNode{b}, Log: log}).Serve(ctx, l)
		},
	}
}

// dockerNode implements [dockerapi.Node].
type dockerNode struct{ node.DockerBackend }

func (d dockerNode) Inventory() (v dockerapi.Inventory, isManager bool) {
	inventory, isManager := d.DockerBackend.Inventory()
	if inventory == nil {
		return nil, false // an interface with a nil pointer is not nil
	}
	return inventory, isManager
}
