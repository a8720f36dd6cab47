package faketest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// CreateService implements the Control service.
func (s *Swarm) CreateService(_ context.Context, q *controlv1.CreateServiceRequest) (*controlv1.CreateServiceResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.seen == nil {
		s.seen = map[string]bool{}
	}
	if !s.seen[string(q.GetRequestId())] {
		s.seen[string(q.GetRequestId())] = true
		if v, err := s.service(q.GetSpec().GetName()); q.GetSpec().GetName() != "" && err == nil && !v.GetService().GetRemoving() {
			return nil, rpc.Errorf(errdefs.ErrAlreadyExists, "service name %s is taken", q.GetSpec().GetName())
		}
		if err := errors.Join(s.connect(q.GetTemplate(), nil, q.GetNetworks()), s.resolveFiles(q.GetTemplate())); err != nil {
			return nil, err
		}
		s.choosePorts(q.GetSpec(), q.GetTemplate())
		s.add(q.GetSpec(), q.GetTemplate()).Service.DockerSpelling = q.GetDockerSpelling()
		s.Auth = q.GetRegistryAuth()
	}
	// The service exists despite an error from Fail, as if the response had been lost.
	return &controlv1.CreateServiceResponse{Id: ID(q.GetSpec().GetName())}, s.recordCall("CreateService")
}

// ResolveImage implements the Control service. It returns an image that is not in Digests
// as typed.
func (s *Swarm) ResolveImage(ctx context.Context, q *controlv1.ResolveImageRequest) (*controlv1.ResolveImageResponse, error) {
	if s.NeverResolves {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ResolveAuth = q.GetRegistryAuth()
	if err := s.recordCall("ResolveImage"); err != nil {
		return nil, err
	}
	image := q.GetImage()
	if service, private := s.Private[image]; private && q.GetService() != service {
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "the registry refuses access without credentials")
	}
	if digest := s.Digests[image]; digest != "" {
		image += "@" + digest
	}
	resp := &controlv1.ResolveImageResponse{Image: image}
	if q.GetPlatforms() {
		resp.Platforms = s.Platforms
	}
	return resp, nil
}

// Add adds a service with running tasks, before the cluster serves.
func (s *Swarm) Add(spec *modelv1.ServiceSpec, t *modelv1.TaskTemplate) *controlv1.ServiceView {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.add(spec, t)
}

func (s *Swarm) add(spec *modelv1.ServiceSpec, t *modelv1.TaskTemplate) *controlv1.ServiceView {
	s.index++
	v := &controlv1.ServiceView{Service: &modelv1.Service{
		Meta: &modelv1.Meta{Version: s.index, CreatedIndex: s.index, CreatedAt: Ago(time.Minute), UpdatedAt: Ago(time.Minute)},
		Id:   ID(spec.GetName()), Spec: spec, Current: 1, Target: 1, LastRevision: 1}, Template: t}
	s.Services = append(s.Services, v)
	s.updateTasks(v)
	s.notifyWatches()
	return v
}

// updateTasks gives every slot of v a task of the target revision and stops the other tasks.
func (s *Swarm) updateTasks(v *controlv1.ServiceView) {
	state := taskstate.Running
	if s.KeepPending {
		state = taskstate.Pending
	}
	want := int(v.Service.Spec.GetReplicated().GetReplicas())
	have := map[uint64]bool{}
	for _, t := range s.Tasks {
		if string(t.Task.Service) != string(v.Service.Id) || t.Task.Desired > taskstate.Running {
			continue
		}
		if t.Task.Revision == v.Service.Target && t.Task.Slot <= uint64(want) {
			have[t.Task.Slot] = true
			continue
		}
		t.Task.Desired, t.Task.DesiredAt, t.Task.Status = taskstate.Shutdown, Ago(0), &modelv1.TaskStatus{State: taskstate.Shutdown, At: Ago(0)}
	}
	for slot := uint64(1); slot <= uint64(want); slot++ {
		if have[slot] {
			continue
		}
		s.index++
		n, task := s.Nodes[int(slot-1)%len(s.Nodes)].Node, ID(fmt.Sprint(v.Service.Spec.Name, slot, v.Service.Target))
		if slices.ContainsFunc(s.Tasks, func(t *controlv1.TaskView) bool { return string(t.Task.Id) == string(task) }) { // after a rollback
			task = ID(fmt.Sprint("task", s.index))
		}
		s.Tasks = append(s.Tasks, &controlv1.TaskView{
			Task: &modelv1.Task{Id: task, Service: v.Service.Id, Revision: v.Service.Target,
				Slot: slot, Node: n.Id, Desired: taskstate.Running, CreatedIndex: s.index, CreatedAt: Ago(time.Minute),
				Status: &modelv1.TaskStatus{State: state, At: Ago(53 * time.Second)}},
			ServiceName: v.Service.Spec.Name, NodeName: n.Description.Hostname, Image: v.Template.GetContainer().GetImage()})
	}
	v.Running, v.Desired = uint64(want), uint64(want)
}

// ListServices implements the Control service. It filters by name, label and network.
func (s *Swarm) ListServices(_ context.Context, q *controlv1.ListServicesRequest) (*controlv1.ListServicesResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	resp := &controlv1.ListServicesResponse{}
	for _, v := range s.Services {
		if spec := v.GetService().GetSpec(); usesNetwork(v, q.GetFilter().GetNetworks()) && passes(q.GetFilter(), spec.GetName(), spec.GetLabels()) {
			resp.Services = append(resp.Services, proto.CloneOf(v))
		}
	}
	resp.Services, resp.NextPage = onePage(q.GetPage(), resp.Services)
	return resp, s.recordCall("ListServices")
}

// GetService implements the Control service.
func (s *Swarm) GetService(_ context.Context, q *controlv1.GetServiceRequest) (*controlv1.GetServiceResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v, err := s.service(q.GetRef())
	if err != nil {
		return nil, err
	}
	return &controlv1.GetServiceResponse{Service: proto.CloneOf(v)}, s.recordCall("GetService")
}

// UpdateService implements the Control service. An update finishes at once.
func (s *Swarm) UpdateService(_ context.Context, q *controlv1.UpdateServiceRequest) (*controlv1.UpdateServiceResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall("UpdateService"); err != nil {
		return nil, err
	}
	v, err := s.service(q.GetRef())
	if err != nil {
		return nil, err
	}
	svc := v.Service
	s.Auth = q.GetRegistryAuth()
	switch {
	case q.GetVersion() != svc.Meta.Version:
		return nil, rpc.Errorf(errdefs.ErrAborted, "update out of sequence")
	case q.GetRollback() && svc.Previous == 0:
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s has no previous revision", q.GetRef())
	case q.GetRollback():
		v.Template, v.PreviousTemplate = v.PreviousTemplate, v.Template
		svc.Current, svc.Previous = svc.Previous, svc.Current
		svc.Update = &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED, Message: "rollback completed"}
	default:
		s.choosePorts(q.GetSpec(), q.GetTemplate())
		svc.Spec = q.GetSpec()
		if q.GetTemplate() == nil && len(q.GetNetworksAdd())+len(q.GetNetworksRm()) > 0 {
			q.Template = proto.CloneOf(v.GetTemplate())
		}
		if err := errors.Join(s.connect(q.GetTemplate(), q.GetNetworksRm(), q.GetNetworksAdd()), s.resolveFiles(q.GetTemplate())); err != nil {
			return nil, err
		}
		if q.GetTemplate() != nil {
			svc.LastRevision++
			svc.Previous, svc.Current = svc.Current, svc.LastRevision
			v.PreviousTemplate, v.Template = v.Template, q.GetTemplate()
			svc.Update = &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_COMPLETED, Message: "update completed",
				StartedAt: Ago(time.Minute), CompletedAt: Ago(30 * time.Second)}
		}
	}
	svc.Target = svc.Current
	s.updateTasks(v)
	if q.GetCanaries() > 0 {
		awaitPromotion(svc, q.GetCanaries())
	}
	s.notifyWatches()
	svc.Meta.Version = s.index
	resp := &controlv1.UpdateServiceResponse{Id: svc.Id, Version: s.index, Warnings: s.UpdateWarnings}
	if q.GetLatestDefaults() {
		resp.DefaultsChanged = s.DefaultsChanged
	}
	return resp, nil
}

// BalanceServices implements the Control service. It returns Balance, and the moves end at once.
func (s *Swarm) BalanceServices(_ context.Context, q *controlv1.BalanceServicesRequest) (*controlv1.BalanceServicesResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall(strings.TrimSpace("BalanceServices " + strings.Join(q.GetServices(), " "))); err != nil {
		return nil, err
	}
	s.BalanceRequest = q
	if !q.GetDryRun() {
		for _, v := range s.Services {
			if !phrase.IsMovesFailed(v.Service.GetUpdate().GetMessage()) { // otherwise the test has chosen the result
				v.Service.Update = &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_COMPLETED, Message: "tasks moved"}
			}
		}
		s.notifyWatches()
	}
	return s.Balance, nil
}

// RemoveService implements the Control service.
func (s *Swarm) RemoveService(_ context.Context, q *controlv1.RemoveServiceRequest) (*controlv1.RemoveServiceResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v, err := s.service(q.GetRef())
	if err != nil {
		return nil, err
	}
	own := func(t *controlv1.TaskView) bool { return string(t.Task.Service) == string(v.Service.Id) }
	s.Tasks = slices.DeleteFunc(s.Tasks, func(t *controlv1.TaskView) bool { return own(t) && (t.GetUnknownSince() == 0 || !s.LostTasksStay) })
	if v.Service.Removing = slices.ContainsFunc(s.Tasks, own); !v.Service.Removing {
		s.Services = slices.DeleteFunc(s.Services, func(o *controlv1.ServiceView) bool { return o == v })
	}
	s.notifyWatches()
	return &controlv1.RemoveServiceResponse{Id: v.Service.Id}, s.recordCall("RemoveService")
}

// ListTasks implements the Control service. It filters by service, node and network.
func (s *Swarm) ListTasks(_ context.Context, q *controlv1.ListTasksRequest) (*controlv1.ListTasksResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	resp := &controlv1.ListTasksResponse{Now: Epoch.UnixNano()}
	for _, t := range s.Tasks {
		desired := t.Task.GetDesired()
		if taskstate.Terminal(t.Task.GetStatus().GetState()) { // as displayedState of package control
			desired = max(desired, taskstate.Shutdown)
		}
		if want := q.GetFilter().GetDesired(); len(want) > 0 && !slices.Contains(want, desired) {
			continue
		}
		if matchesPrefix(q.GetFilter().GetIds(), t.Task.Id) && matchesID(q.GetFilter().GetServices(), t.Task.Service) && matchesID(q.GetFilter().GetNodes(), t.Task.Node) && hasAddressIn(t, q.GetFilter().GetNetworks()) {
			resp.Tasks = append(resp.Tasks, proto.CloneOf(t))
		}
	}
	resp.Tasks, resp.NextPage = onePage(q.GetPage(), resp.Tasks)
	if s.TasksListed != nil {
		s.TasksListed()
	}
	if len(q.GetFilter().GetNodes()) > 0 {
		s.NodeTaskLists++
	}
	return resp, s.recordCall("ListTasks")
}

// WatchServiceStatus implements the Control service as a manager with version 0.4, so that ctl computes the status itself.
func (s *Swarm) WatchServiceStatus(*controlv1.WatchServiceStatusRequest, grpc.ServerStreamingServer[controlv1.WatchServiceStatusResponse]) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return cmp.Or(s.recordCall("WatchServiceStatus"), rpc.Errorf(errdefs.ErrNotImplemented, "unknown method"))
}

// WatchService implements the Control service. It sends the complete state, and sends it
// again after each change.
func (s *Swarm) WatchService(q *controlv1.WatchServiceRequest, stream grpc.ServerStreamingServer[controlv1.WatchServiceResponse]) error {
	for {
		m, changed, err := s.serviceMessage(q.GetRef())
		if err != nil {
			return err
		}
		if err := stream.Send(m); err != nil {
			return err
		}
		select {
		case <-changed:
		case <-stream.Context().Done():
			return stream.Context().Err()
		}
	}
}

func (s *Swarm) serviceMessage(ref string) (*controlv1.WatchServiceResponse, <-chan struct{}, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.recordCall("WatchService"); err != nil {
		return nil, nil, err
	}
	v, err := s.service(ref)
	if err != nil {
		return &controlv1.WatchServiceResponse{Removed: true}, s.changed, nil
	}
	m := &controlv1.WatchServiceResponse{Index: s.index, Service: proto.CloneOf(v), Complete: true, Now: Epoch.UnixNano()}
	for _, t := range s.Tasks {
		if string(t.Task.Service) == string(v.Service.Id) {
			m.Tasks = append(m.Tasks, proto.CloneOf(t))
		}
	}
	return m, s.changed, nil
}

// TryChanges implements the Control service.
func (s *Swarm) TryChanges(_ context.Context, q *controlv1.TryChangesRequest) (*controlv1.TryChangesResponse, error) {
	if s.DryRun == nil {
		return &controlv1.TryChangesResponse{}, nil
	}
	refusals, err := s.DryRun(q.GetChanges())
	return &controlv1.TryChangesResponse{Refusals: refusals}, err
}
