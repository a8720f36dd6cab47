package commands

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/cli"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/control"
	"github.com/skep-project/skep/manager/control/controltest"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/reconcile"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A swarm has the manager dev01, and the workers dev02 and dev03. Each node has one CPU and 1 GiB.
type swarm struct {
	*controltest.World
	dial func(context.Context) (net.Conn, error)

	mu sync.Mutex // guards logTime
	// logTime is the time up to which the clock of the log has been advanced.
	logTime time.Time
}

// A manager is the version of the manager that answers the commands.
type manager string

const (
	current manager = "current"
	// previous serves no status of services, as version 0.4.
	previous manager = "0.4"
)

const nodeCount = 3

// inSwarm runs a test in virtual time.
func inSwarm(t *testing.T, version manager, test func(s *swarm)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &swarm{World: controltest.NewWorld(t, 1), logTime: time.Now()}
		s.Raft.Before = func([]byte) error { s.advanceLog(); return nil }
		s.Store.Observe(s.Events)
		s.Do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: featurelevel.Seventh}}})
		for n := byte(1); n <= nodeCount; n++ {
			if n > 1 {
				s.Node(n, modelv1.Role_ROLE_WORKER)
			}
			s.powerOn(n)
		}
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer stop()
		loop := reconcile.New(reconcile.Config{DB: s.DB, Store: s.Store, Log: slog.New(slog.DiscardHandler)})
		running.Go(func() { _ = loop.Run(ctx) })
		running.Go(func() { s.runNodes(ctx) })
		running.Go(func() { s.rotateFiles(ctx) })
		defer s.serve(version)()
		test(s)
	})
}

func (s *swarm) advanceLog() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Raft.Advance(time.Since(s.logTime))
	s.logTime = time.Now()
}

// rotateFiles takes the steps of the leader for rotations of secrets and configs, until ctx ends.
func (s *swarm) rotateFiles(ctx context.Context) {
	for log := slog.New(slog.DiscardHandler); wait.Sleep(ctx, time.Second); {
		_, _ = control.RotateSecrets(ctx, s.DB, log), control.RotateConfigs(ctx, s.DB, log) // after a conflict, the next step repeats it
	}
}

// serve serves the control API until stop is called.
func (s *swarm) serve(version manager) (stop func()) {
	cfg := s.Config(s.answerAsNode)
	cfg.ResolveImage = func(_ context.Context, image string, _ *modelv1.RegistryAuth) (string, error) { return image, nil }
	server := must(control.New(cfg))
	s.Server, s.API = server, server
	var api controlv1.ControlServer = server
	if version == previous {
		api = withoutStatus{server}
	}
	unused, listener, err := rpc.RoleSocket("/ctl.sock", modelv1.UserRole_USER_ROLE_ADMIN)
	if err != nil {
		s.Fatal(err)
	}
	s.dial = listener.(interface {
		DialContext(context.Context) (net.Conn, error)
	}).DialContext
	srv := must(rpc.NewServer(rpc.Config{Leader: soleLeader{}, Log: slog.New(slog.DiscardHandler)}))
	srv.Offer(&controlv1.Control_ServiceDesc)
	srv.Mount(&controlv1.Control_ServiceDesc, api)
	var serving sync.WaitGroup
	serving.Go(func() { _ = srv.ServeUnix(listener) })
	return func() {
		_ = unused.Close()
		srv.Stop(s.Context())
		serving.Wait()
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// soleLeader is the only manager of its swarm.
type soleLeader struct{}

func (soleLeader) IsLeader() bool                { return true }
func (soleLeader) Barrier(context.Context) error { return nil }
func (soleLeader) StaleOK(context.Context) error { return nil }
func (soleLeader) Freshness() rpc.Freshness      { return rpc.Freshness{InContact: true} }

func (soleLeader) Conn(context.Context) (*grpc.ClientConn, error) {
	return nil, rpc.RefuseNoLeader(nil, 1, 0)
}

func (soleLeader) WithLeader(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithCancel(ctx)
}

// withoutStatus hides the status of services.
type withoutStatus struct{ *control.Server }

func (w withoutStatus) ListServices(ctx context.Context, req *controlv1.ListServicesRequest) (*controlv1.ListServicesResponse, error) {
	resp, err := w.Server.ListServices(ctx, req)
	for _, v := range resp.GetServices() {
		v.Status = nil
	}
	return resp, err
}

func (withoutStatus) WatchServiceStatus(*controlv1.WatchServiceStatusRequest, grpc.ServerStreamingServer[controlv1.WatchServiceStatusResponse]) error {
	return rpc.Errorf(errdefs.ErrNotImplemented, "unknown method WatchServiceStatus")
}

// A result is the end of a command.
type result struct {
	out, err string
	code     int
	took     time.Duration
}

func (r result) String() string {
	return fmt.Sprintf("exit code %d after %v\n%s%s", r.code, r.took, r.out, r.err)
}

// run runs a command line. The word "<TEXT" is its standard input.
func (s *swarm) run(line string) result {
	args, input := []string{"ctl", "--host", "unix:///ctl.sock"}, ""
	for word := range strings.FieldsSeq(line) {
		if text, isInput := strings.CutPrefix(word, "<"); isInput {
			input = text
		} else {
			args = append(args, word)
		}
	}
	var out, errs bytes.Buffer
	began := time.Now()
	code := cli.Main(s.Context(), args, iostreams.Streams{
		In: strings.NewReader(input), Out: &out, Err: &errs, Now: func() time.Time { return s.Snapshot().Now() },
		DialSocket: func(ctx context.Context, _ string) (net.Conn, error) { return s.dial(ctx) },
	})
	return result{out.String(), errs.String(), code, time.Since(began)}
}

// ctl runs a command line that must succeed, and returns its output.
func (s *swarm) ctl(line string) string {
	s.Helper()
	return s.want(line, 0).out
}

// want runs a command line, and checks its exit code and that its messages contain the texts.
func (s *swarm) want(line string, code int, texts ...string) result {
	s.Helper()
	r := s.run(line)
	if r.code != code {
		s.Fatalf("%s: want the exit code %d, got %v", line, code, r)
	}
	for _, text := range texts {
		if !strings.Contains(r.err, text) {
			s.Errorf("%s: want %q, got %v", line, text, r)
		}
	}
	return r
}

// deploy returns the command line that deploys the stack "s". Each of services is one entry of the key services.
func (s *swarm) deploy(services ...string) string {
	return s.deployFiles(map[string]string{"stack.yml": "services:\n  " + strings.Join(services, "\n  ") + "\n"})
}

// deployFiles is deploy for stack.yml and the files beside it, by name.
func (s *swarm) deployFiles(files map[string]string) string {
	dir := s.TempDir()
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			s.Fatal(err)
		}
	}
	return "stack deploy --timeout 1m -c " + filepath.Join(dir, "stack.yml") + " s"
}

// setNode stores what the leader knows of node n.
func (s *swarm) setNode(n byte, status *modelv1.NodeStatus) {
	s.advanceLog()
	d := &modelv1.NodeDescription{
		Hostname: fmt.Sprintf("dev%02d", n), FeatureLevel: featurelevel.Seventh, WireguardKey: []byte{n}, Resources: &modelv1.Resources{NanoCpus: 1e9, MemoryBytes: 1 << 30},
		Volumes: map[string][]byte{},
	}
	for v := range s.Snapshot().VolumesByNode(swarmtest.Num(n)) {
		d.Volumes[v.GetName()] = v.GetId()
	}
	s.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: swarmtest.Num(n).Bytes(), Status: status, Description: d}}})
}

func (s *swarm) powerOn(n byte) {
	s.setNode(n, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
}

// silence lets node n stop its heartbeats. It does not become Down.
func (s *swarm) silence(n byte) {
	s.setNode(n, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_UNKNOWN, LostSince: s.Snapshot().Now().UnixNano()})
}

// powerOff returns when node n is Down.
func (s *swarm) powerOff(n byte) {
	since := s.Snapshot().Now().UnixNano()
	s.silence(n)
	time.Sleep(10 * time.Second)
	s.setNode(n, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, LostSince: since})
	synctest.Wait()
}
