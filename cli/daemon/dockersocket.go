package daemon

import (
	"context"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/cli/dockerapi"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/node"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// dockerSockets parses the values of --docker-socket.
func dockerSockets(values []string) (sockets []node.DockerSocket, err error) {
	for _, value := range values {
		socket, err := dockerSocket(value)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(sockets, func(d node.DockerSocket) bool { return d.Path == socket.Path }) {
			return nil, iostreams.UsageError("docker-socket: %s is given twice", socket.Path)
		}
		sockets = append(sockets, socket)
	}
	return sockets, nil
}

// dockerSocket parses PATH,role=ROLE[,OPTION...]. A role is required: to the kernel, a program in a container that mounts the
// socket is root. The roles rotator and supplier cannot use Docker's API.
func dockerSocket(value string) (socket node.DockerSocket, err error) {
	path, options, _ := strings.Cut(value, ",")
	if path = strings.TrimPrefix(strings.TrimSpace(path), "unix://"); !filepath.IsAbs(path) {
		return socket, iostreams.UsageError("docker-socket %q: want an absolute path and a role, for example /run/skep/docker/docker.sock,role=discovery", value)
	}
	socket.Path = filepath.Clean(path)
	given, unknown := map[string]bool{}, ""
	for option := range strings.SplitSeq(options, ",") {
		option = strings.TrimSpace(option)
		key, name, _ := strings.Cut(option, "=")
		if given[key] {
			return socket, iostreams.UsageError("docker-socket %q: the option %q is given twice", value, key)
		}
		given[key] = true
		switch role, known := rpc.RoleNamed(name); {
		case key == "role" && known && rpc.Grants(role, rpcv1.Need_NEED_DISCOVER):
			socket.Role = role
		case key == "containers" && (name == "node" || name == "swarm"):
			socket.AllContainers = name == "swarm"
		case key == "volumes" && (name == "node" || name == "swarm"):
			socket.OwnVolumes = name == "node"
		default:
			unknown = strconv.Quote(option)
		}
	}
	switch {
	case socket.Role == modelv1.UserRole_USER_ROLE_UNSPECIFIED:
		return socket, iostreams.UsageError("docker-socket %q: want role=discovery, viewer, operator or admin after the path and a comma", value)
	case unknown != "":
		return socket, iostreams.UsageError("docker-socket %q: unknown option %s: want volumes=node, volumes=swarm, containers=node or containers=swarm", value, unknown)
	}
	return socket, nil
}

// dockerAPI returns the functions with which the node serves Docker's API.
func dockerAPI(log *slog.Logger) node.DockerAPI {
	return node.DockerAPI{
		Listen: dockerapi.Listen,
		Serve: func(ctx context.Context, l net.Listener, b node.DockerBackend) error {
			return dockerapi.New(dockerapi.Config{
				Control: b.Control, Role: b.Role, Node: dockerNode{b}, AllContainers: b.AllContainers, OwnVolumes: b.OwnVolumes, Log: log,
			}).Serve(ctx, l)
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
