package released

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distribution/reference"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/cli"
	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/audit"
	"github.com/skep-project/skep/manager/control"
	"github.com/skep-project/skep/manager/identity"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A swarm serves a manager's API. Its nodes are fake.
type swarm struct {
	*testing.T
	socket string
	env    map[string]string
}

// serve serves the API of dev01 as the leader, with the state of m.
func (r release) serve(m *manager) *swarm {
	r.Helper()
	snap := m.store.Snapshot()
	self := nodeNamed(r.T, snap, "dev01")
	api, err := control.New(control.Config{
		Self: idOf(r, self), DB: m.db, Group: group{leader: snap.MemberByNode(idOf(r, self)).GetRaftId()}, Events: m.events,
		Managers: identity.ManagerList, CallNode: nodes{idOf(r, nodeNamed(r.T, snap, "dev02"))}.call, OpenNode: openNode,
		ResolveImage: func(_ context.Context, image string, _ *modelv1.RegistryAuth) (string, error) {
			return image + "@sha256:" + strings.Repeat("ab", 32), nil
		},
		ImagePlatforms: func(context.Context, string, *modelv1.RegistryAuth) ([]string, error) {
			return []string{"linux/amd64", "linux/arm64/v8"}, nil
		},
		FindImage: func(context.Context, reference.Canonical, *modelv1.RegistryAuth, bool) ([]imagetrust.Signature, error) {
			return nil, nil
		},
		// The remaining fields are for commands that make other changes.
		Users: struct{ control.UserCA }{}, Roots: struct{ control.RootRotator }{},
		SignCheckpoint: func(*modelv1.RootCA, audit.Purpose, *audit.Seal) error { return nil },
	})
	if err != nil {
		r.Fatal(err)
	}
	server, err := rpc.NewServer(rpc.Config{Leader: leader{}, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		r.Fatal(err)
	}
	localv1.RegisterLocalServer(server, localDaemon(snap, self))
	server.Offer(&controlv1.Control_ServiceDesc)
	server.Mount(&controlv1.Control_ServiceDesc, backupJobs{stoppedClock{api, r.savedAt()}, r, snap.ServiceByName("notes-backup").GetId()})

	dir, err := os.MkdirTemp("", "ctl") // TempDir may be too long for a socket's path
	if err != nil {
		r.Fatal(err)
	}
	socket := filepath.Join(dir, "ctl.sock")
	l, err := net.Listen("unix", socket)
	if err != nil {
		r.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- server.ServeUnix(l) }()
	var engine sync.WaitGroup
	engine.Go(func() { _ = api.RunDeployments(r.Context(), slog.New(slog.DiscardHandler)) }) // it ends with the test
	r.Cleanup(func() {
		engine.Wait()
		server.Stop(context.Background())
		<-served // Stop makes Serve return
		_ = os.RemoveAll(dir)
	})
	return &swarm{r.T, socket, map[string]string{"XDG_CONFIG_HOME": r.TempDir()}}
}

// localDaemon returns the local API of the node self.
func localDaemon(snap *store.Snapshot, self *modelv1.Node) *clitest.Daemon {
	info := &localv1.InfoResponse{
		State: localv1.State_STATE_ACTIVE, Role: modelv1.Role_ROLE_MANAGER, Leader: true, Running: 2, StateDir: "/var/lib/skep",
		RaftTick: int64(50 * time.Millisecond), RaftHeartbeat: int64(100 * time.Millisecond), RaftElection: int64(600 * time.Millisecond),
	}
	info.Node, info.Cluster, info.Hostname, info.Address = self.GetId(), snap.Cluster().GetId(), self.GetDescription().GetHostname(), self.GetDescription().GetAddress()
	info.Description = self.GetDescription()
	for m := range snap.Members() {
		info.ManagerAddresses = append(info.ManagerAddresses, m.GetAddress())
	}
	info.CertNotAfter, info.CertRenewAt = self.GetCurrent().GetNotAfter(), self.GetCurrent().GetNotAfter()-int64(72*time.Hour)
	info.Version, info.FipsModule = self.GetDescription().GetVersion(), "v1.0.0"
	info.Runtime = self.GetDescription().GetRuntime()
	return &clitest.Daemon{State: info, Images: []*localv1.Image{filled(&localv1.Image{Name: "alpine:latest"})}, Network: filled(&localv1.CheckNetworkResponse{})}
}

func nodeNamed(t testing.TB, snap *store.Snapshot, host string) *modelv1.Node {
	t.Helper()
	for n := range snap.Nodes() {
		if n.GetDescription().GetHostname() == host {
			return n
		}
	}
	t.Fatalf("no node %s", host)
	return nil
}

func idOf(t testing.TB, n *modelv1.Node) id.ID {
	t.Helper()
	return parseID(t, n.GetId())
}

// ctl runs a command that must succeed and returns its output. A check exits with 1, because the fake nodes report faults and the swarm has findings.
func (s *swarm) ctl(line string) string {
	s.Helper()
	var out, errs bytes.Buffer
	args := append([]string{"ctl", "--host", "unix://" + s.socket}, strings.Fields(line)...)
	lookup := func(name string) (string, bool) { v, ok := s.env[name]; return v, ok }
	if code := cli.Main(s.Context(), args, iostreams.Streams{In: strings.NewReader(""), Out: &out, Err: &errs, LookupEnv: lookup}); code != 0 && (code != 1 || !strings.Contains(line, " check ")) {
		s.Errorf("ctl %s: exit code %d: %s", line, code, errs.String())
	}
	return out.String()
}

// group is a raft group whose members all respond.
type group struct {
	control.Group
	leader uint64
}

func (g group) Leader() uint64         { return g.leader }
func (group) MissedSince(uint64) int64 { return 0 }
func (group) Contact() error           { return nil }
func (group) DiskSpace() error         { return nil }
func (group) Reachability(uint64) controlv1.ManagerStatus_Reachability {
	return controlv1.ManagerStatus_REACHABILITY_REACHABLE
}

func (group) CommitTimes(context.Context) (commit, write time.Duration, err error) {
	return time.Millisecond, time.Millisecond, nil
}

// leader is a manager that leads.
type leader struct{}

func (leader) IsLeader() bool                { return true }
func (leader) Barrier(context.Context) error { return nil }
func (leader) StaleOK(context.Context) error { return nil }
func (leader) Freshness() rpc.Freshness      { return rpc.Freshness{InContact: true} }
func (leader) Conn(context.Context) (*grpc.ClientConn, error) {
	return nil, rpc.RefuseNoLeader(nil, 1, 0)
}
func (leader) WithLeader(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithCancel(ctx)
}
