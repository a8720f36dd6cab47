package rpc

import (
	"context"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/internal/featurelevel"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withFields returns m with fields that this version does not know.
func withFields[M proto.Message](m M, numbers ...protowire.Number) M {
	var fields []byte
	for _, n := range numbers {
		fields = protowire.AppendString(protowire.AppendTag(fields, n, protowire.BytesType), "hunter2")
	}
	m.ProtoReflect().SetUnknown(fields)
	return m
}

// recordingControl passes on the requests that reach it.
type recordingControl struct {
	controlv1.UnimplementedControlServer
	got chan proto.Message
}

func newRecordingControl() recordingControl {
	return recordingControl{got: make(chan proto.Message, 1)}
}

func (c recordingControl) UpdateService(_ context.Context, q *controlv1.UpdateServiceRequest) (*controlv1.UpdateServiceResponse, error) {
	c.got <- q
	return &controlv1.UpdateServiceResponse{}, nil
}

// last returns the request that has reached c since the last call, or nil.
func (c recordingControl) last() proto.Message {
	select {
	case q := <-c.got:
		return q
	default:
		return nil
	}
}

// apiOf returns a client of a manager that serves impl.
func apiOf(t *testing.T, leader Leader, impl controlv1.ControlServer) controlv1.ControlClient {
	t.Helper()
	s, cc := socket(t, Config{}, func(context.Context) error { return nil })
	s.SetManager(nil, leader)
	s.Mount(&controlv1.Control_ServiceDesc, impl)
	return controlv1.NewControlClient(cc)
}

func TestTheLeaderRefusesAChangeThatItDoesNotUnderstand(t *testing.T) {
	t.Parallel()
	type request = controlv1.UpdateServiceRequest
	of := func(c *modelv1.ContainerSpec) *request {
		return &request{Template: &modelv1.TaskTemplate{Container: c}}
	}
	const removed = 21 // registry credentials
	control := newRecordingControl()
	api := apiOf(t, singleLeader{}, control)
	for name, tt := range map[string]struct {
		q       *request
		unknown string
	}{
		"known fields":              {of(&modelv1.ContainerSpec{Image: "web", Labels: map[string]string{"a": "b"}, Mounts: []*modelv1.Mount{{Type: 1}}}), ""},
		"a field of the request":    {withFields(&request{}, 999), "field 999 of skep.control.v1.UpdateServiceRequest"},
		"a field in a list":         {of(&modelv1.ContainerSpec{Mounts: []*modelv1.Mount{{}, withFields(&modelv1.Mount{}, 2000)}}), "field 2000 of skep.model.v1.Mount"},
		"a value of an enum":        {of(&modelv1.ContainerSpec{Mounts: []*modelv1.Mount{{Type: 99}}}), "value 99 of skep.model.v1.MountType"},
		"ignorable fields":          {of(withFields(&modelv1.ContainerSpec{}, 1000, 1999)), ""},
		"a removed field":           {of(withFields(&modelv1.ContainerSpec{}, removed)), ""},
		"a field after those kinds": {of(withFields(&modelv1.ContainerSpec{}, removed, 1000, 99)), "field 99 of skep.model.v1.ContainerSpec"},
	} {
		_, err := api.UpdateService(t.Context(), tt.q)
		got := control.last()
		if tt.unknown == "" {
			if err != nil || !proto.Equal(got, tt.q) {
				t.Errorf("%s: the handler got %v, %v; want the unchanged request", name, got, err)
			}
			continue
		}
		want := "UpdateService: the client is newer than the manager, which does not know " + tt.unknown
		if !errdefs.IsFailedPrecondition(err) || err.Error() != want || !strings.HasPrefix(HintOf(err), "upgrade all managers") || got != nil {
			t.Errorf("%s: got %v with the hint %q, and the handler got %v; want only the error %q", name, err, HintOf(err), got, want)
		}
	}
}

func TestReadsAndCallsOfNodesMayHaveUnknownFields(t *testing.T) {
	t.Parallel()
	api := apiOf(t, singleLeader{}, controlv1.UnimplementedControlServer{})
	if _, err := api.ListServices(t.Context(), withFields(&controlv1.ListServicesRequest{}, 999)); !errdefs.IsNotImplemented(err) {
		t.Errorf("a read: got %v, want the answer of the handler", err)
	}
	if err := refuseUnknown(cav1.Authority_Renew_FullMethodName, withFields(&cav1.RenewRequest{}, 999)); err != nil {
		t.Errorf("a call of a node: %v", err)
	}
}

// follower is a manager whose leader is at cc.
type follower struct {
	singleLeader
	cc *grpc.ClientConn
}

func (follower) IsLeader() bool                                   { return false }
func (f follower) Conn(context.Context) (*grpc.ClientConn, error) { return f.cc, nil }

func TestAFollowerForwardsUnknownFieldsToTheLeader(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "leader")
	lis, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	remote, newer := grpc.NewServer(), newRecordingControl()
	controlv1.RegisterControlServer(remote, newer)
	go remote.Serve(lis)
	t.Cleanup(remote.Stop)
	cc, err := DialUnix(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cc.Close() })

	q := withFields(&controlv1.UpdateServiceRequest{Ref: "web"}, 999)
	_, err = apiOf(t, follower{cc: cc}, controlv1.UnimplementedControlServer{}).UpdateService(t.Context(), q)
	if got := newer.last(); err != nil || !proto.Equal(got, q) {
		t.Errorf("the leader got %v, %v; want %v", got, err, q)
	}
}

func TestTheNumberOfAFieldShowsWhetherItIsIgnorable(t *testing.T) {
	t.Parallel()
	const knownToAll = 7 // each manager that refuses unknown fields knows the fields up to this level
	seen := map[protoreflect.MessageDescriptor]bool{}
	var check func(protoreflect.MessageDescriptor)
	check = func(m protoreflect.MessageDescriptor) {
		if m == nil || seen[m] {
			return
		}
		seen[m] = true
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			ignorable, inRange := proto.GetExtension(f.Options(), modelv1.E_Ignorable).(bool), firstIgnorable <= f.Number() && f.Number() <= lastIgnorable
			if inRange && !ignorable {
				t.Errorf("%s is not ignorable, but older managers would ignore its number %d", f.FullName(), f.Number())
			}
			if ignorable && !inRange && featurelevel.Declared(f) > knownToAll {
				t.Errorf("%s is ignorable, but older managers would refuse it: use a number from %d to %d", f.FullName(), firstIgnorable, lastIgnorable)
			}
			check(f.Message())
		}
	}
	methods := controlv1.File_skep_control_v1_control_proto.Services().ByName("Control").Methods()
	for i := range methods.Len() {
		check(methods.Get(i).Input())
	}
}
