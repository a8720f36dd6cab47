package rpc

import (
	"context"
	"fmt"
	"net"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// roleBuffer is the size of the buffers between the two ends of a connection in this process.
const roleBuffer = 256 << 10

// socketUser is the caller on a socket with a role.
type socketUser struct {
	name string
	role modelv1.UserRole
}

// RoleSocket returns a connection for calls to a server of this process, and the listener that the server must
// serve with ServeUnix. The daemon makes the calls of the programs at one of its sockets on it: they have the
// permissions of role, also if the program runs as root. The audit trail names the path of the socket.
func RoleSocket(path string, role modelv1.UserRole) (*grpc.ClientConn, net.Listener, error) {
	if !IsRole(role) {
		return nil, nil, fmt.Errorf("socket %s: role %v does not exist", path, role)
	}
	l := roleListener{bufconn.Listen(roleBuffer), &socketUser{name: "socket:" + path, role: role}}
	dial := grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) })
	window := grpc.WithStaticStreamWindowSize(streamWindow) // the programs decide how many streams wait unread in the daemon
	cc, err := grpc.NewClient("passthrough:///"+path, append(dialOptions(unixCreds{}), dial, window)...)
	if err != nil {
		return nil, nil, fmt.Errorf("socket %s: %w", path, err)
	}
	return cc, l, nil
}

type roleListener struct {
	*bufconn.Listener
	user *socketUser
}

func (l roleListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil { // the only cause is Close
		return nil, net.ErrClosed
	}
	return roleConn{c, l.user}, nil
}

// roleConn is a connection of RoleSocket. Only this package can create one, so its user is trusted.
type roleConn struct {
	net.Conn
	user *socketUser
}

// authoriseSocket checks the role of a caller on a socket. The socket for ctl has none and permits everything.
func authoriseSocket(c *call) error { return checkSocketPolicy(c.caller.UserRole, c.method.policy) }

// CheckSocketRole returns the error with which a server refuses a method, by its full gRPC name, on a socket with a role.
// It is for a daemon that answers such a request without the call.
func CheckSocketRole(role modelv1.UserRole, method string) error {
	name := protoreflect.FullName(strings.ReplaceAll(strings.TrimPrefix(method, "/"), "/", "."))
	found, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
	if err != nil || !IsRole(role) {
		return Errorf(errdefs.ErrPermissionDenied, "method %s has no policy for the role %v", method, role)
	}
	policy, _ := proto.GetExtension(found.Options(), rpcv1.E_Policy).(*rpcv1.Policy) // without one, no role has the need
	return checkSocketPolicy(role, policy)
}

func checkSocketPolicy(role modelv1.UserRole, p *rpcv1.Policy) error {
	switch {
	case role == modelv1.UserRole_USER_ROLE_UNSPECIFIED:
		return nil
	case p.GetLocal():
		return Refuse(Errorf(errdefs.ErrPermissionDenied, "to %s is possible only on the node's own socket", p.GetDeed()),
			"run the command on the node itself, as root")
	case !Grants(role, p.GetNeeds()):
		return Refuse(Errorf(errdefs.ErrPermissionDenied, "the role %s is required to %s, and this socket has the role %s", leastRole(p.GetNeeds()), p.GetDeed(), RoleName(role)),
			"the option --docker-socket of ctl daemon sets the role")
	}
	return nil
}
