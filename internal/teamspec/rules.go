package teamspec

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/constraint"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A fieldRule has a decision for each field of a message. The lists have spaces between the names.
type fieldRule struct {
	// A free field may have any value; a message in it has its own rule. The function check decides on the checked fields.
	free, checked, refused string
	check                  func(*Check, proto.Message)
}

func (r fieldRule) opens(field protoreflect.Name) bool {
	return isListed(r.free, string(field)) || isListed(r.checked, string(field))
}

func isListed(list, name string) bool {
	for word := range strings.FieldsSeq(list) {
		if word == name {
			return true
		}
	}
	return false
}

func with[M proto.Message](check func(*Check, M)) func(*Check, proto.Message) {
	return func(c *Check, m proto.Message) { check(c, m.(M)) }
}

// fieldRules decides what a team may ask for. docs/reference/teams.md has the same for users.
var fieldRules = map[protoreflect.Name]fieldRule{
	"ServiceSpec": {
		free:    "name replicated global replicated_job global_job update rollback restart endpoint_mode ports schedule exclusive min_available may_stop_last_task monitors_each_step",
		checked: "labels", check: with((*Check).serviceLabels),
	},
	"Replicated":    {free: "replicas"},
	"ReplicatedJob": {free: "max_concurrent", checked: "completions", check: with((*Check).job)},
	"UpdateConfig":  {free: "parallelism delay failure_action monitor max_failure_ratio order wait no_prepare"},
	"RestartPolicy": {free: "condition max_attempts window max_delay", checked: "delay", check: with((*Check).restart)},
	"Schedule":      {free: "cron timezone overlap deadline", checked: "keep", check: with((*Check).schedule)},
	"PublishedPort": {free: "target protocol from", checked: "published", check: with((*Check).port)},
	"TaskTemplate": {
		free:    "container reservations placement force host_ports log_driver identity",
		checked: "limits defaults networks secrets configs", check: with((*Check).template),
	},
	"Resources":         {free: "nano_cpus memory_bytes", checked: "generic", check: with((*Check).reservations)},
	"Limits":            {free: "nano_cpus memory_bytes swappiness", checked: "pids", refused: "swap_bytes", check: with((*Check).processes)},
	"Placement":         {free: "max_replicas_per_node spread platforms", checked: "constraints", check: with((*Check).placement)},
	"NetworkMembership": {free: "aliases", checked: "network", check: with((*Check).membership)},
	"FileReference":     {free: "file name target uid gid mode template"},
	"ServiceIdentity":   {free: "uid gid mode signal command tokens login", checked: "expiry", check: with((*Check).identity)},
	"IdentityToken":     {free: "name audience"},
	"LogDriver":         {free: "tag labels", checked: "name max_size max_files", check: with((*Check).logs)},
	"ContainerSpec": {
		free:    "image command args env dir user groups hostname stop_signal read_only cap_drop tty init ulimits hosts dns health devices no_new_privileges",
		checked: "labels mounts stop_grace_period cap_add sysctls oom_score_adj userns", refused: "csi_node csi_controller", check: with((*Check).container),
	},
	"Mount": {
		free:    "target read_only tmpfs_size tmpfs_mode volume_nocopy volume_subpath volume_driver check_options wait_for_pin volume_snapshot",
		checked: "type source propagation volume_labels volume_options", refused: "create_source bind_recursion", check: with((*Check).mount),
	},
	// The volume is the team's own, and its node refuses a snapshot if a container of others writes to it.
	"VolumeSnapshot": {free: "method max_pause command"},
	"Ulimit":         {free: "soft hard", checked: "name", check: with((*Check).ulimit)},
	"DNSConfig":      {free: "search options", checked: "nameservers", check: with((*Check).nameServers)},
	"HealthCheck":    {free: "test probe timeout retries start_period action no_helper", checked: "interval start_interval", check: with((*Check).health)},
	"HealthProbe":    {free: "port http_path allow_loopback"},
	"Device":         {free: "target permissions", checked: "source", check: with((*Check).device)},
	// The router of a node would hide the addresses of a chosen subnet from all containers.
	"NetworkSpec": {free: "name internal attachable isolated ipv6", checked: "labels options", refused: "subnets", check: with((*Check).networkSpec)},
	"FileSpec":    {free: "name template_driver", checked: "labels", check: with((*Check).labelsOf)},
}

// refusedPlaces has the places of the refused fields.
var refusedPlaces = map[protoreflect.Name]place{
	"swap_bytes": at("memswap_limit"), "create_source": at("volumes"), "bind_recursion": at("volumes"), "subnets": at("ipam.config"),
	"csi_node": at("x-skep.csi-node"), "csi_controller": at("x-skep.csi-controller"),
}

// The settings of a team must stay within these bounds.
const (
	// MinInterval is the shortest time between two health checks or restarts.
	MinInterval    = time.Second
	maxStopGrace   = 10 * time.Minute
	maxKeptRuns    = 100
	maxCompletions = 10_000
	maxMounts      = 100
	maxProcesses   = 16384
	maxLogBytes    = 1 << 30
	maxLogFiles    = 100
)

// A team needs no allowance for these values.
const (
	freeUlimits    = "as core cpu data fsize memlock nofile nproc stack"
	freeLogDrivers = "local none" // in the journal, a tag could pose as a service of the host
	freeSysctls    = "net.core.somaxconn net.ipv4.ip_local_port_range net.ipv4.ip_unprivileged_port_start net.ipv4.ping_group_range " +
		"net.ipv4.tcp_fin_timeout net.ipv4.tcp_keepalive_intvl net.ipv4.tcp_keepalive_probes net.ipv4.tcp_keepalive_time net.ipv4.tcp_syncookies"
)

// named checks a value that must be free or allowed.
func (c *Check) named(kind AllowKind, noun, value, free string) {
	if !isListed(free, value) {
		c.requireAllowed(kind, value, "the "+noun+" "+shown(value))
	}
}

// shown returns the text of a user for a message.
func shown(text string) string {
	if len(text) <= maxEntryBytes && quotable().MatchString(text) {
		return text
	}
	return fmt.Sprintf("%.100q", text)
}

func (c *Check) restart(r *modelv1.RestartPolicy) {
	c.require(at("deploy.restart_policy.delay"), r.GetDelay() >= int64(MinInterval) || r.GetCondition() == modelv1.RestartCondition_RESTART_CONDITION_NONE, "a restart delay below %v", MinInterval)
}

func (c *Check) job(j *modelv1.ReplicatedJob) {
	c.require(at("deploy.replicas"), j.GetCompletions() <= maxCompletions, "more than %d completions of a job", maxCompletions)
}

func (c *Check) schedule(s *modelv1.Schedule) {
	c.require(at("deploy"), s.GetKeep() <= maxKeptRuns, "more than %d kept runs", maxKeptRuns)
}

func (c *Check) port(p *modelv1.PublishedPort) {
	n := p.GetPublished()
	open := append(AllowedPorts(c.team, AllowPort), PortRange{clusterspec.FirstChosenPort, clusterspec.LastChosenPort})
	if n != 0 && !slices.ContainsFunc(open, func(r PortRange) bool { return uint32(r.First) <= n && n <= uint32(r.Last) }) { // the managers choose for 0
		c.named(AllowPort, "published port", strconv.Itoa(int(n)), "")
	}
}

// NoMemoryLimit is the violation of a template that LimitTasks has not completed, so only an adoption meets it.
const NoMemoryLimit = "memory without a limit"

func (c *Check) template(t *modelv1.TaskTemplate) {
	c.require(at("networks"), len(t.GetNetworks()) > 0, "the network of the host")
	c.require(at("deploy.resources.limits"), t.GetLimits().GetMemoryBytes() > 0, NoMemoryLimit)
	c.require(nil, t.GetDefaults() > 0, "version 0 of the container defaults")
	c.users(t)
	for _, r := range t.GetSecrets() {
		c.File("secret", r.GetName())
	}
	for _, r := range t.GetConfigs() {
		c.File("config", r.GetName())
	}
}

func (c *Check) placement(p *modelv1.Placement) {
	for _, ofTeam := range c.team.GetConstraints() {
		required, _ := constraint.Parse(ofTeam) // Complete has checked it
		for _, text := range p.GetConstraints() {
			if own, err := constraint.Parse(text); err == nil && own.Contradicts(required) {
				c.advice = append(c.advice, Part{
					Text: fmt.Sprintf("no node satisfies both %s and %s", shown(text), required.OfTeam(c.team.GetName())),
					Hint: "change or remove this constraint", Keys: at("deploy.placement.constraints"),
				})
				return
			}
		}
	}
}

// HostUsers begins the violation of a template without a user namespace.
const HostUsers = "the users of the host"

func (c *Check) users(t *modelv1.TaskTemplate) {
	if containerspec.HasUserNamespace(t) || len(t.GetNetworks()) == 0 { // no admin can allow the network of the host
		return
	}
	what := HostUsers
	if conflict := containerspec.UsernsConflict(t); conflict != "" {
		what += ", which " + conflict + " needs"
	}
	c.requireAllowed(AllowUserns, "host", what)
}

// File checks that a service may use the secret or config with a name.
func (c *Check) File(kind, name string) {
	c.require(at(kind+"s"), Owns(c.team, name), "the %s %s, which it does not own", kind, shown(name))
}

// identity needs an allowance for a lifetime of its own, because a copied key is valid for that long.
func (c *Check) identity(i *modelv1.ServiceIdentity) {
	if i.GetExpiry() != 0 {
		c.requireAllowed(AllowIdentity, "expiry", "a certificate with a lifetime of its own")
	}
}

func (c *Check) reservations(r *modelv1.Resources) {
	for _, kind := range slices.Sorted(maps.Keys(r.GetGeneric())) {
		c.named(AllowResource, "resource", kind, "")
	}
}

func (c *Check) processes(l *modelv1.Limits) {
	c.require(at("deploy.resources.limits.pids"), l.GetPids() <= maxProcesses, "more than %d processes in a task", maxProcesses)
}

func (c *Check) membership(m *modelv1.NetworkMembership) {
	if name := c.networkName(m.GetNetwork()); name != "" { // no task starts without its networks
		c.Network(name)
	}
}

// Network checks that a service may connect to the network with a name.
func (c *Check) Network(name string) {
	if !MayJoin(c.team, name) {
		c.named(AllowNetwork, "network", name, "")
	}
}

func (c *Check) logs(d *modelv1.LogDriver) {
	c.named(AllowLogDriver, "log driver", cmp.Or(d.GetName(), "local"), freeLogDrivers)
	files := int64(cmp.Or(d.GetMaxFiles(), 3)) // the most files of the default size stay below maxLogBytes
	c.require(at("logging"), files <= maxLogFiles && d.GetMaxSize() <= maxLogBytes/files, "more than %d GiB or %d files of logs for a task", maxLogBytes>>30, maxLogFiles)
}

func (c *Check) container(s *modelv1.ContainerSpec) {
	c.labelsOf(s)
	for _, name := range s.GetCapAdd() {
		if !containerspec.IsDefaultCapability(name) {
			c.named(AllowCapability, "capability", normalCapability(name), "")
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.GetSysctls())) {
		c.named(AllowSysctl, "sysctl", name, freeSysctls)
	}
	c.require(at("volumes"), len(s.GetMounts()) <= maxMounts, "more than %d mounts", maxMounts)
	c.require(at("oom_score_adj"), s.GetOomScoreAdj() >= 0, "an OOM score below 0")
	c.require(at("stop_grace_period"), s.GetStopGracePeriod() <= int64(maxStopGrace), "a stop grace period above %v", maxStopGrace)
}

func (c *Check) mount(m *modelv1.Mount) {
	c.require(at("volumes"), cmp.Or(m.GetPropagation(), "rprivate") == "rprivate", "the propagation %s", shown(m.GetPropagation()))
	switch m.GetType() {
	case modelv1.MountType_MOUNT_TYPE_TMPFS:
	case modelv1.MountType_MOUNT_TYPE_BIND:
		c.bindMount(m)
	case modelv1.MountType_MOUNT_TYPE_VOLUME, modelv1.MountType_MOUNT_TYPE_CLUSTER:
		c.require(at("volumes"), m.GetSource() == "" || c.ownsVolume(m.GetSource()), "the volume %s, whose name does not begin with %s_", shown(m.GetSource()), c.team.GetName())
		c.labels(at("volumes"), m.GetVolumeLabels())
		c.VolumeOptions(volumespec.DriverOptions(m))
	default:
		c.require(at("volumes"), false, "a mount of the type %v", m.GetType())
	}
}

// bindMount accepts only the very path that an admin has allowed, because the team can put links below it.
func (c *Check) bindMount(m *modelv1.Mount) {
	source, what := normalBind(m.GetSource()), "bind mount of "+shown(m.GetSource())
	switch {
	case source == "" || strings.HasSuffix(source, readOnlySuffix):
		c.require(at("volumes"), false, "a %s", what)
	case m.GetReadOnly() && !Allows(c.team, AllowBind, source):
		c.requireAllowed(AllowBind, source+readOnlySuffix, "a read-only "+what)
	default:
		c.requireAllowed(AllowBind, source, "a "+what)
	}
}

var leadingServiceName = lazy.Regexp(`^\{\{ *\.Service\.Name *\}\}`)

// ownsVolume reports whether the team owns the volume for all values of the placeholders, some of which the team chooses.
func (c *Check) ownsVolume(source string) bool {
	name, _, varies := strings.Cut(leadingServiceName().ReplaceAllLiteralString(source, c.object), "{{")
	if varies {
		name += "?" // neither a separator nor a part of a stack's name
	}
	return Owns(c.team, name)
}

// VolumeOptions checks the options of the local driver, with which a volume can be any directory or device of its host.
func (c *Check) VolumeOptions(options map[string]string) {
	if text := volumeOptionsText(options); text != "" {
		c.named(AllowVolume, "volume options", text, "")
	} else {
		c.require(at("volumes"), len(options) == 0, "volume options with spaces, double commas or placeholders")
	}
}

func (c *Check) ulimit(u *modelv1.Ulimit) { c.named(AllowUlimit, "ulimit", u.GetName(), freeUlimits) }

func (c *Check) device(d *modelv1.Device) { c.named(AllowDevice, "device", d.GetSource(), "") }

// nameServers refuses IPv6 servers, because a node asks them from the network of its host.
func (c *Check) nameServers(d *modelv1.DNSConfig) {
	for _, text := range d.GetNameservers() {
		a, _ := netip.ParseAddr(text)
		c.require(at("dns"), a.Is4(), "the IPv6 name server %s", shown(text))
	}
}

func (c *Check) health(h *modelv1.HealthCheck) {
	for _, interval := range []int64{h.GetInterval(), h.GetStartInterval()} {
		c.require(at("healthcheck"), interval == 0 || interval >= int64(MinInterval), "an interval of health checks below %v", MinInterval)
	}
}

func (c *Check) networkSpec(n *modelv1.NetworkSpec) {
	c.labelsOf(n)
	for _, key := range slices.Sorted(maps.Keys(n.GetOptions())) {
		c.require(place{"driver_opts", key}, key == clusterspec.EncryptedOption, "the network option %s", shown(key))
	}
}
