// Package faketest provides a fake cluster for tests of ctl. It serves the Control and
// Local services on a unix socket, so that tests can run whole commands without a daemon.
//
// The fake keeps its state in memory. It behaves like a manager where commands depend on
// it: object references, versions, request ids, errors with hints, and a watch that
// starts with the complete state. It runs no containers: tasks of a service run at once,
// or have the state that the test sets.
package faketest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/skep-project/skep/cli"
	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Epoch is the fake's log time, from which lists compute ages.
var Epoch = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

// A Swarm is a fake cluster. Tests may change its fields before it serves, and afterwards
// with Edit.
type Swarm struct {
	controlv1.UnimplementedControlServer
	localv1.UnimplementedLocalServer

	// DryRun answers TryChanges. Nil accepts all changes.
	DryRun func([]*controlv1.TrialChange) ([]*controlv1.TrialRefusal, error)
	// Upload returns the failure of the backup that follows an update of the swarm, or "". It gets the data of the login. Nil saves no backup.
	Upload func(login string) string
	// UnsavedKeys returns the managers that have not saved the unlock key. Nil means none.
	UnsavedKeys func() []*controlv1.UnsavedUnlockKey

	mu      sync.Mutex // guards the fields below; never held during I/O
	changed chan struct{}
	index   uint64
	seen    map[string]bool // request ids
	// chosenPorts is the number of published ports that the cluster has chosen.
	chosenPorts uint32
	renewal     *userRenewal // nil without a RemoteClient

	Nodes    []*controlv1.NodeView
	Services []*controlv1.ServiceView
	Tasks    []*controlv1.TaskView
	Tokens   []*modelv1.JoinToken
	Users    []*modelv1.User
	Networks []*modelv1.Network
	Files    []*modelv1.File // secrets and configs
	Volumes  []*controlv1.VolumeView
	// DriverFaults are the faults of the next calls of the driver of ClusterVolumes.
	DriverFaults   []string
	ClusterVolumes []*controlv1.ClusterVolumeView
	// RotationFailure is the reason why rotations of secrets and configs fail. Empty: they succeed.
	RotationFailure string
	// VolumeWarnings are the warnings in a list of volumes.
	VolumeWarnings []string
	// UpdateWarnings are the warnings about each update of a service.
	UpdateWarnings []string
	Cluster        *controlv1.GetClusterResponse
	Daemon         *localv1.InfoResponse
	// Leftovers lists containers that another node left behind on this host.
	Leftovers []*localv1.LeftoverContainer
	// Worker makes the node a worker, which refuses the Control service.
	Worker bool
	// Follower makes the manager a follower that forwards changes to the leader.
	Follower bool
	// Isolated cuts the manager off from the other managers.
	Isolated bool
	// LostTasksStay keeps a removed service while it has tasks on lost nodes.
	LostTasksStay bool
	// Digests maps image names as typed to the digests that ResolveImage adds.
	Digests map[string]string
	// Platforms are the platforms of every image, if a request asks for them.
	Platforms []string
	// DefaultsChanged lists what the latest defaults change for a service.
	DefaultsChanged []string
	// NodeNetwork is the answer of each node about its container network.
	NodeNetwork *controlv1.CheckNodeNetworkResponse
	// AskNode is called without the lock by CheckNodeNetwork and GetVolume, which wait for nodes. It may be nil.
	AskNode func(context.Context)
	// NetworkCheck is the answer to "network check".
	NetworkCheck *localv1.CheckNetworkResponse
	// Images lists the images on the host. Prune removes those that no task uses.
	Images []*localv1.Image
	// Archives contains the last archive of images that each node has loaded, by host name.
	Archives map[string]string
	// Program is the program that Exec runs. It sends its own end.
	Program func(start *controlv1.ExecStart, client ProgramStream) error
	// ContainerRoot is the root directory of every container, for copies.
	ContainerRoot string
	// SentPath is what the node sends instead of the path that a copy asks for, as a compromised one can.
	SentPath string
	// Usage contains the messages of WatchStats, and Processes those of every container.
	Usage     []*controlv1.WatchStatsResponse
	Processes []*controlv1.ProcessInfo
	// Balance is the answer to "service balance", and BalanceRequest its last request.
	Balance        *controlv1.BalanceServicesResponse
	BalanceRequest *controlv1.BalanceServicesRequest
	// Explanation is the answer to "explain".
	Explanation *controlv1.ExplainResponse
	// Fail maps a method such as "CreateService" to the errors of its next calls.
	Fail map[string][]error
	// KeepPending keeps new tasks in the state PENDING.
	KeepPending bool
	// LearnerPolls is the number of polls for which a new manager remains a learner.
	LearnerPolls int
	// DemotionPolls is the number of polls for which a demoted manager remains in the raft
	// group.
	DemotionPolls int
	// NodeUpdate is the last request of UpdateNode.
	NodeUpdate *controlv1.UpdateNodeRequest
	// SoftDeadline makes UpdateNode answer that a task can outlast the deadline.
	SoftDeadline bool
	// TasksListed is called with the lock after each list of tasks. It may be nil.
	TasksListed func()
	// NodeTaskLists counts the calls of ListTasks with a filter for nodes.
	NodeTaskLists int
	// Calls lists the called methods in order.
	Calls []string
	// Auth is the registry login of the last created or updated service.
	Auth *modelv1.RegistryAuth
	// ResolveAuth are the credentials of the last ResolveImage request.
	ResolveAuth *modelv1.RegistryAuth
	// Private maps images to the only service whose credentials the registry accepts.
	Private map[string]string
	// NeverResolves makes ResolveImage wait until the caller gives up.
	NeverResolves bool
	// EventMessages contains the messages of WatchEvents, and Asked its requests.
	EventMessages []*controlv1.WatchEventsResponse
	EventRequests []*controlv1.WatchEventsRequest
	// LogMessages contains the messages of ReadServiceLogs, and LogRequests its requests.
	LogMessages []*controlv1.ReadServiceLogsResponse
	LogRequests []*controlv1.ReadServiceLogsRequest
	// Trail is the audit trail that ReadAudit returns.
	Trail        *Trail
	auditRequest *controlv1.ReadAuditRequest
	// Root contains the state of the root CA and its changes.
	Root *RootStates
	// ClockAhead is how far the clock of a RemoteClient is ahead of the cluster's.
	ClockAhead time.Duration
}

// ID returns the id of the object with the given name. The same name always gives the
// same 16 bytes.
func ID(name string) []byte {
	sum := sha256.Sum256([]byte(name))
	return sum[:16]
}

// Ago returns the time d before Epoch in Unix nanoseconds.
func Ago(d time.Duration) int64 { return Epoch.Add(-d).UnixNano() }

// Edit changes the cluster and wakes its watches.
func (s *Swarm) Edit(change func(*Swarm)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(s)
	s.notifyWatches()
}

// notifyWatches notifies the watches of a change. The caller holds the lock.
func (s *Swarm) notifyWatches() {
	s.index++
	if s.changed != nil {
		close(s.changed)
	}
	s.changed = make(chan struct{})
}

// Listen serves the cluster on a new socket until stop is called.
func (s *Swarm) Listen() (socket string, stop func(), err error) {
	dir, err := os.MkdirTemp("", "ctl") // short: a socket path may have at most 108 bytes
	if err != nil {
		return "", nil, err
	}
	socket = filepath.Join(dir, "ctl.sock")
	l, err := net.Listen("unix", socket)
	if err != nil {
		return "", nil, err
	}
	srv, err := rpc.NewServer(rpc.Config{Leader: leader{s}, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		return "", nil, err
	}
	s.mount(srv)
	var wg sync.WaitGroup
	wg.Go(func() { _ = srv.ServeUnix(l) }) // ends when stop is called
	return socket, func() {
		ctx, cancel := context.WithTimeout(context.Background(), 0)
		defer cancel()
		srv.Stop(ctx)
		wg.Wait()
		_ = os.RemoveAll(dir) // a temporary directory
	}, nil
}

// mount registers the cluster's services with srv.
func (s *Swarm) mount(srv *rpc.Server) {
	localv1.RegisterLocalServer(srv, s)
	srv.Offer(&controlv1.Control_ServiceDesc)
	if !s.Worker {
		srv.Mount(&controlv1.Control_ServiceDesc, s)
	}
}

// leader implements the leader's side of the RPC server. If Cut is set, the leader has
// lost contact with the other managers.
type leader struct{ s *Swarm }

func (l leader) isolated() bool {
	l.s.mu.Lock()
	defer l.s.mu.Unlock()
	return l.s.Isolated
}

// IsLeader returns true even if the manager is cut off, because it has not noticed yet.
func (leader) IsLeader() bool { return true }
func (leader) WithLeader(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithCancel(ctx)
}

func (leader) Conn(context.Context) (*grpc.ClientConn, error) {
	return nil, rpc.RefuseNoLeader(nil, 1, 0)
}
func (l leader) Barrier(context.Context) error {
	if l.isolated() {
		return rpc.RefuseNoLeader([]string{"dev02 (192.0.2.2:2377)", "dev03 (192.0.2.3:2377)"}, 2, 1)
	}
	return nil
}
func (leader) StaleOK(context.Context) error { return nil }
func (l leader) Freshness() rpc.Freshness {
	return rpc.Freshness{Stale: true, InContact: !l.isolated(), Silence: time.Minute}
}

// A Result contains the output and exit code of a command.
type Result = clitest.Result

// Run runs ctl against the cluster. With a nil cluster no daemon answers.
func Run(t testing.TB, s *Swarm, args ...string) Result {
	t.Helper()
	return RunIn(t, t.Context(), s, iostreams.Streams{}, args...)
}

// RunIn does what Run does, with the given context and streams. It always captures Out
// and Err.
func RunIn(t testing.TB, ctx context.Context, s *Swarm, streams iostreams.Streams, args ...string) Result {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "none.sock")
	if s != nil {
		var stop func()
		var err error
		if socket, stop, err = s.Listen(); err != nil {
			t.Fatal(err)
		}
		defer stop()
	}
	var out, errs bytes.Buffer
	streams.Out, streams.Err = &out, &errs
	if streams.In == nil {
		streams.In = strings.NewReader("")
	}
	if streams.Now == nil {
		streams.Now = func() time.Time { return Epoch }
	}
	streams.Poll = time.Millisecond
	code := cli.Main(ctx, append([]string{"ctl", "--host", "unix://" + socket}, args...), streams)
	return Result{Out: out.String(), Err: strings.ReplaceAll(errs.String(), socket, "SOCKET"), Code: code}
}

// recordCall records a call and returns the next error for it from Fail. The caller holds the
// lock.
func (s *Swarm) recordCall(method string) error {
	s.Calls = append(s.Calls, method)
	if errs := s.Fail[method]; len(errs) > 0 {
		s.Fail[method] = errs[1:]
		return errs[0]
	}
	return nil
}

// certificate returns the record of a node's certificate that was issued some time ago.
func certificate(name string, role modelv1.Role, ago, life time.Duration) *modelv1.Certificate {
	key, issuer := sha256.Sum256([]byte(name)), sha256.Sum256([]byte("root"))
	return &modelv1.Certificate{
		Generation: 1, Role: role, Serial: key[:16], KeySha256: key[:], Issuer: issuer[:],
		IssuedAt: Ago(ago), NotBefore: Ago(ago + time.Hour), NotAfter: Ago(ago - life),
	}
}

// ThreeManagers returns a cluster with three managers, a worker and one service with previous
// revisions, as in the walkthrough.
func ThreeManagers() *Swarm {
	s := &Swarm{Fail: map[string][]error{}, Root: &RootStates{Views: []*controlv1.RootView{{Certificates: [][]byte{[]byte("root")}, Now: Epoch.UnixNano(), Cluster: ID("cluster")}}}}
	for i, name := range []string{"dev01", "dev02", "dev03", "dev10"} {
		n := &controlv1.NodeView{Self: i == 0, Node: &modelv1.Node{
			Meta: &modelv1.Meta{Version: uint64(10 + i), CreatedIndex: uint64(i), CreatedAt: Ago(48 * time.Hour), UpdatedAt: Ago(time.Hour)},
			Id:   ID(name),
			Spec: &modelv1.NodeSpec{Role: modelv1.Role_ROLE_MANAGER, Availability: modelv1.Availability_AVAILABILITY_ACTIVE},
			Role: modelv1.Role_ROLE_MANAGER, Membership: modelv1.Membership_MEMBERSHIP_ACCEPTED,
			Description: &modelv1.NodeDescription{FeatureLevel: featurelevel.Floor, Hostname: name, Os: "linux", Architecture: "x86_64", Version: "v0.1.0",
				Runtime: "containerd 2.3.7, runc 1.5.2", Address: fmt.Sprintf("192.0.2.%d", i+1),
				Resources: &modelv1.Resources{NanoCpus: 4e9, MemoryBytes: 8271986688}},
			Status:  &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY},
			Current: certificate(name, modelv1.Role_ROLE_MANAGER, 48*time.Hour, 7*24*time.Hour),
		}, Manager: &controlv1.ManagerStatus{Reachability: controlv1.ManagerStatus_REACHABILITY_REACHABLE,
			Leader: i == 0, Address: fmt.Sprintf("192.0.2.%d:2377", i+1), Voter: true, RaftId: uint64(i + 1)}}
		if name == "dev10" {
			n.Manager, n.Node.Role, n.Node.Spec.Role = nil, modelv1.Role_ROLE_WORKER, modelv1.Role_ROLE_WORKER
			n.Node.Current = certificate(name, modelv1.Role_ROLE_WORKER, 24*time.Hour, 90*24*time.Hour)
			n.Node.Current.Generation = 2
			n.Node.Previous = certificate(name+" before", modelv1.Role_ROLE_WORKER, 48*time.Hour, 2*time.Hour)
			n.Node.Previous.SupersededAt = n.Node.Current.IssuedAt
		}
		s.Nodes = append(s.Nodes, n)
	}
	s.Cluster = &controlv1.GetClusterResponse{Nodes: 4, Managers: 3, Cluster: &modelv1.Cluster{Id: ID("cluster"), Spec: &modelv1.ClusterSpec{}, FeatureLevel: featurelevel.Floor},
		FeatureLevel:     &controlv1.FeatureLevelStatus{Level: featurelevel.Floor, Available: featurelevel.Floor, Newest: featurelevel.Floor},
		ManagerAddresses: []string{"192.0.2.1:2377", "192.0.2.2:2377", "192.0.2.3:2377"}}
	s.Daemon = &localv1.InfoResponse{State: localv1.State_STATE_ACTIVE, Node: ID("dev01"), Cluster: ID("cluster"),
		Role: modelv1.Role_ROLE_MANAGER, Hostname: "dev01", Address: "192.0.2.1", Version: "v0.1.0",
		Runtime: "containerd 2.3.7, runc 1.5.2", Description: s.Nodes[0].Node.Description, Running: 2, StateDir: "/var/lib/skep",
		RaftTick: int64(50 * time.Millisecond), RaftHeartbeat: int64(100 * time.Millisecond), RaftElection: int64(600 * time.Millisecond),
		ManagerAddresses: s.Cluster.ManagerAddresses, Leader: true}
	return s
}
