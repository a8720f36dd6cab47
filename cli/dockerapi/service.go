package dockerapi

import (
	"context"
	"net/http"
	"net/netip"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/rollback"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicestatus"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// hostNetwork is the id and the name of the network of the hosts, which the control API has no object for.
const hostNetwork = clusterspec.HostNetwork

func (s *Server) listServices(r *http.Request) (response, error) {
	f, err := readFilters(r, "id", "name", "label", "mode", "runtime")
	if err != nil {
		return response{}, err
	}
	all, err := s.services(r.Context(), nil)
	if err != nil {
		return response{}, err
	}
	out := []swarm.Service{}
	for _, v := range all {
		svc := dockerService(v, isSet(r, "insertDefaults"))
		// A service that is being removed has no name, so a client may create the next one.
		if v.GetService().GetRemoving() || !f.matchService(svc, servicemode.Name(v.GetService().GetSpec())) {
			continue
		}
		if !isSet(r, "status") {
			svc.ServiceStatus = nil
		}
		out = append(out, svc)
	}
	return response{body: out}, nil
}

func (f filters) matchService(s swarm.Service, mode string) bool {
	return f.hasPrefix("id", s.ID) && f.hasPrefix("name", s.Spec.Name) && f.hasLabels("label", s.Spec.Labels) && f.has("mode", mode) && f.has("runtime", "container")
}

func (s *Server) getService(r *http.Request) (response, error) {
	v, err := s.service(r.Context(), r.PathValue("id"))
	if err != nil {
		return response{}, err
	}
	return response{body: dockerService(v, isSet(r, "insertDefaults"))}, nil
}

// service returns a service that is not being removed.
func (s *Server) service(ctx context.Context, ref string) (*controlv1.ServiceView, error) {
	resp, err := s.api.GetService(ctx, &controlv1.GetServiceRequest{Ref: ref})
	if err == nil && resp.GetService().GetService().GetRemoving() {
		return nil, notFound("service", ref)
	}
	return resp.GetService(), err
}

func (s *Server) createService(r *http.Request) (response, error) {
	sent, want, err := readService(r, nil)
	if err != nil {
		return response{}, err
	}
	auth, err := readRegistryAuth(r, want.template.GetContainer().GetImage())
	if err != nil {
		return response{}, err
	}
	cluster, err := s.api.GetCluster(r.Context(), &controlv1.GetClusterRequest{})
	if err != nil {
		return response{}, err
	}
	spelled, warnings := newSpelling(sent, cluster.GetCluster(), nil).encode()
	resp, err := s.api.CreateService(r.Context(), &controlv1.CreateServiceRequest{
		RequestId: requestID(), Spec: want.spec, Template: want.template, Networks: want.networks, RegistryAuth: auth, DockerSpelling: spelled,
	})
	if err != nil {
		return response{}, err
	}
	warnings = slices.Concat(resp.GetWarnings(), warnings)
	return response{status: http.StatusCreated, body: swarm.ServiceCreateResponse{ID: idText(resp.GetId()), Warnings: warnings}}, nil
}

// A serviceRequest is the body of a request that creates or updates a service.
type serviceRequest struct {
	swarm.ServiceSpec
	// Networks is where version 1.24 of the API has the networks. Many programs still send them here.
	Networks []swarm.NetworkAttachmentConfig
}

// spec returns the spec with the networks in the template. As in Docker, those of the template take precedence.
func (r serviceRequest) spec() swarm.ServiceSpec {
	if len(r.TaskTemplate.Networks) == 0 {
		r.TaskTemplate.Networks = r.Networks
	}
	return r.ServiceSpec
}

// readService reads the spec in a request, and returns it also in the terms of the control API. It refuses settings that
// the swarm does not have. now is the service that the request updates, or nil.
func readService(r *http.Request, now *controlv1.ServiceView) (swarm.ServiceSpec, serviceSpec, error) {
	var sent serviceRequest
	raw, err := readBody(r, &sent)
	what, whole := "service create", sent
	if err == nil && now != nil {
		what = "service update"
		whole, err = keepUnknown(r, raw, serviceRequest{ServiceSpec: storedSpec(now, now.GetTemplate(), false)}, laterServiceSettings)
	}
	if err != nil {
		return swarm.ServiceSpec{}, serviceSpec{}, err
	}
	out, err := fromDocker(whole.spec())
	if err == nil {
		err = checkServed(what, sent.spec(), out.toDocker())
	}
	return whole.spec(), out, err
}

func (s *Server) updateService(r *http.Request) (response, error) {
	version, err := readVersion(r)
	if err != nil {
		return response{}, err
	}
	req := &controlv1.UpdateServiceRequest{RequestId: requestID(), Ref: r.PathValue("id"), Version: version}
	v, err := s.service(r.Context(), req.GetRef())
	if err != nil {
		return response{}, err
	}
	var warnings []string
	image := rollback.Template(v).GetContainer().GetImage()
	switch back := r.URL.Query().Get("rollback"); back {
	case "previous":
		rollback.Request(req, v)
	case "", "none":
		if warnings, err = s.readUpdate(r, req, v); err != nil {
			return response{}, err
		}
		image = req.GetTemplate().GetContainer().GetImage()
	default:
		return response{}, rpc.Errorf(errdefs.ErrInvalidArgument, "rollback %q: want previous", rpc.OneLine(back, 40))
	}
	if req.RegistryAuth, err = readRegistryAuth(r, image); err != nil {
		return response{}, err
	}
	resp, err := s.api.UpdateService(r.Context(), req)
	if err != nil {
		return response{}, err
	}
	return response{body: swarm.ServiceUpdateResponse{Warnings: append(resp.GetWarnings(), warnings...)}}, nil
}

// readUpdate fills in the changes that lead from a service to the spec in a request.
func (s *Server) readUpdate(r *http.Request, req *controlv1.UpdateServiceRequest, now *controlv1.ServiceView) (warnings []string, err error) {
	sent, want, err := readService(r, now)
	if err != nil {
		return nil, err
	}
	keepReplicas(want.spec, sent.Mode, now.GetService().GetSpec())
	cluster, err := s.api.GetCluster(r.Context(), &controlv1.GetClusterRequest{})
	if err != nil {
		return nil, err
	}
	req.DockerSpelling, warnings = newSpelling(sent, cluster.GetCluster(), now).encode()
	return warnings, fillUpdate(req, now, want)
}

func (s *Server) removeService(r *http.Request) (response, error) {
	if _, err := s.service(r.Context(), r.PathValue("id")); err != nil {
		return response{}, err
	}
	_, err := s.api.RemoveService(r.Context(), &controlv1.RemoveServiceRequest{RequestId: requestID(), Ref: r.PathValue("id")})
	return response{}, err
}

// dockerService translates a service. Without defaults, policies with default values are missing.
func dockerService(v *controlv1.ServiceView, defaults bool) swarm.Service {
	svc := v.GetService()
	out := swarm.Service{
		ID: idText(svc.GetId()), Meta: dockerMeta(svc.GetMeta()), Spec: storedSpec(v, v.GetTemplate(), defaults),
		UpdateStatus:  dockerUpdateStatus(svc),
		ServiceStatus: &swarm.ServiceStatus{RunningTasks: v.GetRunning(), DesiredTasks: desiredTasks(v), CompletedTasks: v.GetCompleted()},
	}
	spelled := spellingOf(v)
	out.PreviousSpec = previousSpec(v, spelled, defaults)
	out.Endpoint.Spec = *serviceSpec{spec: svc.GetSpec(), template: v.GetTemplate()}.endpointToDocker()
	out.Endpoint.Ports = out.Endpoint.Spec.Ports
	out.Endpoint.Spec.Ports = respellPorts(out.Endpoint.Ports, valueOr(spelled.Spec.EndpointSpec, swarm.EndpointSpec{}).Ports)
	for _, a := range svc.GetVirtualAddresses() {
		if address := addressIn(a, v.GetNetworks()); address.IsValid() {
			out.Endpoint.VirtualIPs = append(out.Endpoint.VirtualIPs, swarm.EndpointVirtualIP{NetworkID: idText(a.GetNetwork()), Addr: address})
		}
	}
	if isJob(out.Spec.Mode) {
		out.JobStatus = &swarm.JobStatus{} // clients need it for each job, also before its first run
	}
	if last := servicemode.LastRun(svc); last != nil {
		out.JobStatus = &swarm.JobStatus{JobIteration: swarm.Version{Index: last.GetNumber()}, LastExecution: timeOf(last.GetStartedAt())}
	}
	return out
}

// networksOf returns the networks of a template by id, or that of the hosts.
func networksOf(t *modelv1.TaskTemplate) (refs []*controlv1.NetworkRef) {
	for _, m := range t.GetNetworks() {
		refs = append(refs, &controlv1.NetworkRef{Ref: idText(m.GetNetwork()), Aliases: m.GetAliases()})
	}
	if len(refs) == 0 {
		return []*controlv1.NetworkRef{{Ref: hostNetwork}}
	}
	return refs
}

// dockerUpdateStatus shows an update that waits for a promotion as paused, so that clients stop waiting for it.
func dockerUpdateStatus(svc *modelv1.Service) *swarm.UpdateStatus {
	u := svc.GetUpdate()
	if u.GetState() == modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED {
		return nil
	}
	out := &swarm.UpdateStatus{State: updateStates[u.GetState()], Message: u.GetMessage()}
	if u.GetBlocked() != "" {
		out.Message += "; " + u.GetBlocked()
	}
	if rollout.Of(svc).AwaitsPromotion {
		out.State, out.Message = swarm.UpdateStatePaused, "the canaries wait for: ctl service promote "+svc.GetSpec().GetName()
	}
	if u.GetStartedAt() != 0 {
		out.StartedAt = new(timeOf(u.GetStartedAt()))
	}
	if u.GetCompletedAt() != 0 {
		out.CompletedAt = new(timeOf(u.GetCompletedAt()))
	}
	return out
}

var updateStates = map[modelv1.UpdateState]swarm.UpdateState{
	modelv1.UpdateState_UPDATE_STATE_UPDATING:           swarm.UpdateStateUpdating,
	modelv1.UpdateState_UPDATE_STATE_PAUSED:             swarm.UpdateStatePaused,
	modelv1.UpdateState_UPDATE_STATE_COMPLETED:          swarm.UpdateStateCompleted,
	modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED:   swarm.UpdateStateRollbackStarted,
	modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED:    swarm.UpdateStateRollbackPaused,
	modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED: swarm.UpdateStateRollbackCompleted,
}

// addressIn returns an address with the prefix length of its subnet, as Docker shows it. Clients
// refuse a list with an address that has none.
func addressIn(a *modelv1.Attachment, networks []*controlv1.NetworkSummary) netip.Prefix {
	address, ok := netip.AddrFromSlice(a.GetAddress())
	if !ok {
		return netip.Prefix{}
	}
	for _, n := range networks {
		for _, text := range n.GetSubnets() {
			if p, err := netip.ParsePrefix(text); err == nil && p.Contains(address) {
				return netip.PrefixFrom(address, p.Bits())
			}
		}
	}
	return netip.PrefixFrom(address, address.BitLen())
}

// desiredTasks leaves out the nodes that get no task of a global service, as Docker does with those that are down. A service that
// runs nowhere would then look complete, so it counts all of its nodes.
func desiredTasks(v *controlv1.ServiceView) uint64 {
	if v.GetDesired() == 0 {
		return servicestatus.DesiredTasks(v)
	}
	return v.GetDesired()
}
