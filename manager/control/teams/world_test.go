package teams_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/controltest"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// world is a swarm with the manager dev01, the workers dev02 and dev03, and the network front.
type world struct {
	*controltest.World
	volumes swarmtest.NodeVolumes
}

func newWorld(t *testing.T) *world {
	w := &world{World: controltest.NewWorld(t, 1), volumes: swarmtest.NodeVolumes{1: nil, 2: nil, 3: nil}}
	w.SetCallNode(w.volumes.Call)
	for n := byte(1); n <= 3; n++ {
		if n > 1 {
			w.Node(n, modelv1.Role_ROLE_WORKER)
		}
		w.describe(n, featurelevel.Floor, nil)
		w.Do(&logv1.Operation{Op: &logv1.Operation_NodeNumber{NodeNumber: &logv1.NodeNumber{Node: swarmtest.Num(n).Bytes(), Number: uint32(n)}}})
	}
	w.Network("front")
	return w
}

func (w *world) describe(n byte, level uint32, volumes map[string][]byte) {
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: swarmtest.Num(n).Bytes(), Description: &modelv1.NodeDescription{
		Hostname: fmt.Sprintf("dev%02d", n), FeatureLevel: level, WireguardKey: []byte{n}, Volumes: volumes, Resources: &modelv1.Resources{NanoCpus: 4e9, MemoryBytes: 8 << 30},
	}}}})
}

// parse fills m from the text format, and gives it a request id if it has that field.
func parse[M proto.Message](t *testing.T, m M, text string) M {
	t.Helper()
	if err := prototext.Unmarshal([]byte(text), m); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	if f := m.ProtoReflect().Descriptor().Fields().ByName("request_id"); f != nil {
		m.ProtoReflect().Set(f, protoreflect.ValueOfBytes(swarmtest.NewRequestID()))
	}
	return m
}

func (w *world) must(_ any, err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) team(name, spec string) (*controlv1.TeamChange, error) {
	resp, err := w.CreateTeam(w.Ctx(), parse(w.T, &controlv1.CreateTeamRequest{}, fmt.Sprintf("spec {name: %q %s}", name, spec)))
	return resp.GetChange(), err
}

func (w *world) updateTeam(name, spec string) (*controlv1.TeamChange, error) {
	version := w.Snapshot().TeamByName(name).GetMeta().GetVersion()
	resp, err := w.UpdateTeam(w.Ctx(), parse(w.T, &controlv1.UpdateTeamRequest{}, fmt.Sprintf("ref: %q version: %d spec {name: %[1]q %[3]s}", name, version, spec)))
	return resp.GetChange(), err
}

// as returns the server that an operator of the team reaches.
func (w *world) as(team string) controlv1.ControlServer {
	s, err := w.ForTeams(w.Ctx(), []string{team}, false)
	w.must(s, err)
	return s.(controlv1.ControlServer)
}

// service creates a service. settings are parts of the request.
func (w *world) service(s controlv1.ControlServer, name string, settings ...string) (*controlv1.CreateServiceResponse, error) {
	req := swarmtest.Web()
	req.Spec.Name = name
	for _, part := range settings {
		proto.Merge(req, parse(w.T, &controlv1.CreateServiceRequest{}, part))
	}
	return s.CreateService(w.Ctx(), req)
}

func (w *world) secret(s controlv1.ControlServer, name string, size int) (*controlv1.CreateSecretResponse, error) {
	return s.CreateSecret(w.Ctx(), &controlv1.CreateSecretRequest{RequestId: swarmtest.NewRequestID(), Spec: &modelv1.FileSpec{Name: name}, Data: make([]byte, size)})
}

// nodesOf returns the numbers of the nodes on which a service runs.
func (w *world) nodesOf(service string) (nodes []byte) {
	for t := range w.Snapshot().TasksByService(swarmtest.ID(w.View(service).GetService().GetId())) {
		if t.Observed == taskstate.Running {
			nodes = append(nodes, t.Node[15])
		}
	}
	slices.Sort(nodes)
	return nodes
}

// run lets the nodes run their tasks for a minute.
func (w *world) run() {
	for range 10 {
		w.Settle(nil)
		w.Pass(6 * time.Second)
	}
}

// inWorld runs a test in virtual time.
func inWorld(t *testing.T, test func(w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(newWorld(t)) })
}

// proposerFunc is a store.Proposer.
type proposerFunc func(ctx context.Context, tx []byte) (uint64, error)

func (f proposerFunc) Propose(ctx context.Context, tx []byte) (uint64, error) { return f(ctx, tx) }

// beforeNextCommit runs other between the checks of the next change and its commit.
func (w *world) beforeNextCommit(other func()) {
	w.DB = store.NewDB(w.Store, proposerFunc(func(ctx context.Context, tx []byte) (uint64, error) {
		if run := other; run != nil {
			other = nil
			run()
		}
		return w.Raft.Propose(ctx, tx)
	}))
	w.SetCallNode(w.volumes.Call)
}
