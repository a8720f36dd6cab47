package clitest

import (
	"bytes"
	"context"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/identity"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ManagerAddress is the address of dev01, the only manager that answers a Client.
const ManagerAddress = "192.0.2.1:2377"

// A Client is a machine without a daemon, whose commands reach dev01 over TLS.
type Client struct {
	// Swarm is the swarm that answers at ManagerAddress. A test may replace it by another one that has a Client.
	Swarm *Swarm
	// Env is the environment of the commands. It names the directory with the contexts.
	Env map[string]string
}

// Client creates a user with a role, and returns a machine that has the user's certificate as the context "far". The context is not
// selected, so commands need --context far. The swarm needs Config.CA.
func (s *Swarm) Client(user string, role modelv1.UserRole, changes ...func(*controlv1.CreateUserRequest)) *Client {
	s.Helper()
	key := must(ca.NewKey())
	req := &controlv1.CreateUserRequest{RequestId: swarmtest.NewRequestID(), Name: user, Role: role, Csr: must(ca.NewCSR(key))}
	for _, change := range changes {
		change(req)
	}
	created, err := s.CreateUser(s.Ctx(), req)
	if err != nil {
		s.Fatalf("create user %s, which needs Config.CA: %v", user, err)
	}
	c := &Client{Swarm: s, Env: map[string]string{"XDG_CONFIG_HOME": s.TempDir()}}
	contexts := contextstore.Open(func(name string) string { return c.Env[name] })
	if err := contexts.Add("far", must(contextstore.New(created.GetIssued(), key, time.Now()))); err != nil {
		s.Fatal(err)
	}
	if s.remote == nil {
		s.remote = bufconn.Listen(64 << 10)
		srv := s.newServer(rpc.Config{Credential: &s.credential, Authorizer: &identity.Authorizer{
			Store: s.Store, Barrier: s.leader.Barrier, StaleOK: s.leader.StaleOK, InContact: func() bool { return s.leader.Freshness().InContact },
		}})
		s.running.Go(func() { _ = srv.ServeTLS(s.remote) }) // it ends with the server
	}
	return c
}

// Run runs ctl on the machine. The line is split at spaces.
func (c *Client) Run(line string) Result { return c.RunArgs(strings.Fields(line)...) }

// RunArgs runs ctl on the machine with the arguments.
func (c *Client) RunArgs(args ...string) Result {
	var out, errs bytes.Buffer
	began := time.Now()
	code := cli.Main(c.Swarm.ctx, append([]string{"ctl"}, args...), iostreams.Streams{
		In: strings.NewReader(""), Out: &out, Err: &errs, DialManager: c.dial,
		LookupEnv: func(name string) (string, bool) { value, isSet := c.Env[name]; return value, isSet },
	})
	return Result{Out: out.String(), Err: errs.String(), Code: code, Took: time.Since(began)}
}

func (c *Client) dial(ctx context.Context, address string) (net.Conn, error) {
	if address != ManagerAddress {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
	}
	return c.Swarm.remote.DialContext(ctx)
}
