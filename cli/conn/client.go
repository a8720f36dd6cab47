package conn

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// maxIdle is the number of connections that a Client keeps for later calls.
	maxIdle = 8
	// maxAge is the time after which a Client replaces a connection, so that it uses a renewed
	// certificate and the current list of managers.
	maxAge = 5 * time.Minute
)

// A Client makes the calls of a command that serves other programs. It retries them as Read and
// Change do. Unlike a Conn, it is safe for concurrent use: each call has a Conn of its own. It
// implements grpc.ClientConnInterface, for the generated clients.
type Client struct {
	connect func() (*Conn, error)

	mu     sync.Mutex // guards the fields below; held for memory only
	idle   []idleConn
	pinned map[string]*Client // the clients of Managers, by host
}

type idleConn struct {
	*Conn
	since time.Time // of its creation
}

// NewClient returns a client for the hosts that the flags and the environment select.
func NewClient(c *cli.Context, s *iostreams.Streams) *Client {
	return &Client{connect: func() (*Conn, error) { return find(c, s) }}
}

// Role returns the highest role of the user in whose name the client calls. It is zero on a unix socket, where
// the user has all permissions.
func (cl *Client) Role() (modelv1.UserRole, error) {
	c, err := cl.connect()
	if err != nil {
		return 0, withRPCHint(err)
	}
	who, _ := c.Context()
	if who == nil {
		return modelv1.UserRole_USER_ROLE_UNSPECIFIED, nil
	}
	return who.HighestRole(), nil
}

// Close closes the connections that no call uses.
func (cl *Client) Close() {
	cl.mu.Lock()
	defer cl.mu.Unlock()
	for _, c := range cl.idle {
		c.Close()
	}
	cl.idle = nil
	for _, one := range cl.pinned {
		one.Close()
	}
}

// Invoke makes a unary call. A call without a deadline gets AnswerTimeout.
func (cl *Client) Invoke(ctx context.Context, method string, q, a any, opts ...grpc.CallOption) error {
	c, err := cl.take()
	if err != nil {
		return withRPCHint(err)
	}
	if _, limited := ctx.Deadline(); !limited {
		var stop context.CancelFunc
		ctx, stop = context.WithTimeout(ctx, AnswerTimeout)
		defer stop()
	}
	err = c.send(ctx, kindOf(q), q, func(controlv1.ControlClient) error { return c.cc.Invoke(ctx, method, q, a, opts...) })
	cl.put(c, err)
	return withRPCHint(err)
}

// NewStream opens a stream at a manager that answers. Its connection closes when ctx ends, so ctx
// must end.
func (cl *Client) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	c, err := cl.connect()
	if err != nil {
		return nil, withRPCHint(err)
	}
	if err := c.open(ctx); err != nil {
		return nil, withRPCHint(err)
	}
	stream, err := c.cc.NewStream(ctx, desc, method, opts...)
	context.AfterFunc(ctx, c.Close)
	return stream, withRPCHint(err)
}

// Local returns a connection for calls to the daemon of this host, such as joining a swarm. It does not repeat them.
func (cl *Client) Local() grpc.ClientConnInterface { return localClient{cl} }

type localClient struct{ *Client }

// Invoke makes a unary call. A call without a deadline gets MembershipTimeout.
func (l localClient) Invoke(ctx context.Context, method string, q, a any, opts ...grpc.CallOption) error {
	c, err := l.connect()
	if err != nil {
		return withRPCHint(err)
	}
	defer c.Close()
	if _, limited := ctx.Deadline(); !limited {
		var stop context.CancelFunc
		ctx, stop = context.WithTimeout(ctx, MembershipTimeout)
		defer stop()
	}
	if err = c.open(ctx); err == nil {
		err = c.requireLocal()
	}
	if err == nil {
		err = c.cc.Invoke(ctx, method, q, a, opts...)
	}
	return withRPCHint(err)
}

// kindOf returns whether a request reads or changes the swarm: only changes have an id.
func kindOf(q any) callKind {
	if m, ok := q.(proto.Message); ok && m.ProtoReflect().Descriptor().Fields().ByName("request_id") != nil {
		return changeOf(q)
	}
	return reading
}

// largeRequest is the size in bytes above which a request can take longer than longPatience on a slow link.
const largeRequest = 16 << 10

// changeOf returns the kind of a call that changes the swarm. A probe would wait behind a large request, so only the
// keepalive ends that call.
func changeOf(q any) callKind {
	if m, ok := q.(proto.Message); ok && proto.Size(m) > largeRequest {
		return callKind{change: true}
	}
	return changing
}

// take returns a connection that no other call uses.
func (cl *Client) take() (idleConn, error) {
	cl.mu.Lock()
	for len(cl.idle) > 0 {
		c := cl.idle[len(cl.idle)-1]
		cl.idle = cl.idle[:len(cl.idle)-1]
		if time.Since(c.since) < maxAge {
			cl.mu.Unlock()
			return c, nil
		}
		c.Close()
	}
	cl.mu.Unlock()
	c, err := cl.connect()
	return idleConn{c, time.Now()}, err
}

// put keeps a connection for later calls. After an error the next call connects again, which also
// reads the user's context again.
func (cl *Client) put(c idleConn, err error) {
	cl.mu.Lock()
	defer cl.mu.Unlock()
	if err != nil || len(cl.idle) >= maxIdle {
		c.Close()
		return
	}
	cl.idle = append(cl.idle, c)
}

// withRPCHint returns err with the hint of this command, if any, where rpc.HintOf finds it.
func withRPCHint(err error) error {
	e, ok := errors.AsType[*iostreams.Error](err)
	switch {
	case !ok || rpc.RefusalOf(err) != nil:
		return err
	case e.Code == iostreams.ExitUnreachable:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "%v", err), e.Hint)
	}
	return rpc.Refuse(err, e.Hint)
}
