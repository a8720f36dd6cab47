package conn_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"

	"github.com/skep-project/skep/cli/clitest"
)

// run runs ctl with the hosts a and b, which may be two managers of one swarm.
func run(a, b *clitest.Swarm, line string) clitest.Result {
	var out, errs bytes.Buffer
	dial := func(ctx context.Context, path string) (net.Conn, error) {
		return map[string]*clitest.Swarm{"/a": a, "/b": b}[path].Dial(ctx, path)
	}
	streams := iostreams.Streams{Out: &out, Err: &errs, In: strings.NewReader(""), DialSocket: dial}
	code := cli.Main(a.Context(), strings.Fields("ctl --host unix:///a,unix:///b "+line), streams)
	return clitest.Result{Out: out.String(), Err: errs.String(), Code: code}
}

// inTwoSwarms runs a test in virtual time with two swarms, so that it can tell which host has got a call.
func inTwoSwarms(t *testing.T, test func(a, b *clitest.Swarm)) {
	t.Helper()
	clitest.InSwarm(t, clitest.Config{}, func(a *clitest.Swarm) { test(a, a.Another(clitest.Config{})) })
}

const create = "service create --detach --name web alpine"

var (
	noQuorum   = rpc.RefuseNoLeader([]string{"dev02", "dev03"}, 2, 1)
	notManager = rpc.RefuseNotManager(nil)
	gone       = rpc.Errorf(errdefs.ErrUnavailable, "the connection broke")
	unknown    = rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "the leader died"), "", &rpcv1.Unknown{})
)

func TestNextHostServesCall(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name   string
		method string
		err    error
		line   string
	}{
		{"read from a manager without a quorum", "ListNodes", noQuorum, "node ls"},
		{"read from a node that is not a manager", "ListNodes", notManager, "node ls"},
		{"read with a lost connection", "ListNodes", gone, "node ls"},
		{"change at a manager without a quorum", "CreateService", noQuorum, create},
		{"change at a node that is not a manager", "CreateService", notManager, create},
		{"change at a manager that does not know the method", "CreateService", rpc.Errorf(errdefs.ErrNotImplemented, "unknown method"), create},
		{"change with an unknown outcome", "CreateService", unknown, create},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inTwoSwarms(t, func(a, b *clitest.Swarm) {
				a.Fail(tt.method, tt.err)
				if r := run(a, b, tt.line); r.Code != 0 {
					a.Fatal(r)
				}
				if !slices.Contains(b.Calls(), tt.method) && !errors.Is(tt.err, unknown) {
					a.Errorf("got calls %q to the second host, want %s", b.Calls(), tt.method)
				}
			})
		})
	}
}

// TestReadIsRetriedDuringElection checks that a read is retried while no manager is
// available.
func TestReadIsRetriedDuringElection(t *testing.T) {
	t.Parallel()
	alone := rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "this manager is out of contact with the other managers"), "ask another manager")
	inTwoSwarms(t, func(a, b *clitest.Swarm) {
		a.Fail("ListNodes", alone, alone)
		b.Fail("ListNodes", alone, alone)
		if r := run(a, b, "node ls"); r.Code != 0 {
			a.Error(r)
		}
		a.Fail("ListNodes", slices.Repeat([]error{alone}, 1000)...)
		if r := run(a, a, "node ls"); r.Code != 1 || !strings.Contains(r.Err, "out of contact") {
			a.Errorf("no manager available: got %v, want 1 and the cause", r)
		}
	})
}

func TestErrorOfAllHostsIsReturned(t *testing.T) {
	t.Parallel()
	for says, onWorker := range map[string]bool{"The swarm does not have a leader.": false, "this node is not a manager": true} {
		clitest.InSwarm(t, clitest.Config{OnWorker: onWorker}, func(s *clitest.Swarm) {
			s.Isolate(!onWorker)
			if r := run(s, s, create); r.Code != iostreams.ExitError || !strings.Contains(r.Err, says) {
				s.Errorf("got %v, want %q", r, says)
			}
		})
	}
}

func TestWatchContinuesAtNextHost(t *testing.T) {
	t.Parallel()
	for _, err := range []error{gone, noQuorum, notManager} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			s.Fail("WatchServiceStatus", err)
			if r := run(s, s, "service create --update-monitor 1ms --name web alpine"); r.Code != 0 || !strings.Contains(r.Err, "verify: Service converged") {
				s.Errorf("after %v: %v", err, r)
			}
		})
	}
}
