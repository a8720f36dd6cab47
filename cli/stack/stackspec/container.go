package stackspec

import (
	"cmp"
	"maps"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	units "github.com/docker/go-units"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (t *translator) container(at Path, s types.ServiceConfig) *modelv1.ContainerSpec {
	if s.Isolation != "" && s.Isolation != "default" {
		t.unsupported(at.With("isolation"), "%q: it applies only to containers of Windows", s.Isolation)
	}
	noNewPrivileges := t.noNewPrivileges(at.With("security_opt"), s.SecurityOpt)
	out := &modelv1.ContainerSpec{
		Image: s.Image, Command: s.Entrypoint, Args: s.Command, Env: t.environment(at, s), Dir: s.WorkingDir, User: s.User, Groups: s.GroupAdd,
		Hostname: s.Hostname, Labels: t.labels(s.Labels), Mounts: t.mounts(at, s), StopSignal: s.StopSignal, ReadOnly: s.ReadOnly,
		CapAdd: s.CapAdd, CapDrop: s.CapDrop, Tty: s.Tty, Init: valueOr(s.Init, false), Sysctls: s.Sysctls, Ulimits: ulimits(s.Ulimits),
		OomScoreAdj: s.OomScoreAdj, Hosts: t.hosts(at, s.ExtraHosts), Dns: t.dns(at, s), Health: t.health(at.With("healthcheck"), s.HealthCheck),
		Devices: t.devices(at.With("devices"), s.Devices), NoNewPrivileges: noNewPrivileges, Userns: containerspec.UsernsModes[s.UserNSMode],
	}
	if s.UserNSMode != "" && out.GetUserns() == modelv1.Userns_USERNS_UNSPECIFIED {
		t.unsupported(at.With("userns_mode"), "%q: want private or host", s.UserNSMode)
	}
	if s.Entrypoint != nil && len(s.Entrypoint) == 0 { // [] or ""; null keeps that of the image
		out.Command = clusterspec.NoEntrypoint()
	}
	if s.StopGracePeriod != nil {
		out.StopGracePeriod = max(int64(*s.StopGracePeriod), 1) // managers replace 0 by the default
	}
	return out
}

// harmlessSecurityOption matches the security options that do not ask for a restriction beyond the default ones.
var harmlessSecurityOption = lazy.Regexp(`^(\w+[:=] *(unconfined|disable|builtin|docker-default)|writable-cgroups.*)$`)

// noNewPrivileges returns the only security option that has an effect. Its value follows ":" or "=". A value that is
// not understood forbids new privileges, which is the safe choice.
func (t *translator) noNewPrivileges(at Path, options []string) (forbidden bool) {
	for _, option := range options {
		rest, found := strings.CutPrefix(option, "no-new-privileges")
		switch {
		case harmlessSecurityOption().MatchString(option):
			t.warn(at, "no effect: %s", option)
			continue
		case !found:
			t.unsupported(at, "%q: the containers would run without this restriction; only no-new-privileges is supported", option)
			continue
		}
		value, err := strconv.ParseBool(cmp.Or(strings.TrimLeft(rest, ":= "), "true"))
		if forbidden = value || err != nil; err != nil {
			t.warn(at, "%q counts as no-new-privileges:true; want true or false", option)
		}
	}
	return forbidden
}

// environment returns the variables as KEY=VALUE, sorted by name. Those in the stack file win over those in its
// environment files. A KEY without a value removes the variable from the containers, also one of their image.
func (t *translator) environment(at Path, s types.ServiceConfig) (out []string) {
	env := make(map[string]string) // the texts by name
	for i, file := range s.EnvFiles {
		variables, err := t.ReadEnvFile(file.Path, bool(file.Required))
		if err != nil {
			t.fault(at.With("env_file", strconv.Itoa(i)), "%v", err)
		}
		for _, text := range variables {
			key, _, _ := strings.Cut(text, "=")
			env[key] = text
		}
	}
	for _, key := range slices.Sorted(maps.Keys(s.Environment)) {
		if value := s.Environment[key]; value != nil {
			env[key] = key + "=" + *value
		} else if value, set := t.LookupEnv(key); set {
			env[key] = key + "=" + value
		} else {
			env[key] = key
			t.warn(at.With("environment", key), "the variable is not set here, so the containers do not get it")
		}
	}
	for _, key := range slices.Sorted(maps.Keys(env)) {
		out = append(out, env[key])
	}
	return out
}

func ulimits(limits map[string]*types.UlimitsConfig) (out []*modelv1.Ulimit) {
	for _, name := range slices.Sorted(maps.Keys(limits)) {
		u := valueOr(limits[name], types.UlimitsConfig{})
		out = append(out, &modelv1.Ulimit{Name: name, Soft: int64(cmp.Or(u.Single, u.Soft)), Hard: int64(cmp.Or(u.Single, u.Hard))})
	}
	return out
}

// hosts returns the entries of /etc/hosts, "address name".
func (t *translator) hosts(at Path, hosts types.HostsList) (out []string) {
	for _, name := range slices.Sorted(maps.Keys(hosts)) {
		for _, address := range hosts[name] {
			address = strings.Trim(address, "[]")
			if _, err := netip.ParseAddr(address); err != nil && address != clusterspec.HostGateway {
				t.unsupported(at.With("extra_hosts", name), "%q: want an IPv4 or IPv6 address, or host-gateway", address)
				continue
			}
			out = append(out, address+" "+name)
		}
	}
	return out
}

func (t *translator) dns(at Path, s types.ServiceConfig) *modelv1.DNSConfig {
	if len(s.DNS)+len(s.DNSSearch)+len(s.DNSOpts) == 0 {
		return nil
	}
	out := &modelv1.DNSConfig{Search: s.DNSSearch, Options: s.DNSOpts}
	for _, text := range s.DNS {
		a, err := netip.ParseAddr(text)
		if err != nil {
			t.fault(at.With("dns"), "%q: want the IPv4 or IPv6 address of a name server", text)
			continue
		}
		out.Nameservers = append(out.Nameservers, a.Unmap().String())
	}
	return out
}

func (t *translator) health(at Path, h *types.HealthCheckConfig) *modelv1.HealthCheck {
	if h == nil {
		return nil
	}
	t.checkKeys(at, h, "test timeout interval retries start_period start_interval disable", nil)
	if h.Disable {
		if len(h.Test) > 0 {
			t.fault(at, "test and disable cannot be used together")
		}
		return &modelv1.HealthCheck{Test: []string{"NONE"}}
	}
	return &modelv1.HealthCheck{
		Test: h.Test, Timeout: int64(valueOr(h.Timeout, 0)), Interval: int64(valueOr(h.Interval, 0)),
		StartPeriod: int64(valueOr(h.StartPeriod, 0)), StartInterval: int64(valueOr(h.StartInterval, 0)),
		Retries: uint32(min(valueOr(h.Retries, 0), math.MaxInt32)), //nolint:gosec // in this range; the managers refuse large numbers
	}
}

// logDriver translates the log driver. The default driver without options is none, so that the key
// alone changes nothing.
func (t *translator) logDriver(at Path, l *types.LoggingConfig) *modelv1.LogDriver {
	if l == nil {
		return nil
	}
	out := &modelv1.LogDriver{Name: l.Driver}
	switch l.Driver {
	case "", "json-file", "local":
		out.Name = "local"
	case "journald", "none":
	default:
		t.unsupported(at.With("driver"), "%q: the nodes store the output in files, from which a log shipper can send it to any place", l.Driver)
		out.Name = "local"
	}
	for _, key := range slices.Sorted(maps.Keys(l.Options)) {
		t.logOption(at.With("options", key), out, key, l.Options[key])
	}
	if proto.Equal(out, &modelv1.LogDriver{Name: "local"}) {
		return nil
	}
	return out
}

func (t *translator) logOption(at Path, out *modelv1.LogDriver, key, value string) {
	switch key {
	case "max-size":
		size, err := units.RAMInBytes(value)
		if err != nil || size <= 0 {
			t.fault(at, "%q: want a size such as 10m", value)
		}
		out.MaxSize = size
	case "max-file":
		n, err := strconv.ParseUint(value, 10, 32)
		if err != nil || n == 0 {
			t.fault(at, "%q: want a number of files", value)
		}
		out.MaxFiles = uint32(n)
	case "tag":
		out.Tag = value
	case "labels":
		for name := range strings.SplitSeq(value, ",") {
			if name = strings.TrimSpace(name); name != "" {
				out.Labels = append(out.Labels, name)
			}
		}
	default:
		t.unsupported(at, "not supported; the log options are max-size, max-file, tag and labels")
	}
}
