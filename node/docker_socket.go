package node

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent"
	"github.com/skep-project/skep/agent/access"
	"github.com/skep-project/skep/agent/inventory"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A DockerSocket is a unix socket that serves Docker's API, for example for containers that mount it.
// Everything that can open it has the permissions of Role, root included.
type DockerSocket struct {
	Path string
	Role modelv1.UserRole
	// AllContainers lists the containers of all nodes at the socket, while this node is a manager.
	AllContainers bool
	// OwnVolumes limits the volumes at the socket to those of this node.
	OwnVolumes bool
}

// describeSockets returns the sockets for the description of the node, so that an admin learns of them.
func describeSockets(sockets []DockerSocket) (out []*modelv1.DockerSocket) {
	for _, s := range sockets {
		out = append(out, &modelv1.DockerSocket{Path: strings.ToValidUTF8(s.Path, "?"), Role: s.Role})
	}
	return out
}

// DockerAPI is the translation of Docker's API, which the caller of Run provides.
type DockerAPI struct {
	// Listen opens a unix socket with a mode. The node calls it before it creates other files, so it may change the umask.
	Listen func(path string, mode fs.FileMode) (net.Listener, error)
	// Serve serves the API on l until ctx ends, and closes l.
	Serve func(ctx context.Context, l net.Listener, backend DockerBackend) error
}

// dockerListener is an open DockerSocket.
type dockerListener struct {
	DockerSocket
	net.Listener
}

// listenDocker opens the sockets for Docker's API, before the node creates other files. The node
// starts without those that fail, because its containers do not need them.
func (n *Node) listenDocker(ctx context.Context) (open []dockerListener) {
	for _, d := range n.cfg.DockerSockets {
		err := os.MkdirAll(filepath.Dir(d.Path), 0o755) // the mode of the socket decides who may connect
		var l net.Listener
		if err == nil {
			l, err = n.cfg.DockerAPI.Listen(d.Path, 0o660)
		}
		if err != nil {
			n.logDockerFailure(ctx, d, err)
			continue
		}
		open = append(open, dockerListener{d, l})
	}
	return open
}

func (n *Node) logDockerFailure(ctx context.Context, d DockerSocket, err error) {
	n.cfg.Log.LogAttrs(ctx, slog.LevelError, "serving Docker's API failed; the socket is unavailable until the daemon is restarted",
		slog.String("path", d.Path), slog.Any("err", err))
}

// serveDocker serves Docker's API at a socket until ctx ends. Calls of the control API go through the node's own
// server, which checks the role of the socket.
func (n *Node) serveDocker(ctx context.Context, d dockerListener) {
	calls, own, err := rpc.RoleSocket(d.Path, d.Role)
	if err != nil {
		n.logDockerFailure(ctx, d.DockerSocket, errors.Join(err, d.Close()))
		return
	}
	defer calls.Close()
	backend := DockerBackend{DockerSocket: d.DockerSocket, Control: controlv1.NewControlClient(rpc.WithLevelCheck(calls)), node: n}
	g, serving := errgroup.WithContext(ctx)
	g.Go(func() error { return n.server.ServeUnix(own) })
	g.Go(func() error { return errors.Join(n.cfg.DockerAPI.Serve(serving, d.Listener, backend), own.Close()) })
	if err := g.Wait(); err != nil {
		n.logDockerFailure(ctx, d.DockerSocket, err)
	}
}

// A DockerBackend is this node for the callers of one DockerSocket.
type DockerBackend struct {
	DockerSocket
	// Control calls the control API with the role of the socket.
	Control controlv1.ControlClient

	node *Node
}

// Info returns the state of the daemon.
func (d DockerBackend) Info() *localv1.InfoResponse { return d.node.info() }

// Inventory returns the containers of the node, or nil while the node is locked or in no swarm.
func (d DockerBackend) Inventory() (inv *inventory.Inventory, isManager bool) {
	_, life, _ := d.node.get()
	if life == nil {
		return nil, false
	}
	isManager = life.isManager() && life.hasLog() // after a demotion, the certificate changes later than the role
	return &inventory.Inventory{Agent: inventoryAgent{life.agent, life.access(), life}, Role: d.Role}, isManager
}

// inventoryAgent combines the parts of the agent that know its containers.
type inventoryAgent struct {
	*agent.Agent
	*access.Server
	member *member
}

func (a inventoryAgent) ReadLogs(ctx context.Context, req *localv1.ReadLogsRequest, send func(proto.Message) error) error {
	return a.member.readOutput(ctx, req, send)
}

func (a inventoryAgent) ListVolumes(ctx context.Context, req *dispatchv1.ListVolumesRequest) (*dispatchv1.ListVolumesResponse, error) {
	return a.member.node.volumes.List(ctx, req)
}

var errNoRegistries = errors.New("this node has no container runtime that resolves images")

func (a inventoryAgent) ResolveImage(ctx context.Context, image string, auth *modelv1.RegistryAuth) (string, error) {
	if resolve, _, _ := a.member.registries(); resolve != nil {
		return resolve(ctx, image, auth)
	}
	return "", errNoRegistries
}

func (a inventoryAgent) ImagePlatforms(ctx context.Context, image string, auth *modelv1.RegistryAuth) ([]string, error) {
	if _, platforms, _ := a.member.registries(); platforms != nil {
		return platforms(ctx, image, auth)
	}
	return nil, errNoRegistries
}
