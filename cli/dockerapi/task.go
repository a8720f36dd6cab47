package dockerapi

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (s *Server) listTasks(r *http.Request) (response, error) {
	f, err := readFilters(r, "id", "name", "label", "service", "node", "desired-state", "runtime", "_up-to-date")
	if err != nil {
		return response{}, err
	}
	services, err := s.servicesOf(r.Context(), f["service"])
	if err != nil {
		return response{}, err
	}
	out := []swarm.Task{}
	if len(services) == 0 {
		return response{body: out}, nil
	}
	query := &controlv1.Filter{Nodes: f["node"]}
	if len(f["service"]) > 0 {
		for id := range services {
			query.Services = append(query.Services, id)
		}
	}
	tasks, err := s.tasks(r.Context(), query)
	if errdefs.IsNotFound(err) { // a node or service that was removed has no tasks
		return response{body: out}, nil
	}
	if err != nil {
		return response{}, err
	}
	for _, v := range tasks {
		svc := services[idText(v.GetTask().GetService())]
		if svc != nil && f.matchTask(v, svc) {
			out = append(out, dockerTask(v, svc))
		}
	}
	return response{body: out}, nil
}

// servicesOf returns the services that refs name, or all, by id. It includes those that are being
// removed, because clients wait for the end of their tasks.
func (s *Server) servicesOf(ctx context.Context, refs []string) (map[string]*controlv1.ServiceView, error) {
	var found []*controlv1.ServiceView
	var err error
	if len(refs) == 0 {
		found, err = s.services(ctx, nil)
	}
	for _, ref := range refs {
		resp, getErr := s.api.GetService(ctx, &controlv1.GetServiceRequest{Ref: ref})
		switch {
		case getErr == nil:
			found = append(found, resp.GetService())
		case !errdefs.IsNotFound(getErr):
			err = getErr
		}
	}
	services := make(map[string]*controlv1.ServiceView, len(found))
	for _, v := range found {
		services[idText(v.GetService().GetId())] = v
	}
	return services, err
}

// matchTask reports whether a task passes the filters that the managers do not apply. Labels are those
// of the service, as in Docker.
func (f filters) matchTask(v *controlv1.TaskView, svc *controlv1.ServiceView) bool {
	t := v.GetTask()
	upToDate := t.GetRevision() == svc.GetService().GetTarget()
	return f.hasPrefix("id", idText(t.GetId())) && f.hasPrefix("name", taskName(v)) && f.hasLabels("label", svc.GetService().GetSpec().GetLabels()) &&
		f.has("runtime", "container") && (len(f["_up-to-date"]) == 0 || upToDate == slices.Contains(f["_up-to-date"], "true")) &&
		f.has("desired-state", taskstate.Name(t.GetDesired()))
}

// taskName returns "service.slot", or "service.node" for a task without a slot.
func taskName(v *controlv1.TaskView) string {
	if slot := v.GetTask().GetSlot(); slot != 0 {
		return fmt.Sprintf("%s.%d", v.GetServiceName(), slot)
	}
	return v.GetServiceName() + "." + idText(v.GetTask().GetNode())
}

func (s *Server) getTask(r *http.Request) (response, error) {
	v, svc, err := s.task(r.Context(), r.PathValue("id"))
	if err != nil {
		return response{}, err
	}
	return response{body: dockerTask(v, svc)}, nil
}

// task returns the task with an id, or a prefix of it, and its service.
func (s *Server) task(ctx context.Context, ref string) (*controlv1.TaskView, *controlv1.ServiceView, error) {
	found, err := s.tasks(ctx, &controlv1.Filter{Ids: []string{ref}})
	switch {
	case err != nil:
		return nil, nil, err
	case len(found) == 0:
		return nil, nil, rpc.Errorf(errdefs.ErrNotFound, "task %s not found", rpc.OneLine(ref, 60))
	case len(found) > 1:
		return nil, nil, ambiguousTask(ref, found)
	}
	svc, err := s.api.GetService(ctx, &controlv1.GetServiceRequest{Ref: idText(found[0].GetTask().GetService())})
	return found[0], svc.GetService(), err
}

// maxListedTasks limits the tasks that an error names. The error has the number of all.
const maxListedTasks = 8

// ambiguousTask returns the error for a prefix of the ids of several tasks.
func ambiguousTask(ref string, found []*controlv1.TaskView) error {
	var listed []string
	for _, v := range found[:min(len(found), maxListedTasks)] {
		listed = append(listed, fmt.Sprintf("%s (%s, %s)", idText(v.GetTask().GetId()), taskName(v), taskstate.Name(v.GetTask().GetStatus().GetState())))
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "task %s is ambiguous (%d matches found)", rpc.OneLine(ref, 60), len(found)),
		"use the id of one of them: "+strings.Join(listed, ", "))
}

// templateOf returns the template of a task, or nil if it is older than the previous one.
func templateOf(t *modelv1.Task, svc *controlv1.ServiceView) *modelv1.TaskTemplate {
	switch t.GetRevision() {
	case svc.GetService().GetTarget():
		return svc.GetTemplate()
	case svc.GetService().GetPrevious():
		return svc.GetPreviousTemplate()
	}
	return nil
}

// dockerTask translates a task of a service. If its template is older than the previous one, the spec has
// only the image.
func dockerTask(v *controlv1.TaskView, svc *controlv1.ServiceView) swarm.Task {
	t := v.GetTask()
	out := swarm.Task{
		ID: idText(t.GetId()),
		Meta: swarm.Meta{Version: swarm.Version{Index: max(t.GetDecidedIndex(), t.GetCreatedIndex())}, CreatedAt: timeOf(t.GetCreatedAt()),
			UpdatedAt: timeOf(max(t.GetStatus().GetAt(), t.GetDesiredAt(), t.GetCreatedAt()))},
		Annotations:  swarm.Annotations{Labels: map[string]string{}},
		Spec:         swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: familiarImage(v.GetImage())}, Runtime: swarm.RuntimeContainer},
		ServiceID:    idText(t.GetService()),
		Slot:         int(t.GetSlot()), //nolint:gosec // at most 100,000
		NodeID:       idText(t.GetNode()),
		Status:       dockerTaskStatus(v, svc),
		DesiredState: swarm.TaskState(taskstate.Name(t.GetDesired())),
		Volumes:      []swarm.VolumeAttachment{},
	}
	if svc.GetService().GetSpec().GetReplicatedJob() != nil {
		out.Slot-- // Docker counts the slots of a job from 0, and its command waits for slot 0
	}
	if template := templateOf(t, svc); template != nil {
		out.Spec = storedSpec(svc, template, false).TaskTemplate
		out.Status.PortStatus = hostPorts(t, template)
	}
	if t.GetRun() != 0 {
		out.JobIteration = &swarm.Version{Index: t.GetRun()}
	}
	for _, a := range t.GetAttachments() {
		attachment := swarm.NetworkAttachment{Network: attachedNetwork(a.GetNetwork(), svc.GetNetworks())}
		if address := addressIn(a, svc.GetNetworks()); address.IsValid() {
			attachment.Addresses = []netip.Prefix{address}
		}
		out.NetworksAttachments = append(out.NetworksAttachments, attachment)
	}
	if len(t.GetAttachments()) == 0 {
		out.NetworksAttachments = hostAttachment(v.GetNodeAddress())
	}
	return out
}

// hostPorts returns the ports that a running task publishes on its own node. Prometheus finds the task by them.
func hostPorts(t *modelv1.Task, template *modelv1.TaskTemplate) (out swarm.PortStatus) {
	if state := t.GetStatus().GetState(); state != taskstate.Starting && state != taskstate.Running {
		return out
	}
	for _, p := range template.GetHostPorts() {
		out.Ports = append(out.Ports, portToDocker(p, swarm.PortConfigPublishModeHost))
	}
	return out
}

// hostAttachment returns the attachment of a task on the network of its node. Docker has none for such a task, but
// without it Traefik and Prometheus do not find the task.
func hostAttachment(node string) []swarm.NetworkAttachment {
	address, err := netip.ParseAddr(node)
	if err != nil { // the task has no node yet, or the node advertises a name
		return nil
	}
	host, _ := predefined(hostNetwork)
	return []swarm.NetworkAttachment{{
		Network: swarm.Network{
			ID: host.ID, DriverState: swarm.Driver{Name: host.Driver},
			Spec: swarm.NetworkSpec{Annotations: swarm.Annotations{Name: host.Name, Labels: map[string]string{}}, Scope: host.Scope},
		},
		Addresses: []netip.Prefix{netip.PrefixFrom(address, address.BitLen())},
	}}
}

// dockerTaskStatus translates the state of a task. A task on a node without contact stays in the last
// known state, because clients stop sending connections to tasks in any other one. For the same reason, a withdrawn task is starting.
// So is a kept task, whose host can be dead for days, unless its service has no other task.
func dockerTaskStatus(v *controlv1.TaskView, svc *controlv1.ServiceView) swarm.TaskStatus {
	status := v.GetTask().GetStatus()
	state, withdrawn := status.GetState(), taskstate.IsWithdrawn(status)
	if withdrawn || isKept(v) && svc.GetRunning() > 0 {
		state = taskstate.Starting
	}
	out := swarm.TaskStatus{Timestamp: timeOf(max(status.GetAt(), v.GetTask().GetCreatedAt())), State: swarm.TaskState(taskstate.Name(state)), Message: taskstate.Name(state), Err: status.GetError()}
	switch {
	case v.GetUnknownSince() != 0:
		out.Message = "state unknown since " + timeOf(v.GetUnknownSince()).Format(time.RFC3339) + ": no contact with the node"
	case withdrawn:
		out.Message, out.Err = "withdrawn", status.GetReadiness().GetReason()
	case out.Err == "" && state == taskstate.Failed && status.GetExitCode() != 0:
		out.Err = phrase.NonZeroExit(status.GetExitCode())
	case out.Err == "" && !taskstate.Terminal(state):
		out.Err = v.GetTask().GetReason()
	}
	if state >= taskstate.Starting {
		out.ContainerStatus = &swarm.ContainerStatus{ContainerID: idText(v.GetTask().GetId()), ExitCode: int(status.GetExitCode())} // a container has the id of its task
	}
	return out
}

// isKept reports whether a running task stays on a node that is down. Only then do the managers give a reason for such a task.
func isKept(v *controlv1.TaskView) bool {
	t := v.GetTask()
	runs := t.GetDesired() == taskstate.Running && t.GetStatus().GetState() == taskstate.Running
	return runs && v.GetUnknownSince() != 0 && t.GetReason() != ""
}

// attachedNetwork returns what a service knows about one of its networks.
func attachedNetwork(id []byte, networks []*controlv1.NetworkSummary) swarm.Network {
	out := swarm.Network{ID: idText(id)}
	for _, n := range networks {
		if slices.Equal(n.GetId(), id) {
			out.Spec = swarm.NetworkSpec{Annotations: swarm.Annotations{Name: n.GetName(), Labels: map[string]string{}}, IPv6Enabled: n.GetIpv6(), Scope: networkScope}
			out.DriverState = swarm.Driver{Name: networkDriver}
		}
	}
	return out
}
