// Package spec converts the flags of "service create" and "service update" into a service
// spec, a task template and references to networks.
//
// It owns the names and the syntax of these flags, which are Docker's. It makes all
// checks that need only the command line. The manager checks images, constraints and
// references to other objects.
//
// Invariant: a flag that Swarm has and Skep does not support yet returns an error that
// names it. It is never ignored or reported as unknown.
package spec

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/servicemode"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Flags provides the values of flags. A *cli.Context implements it.
type Flags interface {
	IsSet(name string) bool
	String(name string) string
	StringSlice(name string) []string
	Bool(name string) bool
}

// A Host provides the environment and files that flags refer to.
type Host struct {
	// LookupEnv returns an environment variable and whether it is set.
	LookupEnv func(name string) (string, bool)
	// ReadFile returns the text of a file, as textfile.Read does.
	ReadFile func(path string, limit int) ([]byte, error)
	// Warn prints a warning. Nil discards warnings.
	Warn func(text string)
}

// Create returns the service that the flags and arguments describe. words contains the
// image and then the arguments of the container.
func Create(f Flags, host Host, words []string) (*modelv1.ServiceSpec, *modelv1.TaskTemplate, error) {
	if len(words) == 0 || words[0] == "" {
		return nil, nil, iostreams.WithHint(iostreams.UsageError("service create: no image given"),
			`"ctl service create [OPTION...] IMAGE [COMMAND] [ARG...]"`)
	}
	p := &parser{f: f, host: host}
	p.refuseUnsupported(strings.NewReplacer())
	p.warnOfMisplacedFlag(words[1:])
	svc := &modelv1.ServiceSpec{Name: f.String("name")}
	tpl := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{
		Image: words[0],
		Args:  words[1:],
		Env:   p.env(),
	}}
	p.mode(svc)
	svc.Exclusive = f.Bool("exclusive")
	p.check(!svc.GetExclusive() || svc.GetReplicated() != nil, "--exclusive: want --mode replicated")
	svc.Labels = p.pairs("label", nil)
	tpl.Container.Labels = p.pairs("container-label", nil)
	tpl.Container.Sysctls = p.pairs("sysctl", nil)
	tpl.Container.Groups = f.StringSlice("group")
	tpl.Container.Hosts = p.hosts("host")
	tpl.Container.Dns = p.dns()
	tpl.Container.Mounts = p.mounts("mount")
	tpl.Container.Ulimits = p.ulimits("ulimit")
	tpl.Container.Devices = p.devices("device")
	p.addGenericResources(tpl, "generic-resource")
	tpl.Container.CapAdd, _ = p.capabilities("cap-add")
	tpl.Container.CapDrop, _ = p.capabilities("cap-drop")
	if c, prefs := f.StringSlice("constraint"), p.preferences("placement-pref"); len(c)+len(prefs) > 0 {
		tpl.Placement = &modelv1.Placement{Constraints: c, Spread: prefs}
	}
	tpl.Secrets, tpl.Configs = parseEach(p, "secret", ParseFile), parseEach(p, "config", ParseFile)
	parseEach(p, "network", ParseNetwork) // only for the faults; Networks returns the values
	p.setPorts("publish", svc, tpl, p.newPorts("publish", nil))
	p.identity(tpl, "identity-token")
	p.common(svc, tpl)
	return svc, tpl, p.err(svc, tpl)
}

// ownFlags are flags of "service create" that programs in containers hardly have.
var ownFlags = []string{"--constraint", "--detach", "--mount", "--name", "--network", "--publish", "--replicas"}

// warnOfMisplacedFlag warns if the arguments of the container begin with a flag that was meant for ctl.
func (p *parser) warnOfMisplacedFlag(args []string) {
	if len(args) == 0 || p.host.Warn == nil {
		return
	}
	if name, _, _ := strings.Cut(args[0], "="); slices.Contains(ownFlags, name) {
		p.host.Warn(name + " follows the image, so it is an argument of the container; the flags of ctl precede the image")
	}
}

// Update returns the service as the flags change it, and the new template, or nil if the
// template is unchanged. It modifies neither svc nor tpl.
func Update(f Flags, host Host, svc *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) (*modelv1.ServiceSpec, *modelv1.TaskTemplate, error) {
	was := tpl
	svc, tpl = proto.CloneOf(svc), proto.CloneOf(tpl)
	tpl.Container = cmp.Or(tpl.Container, &modelv1.ContainerSpec{})
	p := &parser{f: f, host: host}
	p.refuseUnsupported(forUpdate)
	if f.IsSet("image") {
		tpl.Container.Image = f.String("image")
		p.check(f.String("image") != "", "--image: must not be empty")
	}
	set(p, &tpl.Container.Args, "args", p.words)
	p.replicas(svc)
	if f.Bool("force") {
		tpl.Force++
	}
	p.updateLists(svc, tpl)
	p.removeTokens(tpl.GetIdentity())
	p.identity(tpl, "identity-token-add")
	parseEach(p, "network-add", ParseNetwork) // only for the faults; Networks returns the values
	p.common(svc, tpl)
	if err := p.err(svc, tpl); err != nil {
		return nil, nil, err
	}
	tpl.Container.Userns = containerspec.RequestedUserns(tpl.GetContainer().GetUserns(), was.GetContainer().GetUserns())
	if proto.Equal(was, tpl) {
		tpl = nil
	}
	return svc, tpl, nil
}

// Scale returns a copy of svc with n replicas, which are the completions of a job.
func Scale(svc *modelv1.ServiceSpec, n uint64) (*modelv1.ServiceSpec, error) {
	if servicemode.HasNodeSlots(svc) {
		return nil, iostreams.WithHint(errors.New("scale "+svc.GetName()+": a "+globalService(svc)+" has one task on each node"),
			"add nodes, or limit its nodes with --constraint-add")
	}
	svc = proto.CloneOf(svc)
	setReplicas(svc, n)
	return svc, nil
}

// setReplicas sets the replicas of a service, or the completions of a job.
func setReplicas(svc *modelv1.ServiceSpec, n uint64) {
	if job := svc.GetReplicatedJob(); job != nil {
		job.Completions = n
		return
	}
	svc.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: n}}
}

// A parser reads flags and collects their errors.
type parser struct {
	f      Flags
	host   Host
	faults []string
	hints  []hint
}

// A hint is another way to the result of a flag with a fault.
type hint struct{ flag, text string }

// allHints returns the different hints as one. With several, each names its flag.
func (p *parser) allHints() string {
	var all []string
	for i, h := range p.hints {
		if !slices.ContainsFunc(p.hints[:i], func(o hint) bool { return o.text == h.text }) {
			all = append(all, "for --"+h.flag+": "+h.text)
		}
	}
	if len(all) == 1 {
		return p.hints[0].text
	}
	return strings.Join(all, "; ")
}

// err returns all errors together. If there are none, it checks that the messages can be
// encoded, because protobuf accepts only UTF-8 text.
func (p *parser) err(read ...proto.Message) error {
	for _, m := range read {
		if _, err := proto.Marshal(m); err != nil && len(p.faults) == 0 {
			p.check(false, "an argument is not UTF-8; the terminal or script may use a code page such as Windows-1252")
		}
	}
	if len(p.faults) == 0 {
		return nil
	}
	return iostreams.WithHint(iostreams.UsageError("%s", strings.Join(p.faults, "; ")), p.allHints())
}

// refuse records the error of a flag's value, and its hint.
func (p *parser) refuse(name, value string, err error) {
	p.check(false, fmt.Sprintf("--%s %s: %v", name, quote(value), err))
	p.addHints(name, err)
}

// addHints adds the hints of an error, which can contain several faults.
func (p *parser) addHints(name string, err error) {
	if several, ok := errors.AsType[valueErrors](err); ok {
		for _, one := range several {
			p.addHints(name, one)
		}
		return
	}
	if e, ok := errors.AsType[*iostreams.Error](err); ok && e.Hint != "" {
		p.hints = append(p.hints, hint{name, e.Hint})
	}
}

// valueErrors are the faults in one value.
type valueErrors []error

// Error returns all faults in one line.
func (e valueErrors) Error() string {
	var all []string
	for _, err := range e {
		all = append(all, err.Error())
	}
	return strings.Join(all, ", and ")
}

// joinFaults returns the faults in one value as one error. It omits those that are nil.
func joinFaults(faults ...error) error {
	faults = slices.DeleteFunc(faults, func(err error) bool { return err == nil })
	switch len(faults) {
	case 0:
		return nil
	case 1:
		return faults[0]
	}
	return valueErrors(faults)
}

func (p *parser) check(ok bool, fault string) {
	if !ok {
		p.faults = append(p.faults, fault)
	}
}

// common applies the flags that create and update share. Fields without a flag stay
// unchanged.
func (p *parser) common(svc *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) {
	p.container(tpl.Container)
	p.logDriver(tpl)
	p.resources(tpl)
	p.policies(svc)
	p.job(svc)
	p.endpointMode(svc)
	p.minAvailable(svc)
	if p.f.IsSet("replicas-max-per-node") {
		tpl.Placement = cmp.Or(tpl.Placement, &modelv1.Placement{})
		tpl.Placement.MaxReplicasPerNode = p.count("replicas-max-per-node")
	}
}

func (p *parser) minAvailable(svc *modelv1.ServiceSpec) {
	if !p.f.IsSet("min-available") {
		return
	}
	n, mayStopLast := uint64(0), false
	if p.f.String("min-available") != "default" {
		n = p.count("min-available")
		mayStopLast = n == 0
	}
	p.check(n == 0 || svc.GetReplicated() != nil, "--min-available: want --mode replicated")
	if n != svc.GetMinAvailable() || mayStopLast != svc.GetMayStopLastTask() {
		svc.MinAvailable, svc.MayStopLastTask = &n, mayStopLast
	}
}

func (p *parser) container(c *modelv1.ContainerSpec) {
	set(p, &c.User, "user", p.f.String)
	set(p, &c.Dir, "workdir", p.f.String)
	set(p, &c.Hostname, "hostname", p.f.String)
	set(p, &c.StopSignal, "stop-signal", p.f.String)
	set(p, &c.ReadOnly, "read-only", p.f.Bool)
	set(p, &c.NoNewPrivileges, "no-new-privileges", p.f.Bool)
	setEnum(p, &c.Userns, "userns", containerspec.UsernsModes, "private or host")
	set(p, &c.CsiNode, "csi-node", p.f.String)
	set(p, &c.CsiController, "csi-controller", p.f.String)
	set(p, &c.Tty, "tty", p.f.Bool)
	set(p, &c.Init, "init", p.f.Bool)
	c.Health = p.health(c.Health)
	set(p, &c.Command, "entrypoint", p.words)
	if p.f.IsSet("stop-grace-period") {
		c.StopGracePeriod = max(p.duration("stop-grace-period"), 1) // managers replace 0 by the default
	}
	if p.f.IsSet("oom-score-adj") {
		c.OomScoreAdj = p.between("oom-score-adj", -1000, 1000)
	}
}

func (p *parser) resources(tpl *modelv1.TaskTemplate) {
	if p.any("limit-cpu", "limit-memory", "limit-pids", "memory-swap", "memory-swappiness") {
		tpl.Limits = cmp.Or(tpl.Limits, &modelv1.Limits{})
		set(p, &tpl.Limits.NanoCpus, "limit-cpu", p.cpus)
		set(p, &tpl.Limits.MemoryBytes, "limit-memory", p.bytes)
		if p.f.IsSet("limit-pids") {
			tpl.Limits.Pids = p.between("limit-pids", 0, 1<<22)
		}
		p.swap(tpl.Limits)
	}
	if p.any("reserve-cpu", "reserve-memory") {
		tpl.Reservations = cmp.Or(tpl.Reservations, &modelv1.Resources{})
		set(p, &tpl.Reservations.NanoCpus, "reserve-cpu", p.cpus)
		set(p, &tpl.Reservations.MemoryBytes, "reserve-memory", p.bytes)
	}
	limit, reserve := tpl.GetLimits(), tpl.GetReservations()
	p.check(limit.GetNanoCpus() == 0 || reserve.GetNanoCpus() <= limit.GetNanoCpus(),
		"--reserve-cpu is above --limit-cpu")
	p.check(limit.GetMemoryBytes() == 0 || reserve.GetMemoryBytes() <= limit.GetMemoryBytes(),
		"--reserve-memory is above --limit-memory")
}

// swap applies the limits for swap space. The host's swappiness is stored as no value.
func (p *parser) swap(l *modelv1.Limits) {
	if p.f.String("memory-swap") == "-1" {
		l.SwapBytes = -1
	} else {
		set(p, &l.SwapBytes, "memory-swap", p.bytes)
	}
	if p.f.IsSet("memory-swappiness") {
		l.Swappiness = nil
		if n := p.between("memory-swappiness", -1, 100); n >= 0 {
			l.Swappiness = proto.Uint32(uint32(n))
		}
	}
	p.check(l.GetSwapBytes() == 0 || l.GetMemoryBytes() > 0, "--memory-swap needs --limit-memory")
}

func (p *parser) mode(svc *modelv1.ServiceSpec) {
	mode := p.f.String("mode")
	if !p.f.IsSet("mode") && p.f.IsSet("schedule") {
		mode = "replicated-job" // the only use of a schedule without --mode
	}
	switch mode {
	case "", "replicated":
		svc.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 1}}
		p.replicas(svc)
	case "replicated-job":
		svc.Mode = &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}
		p.replicas(svc)
	case "global", "global-job":
		svc.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		if mode == "global-job" {
			svc.Mode = &modelv1.ServiceSpec_GlobalJob{GlobalJob: &modelv1.GlobalJob{}}
		}
		for _, name := range []string{"replicas", "replicas-max-per-node"} {
			p.check(!p.f.IsSet(name), "--"+name+": a "+globalService(svc)+" has one task on each node")
		}
	default:
		p.check(false, "--mode "+quote(mode)+": want replicated, global, replicated-job or global-job")
	}
}

// globalService returns what a service with one task on each node is called.
func globalService(svc *modelv1.ServiceSpec) string {
	if servicemode.IsJob(svc) {
		return "global job"
	}
	return "global service"
}

func (p *parser) replicas(svc *modelv1.ServiceSpec) {
	switch {
	case !p.f.IsSet("replicas"):
	case servicemode.HasNodeSlots(svc):
		p.check(false, "--replicas: a "+globalService(svc)+" has one task on each node")
	default:
		setReplicas(svc, p.count("replicas"))
	}
}
