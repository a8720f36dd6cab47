package agent

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/taskstate"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// manager is a fake manager. It sends every session one complete set, confirms every
// heartbeat and commits every report.
type manager struct {
	dispatchv1.UnimplementedDispatchServer
	cluster id.ID
	lis     *bufconn.Listener

	mu       sync.Mutex
	set      *dispatchv1.Assignments
	states   map[id.ID]modelv1.TaskState
	opens    []*dispatchv1.Open
	host     *modelv1.NodeDescription
	farewell modelv1.Farewell
	// conditions are the last ones received.
	conditions []*modelv1.NodeCondition
	// stuck is the cause of the last stuck task received.
	stuck modelv1.UnresponsiveTask_Cause
}

// serve starts a manager that stops with the test.
func serve(t *testing.T) *manager {
	m := &manager{cluster: id.New(), lis: bufconn.Listen(1 << 20), states: make(map[id.ID]modelv1.TaskState)}
	server := grpc.NewServer()
	dispatchv1.RegisterDispatchServer(server, m)
	go server.Serve(m.lis)
	t.Cleanup(server.Stop)
	return m
}

// config returns the configuration of an agent whose only manager is m.
func (m *manager) config(node id.ID, runtime exec.Runtime, dir string) Config {
	return Config{
		Cluster: m.cluster, Node: node, Runtime: runtime, StateDir: dir,
		KEK: sealed.NewSecret(slices.Repeat([]byte{3}, 32)), Hello: &rpcv1.Hello{Version: "test"},
		Managers:    &cav1.ManagerList{Index: 1, History: m.set.GetHistory(), Managers: []*cav1.Manager{{Address: "a"}}},
		Description: &modelv1.NodeDescription{Hostname: "h1"},
		Dial: func(context.Context, *cav1.Manager) (*grpc.ClientConn, error) {
			return grpc.NewClient("passthrough:///a", grpc.WithTransportCredentials(insecure.NewCredentials()),
				grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return m.lis.DialContext(ctx) }))
		},
		Log: slog.New(slog.DiscardHandler),
	}
}

func (m *manager) Session(s dispatchv1.Dispatch_SessionServer) error {
	for first := true; ; first = false {
		req, err := s.Recv()
		if err != nil {
			return err
		}
		r := m.handle(req)
		if first {
			r.Parameters = &dispatchv1.SessionParameters{Hello: &rpcv1.Hello{Cluster: m.cluster.Bytes()}, Lease: int64(10 * time.Second)}
			r.Assignments = m.set
		}
		if err := s.Send(r); err != nil || req.GetFarewell() != 0 {
			return err
		}
	}
}

func (m *manager) handle(req *dispatchv1.SessionRequest) *dispatchv1.SessionResponse {
	m.mu.Lock()
	defer m.mu.Unlock()
	if req.GetOpen() != nil {
		m.opens = append(m.opens, req.GetOpen())
	}
	if req.GetDescription() != nil {
		m.host = req.GetDescription()
	}
	if req.GetConditions() != nil {
		m.conditions = req.GetConditions().GetConditions()
	}
	for _, u := range req.GetConditions().GetUnresponsiveTasks() {
		if u.GetStuck() {
			m.stuck = u.GetCause()
		}
	}
	for _, r := range req.GetReports().GetReports() {
		t, _ := id.FromBytes(r.GetTask())
		m.states[t] = r.GetStatus().GetState()
	}
	m.farewell = max(m.farewell, req.GetFarewell())
	return &dispatchv1.SessionResponse{Heartbeat: req.GetHeartbeat(), Reports: req.GetReports().GetSequence(), FarewellCommitted: req.GetFarewell() != 0}
}

func (m *manager) state(t id.ID) modelv1.TaskState {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.states[t]
}

// run starts an agent and returns it with the function that stops it.
func run(t *testing.T, cfg Config) (*Agent, func()) {
	t.Helper()
	a, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ran := make(chan error, 1)
	go func() { ran <- a.Run(ctx) }()
	synctest.Wait()
	return a, func() {
		stop()
		if err := <-ran; err != nil {
			t.Errorf("run: %v", err)
		}
	}
}

func TestAgentRunsAssignedTasksAcrossRestart(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "agent")
	synctest.Test(t, func(t *testing.T) {
		m := serve(t)
		node, service, task, host := id.New(), id.New(), id.New(), exectest.NewHost()
		m.set = &dispatchv1.Assignments{
			History: id.New().Bytes(), Index: 9, Complete: true,
			Put: []*dispatchv1.Assignment{{
				Task: task.Bytes(), Service: service.Bytes(), Revision: 1, Slot: 1, CreatedIndex: 8, Desired: taskstate.Running,
			}},
			Templates: []*dispatchv1.Template{{
				Service: service.Bytes(), Revision: 1, ServiceName: "web",
				Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "web"}},
			}},
			Networks: &dispatchv1.NetworkState{Networks: []*dispatchv1.Network{{Name: "web"}}},
		}
		cfg, networks := m.config(node, host.Runtime(m.cluster, node), dir), ""
		cfg.OnNetworks = func(n *dispatchv1.NetworkState, index uint64) {
			networks += fmt.Sprintf(" %d at %d,", len(n.GetNetworks()), index)
		}
		cfg.OnNetworksCopy = func(n *dispatchv1.NetworkState, index uint64) {
			networks += fmt.Sprintf(" copy of %d at %d,", len(n.GetNetworks()), index)
		}
		cfg.HostRoutes = func() ([]string, error) { return []string{"10.0.0.0/16"}, nil }
		cfg.DataAddress = func() netip.Addr { return netip.MustParseAddr("10.0.0.1") }
		a, stop := run(t, cfg)
		if got := m.state(task); got != taskstate.Running {
			t.Fatalf("the manager received state %s, want running", taskstate.Name(got))
		}
		if s := a.Status(); s.Running != 1 || s.Index != 9 || s.Session.Manager.GetAddress() != "a" || !s.Session.Confirmed {
			t.Errorf("status %+v, want one running task, index 9 and a confirmed session", s)
		}
		if m.host.GetHostname() != "h1" || m.host.GetRuntime() != "exectest" || !slices.Equal(m.host.GetRoutes(), []string{"10.0.0.0/16"}) || m.host.GetDataAddress() != "10.0.0.1" {
			t.Errorf("the manager received description %v, want hostname h1, runtime exectest, the route and the address for packets", m.host)
		}
		if !bytes.Equal(m.host.GetHistory(), m.set.GetHistory()) {
			t.Errorf("the manager received history %x, want that of the assignments %x", m.host.GetHistory(), m.set.GetHistory())
		}
		if err := a.AnnounceStop(t.Context(), modelv1.Farewell_FAREWELL_RESTARTING); err != nil {
			t.Error(err)
		}
		stop()
		if m.farewell != modelv1.Farewell_FAREWELL_RESTARTING || len(host.Running()) != 1 {
			t.Errorf("farewell %v with %v running, want restarting and the running task", m.farewell, host.Running())
		}

		cfg.Managers = nil // the journal has them
		_, stop = run(t, cfg)
		defer stop()
		if got := m.opens[1]; got.GetIndex() != 9 || got.GetSession() <= m.opens[0].GetSession() || host.Starts(task) != 1 {
			t.Errorf("after the restart: opened with %v after %d starts, want index 9, a greater session and one start", got, host.Starts(task))
		}
		if want := " 1 at 9, copy of 1 at 9, 1 at 9,"; networks != want {
			t.Errorf("networks received from the manager, and after the restart from the journal and the manager:%s want%s", networks, want)
		}
		host.Exit(task, exec.Exit{Code: 1})
		synctest.Wait()
		if got := m.state(task); got != taskstate.Failed {
			t.Errorf("the manager received state %s, want failed", taskstate.Name(got))
		}
	})
}

// TestTheAgentDescribesTheNodeOnlyWhenItKnowsTheHost: the managers stop tasks on a node whose platform does not fit.
func TestTheAgentDescribesTheNodeOnlyWhenItKnowsTheHost(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "agent")
	synctest.Test(t, func(t *testing.T) {
		m := serve(t)
		m.set = &dispatchv1.Assignments{History: id.New().Bytes(), Index: 1, Complete: true}
		node, host := id.New(), exectest.NewHost()
		host.SetDown(true)
		a, stop := run(t, m.config(node, host.Runtime(m.cluster, node), dir))
		defer stop()
		a.SetHostFindings("no nftables", nil, "") // also sends a description
		time.Sleep(time.Minute)
		synctest.Wait()
		if len(m.opens) != 1 || m.host != nil {
			t.Errorf("%d sessions and the description %v while the runtime does not answer, want one session without a description", len(m.opens), m.host)
		}
		host.SetDown(false)
		time.Sleep(describeRetry)
		synctest.Wait()
		if m.host.GetOs() != "linux" || m.host.GetHostname() != "h1" || m.host.GetNetworkFault() != "no nftables" {
			t.Errorf("description %v when the runtime has answered, want platform, hostname and fault", m.host)
		}
	})
}

func TestConfigErrorsAreReportedTogether(t *testing.T) {
	t.Parallel()
	_, err := New(Config{})
	for _, what := range []string{"cluster's id", "node's id", "runtime", "state directory", "key-encryption", "dial", "hello", "log"} {
		if err == nil || !strings.Contains(err.Error(), what) {
			t.Errorf("error %v, want it to name the missing %s", err, what)
		}
	}
}

func TestBootID(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "boot_id")
	for text, ok := range map[string]bool{
		"8f2b6c1e-3d49-4c1b-9d0e-1f2a3b4c5d6e\n": true, "": false, "8f2b6c1e": false, "zz2b6c1e-3d49-4c1b-9d0e-1f2a3b4c5d6e": false,
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := BootID(path); (err == nil) != ok || ok && len(got) != 16 {
			t.Errorf("%q: %x, %v; want it accepted: %v", text, got, err, ok)
		}
	}
}

func TestTheAgentReportsANewHostNameWithinAMinute(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "agent")
	synctest.Test(t, func(t *testing.T) {
		m := serve(t)
		m.set = &dispatchv1.Assignments{History: id.New().Bytes(), Index: 1, Complete: true}
		node, renamedAt := id.New(), time.Now().Add(10*time.Second)
		cfg := m.config(node, exectest.NewHost().Runtime(m.cluster, node), dir)
		cfg.Hostname = func() string {
			if time.Now().Before(renamedAt) {
				return "old"
			}
			return "new"
		}
		_, stop := run(t, cfg)
		defer stop()
		for _, step := range []struct {
			after time.Duration
			want  string
		}{{time.Second, "old"}, {describePeriod, "new"}} {
			time.Sleep(step.after)
			synctest.Wait()
			m.mu.Lock()
			got := m.host.GetHostname()
			m.mu.Unlock()
			if got != step.want {
				t.Errorf("the agent reports %q, want %q", got, step.want)
			}
		}
	})
}
