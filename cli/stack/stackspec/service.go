package stackspec

import (
	"cmp"
	"math"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/spec"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/servicespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (t *translator) service(key string, s types.ServiceConfig) Service {
	at, d := Path{"services", key}, valueOr(s.Deploy, types.DeployConfig{})
	t.checkKeys(at, s, serviceKeys, ignoredServiceKeys)
	t.checkKeys(at.With("deploy"), d, "mode replicas labels update_config rollback_config resources restart_policy placement endpoint_mode", nil)
	if len(s.Gpus) > 0 {
		t.unsupported(at.With("gpus"), gpusAreDevices)
	}
	if s.Image == "" {
		t.fault(at, "the service has no image; build it, push it to a registry and add its name")
	}
	out := Service{
		Path:     at,
		Spec:     &modelv1.ServiceSpec{Name: t.name("", key, false), Labels: t.labels(d.Labels), Restart: t.restart(at, s.Restart, d.RestartPolicy)},
		Template: &modelv1.TaskTemplate{Container: t.container(at, s), Limits: t.limits(at, s, d), Reservations: t.reservations(at, s, d), Placement: t.placement(d.Placement)},
		Networks: t.serviceNetworks(at, key, s),
	}
	out.Spec.Labels[clusterspec.StackImageLabel] = s.Image
	out.Spec.Update = t.update(at.With("deploy", "update_config"), d.UpdateConfig)
	out.Spec.MonitorsEachStep = out.Spec.GetUpdate().GetMonitor() != 0
	out.Spec.Rollback = t.update(at.With("deploy", "rollback_config"), d.RollbackConfig)
	if out.Spec.GetRollback().GetFailureAction() == modelv1.FailureAction_FAILURE_ACTION_ROLLBACK { // as in Docker; files often have one policy for both
		out.Spec.Rollback.FailureAction = modelv1.FailureAction_FAILURE_ACTION_PAUSE
		t.warn(at.With("deploy", "rollback_config", "failure_action"), "a rollback cannot be rolled back, so it pauses")
	}
	out.Spec.EndpointMode = choose(t, at.With("deploy", "endpoint_mode"), d.EndpointMode, map[string]modelv1.EndpointMode{
		"vip": modelv1.EndpointMode_ENDPOINT_MODE_UNSPECIFIED, "dnsrr": modelv1.EndpointMode_ENDPOINT_MODE_DNSRR,
	})
	out.Template.LogDriver = t.logDriver(at.With("logging"), s.Logging)
	out.Template.Secrets, out.Template.Configs = t.secretRefs(at, s.Secrets), t.configRefs(at, s.Configs)
	t.setMode(at, out.Spec, s, d)
	out.DefaultReplicas = d.Replicas == nil && s.Scale == nil
	t.setExtension(&out, s.Extensions[ownKey])
	t.setPorts(at, out, s.Ports)
	out.DependsOn = t.dependencies(at.With("depends_on"), s.DependsOn)
	return out
}

func (t *translator) setMode(at Path, out *modelv1.ServiceSpec, s types.ServiceConfig, d types.DeployConfig) {
	given := cmp.Or(d.Replicas, s.Scale)
	number := valueOr(given, 1)
	if number < 0 {
		t.fault(at.With("deploy", "replicas"), "%d: want 0 or more", number)
	}
	replicas := uint64(max(0, number))                     //nolint:gosec // not negative
	if d.Mode == "" && hasSchedule(s.Extensions[ownKey]) { // as with --schedule
		d.Mode = "replicated-job"
	}
	switch d.Mode {
	case "", "replicated":
		out.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: replicas}}
	case "replicated-job":
		out.Mode = &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: replicas, MaxConcurrent: replicas}}
	case "global", "global-job":
		if given != nil {
			t.fault(at.With("deploy", "replicas"), "a service in mode %s has one task on each node", d.Mode)
		}
		out.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		if d.Mode == "global-job" {
			out.Mode = &modelv1.ServiceSpec_GlobalJob{GlobalJob: &modelv1.GlobalJob{}}
		}
	default:
		t.fault(at.With("deploy", "mode"), "%q: want replicated, global, replicated-job or global-job", d.Mode)
	}
}

// restart translates deploy.restart_policy, or the key restart of docker compose. For "no", Docker
// sends no policy, so the service restarts anyway; here it does not.
func (t *translator) restart(at Path, short string, p *types.RestartPolicy) *modelv1.RestartPolicy {
	if p != nil {
		return &modelv1.RestartPolicy{
			Condition: choose(t, at.With("deploy", "restart_policy", "condition"), p.Condition, map[string]modelv1.RestartCondition{
				"none": modelv1.RestartCondition_RESTART_CONDITION_NONE, "on-failure": modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE,
				"any": modelv1.RestartCondition_RESTART_CONDITION_ANY,
			}),
			Delay: int64(valueOr(p.Delay, types.Duration(servicespec.DefaultRestartDelay))), MaxAttempts: valueOr(p.MaxAttempts, 0), Window: int64(valueOr(p.Window, 0)),
		}
	}
	out := &modelv1.RestartPolicy{Delay: int64(servicespec.DefaultRestartDelay)}
	kind, count, counted := strings.Cut(short, ":")
	switch {
	case short == "":
		return nil
	case short == "no":
		out.Condition = modelv1.RestartCondition_RESTART_CONDITION_NONE
	case short == "always", short == "unless-stopped":
		out.Condition = modelv1.RestartCondition_RESTART_CONDITION_ANY
	case kind == "on-failure":
		out.Condition = modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE
		if counted {
			n, err := spec.ParseCount(count)
			if err != nil {
				t.fault(at.With("restart"), "%v", err)
			}
			out.MaxAttempts = n
		}
	default:
		t.fault(at.With("restart"), "%q: want no, always, unless-stopped, on-failure or on-failure:NUMBER", short)
	}
	return out
}

func (t *translator) update(at Path, c *types.UpdateConfig) *modelv1.UpdateConfig {
	if c == nil {
		return nil
	}
	t.checkKeys(at, c, "parallelism delay failure_action monitor max_failure_ratio order", nil)
	return &modelv1.UpdateConfig{
		Parallelism: valueOr(c.Parallelism, 1), Delay: int64(c.Delay), Monitor: int64(c.Monitor),
		MaxFailureRatio: math.Round(float64(c.MaxFailureRatio)*1e6) / 1e6, // the project has only 32 bits
		FailureAction: choose(t, at.With("failure_action"), c.FailureAction, map[string]modelv1.FailureAction{
			"pause": modelv1.FailureAction_FAILURE_ACTION_PAUSE, "continue": modelv1.FailureAction_FAILURE_ACTION_CONTINUE, "rollback": modelv1.FailureAction_FAILURE_ACTION_ROLLBACK,
		}),
		Order: choose(t, at.With("order"), c.Order, map[string]modelv1.UpdateOrder{
			"stop-first": modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST, "start-first": modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST,
		}),
	}
}

func (t *translator) placement(p types.Placement) *modelv1.Placement {
	if len(p.Constraints)+len(p.Preferences) == 0 && p.MaxReplicas == 0 {
		return nil
	}
	out := &modelv1.Placement{Constraints: p.Constraints, MaxReplicasPerNode: p.MaxReplicas}
	for _, over := range p.Preferences {
		out.Spread = append(out.Spread, over.Spread)
	}
	return out
}

// nanoCPUs converts a number of CPUs, which the project has in 32 bits.
func nanoCPUs(n float64) int64 { return int64(math.Round(n*1e6)) * 1000 }

// limits translates deploy.resources.limits, or the keys of docker compose for the same limits.
func (t *translator) limits(at Path, s types.ServiceConfig, d types.DeployConfig) *modelv1.Limits {
	l := valueOr(d.Resources.Limits, types.Resource{})
	t.checkKeys(at.With("deploy", "resources", "limits"), l, "cpus memory pids", nil)
	out := &modelv1.Limits{
		NanoCpus:    nanoCPUs(cmp.Or(float64(l.NanoCPUs), float64(s.CPUS))),
		MemoryBytes: int64(cmp.Or(l.MemoryBytes, s.MemLimit)),
		Pids:        max(0, cmp.Or(l.Pids, s.PidsLimit)), // -1 means no limit
	}
	switch total := int64(s.MemSwapLimit); { // it includes the memory
	case total < 0:
		out.SwapBytes = -1
	case total > 0 && total < out.GetMemoryBytes():
		t.fault(at.With("memswap_limit"), "it includes the memory, so it cannot be lower than the limit of memory")
	case total > 0:
		out.SwapBytes = total - out.GetMemoryBytes()
	}
	if s.MemSwappiness > 0 {
		out.Swappiness = new(uint32(min(s.MemSwappiness, math.MaxInt32))) //nolint:gosec // in this range; the managers refuse more than 100
	} else if key := at.With("mem_swappiness"); t.HasKey != nil && t.HasKey(key...) {
		t.warn(key, "0 has no effect; to keep the containers from swapping, set memswap_limit to the limit of memory")
	}
	if proto.Equal(out, &modelv1.Limits{}) {
		return nil
	}
	return out
}

func (t *translator) reservations(at Path, s types.ServiceConfig, d types.DeployConfig) *modelv1.Resources {
	at = at.With("deploy", "resources", "reservations")
	r := valueOr(d.Resources.Reservations, types.Resource{})
	t.checkKeys(at, r, "cpus memory devices generic_resources", nil)
	if len(r.Devices) > 0 {
		t.unsupported(at.With("devices"), gpusAreDevices)
	}
	out := &modelv1.Resources{
		NanoCpus: nanoCPUs(float64(r.NanoCPUs)), MemoryBytes: int64(cmp.Or(r.MemoryBytes, s.MemReservation)),
		Generic: t.genericResources(at.With("generic_resources"), r.GenericResources),
	}
	if proto.Equal(out, &modelv1.Resources{}) {
		return nil
	}
	return out
}
