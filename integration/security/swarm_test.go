package security

import (
	"context"
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/cli"
	ctl "github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/testenv"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	soon      = 30 * time.Second // timeout for events that should already have happened
	asWorker  = modelv1.Role_ROLE_WORKER
	asManager = modelv1.Role_ROLE_MANAGER
)

// TestMain also runs this binary as ctl, so that the daemons are processes of the tested
// code. It ends them after the tests.
func TestMain(m *testing.M) {
	testscript.Main(testRunner{m}, map[string]func(){"ctl": func() {
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		code := cli.Main(ctx, os.Args, cli.ProcessStreams())
		stop()
		os.Exit(code)
	}})
}

type testRunner struct{ m *testing.M }

// Run runs the tests and then ends the swarm.
func (r testRunner) Run() int {
	code := r.m.Run()
	if err := theSwarm.shutDown(); err != nil {
		fmt.Fprintln(os.Stderr, "stop the swarm:", err)
		code = max(code, 1)
	}
	return code
}

// A swarm is the target of the attacks.
type swarm struct {
	dir, run string // directories of all processes; run is short, because a socket's path is limited to 108 bytes
	hosts    []*host
	managers []*host
	worker   *host
	id       id.ID
	runtime  *grpc.Server
	// unlock is the managers' unlock key, as a user types it.
	unlock sealed.Secret
	// root is the current root CA, and former the previous one. The attacker has both
	// keys, like a former manager.
	root, former authority
}

// An authority is a root CA and its key.
type authority struct {
	der []byte
	key sealed.Secret
}

// theSwarm is created by the first test that needs it.
var theSwarm swarm

var startOnce = sync.OnceValue(func() error { return theSwarm.start() })

// sharedSwarm returns the shared swarm.
func sharedSwarm(t *testing.T) *swarm {
	t.Helper()
	testenv.Slow(t)
	if err := startOnce(); err != nil {
		t.Fatalf("start the swarm: %v", err)
	}
	return &theSwarm
}

// start creates three managers with autolock and a worker, and rotates them to a root
// whose key the tests know.
func (s *swarm) start() (err error) {
	if s.dir, err = os.MkdirTemp("", "skep-adversary"); err != nil {
		return err
	}
	if s.run, err = os.MkdirTemp("", "skep"); err != nil {
		return err
	}
	if err := s.serveRuntime(); err != nil {
		return err
	}
	first, err := s.host("m1")
	if err != nil {
		return err
	}
	// The daemons share the network of this machine, so they must not connect containers.
	if _, err := first.ctl("swarm", "init", "--default-network", "host", "--autolock", "--advertise-addr", first.addr, "--listen-addr", first.addr); err != nil {
		return err
	}
	key, err := first.ctl("swarm", "unlock-key", "-q")
	if err != nil {
		return err
	}
	s.unlock, s.managers = sealed.NewSecret([]byte(strings.TrimSpace(key))), []*host{first}
	for _, name := range []string{"m2", "m3"} {
		h, err := s.host(name)
		if err == nil {
			err = h.join(first, asManager)
		}
		if err != nil {
			return err
		}
		s.managers = append(s.managers, h)
	}
	if s.worker, err = s.host("w1"); err != nil {
		return err
	}
	if err := s.worker.join(first, asWorker); err != nil {
		return err
	}
	info, err := first.local().Info(context.Background(), &localv1.InfoRequest{})
	if err != nil {
		return err
	}
	if s.id, err = id.FromBytes(info.GetCluster()); err != nil {
		return err
	}
	if err := s.rotate(); err != nil {
		return err
	}
	return s.waitReady()
}

// runtimeSocket is the name of the container runtime's socket.
const runtimeSocket = "containerd.sock"

// serveRuntime serves a container runtime without any method. The nodes get tasks, unlike
// nodes with an unavailable runtime, but cannot run them.
func (s *swarm) serveRuntime() error {
	l, err := net.Listen("unix", filepath.Join(s.run, runtimeSocket))
	if err != nil {
		return err
	}
	s.runtime = grpc.NewServer()
	go func() { _ = s.runtime.Serve(l) }() // ends with Stop
	return nil
}

// waitReady waits until the swarm is in the state that every test expects: every manager
// reports the worker as ready.
func (s *swarm) waitReady() error {
	return until("the worker to be ready", func() error {
		for _, m := range s.managers {
			ctx, stop := context.WithTimeout(context.Background(), 5*time.Second)
			resp, err := m.control().GetNode(ctx, &controlv1.GetNodeRequest{Ref: s.worker.name})
			stop()
			if err == nil && resp.GetNode().GetNode().GetStatus().GetState() != modelv1.NodeState_NODE_STATE_READY {
				err = fmt.Errorf("%s reports the worker as %v", m.name, resp.GetNode().GetNode().GetStatus().GetState())
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// rotate rotates the swarm to a new root whose key the tests know. It first removes users
// and nodes without a daemon, which would delay the rotation until its deadline.
func (s *swarm) rotate() error {
	if err := s.cleanUp(); err != nil {
		return err
	}
	der, key, err := issue.NextRoot(s.id, nil, time.Now())
	if err != nil {
		return err
	}
	before := s.root
	if before.der == nil {
		if before, err = s.managers[0].root(); err != nil {
			return err
		}
	}
	cert, secret := filepath.Join(s.dir, "root.pem"), filepath.Join(s.dir, "root.key")
	if err := errors.Join(
		os.WriteFile(cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600),
		os.WriteFile(secret, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key.Reveal()}), 0o600),
	); err != nil {
		return err
	}
	if _, err := s.managers[0].ctl("swarm", "ca", "--rotate", "-q", "--timeout", "90s", "--ca-cert", cert, "--ca-key", secret); err != nil {
		return err
	}
	s.former, s.root = before, authority{der, key}
	return os.Remove(secret)
}

// cleanUp removes users, and nodes without a daemon, that attacks have left.
func (s *swarm) cleanUp() error {
	ctx, stop := context.WithTimeout(context.Background(), soon)
	defer stop()
	api := s.managers[0].control()
	nodes, err := api.ListNodes(ctx, &controlv1.ListNodesRequest{})
	if err != nil {
		return err
	}
	users, err := api.ListUsers(ctx, &controlv1.ListUsersRequest{})
	if err != nil {
		return err
	}
	for _, n := range nodes.GetNodes() {
		if name := n.GetNode().GetDescription().GetHostname(); slices.ContainsFunc(s.hosts, func(h *host) bool { return h.name == name && h.cmd.ProcessState == nil }) {
			continue
		}
		ref, err := id.FromBytes(n.GetNode().GetId())
		if err != nil {
			return err
		}
		if _, err := api.RemoveNode(ctx, &controlv1.RemoveNodeRequest{RequestId: requestID(), Ref: ref.String(), Force: true}); err != nil {
			return err
		}
	}
	for _, u := range users.GetUsers() {
		if _, err := api.RemoveUser(ctx, &controlv1.RemoveUserRequest{RequestId: requestID(), Ref: u.GetName()}); err != nil {
			return err
		}
	}
	return nil
}

// shutDown kills every process and removes its files.
func (s *swarm) shutDown() error {
	var errs []error
	for _, h := range s.hosts {
		h.kill()
	}
	if s.runtime != nil {
		s.runtime.Stop()
	}
	for _, dir := range []string{s.dir, s.run} {
		if dir != "" {
			errs = append(errs, os.RemoveAll(dir))
		}
	}
	return errors.Join(errs...)
}

// within returns a context for one call.
func within(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, stop := context.WithTimeout(t.Context(), d)
	t.Cleanup(stop)
	return ctx
}

// nodes returns the number of nodes.
func (s *swarm) nodes(t *testing.T) int {
	t.Helper()
	resp, err := s.managers[0].control().ListNodes(within(t, soon), &controlv1.ListNodesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	return len(resp.GetNodes())
}

// leader returns the leader and the other managers.
func (s *swarm) leader(t *testing.T) (leader *host, followers []*host) {
	t.Helper()
	err := until("a leader", func() error {
		leader, followers = nil, nil
		for _, m := range s.managers {
			info, err := m.local().Info(within(t, soon), &localv1.InfoRequest{})
			if err != nil {
				return err
			}
			if info.GetLeader() {
				leader = m
			} else {
				followers = append(followers, m)
			}
		}
		if leader == nil || len(followers) != len(s.managers)-1 {
			return errors.New("no single leader")
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return leader, followers
}

// newKey generates a key.
func newKey(t *testing.T) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func csrOf(t *testing.T, key *ecdsa.PrivateKey) []byte {
	t.Helper()
	csr, err := ca.NewCSR(key)
	if err != nil {
		t.Fatal(err)
	}
	return csr
}

func parse(t *testing.T, der []byte) *x509.Certificate {
	t.Helper()
	c, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func requestID() []byte { return ctl.RequestID() }
