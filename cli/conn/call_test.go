package conn_test

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli"
	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// run runs ctl with several hosts and returns its output and exit code.
func run(t *testing.T, hosts []*clitest.Swarm, args ...string) (out, errs string, code int) {
	t.Helper()
	var list []string
	for _, s := range hosts {
		socket, stop, err := s.Listen()
		if err != nil {
			t.Fatal(err)
		}
		defer stop()
		list = append(list, "unix://"+socket)
	}
	var o, e bytes.Buffer
	streams := iostreams.Streams{Out: &o, Err: &e, In: strings.NewReader(""), Now: func() time.Time { return clitest.Epoch }, Poll: time.Millisecond}
	code = cli.Main(t.Context(), append([]string{"ctl", "--host", strings.Join(list, ",")}, args...), streams)
	return o.String(), e.String(), code
}

// failingSwarm returns a fake swarm whose next calls of the method return the given errors.
func failingSwarm(method string, err ...error) *clitest.Swarm {
	s := clitest.ThreeManagers()
	s.Fail[method] = err
	return s
}

var (
	noQuorum   = rpc.RefuseNoLeader([]string{"dev02", "dev03"}, 2, 1)
	notManager = rpc.RefuseNotManager(nil)
	gone       = rpc.Errorf(errdefs.ErrUnavailable, "the connection broke")
	unknown    = rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "the leader died"), "", &rpcv1.Unknown{})
)

func TestNextHostServesCall(t *testing.T) {
	t.Parallel()
	create := []string{"service", "create", "--detach", "--name", "web", "alpine"}
	for _, tt := range []struct {
		name   string
		method string
		err    error
		args   []string
	}{
		{"read from a manager without a quorum", "ListNodes", noQuorum, []string{"node", "ls"}},
		{"read from a node that is not a manager", "ListNodes", notManager, []string{"node", "ls"}},
		{"read with a lost connection", "ListNodes", gone, []string{"node", "ls"}},
		{"change at a manager without a quorum", "CreateService", noQuorum, create},
		{"change at a node that is not a manager", "CreateService", notManager, create},
		{"change with an unknown outcome", "CreateService", unknown, create},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			a, b := failingSwarm(tt.method, tt.err), clitest.ThreeManagers()
			if _, errs, code := run(t, []*clitest.Swarm{a, b}, tt.args...); code != 0 {
				t.Fatalf("exit %d: %s", code, errs)
			}
			if !slices.Contains(b.Calls, tt.method) && !errors.Is(tt.err, unknown) {
				t.Errorf("got calls %q to the second host, want %s", b.Calls, tt.method)
			}
		})
	}
}

// TestReadIsRetriedDuringElection checks that a read is retried while no manager is
// available.
func TestReadIsRetriedDuringElection(t *testing.T) {
	t.Parallel()
	alone := rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "this manager is out of contact with the other managers"), "ask another manager")
	a, b := failingSwarm("ListNodes", alone, alone), failingSwarm("ListNodes", alone, alone)
	if _, errs, code := run(t, []*clitest.Swarm{a, b}, "node", "ls"); code != 0 {
		t.Errorf("exit %d: %s", code, errs)
	}
	a = failingSwarm("ListNodes", slices.Repeat([]error{alone}, 1000)...)
	if _, errs, code := run(t, []*clitest.Swarm{a, a}, "node", "ls"); code != 1 || !strings.Contains(errs, "out of contact") {
		t.Errorf("no manager available: exit %d, want 1 and the cause: %s", code, errs)
	}
}

func TestErrorOfAllHostsIsReturned(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		err  error
		says string
	}{
		"no quorum":   {noQuorum, "The swarm does not have a leader."},
		"no managers": {notManager, "this node is not a manager"},
	} {
		a, b := failingSwarm("CreateService", tt.err), failingSwarm("CreateService", tt.err)
		a.Fail["ListManagers"], b.Fail["ListManagers"] = []error{tt.err, tt.err}, []error{tt.err, tt.err}
		_, errs, code := run(t, []*clitest.Swarm{a, b}, "service", "create", "--detach", "--name", "web", "alpine")
		if code != iostreams.ExitError || !strings.Contains(errs, tt.says) {
			t.Errorf("%s: exit %d: %s", name, code, errs)
		}
	}
}

func TestWatchContinuesAtNextHost(t *testing.T) {
	t.Parallel()
	for _, err := range []error{gone, noQuorum, notManager} {
		a := failingSwarm("WatchServiceStatus", err) // one swarm, through two of its managers
		_, errs, code := run(t, []*clitest.Swarm{a, a}, "service", "create", "--update-monitor", "1ms", "--name", "web", "alpine")
		if code != 0 || !strings.Contains(errs, "verify: Service converged") {
			t.Errorf("after %v: exit %d:\n%s", err, code, errs)
		}
	}
}
