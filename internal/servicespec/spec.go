package servicespec

import (
	"cmp"
	"math"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/servicemode"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// These defaults apply to a service spec. They are those of Docker Swarm.
const (
	defaultReplicas = 1
	// DefaultRestartDelay is the time between the end of a task and its restart.
	DefaultRestartDelay = 5 * time.Second
	// DefaultStopGrace is the time between the stop signal and SIGKILL.
	DefaultStopGrace = 10 * time.Second
)

// DefaultUpdate returns the policy for updates and rollbacks of a service without one. The caller owns it.
func DefaultUpdate() *modelv1.UpdateConfig {
	return &modelv1.UpdateConfig{
		Parallelism: 1, Monitor: int64(defaultMonitor), FailureAction: modelv1.FailureAction_FAILURE_ACTION_PAUSE, Order: modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST,
	}
}

// These are the limits of a service spec.
const (
	// MaxReplicas limits the tasks of a service. More are a fault.
	MaxReplicas      = 100_000
	maxTemplateBytes = 512 << 10
	// maxWait is the limit of all durations. A longer one is probably a mistake in the
	// unit.
	maxWait = 366 * 24 * time.Hour
)

// findings collects the faults of a spec and its template.
type findings struct{ faults.List }

// Complete returns copies of spec and template with defaults filled in, or one error with
// all faults. A nil template stays nil. The result does not change if it is completed
// again.
func Complete(spec *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) (*modelv1.ServiceSpec, *modelv1.TaskTemplate, error) {
	spec, tpl = proto.CloneOf(spec), proto.CloneOf(tpl)
	var f findings
	spec = f.spec(spec)
	if tpl != nil {
		f.template(tpl)
		f.snapshots(tpl.GetContainer().GetMounts(), spec)
		f.plugin(spec, tpl)
		f.healthAction(spec, tpl)
		for _, err := range validateRunnable(tpl, spec) {
			f.Check(false, "%s", strings.ReplaceAll(err.Error(), "\n", "; "))
		}
	}
	f.Check(!servicemode.HasNodeSlots(spec) || tpl.GetPlacement().GetMaxReplicasPerNode() == 0,
		"max replicas per node: a global service has one task on a node")
	if err := f.Err(Subject(spec)); err != nil {
		return nil, nil, err
	}
	return spec, tpl, nil
}

// Subject returns how an error names a service: "service web", or "service" before it has a name.
func Subject(spec *modelv1.ServiceSpec) string {
	if spec.GetName() == "" {
		return "service"
	}
	return "service " + spec.GetName()
}

// spec validates s and fills in defaults. The caller must own s.
func (f *findings) spec(s *modelv1.ServiceSpec) *modelv1.ServiceSpec {
	if s == nil {
		s = &modelv1.ServiceSpec{}
	}
	if s.GetName() != "" {
		f.Name("name", s.GetName())
	}
	f.Labels("label", s.GetLabels())
	if s.GetMode() == nil {
		s.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: defaultReplicas}}
	}
	f.Check(s.GetReplicated().GetReplicas() <= MaxReplicas, "replicas %d: at most %d", s.GetReplicated().GetReplicas(), MaxReplicas)
	if servicemode.IsJob(s) {
		f.job(s)
	} else {
		f.policies(s)
	}
	f.exclusive(s)
	f.Check(s.GetMinAvailable() == 0 || s.GetReplicated() != nil, "min available: want mode replicated")
	f.ports(s.GetPorts())
	_, known := modelv1.EndpointMode_name[int32(s.GetEndpointMode())]
	f.Check(known, "endpoint mode: want vip or dnsrr")
	if s.GetEndpointMode() == modelv1.EndpointMode_ENDPOINT_MODE_VIP {
		s.EndpointMode = modelv1.EndpointMode_ENDPOINT_MODE_UNSPECIFIED // the same, and known to all versions
	}
	return s
}

// policies validates the policies of a service that is no job, and fills in defaults.
func (f *findings) policies(s *modelv1.ServiceSpec) {
	f.Check(s.GetSchedule() == nil, "schedule: only a job runs at certain times; use mode replicated-job or global-job")
	s.Restart = f.restart(s.GetRestart())
	s.Update = f.updateConfig("update", s.GetUpdate())
	s.MonitorsEachStep = s.GetMonitorsEachStep() && s.GetUpdate().GetMonitor() == int64(defaultMonitor)
	s.Rollback = f.updateConfig("rollback", s.GetRollback())
	f.Check(s.GetRollback().GetFailureAction() != modelv1.FailureAction_FAILURE_ACTION_ROLLBACK,
		"rollback failure action: a rollback cannot be rolled back; want pause or continue")
}

func (f *findings) restart(r *modelv1.RestartPolicy) *modelv1.RestartPolicy {
	if r == nil {
		r = &modelv1.RestartPolicy{Delay: int64(DefaultRestartDelay)}
	}
	r.Condition = cmp.Or(r.GetCondition(), modelv1.RestartCondition_RESTART_CONDITION_ANY)
	_, known := modelv1.RestartCondition_name[int32(r.GetCondition())]
	f.Check(known, "restart condition: want none, on-failure or any")
	f.duration("restart delay", r.GetDelay())
	f.duration("restart max delay", r.GetMaxDelay())
	f.Check(r.GetMaxDelay() <= 0 || r.GetMaxDelay() >= r.GetDelay(), "restart max delay %v: want at least the restart delay %v, or 0 for a constant delay",
		time.Duration(r.GetMaxDelay()), time.Duration(r.GetDelay()))
	f.duration("restart window", r.GetWindow())
	return r
}

func (f *findings) updateConfig(what string, c *modelv1.UpdateConfig) *modelv1.UpdateConfig {
	standard := DefaultUpdate()
	c = cmp.Or(c, standard)
	c.Monitor = cmp.Or(c.GetMonitor(), standard.GetMonitor())
	c.FailureAction = cmp.Or(c.GetFailureAction(), standard.GetFailureAction())
	c.Order = cmp.Or(c.GetOrder(), standard.GetOrder())
	_, known := modelv1.FailureAction_name[int32(c.GetFailureAction())]
	f.Check(known, "%s failure action: want pause, continue or rollback", what)
	_, known = modelv1.UpdateOrder_name[int32(c.GetOrder())]
	f.Check(known, "%s order: want stop-first or start-first", what)
	_, known = modelv1.UpdateWait_name[int32(c.GetWait())]
	f.Check(known, "%s wait: want running or monitored", what)
	f.duration(what+" delay", c.GetDelay())
	f.duration(what+" monitor", c.GetMonitor())
	ratio := c.GetMaxFailureRatio()
	f.Check(!math.IsNaN(ratio) && ratio >= 0 && ratio <= 1, "%s max failure ratio %v: want 0 to 1", what, ratio)
	f.Check(c.GetParallelism() <= MaxReplicas, "%s parallelism %d: at most %d", what, c.GetParallelism(), MaxReplicas)
	return c
}

// duration validates a duration in nanoseconds.
func (f *findings) duration(what string, nanos int64) {
	d := time.Duration(nanos)
	f.Check(d >= 0 && d <= maxWait, "%s %v: want 0 to a year", what, d)
}

// exclusive validates the settings of an exclusive service.
func (f *findings) exclusive(s *modelv1.ServiceSpec) {
	if !s.GetExclusive() {
		return
	}
	f.Check(s.GetReplicated() != nil, "exclusive: want mode replicated")
	f.Check(!StartsFirst(s), "order start-first: a new task of an exclusive service starts after the old one has ended; want stop-first")
}

// maxPort is the highest port of TCP and UDP.
const maxPort = 65535

// dnsPort is the only published port that nodes do not serve at their loopback addresses.
const dnsPort = 53

// ports validates published ports, fills in the protocol and normalizes the clients. Managers choose a published port that is 0.
func (f *findings) ports(all []*modelv1.PublishedPort) {
	for _, p := range all {
		p.Protocol = cmp.Or(p.GetProtocol(), modelv1.PortProtocol_PORT_PROTOCOL_TCP)
		_, known := modelv1.PortProtocol_name[int32(p.GetProtocol())]
		f.Check(known, "port %d: want the protocol tcp or udp", p.GetPublished())
		f.Check(p.GetPublished() <= maxPort, "port %d: want 1 to %d", p.GetPublished(), maxPort)
		f.Check(p.GetTarget() > 0 && p.GetTarget() <= maxPort, "target port %d: want 1 to %d", p.GetTarget(), maxPort)
		from, err := portspec.NormalizeFrom(p.GetFrom())
		f.Check(err == nil, "port %d: %v", p.GetPublished(), err)
		p.From = from
		f.Check(p.GetPublished() != dnsPort || !portspec.IsLoopbackOnly(p),
			"port 53 for loopback only: nodes leave that port of their loopback addresses to the host's name server; want another port, or other clients")
	}
}
