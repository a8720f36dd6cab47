package control

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/clustervolumes"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A one-off job is stopped at its deadline. A request for a later one than the maximum is refused.
const defaultOneOffDeadline, maxOneOffDeadline = 24 * time.Hour, 30 * 24 * time.Hour

// minInteractivePids is the lowest limit of processes of an interactive job. The threads of the launcher and of runc count for it.
const minInteractivePids = 32

const ownJobHint = "create a job with the settings that the command needs: ctl service create --mode replicated-job"

// A oneOff is a one-off job before its admission.
type oneOff struct {
	request *controlv1.RunServiceRequest
	source  *modelv1.Service
	// original is the current template of the source, and template that of the job.
	original, template *modelv1.TaskTemplate
	spec               *modelv1.ServiceSpec
	auth               *modelv1.RegistryAuth
	image              imageAnswer
	warnings           []string
}

// newOneOff copies the source of a request.
func newOneOff(snap *store.Snapshot, msg *controlv1.RunServiceRequest) (*oneOff, error) {
	if d := time.Duration(msg.GetDeadline()); d < 0 || d > maxOneOffDeadline {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "service run: deadline %v: want a positive time of at most %v", d, maxOneOffDeadline)
	}
	source, err := lookup.Service(snap, msg.GetRef())
	if err != nil {
		return nil, err
	}
	o := &oneOff{request: msg, source: source, original: snap.Revision(id.Of(source.GetId()), source.GetCurrent()).GetTemplate()}
	if err := o.checkSource(); err != nil {
		return nil, err
	}
	o.spec, o.template = oneOffSpec(source.GetSpec().GetName(), msg.GetRequestId()), withoutServing(o.original)
	applyRunRequest(o.template.GetContainer(), msg)
	if l := o.template.GetLimits(); msg.GetInteractive() && l.GetPids() > 0 {
		l.Pids = max(l.GetPids(), minInteractivePids)
	}
	o.auth = cmp.Or(msg.GetRegistryAuth(), authFor(source, o.template.GetContainer().GetImage()))
	if err := placeholder.BindService(o.template, source); err != nil {
		return nil, refuseRun(source.GetSpec().GetName(), err.Error(), "give .Service a placeholder of its own, as in {{.Service.Name}}-{{.Node.ID}}")
	}
	return o, o.shareVolumes(snap)
}

func refuseRun(source, why, hint string) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "run a command with the settings of service %s: %s", source, why), hint)
}

func (o *oneOff) checkSource() error {
	switch name := o.source.GetSpec().GetName(); {
	case o.source.GetOneOff() != nil:
		return refuseRun(name, "it is a one-off job", "name its source: ctl service run "+o.source.GetOneOff().GetSourceName()+" COMMAND")
	case o.source.GetSpec().GetExclusive():
		return refuseRun(name, "it is exclusive, so no second container may run", "use its own container: ctl exec "+name+" COMMAND")
	case clustervolumes.DriverOf(o.original) != "":
		return refuseRun(name, "it runs a CSI driver, which only one service may do", "use its own container: ctl exec "+name+" COMMAND")
	case backupspec.HasImage(o.original), slices.ContainsFunc(o.original.GetContainer().GetMounts(), volumespec.IsSnapshot):
		return refuseRun(name, "it is a backup job, and the command would count as a backup", ownJobHint)
	}
	return nil
}

// oneOffSpec returns the spec of a job. Its name follows from the request, and has at most 63 characters.
func oneOffSpec(source string, requestID []byte) *modelv1.ServiceSpec {
	sum := sha256.Sum256(requestID)
	return &modelv1.ServiceSpec{
		Name:         fmt.Sprintf("%.50s-run-%x", source, sum[:4]),
		Mode:         &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}},
		Restart:      &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_NONE},
		EndpointMode: modelv1.EndpointMode_ENDPOINT_MODE_DNSRR, // it needs no virtual address
	}
}

// withoutServing returns a copy of t without the settings that lead clients to its tasks, that are meant for its own program, or that
// would mix or drop the output.
func withoutServing(t *modelv1.TaskTemplate) *modelv1.TaskTemplate {
	t = proto.CloneOf(t)
	c := t.GetContainer()
	t.HostPorts, c.Hostname, c.Labels, c.Tty = nil, "", nil, false
	c.Health = &modelv1.HealthCheck{Test: []string{containerspec.TestNone}}
	c.Userns = cmp.Or(c.GetUserns(), modelv1.Userns_USERNS_HOST) // not the default for new services
	for _, m := range t.GetNetworks() {
		m.Aliases = nil
	}
	if i := t.GetIdentity(); i != nil {
		i.Signal, i.Command = "", "" // the signal that reloads a server ends most other programs
	}
	if d := t.GetLogDriver(); d.GetName() == "journald" {
		d.MaxSize, d.MaxFiles = 0, 0
	} else {
		t.LogDriver = nil
	}
	return t
}

func applyRunRequest(c *modelv1.ContainerSpec, msg *controlv1.RunServiceRequest) {
	c.Image, c.User = cmp.Or(msg.GetImage(), c.GetImage()), cmp.Or(msg.GetUser(), c.GetUser())
	c.Init = c.GetInit() && !msg.GetInteractive() // the process that waits for the client takes its place
	if len(msg.GetCommand()) > 0 {
		c.Command, c.Args = msg.GetCommand(), nil
	}
	if len(msg.GetArgs()) > 0 {
		c.Args = msg.GetArgs()
	}
	replaced := map[string]bool{}
	for _, v := range msg.GetEnv() {
		name, _, _ := strings.Cut(v, "=")
		replaced[name] = true
	}
	c.Env = append(slices.DeleteFunc(c.Env, func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return replaced[name]
	}), msg.GetEnv()...)
}

// shareVolumes checks the named volumes of the job, and binds it to the node that has those without a pin. Another node would create
// empty ones.
func (o *oneOff) shareVolumes(snap *store.Snapshot) error {
	name, global, user := o.source.GetSpec().GetName(), servicemode.HasNodeSlots(o.source.GetSpec()), localDataUser(snap, o.source)
	for _, m := range o.template.GetContainer().GetMounts() {
		switch {
		case global && strings.Contains(m.GetSource(), ".Task.Slot"):
			return refuseRun(name, "the mount at "+m.GetTarget()+" depends on the slot, and a job has no slots of nodes", "use {{.Node.ID}} there, which has the same value")
		case !volumespec.IsNamedVolume(m) && !volumespec.IsCluster(m):
		case !m.GetReadOnly() && !o.request.GetShareVolumes():
			return refuseRun(name, "it writes to volume "+m.GetSource()+", which a second writer could damage", "add --share-volumes if the command may write there too")
		case volumespec.IsCluster(m), volumespec.Pins(o.source, m), volumespec.IsOnNetwork(m), reconcile.NamedVolume(snap, o.source, m, 1) != nil:
		case user == nil && !global:
			o.warnings = append(o.warnings, fmt.Sprintf("volume %s is not pinned, and no task of %s shows its node, so the command can get an empty one", m.GetSource(), name))
		}
	}
	if user != nil {
		o.template.Placement = cmp.Or(o.template.GetPlacement(), &modelv1.Placement{})
		o.template.Placement.Constraints = append(o.template.Placement.Constraints, "node.id=="+user.Node.String())
	}
	return nil
}

// localDataUser returns the task that has last run with volumes without a pin in the lowest slot of a service, or nil.
func localDataUser(snap *store.Snapshot, svc *modelv1.Service) (user *store.Task) {
	for t := range snap.TasksByService(id.Of(svc.GetId())) { // by slot and age
		if user != nil && t.Slot != user.Slot {
			break
		}
		hasRun := t.RanAt != 0 || t.Status().ExitCode != nil || lookup.HasContainer(t)
		if hasRun && reconcile.MountsCopy(snap, t) {
			user = t
		}
	}
	return user
}
