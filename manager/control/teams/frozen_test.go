package teams_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control"
	"github.com/skep-project/skep/manager/control/events"
	"github.com/skep-project/skep/manager/control/nodes"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var errNotCarriedOut = errors.New("a frozen swarm carries nothing out")

// A frozenSwarm is a copy of a world whose log and nodes accept no change, so each request finds the same state.
type frozenSwarm struct {
	*world
	store  *store.Store
	events events.Reader
	nodes  swarmtest.NodeVolumes
	// touched is what the last call has tried to do to the team bank.
	touched string
}

func (w *world) freeze() *frozenSwarm {
	f := &frozenSwarm{world: w, store: store.New(), events: w.Events, nodes: maps.Clone(w.volumes)}
	var state bytes.Buffer
	w.must(nil, errors.Join(w.Snapshot().Encode(&state), f.store.Restore(&state)))
	return f
}

// untilIndex has the events of a swarm up to an index.
type untilIndex struct {
	events.Reader
	last uint64
}

func (u untilIndex) After(index uint64) events.Page {
	p := u.Reader.After(index)
	p.Entries = slices.DeleteFunc(p.Entries, func(e events.Entry) bool { return e.Index > u.last })
	return p
}

func (f *frozenSwarm) Propose(_ context.Context, data []byte) (uint64, error) {
	tx := &logv1.Transaction{}
	f.must(nil, proto.Unmarshal(data, tx))
	for _, e := range tx.GetUnits()[0].GetExpects() { // a transaction expects each object that it writes or uses
		if snap := f.store.Snapshot(); e.GetKind() != store.KindClaim && snap.ForTeams([]string{"shop"}).Version(e.GetKind(), e.GetKey()) != snap.Version(e.GetKind(), e.GetKey()) {
			f.touched = e.String()
		}
	}
	for _, op := range tx.GetUnits()[0].GetOperations() {
		if strings.HasPrefix(strings.ToLower(op.GetClaim().GetKey()), "bank") {
			f.touched = op.String()
		}
	}
	return 0, errNotCarriedOut
}

func (f *frozenSwarm) callNode(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, req, resp proto.Message) error {
	if kind == dispatchv1.StreamKind_STREAM_KIND_LIST_VOLUMES {
		return f.nodes.Call(ctx, node, kind, req, resp)
	}
	if volume, ok := req.(interface{ GetName() string }); ok && !strings.HasPrefix(volume.GetName(), "shop") {
		f.touched = volume.GetName()
	}
	return errNotCarriedOut
}

// progress matches the fields that show that time passes and that the swarm changes.
var progress = regexp.MustCompile(`\b(index|now|at|clock):\s*\d+`)

// call returns as text what an operator of shop gets for a request.
func (f *frozenSwarm) call(method protoreflect.MethodDescriptor, req proto.Message) (string, error) {
	cfg := f.Config(f.callNode)
	cfg.DB, cfg.Events, f.touched = store.NewDB(f.store, f), f.events, ""
	cfg.OpenNode = func(context.Context, id.ID, dispatchv1.StreamKind, proto.Message) (nodes.Stream, error) {
		return nil, errNotCarriedOut
	}
	cfg.ResolveImage = func(_ context.Context, _ string, auth *modelv1.RegistryAuth) (string, error) {
		return auth.GetUsername(), nil
	}
	whole, err := control.New(cfg)
	f.must(whole, err)
	ctx, stop := context.WithTimeout(rpc.WithCaller(f.Context(), rpc.Caller{Kind: rpc.User, User: "ci", UserRole: modelv1.UserRole_USER_ROLE_TEAM_OPERATOR}), time.Microsecond)
	defer stop()
	server, err := whole.ForTeams(ctx, []string{"shop"}, false)
	f.must(server, err)
	client := &recorder{context: func() context.Context { return ctx }, request: req}
	err = client.invoke(server, string(method.Name()))
	return progress.ReplaceAllString(fmt.Sprint(client.answers, err, rpc.HintOf(err)), ""), err
}

// A recorder is a client with one request.
type recorder struct {
	grpc.ServerStream
	context func() context.Context
	request proto.Message
	answers []string
}

func (r *recorder) Context() context.Context { return r.context() }

func (r *recorder) RecvMsg(m any) error {
	proto.Merge(m.(proto.Message), r.request)
	return nil
}

func (r *recorder) SendMsg(m any) error {
	r.answers = append(r.answers, fmt.Sprint(m))
	return nil
}

func (r *recorder) invoke(server any, name string) error {
	desc := controlv1.Control_ServiceDesc
	if i := slices.IndexFunc(desc.Streams, func(s grpc.StreamDesc) bool { return s.StreamName == name }); i >= 0 {
		return desc.Streams[i].Handler(server, r)
	}
	i := slices.IndexFunc(desc.Methods, func(m grpc.MethodDesc) bool { return m.MethodName == name })
	resp, err := desc.Methods[i].Handler(server, r.Context(), r.RecvMsg, nil)
	if err != nil {
		return err
	}
	return r.SendMsg(resp)
}
