package dockerapi

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A serviceSpec is Docker's spec of a service in the terms of the control API. The template has no
// networks: clients name them by id or by name, and the managers look them up.
type serviceSpec struct {
	spec     *modelv1.ServiceSpec
	template *modelv1.TaskTemplate
	networks []*controlv1.NetworkRef
}

// fromDocker translates a spec of Docker. toDocker is its inverse, but for settings that the swarm
// does not have.
func fromDocker(in swarm.ServiceSpec) (serviceSpec, error) {
	t := in.TaskTemplate
	if t.ContainerSpec == nil {
		return serviceSpec{}, rpc.Errorf(errdefs.ErrNotImplemented, "a service without TaskTemplate.ContainerSpec: only containers are served")
	}
	if c := t.ContainerSpec; slices.Contains(c.Ulimits, nil) || slices.Contains(c.Secrets, nil) || slices.Contains(c.Configs, nil) {
		return serviceSpec{}, rpc.Errorf(errdefs.ErrInvalidArgument, "service %s: an ulimit, secret or config is null", in.Name)
	}
	container, err := containerFromDocker(t.ContainerSpec)
	if slices.ContainsFunc(container.GetMounts(), isVolumeGroup) {
		return serviceSpec{}, rpc.Refuse(rpc.Errorf(errdefs.ErrNotImplemented, "service %s: groups of volumes: not served by this version", in.Name),
			"give each replica a volume with source=data-{{.Task.Slot}}")
	}
	secrets, secretsErr := secretsFromDocker(t.ContainerSpec.Secrets)
	configs, configsErr := configsFromDocker(t.ContainerSpec.Configs)
	driver, driverErr := logDriverFromDocker(t.LogDriver)
	if err := errors.Join(err, secretsErr, configsErr, driverErr); err != nil {
		return serviceSpec{}, rpc.Errorf(errdefs.ErrInvalidArgument, "service %s: %v", in.Name, err)
	}
	out := serviceSpec{
		spec: &modelv1.ServiceSpec{
			Name: in.Name, Labels: in.Labels,
			Update: updateFromDocker(in.UpdateConfig), Rollback: rollbackFromDocker(in.RollbackConfig), Restart: restartFromDocker(t.RestartPolicy),
		},
		template: &modelv1.TaskTemplate{
			Container: container, Secrets: secrets, Configs: configs, LogDriver: driver, Force: t.ForceUpdate, Placement: placementFromDocker(t.Placement),
		},
	}
	if r := t.Resources; r != nil {
		out.template.Limits, out.template.Reservations = limitsFromDocker(r), reservationsFromDocker(r.Reservations)
	}
	for _, n := range t.Networks {
		ref := n.Target
		if ref == bridgeNetwork {
			ref = clusterspec.IsolatedNetwork
		}
		out.networks = append(out.networks, &controlv1.NetworkRef{Ref: ref, Aliases: n.Aliases})
	}
	setMode(out.spec, in.Mode)
	out.setEndpoint(in.EndpointSpec)
	return out, nil
}

// bridgeNetwork is the network that Docker has on every host, for containers that need no others. Here that is the isolated
// network, also in stack files.
const bridgeNetwork = "bridge"

// toDocker returns the spec as clients of Docker know it.
func (s serviceSpec) toDocker() swarm.ServiceSpec {
	t := s.template
	container := containerToDocker(t.GetContainer())
	container.Secrets, container.Configs = secretsToDocker(t.GetSecrets()), configsToDocker(t.GetConfigs())
	out := swarm.ServiceSpec{
		Annotations: swarm.Annotations{Name: s.spec.GetName(), Labels: orEmpty(s.spec.GetLabels())},
		TaskTemplate: swarm.TaskSpec{
			ContainerSpec: container,
			Resources:     &swarm.ResourceRequirements{},
			RestartPolicy: restartToDocker(s.spec.GetRestart()),
			Placement:     placementToDocker(t.GetPlacement()),
			LogDriver:     logDriverToDocker(t.GetLogDriver()),
			ForceUpdate:   t.GetForce(),
			Runtime:       swarm.RuntimeContainer,
		},
		Mode:           modeToDocker(s.spec),
		UpdateConfig:   updateToDocker(s.spec.GetUpdate()),
		RollbackConfig: updateToDocker(s.spec.GetRollback()),
		EndpointSpec:   s.endpointToDocker(),
	}
	if l := t.GetLimits(); l != nil {
		out.TaskTemplate.Resources.Limits = &swarm.Limit{NanoCPUs: l.GetNanoCpus(), MemoryBytes: l.GetMemoryBytes(), Pids: l.GetPids()}
		if l.GetSwapBytes() != 0 {
			out.TaskTemplate.Resources.SwapBytes = new(l.GetSwapBytes())
		}
		if l.Swappiness != nil {
			out.TaskTemplate.Resources.MemorySwappiness = new(int64(l.GetSwappiness()))
		}
	}
	if r := t.GetReservations(); r != nil {
		out.TaskTemplate.Resources.Reservations = new(resourcesToDocker(r))
	}
	for _, n := range s.networks {
		out.TaskTemplate.Networks = append(out.TaskTemplate.Networks, swarm.NetworkAttachmentConfig{Target: n.GetRef(), Aliases: n.GetAliases()})
	}
	return out
}

// setMode sets the mode. A number that is missing is 1, but see keepReplicas.
func setMode(s *modelv1.ServiceSpec, m swarm.ServiceMode) {
	switch {
	case m.Global != nil:
		s.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
	case m.Replicated != nil: // before the jobs, see keepUnknown: a client that does not know jobs may want another mode
		s.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: valueOr(m.Replicated.Replicas, 1)}}
	case m.GlobalJob != nil:
		s.Mode = &modelv1.ServiceSpec_GlobalJob{GlobalJob: &modelv1.GlobalJob{}}
	case m.ReplicatedJob != nil:
		most := valueOr(m.ReplicatedJob.MaxConcurrent, 1)
		s.Mode = &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{
			Completions: valueOr(m.ReplicatedJob.TotalCompletions, most), MaxConcurrent: most,
		}}
	default:
		s.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 1}}
	}
}

func valueOr[T any](p *T, missing T) T {
	if p == nil {
		return missing
	}
	return *p
}

func modeToDocker(s *modelv1.ServiceSpec) (m swarm.ServiceMode) {
	switch {
	case s.GetGlobal() != nil:
		m.Global = &swarm.GlobalService{}
	case s.GetGlobalJob() != nil:
		m.GlobalJob = &swarm.GlobalJob{}
	case s.GetReplicatedJob() != nil:
		total := s.GetReplicatedJob().GetCompletions()
		most := cmp.Or(s.GetReplicatedJob().GetMaxConcurrent(), total) // 0 means no limit, which Docker does not have
		m.ReplicatedJob = &swarm.ReplicatedJob{MaxConcurrent: &most, TotalCompletions: &total}
	default:
		replicas := s.GetReplicated().GetReplicas()
		m.Replicated = &swarm.ReplicatedService{Replicas: &replicas}
	}
	return m
}

func updateFromDocker(c *swarm.UpdateConfig) *modelv1.UpdateConfig {
	if c == nil {
		return nil
	}
	// The shortest decimal of the 32 bits, so that 0.1 stays 0.1.
	ratio, _ := strconv.ParseFloat(strconv.FormatFloat(float64(c.MaxFailureRatio), 'g', -1, 32), 64)
	return &modelv1.UpdateConfig{
		Parallelism: c.Parallelism, Delay: int64(c.Delay), Monitor: int64(c.Monitor), MaxFailureRatio: ratio,
		FailureAction: enumOf[modelv1.FailureAction](modelv1.FailureAction_value, "FAILURE_ACTION_", string(c.FailureAction)),
		Order:         enumOf[modelv1.UpdateOrder](modelv1.UpdateOrder_value, "UPDATE_ORDER_", string(c.Order)),
	}
}

// rollbackFromDocker translates the policy of rollbacks. Docker accepts that a failed one is rolled back, but pauses it.
func rollbackFromDocker(c *swarm.UpdateConfig) *modelv1.UpdateConfig {
	out := updateFromDocker(c)
	if out.GetFailureAction() == modelv1.FailureAction_FAILURE_ACTION_ROLLBACK {
		out.FailureAction = modelv1.FailureAction_FAILURE_ACTION_PAUSE
	}
	return out
}

func updateToDocker(c *modelv1.UpdateConfig) *swarm.UpdateConfig {
	if c == nil {
		return nil
	}
	return &swarm.UpdateConfig{
		Parallelism: c.GetParallelism(), Delay: time.Duration(c.GetDelay()), Monitor: time.Duration(c.GetMonitor()), MaxFailureRatio: float32(c.GetMaxFailureRatio()),
		FailureAction: swarm.FailureAction(setText(c.GetFailureAction(), "FAILURE_ACTION_")), Order: swarm.UpdateOrder(setText(c.GetOrder(), "UPDATE_ORDER_")),
	}
}

// setText formats an enum value, and returns "" for the value that is not set.
func setText[E interface {
	~int32
	String() string
}](v E, prefix string) string {
	if v == 0 {
		return ""
	}
	return enumText(v.String(), prefix)
}

func restartFromDocker(p *swarm.RestartPolicy) *modelv1.RestartPolicy {
	if p == nil {
		return nil
	}
	return &modelv1.RestartPolicy{
		Condition: enumOf[modelv1.RestartCondition](modelv1.RestartCondition_value, "RESTART_CONDITION_", string(p.Condition)),
		Delay:     int64(valueOr(p.Delay, servicespec.DefaultRestartDelay)), MaxAttempts: valueOr(p.MaxAttempts, 0), Window: int64(valueOr(p.Window, 0)),
	}
}

func restartToDocker(p *modelv1.RestartPolicy) *swarm.RestartPolicy {
	if p == nil {
		return nil
	}
	delay, window, most := time.Duration(p.GetDelay()), time.Duration(p.GetWindow()), p.GetMaxAttempts()
	return &swarm.RestartPolicy{Condition: swarm.RestartPolicyCondition(setText(p.GetCondition(), "RESTART_CONDITION_")), Delay: &delay, MaxAttempts: &most, Window: &window}
}

func placementFromDocker(p *swarm.Placement) *modelv1.Placement {
	if p == nil || len(p.Constraints)+len(p.Preferences)+len(platformsFromDocker(p.Platforms)) == 0 && p.MaxReplicas == 0 {
		return nil
	}
	out := &modelv1.Placement{Constraints: p.Constraints, MaxReplicasPerNode: p.MaxReplicas, Platforms: platformsFromDocker(p.Platforms)}
	for _, over := range p.Preferences {
		if over.Spread != nil {
			out.Spread = append(out.Spread, over.Spread.SpreadDescriptor)
		}
	}
	return out
}

func placementToDocker(p *modelv1.Placement) *swarm.Placement {
	out := &swarm.Placement{Constraints: p.GetConstraints(), MaxReplicas: p.GetMaxReplicasPerNode(), Platforms: platformsToDocker(p.GetPlatforms())}
	for _, label := range p.GetSpread() {
		out.Preferences = append(out.Preferences, swarm.PlacementPreference{Spread: &swarm.SpreadOver{SpreadDescriptor: label}})
	}
	return out
}

func limitsFromDocker(r *swarm.ResourceRequirements) *modelv1.Limits {
	out := &modelv1.Limits{SwapBytes: valueOr(r.SwapBytes, 0)}
	if l := r.Limits; l != nil {
		out.NanoCpus, out.MemoryBytes, out.Pids = l.NanoCPUs, l.MemoryBytes, l.Pids
	}
	if n := valueOr(r.MemorySwappiness, -1); n >= 0 {
		out.Swappiness = new(uint32(min(n, 101))) //nolint:gosec // the managers refuse 101
	}
	if proto.Size(out) == 0 {
		return nil
	}
	return out
}

func reservationsFromDocker(r *swarm.Resources) *modelv1.Resources {
	if r == nil || r.NanoCPUs == 0 && r.MemoryBytes == 0 && len(r.GenericResources) == 0 {
		return nil
	}
	out := &modelv1.Resources{NanoCpus: r.NanoCPUs, MemoryBytes: r.MemoryBytes}
	for _, g := range r.GenericResources {
		if g.DiscreteResourceSpec == nil {
			continue // checkServed refuses resources with names
		}
		if out.Generic == nil {
			out.Generic = map[string]int64{}
		}
		out.Generic[g.DiscreteResourceSpec.Kind] = g.DiscreteResourceSpec.Value
	}
	return out
}

// resourcesToDocker translates the resources of a node or of a reservation.
func resourcesToDocker(r *modelv1.Resources) swarm.Resources {
	out := swarm.Resources{NanoCPUs: r.GetNanoCpus(), MemoryBytes: r.GetMemoryBytes()}
	for _, kind := range slices.Sorted(maps.Keys(r.GetGeneric())) {
		out.GenericResources = append(out.GenericResources, swarm.GenericResource{
			DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: kind, Value: r.GetGeneric()[kind]}})
	}
	return out
}

// setEndpoint sets the endpoint mode and the published ports. Ports of the tasks' own nodes belong to
// the template.
func (s serviceSpec) setEndpoint(e *swarm.EndpointSpec) {
	if e == nil {
		return
	}
	if e.Mode == swarm.ResolutionModeDNSRR {
		s.spec.EndpointMode = modelv1.EndpointMode_ENDPOINT_MODE_DNSRR
	}
	for _, p := range e.Ports {
		port := &modelv1.PublishedPort{
			Published: p.PublishedPort, Target: p.TargetPort,
			Protocol: enumOf[modelv1.PortProtocol](modelv1.PortProtocol_value, "PORT_PROTOCOL_", string(cmp.Or(p.Protocol, network.TCP))),
		}
		if p.PublishMode == swarm.PortConfigPublishModeHost {
			s.template.HostPorts = append(s.template.HostPorts, port)
		} else {
			s.spec.Ports = append(s.spec.Ports, port)
		}
	}
}

func (s serviceSpec) endpointToDocker() *swarm.EndpointSpec {
	out := &swarm.EndpointSpec{Mode: swarm.ResolutionModeVIP}
	if s.spec.GetEndpointMode() == modelv1.EndpointMode_ENDPOINT_MODE_DNSRR {
		out.Mode = swarm.ResolutionModeDNSRR
	}
	for _, p := range s.spec.GetPorts() {
		out.Ports = append(out.Ports, portToDocker(p, swarm.PortConfigPublishModeIngress))
	}
	for _, p := range s.template.GetHostPorts() {
		out.Ports = append(out.Ports, portToDocker(p, swarm.PortConfigPublishModeHost))
	}
	return out
}

func portToDocker(p *modelv1.PublishedPort, mode swarm.PortConfigPublishMode) swarm.PortConfig {
	protocol := cmp.Or(p.GetProtocol(), modelv1.PortProtocol_PORT_PROTOCOL_TCP)
	return swarm.PortConfig{
		Protocol: network.IPProtocol(enumText(protocol.String(), "PORT_PROTOCOL_")), TargetPort: p.GetTarget(), PublishedPort: p.GetPublished(), PublishMode: mode,
	}
}
