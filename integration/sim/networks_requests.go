package sim

import (
	"context"
	"encoding/binary"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/audit"
	"github.com/skep-project/skep/manager/control"
	"github.com/skep-project/skep/manager/control/events"
	"github.com/skep-project/skep/manager/networks"
	"github.com/skep-project/skep/manager/store"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// keepNetworks does what a leader repeats: it deletes removed networks, and gives crowded ones another subnet.
func (w *NetworkWorld) keepNetworks(ctx context.Context, m *member) {
	if w.rng.IntN(4) > 0 {
		return
	}
	var c captured
	db := store.NewDB(m.machine.Store, &c)
	_, _ = networks.Step(ctx, db), control.GrowNetworks(ctx, db) // both return errCaptured after a proposal
	w.submit(m, &c)
}

// request sends a random request for a network or service to a manager. It can be refused.
func (w *NetworkWorld) request(ctx context.Context, m *member, snap *store.Snapshot) {
	if w.now > w.busyTo && w.rng.IntN(4) > 0 {
		return
	}
	var c captured
	api, err := control.New(control.Config{
		Self: w.hosts[0].id, DB: store.NewDB(m.machine.Store, &c), Events: &events.Buffer{},
		// These requests do not use the others.
		Group: struct{ control.Group }{}, Users: struct{ control.UserCA }{}, Roots: struct{ control.RootRotator }{},
		Managers:       func(*store.Snapshot) *cav1.ManagerList { return nil },
		SignCheckpoint: func(*modelv1.RootCA, audit.Purpose, *audit.Seal) error { return nil },
	})
	if err != nil {
		w.fail("start the API: %v", err)
		return
	}
	ctx = rpc.WithCaller(ctx, rpc.Caller{Kind: rpc.User, User: "uid:0", SocketNode: w.hosts[0].id})
	network, service := fmt.Sprint("net", w.rng.IntN(4)), fmt.Sprint("service", w.rng.IntN(3))
	switch w.rng.IntN(10) {
	case 0, 1, 2:
		spec := &modelv1.NetworkSpec{Name: network}
		if w.rng.IntN(4) == 0 {
			spec.Subnets = []string{[]string{"10.0.1.0/24", "10.0.2.0/23", "10.0.3.16/28"}[w.rng.IntN(3)]}
		}
		_, err = api.CreateNetwork(ctx, &controlv1.CreateNetworkRequest{RequestId: w.requestID(), Spec: spec})
	case 3:
		_, err = api.RemoveNetwork(ctx, &controlv1.RemoveNetworkRequest{RequestId: w.requestID(), Ref: network})
	case 4, 5, 6:
		_, err = api.CreateService(ctx, w.newService(service, network))
	case 7:
		_, err = api.RemoveService(ctx, &controlv1.RemoveServiceRequest{RequestId: w.requestID(), Ref: service})
	default:
		if update := w.serviceUpdate(snap, service); update != nil {
			_, err = api.UpdateService(ctx, update)
		}
	}
	_ = err // a refusal, or errCaptured
	w.submit(m, &c)
}

// requestID returns the id of a new request. The World checks that each one is in only one entry.
func (w *NetworkWorld) requestID() []byte {
	w.nextTx++
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, w.nextTx), 0)
}

// ports returns a random port for every node, or one for the hosts of the tasks.
func (w *NetworkWorld) ports() (everyNode, host []*modelv1.PublishedPort) {
	p := []*modelv1.PublishedPort{{Published: 8080 + w.rng.Uint32N(3), Target: 80, Protocol: modelv1.PortProtocol_PORT_PROTOCOL_TCP}}
	if w.rng.IntN(4) == 0 {
		return nil, p
	}
	return p, nil
}

func (w *NetworkWorld) newService(name, network string) *controlv1.CreateServiceRequest {
	everyNode, host := w.ports()
	return &controlv1.CreateServiceRequest{
		RequestId: w.requestID(), Networks: []*controlv1.NetworkRef{{Ref: network}},
		Spec: &modelv1.ServiceSpec{Name: name, Ports: everyNode, Mode: &modelv1.ServiceSpec_Replicated{
			Replicated: &modelv1.Replicated{Replicas: 1 + w.rng.Uint64N(3)}}, Update: &modelv1.UpdateConfig{FailureAction: modelv1.FailureAction_FAILURE_ACTION_ROLLBACK}},
		Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine"}, HostPorts: host},
	}
}

// serviceUpdate returns a request for other ports, another number of tasks, new tasks or the previous ones. It is nil if there is
// no such service.
func (w *NetworkWorld) serviceUpdate(snap *store.Snapshot, name string) *controlv1.UpdateServiceRequest {
	svc := snap.ServiceByName(name)
	if svc == nil {
		return nil
	}
	service, _ := id.FromBytes(svc.GetId()) // the store accepts only valid ids
	req := &controlv1.UpdateServiceRequest{
		RequestId: w.requestID(), Ref: name, Version: svc.GetMeta().GetVersion(),
		Spec: proto.CloneOf(svc.GetSpec()), Template: proto.CloneOf(snap.Revision(service, svc.GetTarget()).GetTemplate()),
	}
	switch w.rng.IntN(4) {
	case 0:
		req.Spec.Ports, req.Template.HostPorts = w.ports()
	case 1:
		req.Spec.GetReplicated().Replicas = 1 + w.rng.Uint64N(3)
	case 2:
		req.Template.Force++
	case 3:
		return &controlv1.UpdateServiceRequest{RequestId: req.GetRequestId(), Ref: name, Rollback: true}
	}
	return req
}
