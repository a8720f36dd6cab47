package service

import (
	"strings"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/rollout"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// object is a service as inspect prints it. The field names are Docker's. Fields are
// added but never removed.
type object struct {
	ID            string
	Version       version
	CreatedAt     *time.Time `json:",omitempty"`
	UpdatedAt     *time.Time `json:",omitempty"`
	Spec          serviceSpec
	PreviousSpec  *previousSpec `json:",omitempty"`
	UpdateStatus  *updateStatus `json:",omitempty"`
	JobStatus     *jobStatus    `json:",omitempty"`
	ServiceStatus serviceStatus
	Endpoint      endpoint
	Revision      revision
	Removing      bool `json:",omitempty"`
	// ImageTrust is absent if the swarm has no rules for images.
	ImageTrust *imageTrust    `json:",omitempty"`
	Identity   *identityNames `json:",omitempty"`
}

type imageTrust struct {
	Trusted bool
	Reason  string
}

func newImageTrust(v *controlv1.ServiceView) *imageTrust {
	if len(v.GetImages()) == 0 {
		return nil
	}
	return &imageTrust{v.GetImages()[0].GetTrusted(), v.GetImages()[0].GetReason()}
}

// WithEmptyParts implements formatter.Partial.
func (o object) WithEmptyParts() any {
	if o.UpdateStatus == nil {
		o.UpdateStatus = &updateStatus{}
	}
	if o.JobStatus == nil {
		o.JobStatus = &jobStatus{}
	}
	if o.ImageTrust == nil {
		o.ImageTrust = &imageTrust{}
	}
	if o.Identity == nil {
		o.Identity = &identityNames{}
	}
	if o.PreviousSpec == nil {
		o.PreviousSpec = &previousSpec{}
	}
	return o
}

type version struct{ Index uint64 }

// revision holds the revisions of the task template that the service uses.
type revision struct{ Current, Previous, Target uint64 }

type serviceStatus struct {
	RunningTasks, DesiredTasks uint64
	CompletedTasks             uint64 `json:",omitempty"`
	// LeftOutNodes is the number of nodes that should have a task and get none, in addition to DesiredTasks.
	LeftOutNodes uint64 `json:",omitempty"`
}

type previousSpec struct{ TaskTemplate taskTemplate }

type serviceSpec struct {
	Name           string
	Labels         map[string]string
	TaskTemplate   taskTemplate
	Mode           serviceMode
	UpdateConfig   *updateConfig `json:",omitempty"`
	RollbackConfig *updateConfig `json:",omitempty"`
	EndpointSpec   endpointSpec
	Schedule       *schedule `json:",omitempty"`
	Exclusive      bool      `json:",omitempty"`
	MinAvailable   *uint64   `json:",omitempty"`
	// MonitorsEachStep is true if the user has asked for a monitoring time that equals the default.
	MonitorsEachStep bool `json:",omitempty"`
}

type serviceMode struct {
	Replicated    *replicated    `json:",omitempty"`
	Global        *struct{}      `json:",omitempty"`
	ReplicatedJob *replicatedJob `json:",omitempty"`
	GlobalJob     *struct{}      `json:",omitempty"`
}

type replicated struct{ Replicas uint64 }

type taskTemplate struct {
	ContainerSpec containerSpec
	Resources     resources
	RestartPolicy *restartPolicy `json:",omitempty"`
	Placement     placement
	Networks      []networkAttachment `json:",omitempty"`
	LogDriver     *logDriver          `json:",omitempty"`
	Identity      *identityOptions    `json:",omitempty"`
	ForceUpdate   uint64
	Runtime       string
}

type resources struct {
	Limits           *limits       `json:",omitempty"`
	Reservations     *reservations `json:",omitempty"`
	SwapBytes        int64         `json:",omitempty"`
	MemorySwappiness *uint32       `json:",omitempty"`
}

type limits struct {
	NanoCPUs    int64 `json:",omitempty"`
	MemoryBytes int64 `json:",omitempty"`
	Pids        int64 `json:",omitempty"`
}

type reservations struct {
	NanoCPUs         int64                       `json:",omitempty"`
	MemoryBytes      int64                       `json:",omitempty"`
	GenericResources []formatter.GenericResource `json:",omitempty"`
}

type restartPolicy struct {
	Condition   string
	Delay       time.Duration
	MaxDelay    time.Duration `json:",omitempty"`
	MaxAttempts uint64
	Window      time.Duration `json:",omitempty"`
}

type placement struct {
	Constraints []string     `json:",omitempty"`
	Preferences []preference `json:",omitempty"`
	MaxReplicas uint64       `json:",omitempty"`
	Platforms   []platform   `json:",omitempty"`
}

type platform struct{ Architecture, OS string }

type preference struct{ Spread spread }

type spread struct{ SpreadDescriptor string }

type updateConfig struct {
	Parallelism     uint64
	Delay           time.Duration `json:",omitempty"`
	FailureAction   string
	Monitor         time.Duration
	MaxFailureRatio float64
	Order           string
	Wait            string
	NoPrepare       bool `json:",omitempty"`
}

type updateStatus struct {
	State       string
	StartedAt   *time.Time `json:",omitempty"`
	CompletedAt *time.Time `json:",omitempty"`
	Message     string
	// Blocked says why the minimum of available tasks keeps the update from going on.
	Blocked string `json:",omitempty"`
	// Canaries is the number of slots that the update changes before its promotion, for which it has waited since WaitsSince.
	Canaries   uint64     `json:",omitempty"`
	WaitsSince *time.Time `json:",omitempty"`
}

func newObject(v *controlv1.ServiceView) object {
	svc := v.GetService()
	o := object{
		ID:            formatter.ID(svc.GetId()),
		Version:       version{svc.GetMeta().GetVersion()},
		CreatedAt:     formatter.Time(svc.GetMeta().GetCreatedAt()),
		UpdatedAt:     formatter.Time(svc.GetMeta().GetUpdatedAt()),
		Spec:          newSpec(svc.GetSpec(), v.GetTemplate()),
		JobStatus:     newJobStatus(v),
		ServiceStatus: serviceStatus{v.GetRunning(), v.GetDesired(), v.GetCompleted(), v.GetLeftOut()},
		Endpoint:      newEndpoint(v),
		Revision:      revision{svc.GetCurrent(), svc.GetPrevious(), svc.GetTarget()},
		Removing:      svc.GetRemoving(),
		ImageTrust:    newImageTrust(v),
		Identity:      newIdentityNames(v),
	}
	if v.GetPreviousTemplate() != nil {
		o.PreviousSpec = &previousSpec{newTemplate(svc.GetSpec(), v.GetPreviousTemplate())}
	}
	if u := svc.GetUpdate(); u.GetState() != modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED {
		o.UpdateStatus = &updateStatus{State: updateState(u.GetState()), StartedAt: formatter.Time(u.GetStartedAt()),
			CompletedAt: formatter.Time(u.GetCompletedAt()), Message: u.GetMessage(), Blocked: u.GetBlocked(),
			Canaries: rollout.Of(svc).Canaries}
		if rollout.Of(svc).AwaitsPromotion {
			o.UpdateStatus.WaitsSince = formatter.Time(u.GetWaitsSince())
		}
	}
	return o
}

func newSpec(s *modelv1.ServiceSpec, t *modelv1.TaskTemplate) serviceSpec {
	out := serviceSpec{
		Name:           s.GetName(),
		Labels:         labels(s.GetLabels()),
		TaskTemplate:   newTemplate(s, t),
		UpdateConfig:   newUpdateConfig(s.GetUpdate()),
		RollbackConfig: newUpdateConfig(s.GetRollback()),
		EndpointSpec:   newEndpointSpec(s, t),
		Schedule:       newSchedule(s.GetSchedule()),
		Exclusive:      s.GetExclusive(),

		MonitorsEachStep: s.GetMonitorsEachStep(),
	}
	if s.GetMinAvailable() > 0 || s.GetMayStopLastTask() {
		out.MinAvailable = new(s.GetMinAvailable())
	}
	switch {
	case s.GetGlobal() != nil:
		out.Mode.Global = &struct{}{}
	case s.GetGlobalJob() != nil:
		out.Mode.GlobalJob = &struct{}{}
	case s.GetReplicatedJob() != nil:
		out.Mode.ReplicatedJob = newReplicatedJob(s.GetReplicatedJob())
	default:
		out.Mode.Replicated = &replicated{s.GetReplicated().GetReplicas()}
	}
	return out
}

func newTemplate(s *modelv1.ServiceSpec, t *modelv1.TaskTemplate) taskTemplate {
	out := taskTemplate{
		ContainerSpec: newContainer(t),
		Placement:     placement{Constraints: t.GetPlacement().GetConstraints(), MaxReplicas: t.GetPlacement().GetMaxReplicasPerNode()},
		Networks:      newNetworks(t),
		LogDriver:     newLogDriver(t.GetLogDriver()),
		Identity:      newIdentityOptions(t.GetIdentity()),
		ForceUpdate:   t.GetForce(),
		Runtime:       "container",
	}
	for _, text := range t.GetPlacement().GetPlatforms() {
		system, architecture, _ := strings.Cut(text, "/")
		out.Placement.Platforms = append(out.Placement.Platforms, platform{Architecture: architecture, OS: system})
	}
	for _, over := range t.GetPlacement().GetSpread() {
		out.Placement.Preferences = append(out.Placement.Preferences, preference{spread{over}})
	}
	if l := t.GetLimits(); l != nil {
		out.Resources.Limits = &limits{l.GetNanoCpus(), l.GetMemoryBytes(), l.GetPids()}
		out.Resources.SwapBytes, out.Resources.MemorySwappiness = l.GetSwapBytes(), l.Swappiness
	}
	if r := t.GetReservations(); r != nil {
		out.Resources.Reservations = &reservations{r.GetNanoCpus(), r.GetMemoryBytes(), formatter.GenericResources(r.GetGeneric())}
	}
	if r := s.GetRestart(); r != nil {
		out.RestartPolicy = &restartPolicy{Condition: enumText(r.GetCondition().String(), "RESTART_CONDITION_", "any"),
			Delay: time.Duration(r.GetDelay()), MaxDelay: time.Duration(r.GetMaxDelay()), MaxAttempts: r.GetMaxAttempts(), Window: time.Duration(r.GetWindow())}
	}
	return out
}

func newUpdateConfig(c *modelv1.UpdateConfig) *updateConfig {
	if c == nil {
		return nil
	}
	return &updateConfig{
		Parallelism: c.GetParallelism(), Delay: time.Duration(c.GetDelay()),
		FailureAction:   enumText(c.GetFailureAction().String(), "FAILURE_ACTION_", "pause"),
		Monitor:         time.Duration(c.GetMonitor()),
		MaxFailureRatio: c.GetMaxFailureRatio(),
		Order:           enumText(c.GetOrder().String(), "UPDATE_ORDER_", "stop-first"),
		Wait:            enumText(c.GetWait().String(), "UPDATE_WAIT_", "running"),
		NoPrepare:       c.GetNoPrepare(),
	}
}

// enumText formats an enum value as flags spell it: "on-failure".
func enumText(name, prefix, unspecified string) string {
	out := strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(name, prefix)), "_", "-")
	if out == "unspecified" {
		return unspecified
	}
	return out
}

// updateState keeps Docker's underscores: "rollback_started".
func updateState(s modelv1.UpdateState) string {
	return strings.ToLower(strings.TrimPrefix(s.String(), "UPDATE_STATE_"))
}

// labels never returns nil, because scripts index the object.
func labels(m map[string]string) map[string]string {
	if m == nil {
		return map[string]string{}
	}
	return m
}
