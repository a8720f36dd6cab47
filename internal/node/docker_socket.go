package node

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent"
	"github.com/skep-project/skep/agent/access"
	"github.com/skep-project/skep/agent/inventory"
	"github.com/skep-project/skep/internal/dockerapi"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A DockerSocket is a unix socket that serves Docker's API, for example for containers that mount it.
// Everything that can open it has the permissions of Role, root included.
type DockerSocket struct {
	Path string
	Role modelv1.UserRole
}

// dockerListener is an open DockerSocket.
type dockerListener struct {
	DockerSocket
	net.Listener
}

// listenDocker opens the sockets for Docker's API, before the node creates other files: see dockerapi.Listen. The
// node starts without those that fail, because its containers do not need them.
func (n *Node) listenDocker(ctx context.Context) (open []dockerListener) {
	for _, d := range n.cfg.DockerSockets {
		err := os.MkdirAll(filepath.Dir(d.Path), 0o755) // the mode of the socket decides who may connect
		var l net.Listener
		if err == nil {
			l, err = dockerapi.Listen(d.Path, 0o660)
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
	api := dockerapi.New(dockerapi.Config{Control: controlv1.NewControlClient(calls), Role: d.Role, Node: dockerNode{n, d.Role}, Log: n.cfg.Log})
	g, serving := errgroup.WithContext(ctx)
	g.Go(func() error { return n.server.ServeUnix(own) })
	g.Go(func() error { return errors.Join(api.Serve(serving, d.Listener), own.Close()) })
	if err := g.Wait(); err != nil {
		n.logDockerFailure(ctx, d.DockerSocket, err)
	}
}

// dockerNode is this node for the callers of a socket with Docker's API.
type dockerNode struct {
	node *Node
	role modelv1.UserRole
}

func (d dockerNode) Info() *localv1.InfoResponse { return d.node.info() }

func (d dockerNode) Inventory() (v dockerapi.Inventory, isManager bool) {
	_, life, _ := d.node.get()
	if life == nil {
		return nil, false
	}
	isManager = life.isManager() && life.hasLog() // after a demotion, the certificate changes later than the role
	return inventory.Inventory{Agent: inventoryAgent{life.agent, life.access(), life}, Role: d.role}, isManager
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
