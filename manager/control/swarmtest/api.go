package swarmtest

import (
	"context"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Ctx returns the context of a root user on the socket of this manager.
func (w *World) Ctx() context.Context {
	return rpc.WithCaller(w.Context(), rpc.Caller{Kind: rpc.User, User: "uid:0", SocketNode: Num(1)})
}

// NewRequestID returns a new request id.
func NewRequestID() []byte { return id.New().Bytes() }

// WebImage is the image of the service web as the managers store it.
const WebImage = "docker.io/library/alpine:latest"

// Web returns a request that creates the service web.
func Web() *controlv1.CreateServiceRequest {
	return &controlv1.CreateServiceRequest{
		RequestId: NewRequestID(), Spec: &modelv1.ServiceSpec{Name: "web"},
		Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine"}},
	}
}

// Backup returns a request that creates a job with three completions, two at once.
func Backup(schedule *modelv1.Schedule) *controlv1.CreateServiceRequest {
	req := Web()
	req.Spec = &modelv1.ServiceSpec{Name: "backup", Schedule: schedule,
		Mode: &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 3, MaxConcurrent: 2}}}
	return req
}

// Nightly returns the schedule of a job that runs at 3:00.
func Nightly() *modelv1.Schedule { return &modelv1.Schedule{Cron: "0 3 * * *"} }

// Create creates a service and returns its id.
func (w *World) Create(req *controlv1.CreateServiceRequest) id.ID {
	w.Helper()
	resp, err := w.API.CreateService(w.Ctx(), req)
	if err != nil {
		w.Fatal(err)
	}
	return ID(resp.GetId())
}

// ThreeWebs creates the service web with three tasks.
func (w *World) ThreeWebs(change func(*controlv1.CreateServiceRequest)) {
	w.Helper()
	req := Web()
	req.Spec.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 3}}
	if change != nil {
		change(req)
	}
	w.Create(req)
}

// OneWeb creates the service web with one task.
func (w *World) OneWeb(change func(*controlv1.CreateServiceRequest)) {
	w.Helper()
	w.ThreeWebs(func(req *controlv1.CreateServiceRequest) {
		req.Spec.GetReplicated().Replicas = 1
		if change != nil {
			change(req)
		}
	})
}

// View returns the service as the API shows it.
func (w *World) View(ref string) *controlv1.ServiceView {
	w.Helper()
	resp, err := w.API.GetService(w.Ctx(), &controlv1.GetServiceRequest{Ref: ref})
	if err != nil {
		w.Fatal(err)
	}
	return resp.GetService()
}

// Update applies change to the current spec and template of a service, and sends the
// result. Like ctl, it starts again if the leader has changed the service in between.
func (w *World) Update(ref string, change func(*controlv1.UpdateServiceRequest)) error {
	w.Helper()
	for {
		v := w.View(ref)
		version := v.GetService().GetMeta().GetVersion()
		req := &controlv1.UpdateServiceRequest{
			RequestId: NewRequestID(), Ref: ref, Version: version,
			Spec: proto.CloneOf(v.GetService().GetSpec()), Template: proto.CloneOf(v.GetTemplate()),
		}
		change(req)
		_, err := w.API.UpdateService(w.Ctx(), req)
		if !errdefs.IsAborted(err) || w.View(ref).GetService().GetMeta().GetVersion() == version {
			return err
		}
	}
}

// SetAvailability changes the availability of a node.
func (w *World) SetAvailability(node string, a modelv1.Availability) {
	w.Helper()
	if _, err := w.API.UpdateNode(w.Ctx(), &controlv1.UpdateNodeRequest{RequestId: NewRequestID(), Ref: node, Availability: &a}); err != nil {
		w.Fatal(err)
	}
}

// SetNetworks replaces the network settings of the swarm.
func (w *World) SetNetworks(s *modelv1.NetworkSettings) error {
	w.Helper()
	spec := proto.CloneOf(w.Snapshot().Cluster().GetSpec())
	spec.Networks = s
	_, err := w.API.UpdateCluster(w.Ctx(), &controlv1.UpdateClusterRequest{RequestId: NewRequestID(), Spec: spec})
	return err
}

// TryNetwork is Network for a request that may be refused.
func (w *World) TryNetwork(name string, subnets ...string) (id.ID, error) {
	resp, err := w.API.CreateNetwork(w.Ctx(), &controlv1.CreateNetworkRequest{RequestId: NewRequestID(), Spec: &modelv1.NetworkSpec{Name: name, Subnets: subnets}})
	return ID(resp.GetId()), err
}

// Network creates a network and returns its id.
func (w *World) Network(name string, subnets ...string) id.ID {
	w.Helper()
	x, err := w.TryNetwork(name, subnets...)
	if err != nil {
		w.Fatal(err)
	}
	return x
}

// ReportCompromised reports a node as compromised.
func (w *World) ReportCompromised(ref string, remove bool) (*controlv1.CondemnNodeResponse, error) {
	return w.API.CondemnNode(w.Ctx(), &controlv1.CondemnNodeRequest{RequestId: NewRequestID(), Ref: ref, Remove: remove})
}

// ID converts the id in an answer or an object. It is zero if there is none.
func ID(b []byte) id.ID {
	x, _ := id.FromBytes(b)
	return x
}
