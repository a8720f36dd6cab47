package dockerapi

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/servicespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// storedSpec translates the spec of a service with one of its templates, in the spelling of its last client. Without
// defaults, policies that have the default values are missing, unless the client sent them.
func storedSpec(v *controlv1.ServiceView, t *modelv1.TaskTemplate, defaults bool) swarm.ServiceSpec {
	spec := serviceSpec{spec: v.GetService().GetSpec(), template: t, networks: networksOf(t)}.toDocker()
	s := spellingOf(v)
	sent := s.Spec
	if n := t.GetNetworks(); len(sent.TaskTemplate.Networks) == 0 &&
		(len(n) == 0 && s.HostIsDefault || len(n) == 1 && networkName(v, n[0]) == clusterspec.IsolatedNetwork && len(n[0].GetAliases()) == 0) {
		spec.TaskTemplate.Networks = nil
	}
	if sent.TaskTemplate.ContainerSpec != nil {
		respell(&spec, sent)
	}
	if !defaults {
		hideDefaults(&spec, sent)
	}
	return spec
}

// respell replaces each value in spec by the one that the client sent, if both mean the same.
func respell(spec *swarm.ServiceSpec, sent swarm.ServiceSpec) {
	task, was := &spec.TaskTemplate, sent.TaskTemplate
	if sameImage(was.ContainerSpec.Image, task.ContainerSpec.Image) {
		task.ContainerSpec.Image = was.ContainerSpec.Image
		task.Placement.Platforms = valueOr(was.Placement, swarm.Placement{}).Platforms
	}
	respellContainer(task.ContainerSpec, was.ContainerSpec)
	if r, w := task.Resources, was.Resources; w != nil { // the managers store no empty parts
		r.Limits, r.Reservations = cmp.Or(r.Limits, emptyIfSet(w.Limits)), cmp.Or(r.Reservations, emptyIfSet(w.Reservations))
		r.SwapBytes = cmp.Or(r.SwapBytes, emptyIfSet(w.SwapBytes))
	}
	if d, w := task.LogDriver, was.LogDriver; d != nil && w != nil {
		if d.Name == "local" && (w.Name == "json-file" || w.Name == "") {
			d.Name = w.Name
		}
		if sameSize(w.Options["max-size"], d.Options["max-size"]) {
			d.Options["max-size"] = w.Options["max-size"]
		}
	}
	if c, w := spec.RollbackConfig, sent.RollbackConfig; c != nil && w != nil && c.FailureAction == swarm.UpdateFailureActionPause && w.FailureAction == swarm.UpdateFailureActionRollback {
		c.FailureAction = w.FailureAction
	}
	if p := task.RestartPolicy; isJob(spec.Mode) && p != nil && p.Condition == swarm.RestartPolicyConditionOnFailure &&
		(was.RestartPolicy == nil || was.RestartPolicy.Condition != p.Condition) {
		p.Condition = swarm.RestartPolicyConditionAny // the same for a job
	}
	if sent.EndpointSpec != nil {
		spec.EndpointSpec.Ports = respellPorts(spec.EndpointSpec.Ports, sent.EndpointSpec.Ports)
	}
}

// sameImage reports whether two references name the same image. A missing tag means latest.
func sameImage(a, b string) bool {
	x, errX := reference.ParseNormalizedNamed(a)
	y, errY := reference.ParseNormalizedNamed(b)
	return errX == nil && errY == nil && reference.TagNameOnly(x).String() == reference.TagNameOnly(y).String()
}

func respellContainer(c, sent *swarm.ContainerSpec) {
	c.Isolation = sent.Isolation
	if c.Init == nil && sent.Init != nil {
		c.Init = new(false)
	}
	c.CapabilityAdd, c.CapabilityDrop = respellCapabilities(c.CapabilityAdd, sent.CapabilityAdd), respellCapabilities(c.CapabilityDrop, sent.CapabilityDrop)
	files := map[string]swarm.ConfigReferenceFileTarget{}
	for _, s := range sent.Secrets {
		if s != nil && s.File != nil {
			files[absolute(secretsDir, s.File.Name)] = swarm.ConfigReferenceFileTarget(*s.File)
		}
	}
	for _, s := range sent.Configs {
		if s != nil && s.File != nil {
			files[absolute("/", s.File.Name)] = *s.File
		}
	}
	for _, s := range c.Secrets {
		respellFile((*swarm.ConfigReferenceFileTarget)(s.File), secretsDir, files)
	}
	for _, s := range c.Configs {
		respellFile(s.File, "/", files)
	}
	respellMounts(c.Mounts, sent.Mounts)
}

// secretsDir is the directory of the files of secrets in a container.
const secretsDir = "/run/secrets"

// absolute returns the path of a file that is absolute or relative to dir.
func absolute(dir, name string) string {
	if path.IsAbs(name) {
		return path.Clean(name)
	}
	return path.Join(dir, name)
}

func respellFile(f *swarm.ConfigReferenceFileTarget, dir string, sent map[string]swarm.ConfigReferenceFileTarget) {
	was, ok := sent[f.Name]
	if !ok || absolute(dir, was.Name) != f.Name {
		return
	}
	f.Name = was.Name
	if f.UID == "0" && was.UID == "" {
		f.UID = ""
	}
	if f.GID == "0" && was.GID == "" {
		f.GID = ""
	}
}

// respellCapabilities returns the capabilities that a client sent and the service still has, and then the others.
func respellCapabilities(have, sent []string) (out []string) {
	short := func(name string) string { return strings.TrimPrefix(strings.ToUpper(name), "CAP_") }
	in := func(list []string, name string) bool {
		return slices.ContainsFunc(list, func(other string) bool { return short(other) == short(name) })
	}
	for _, name := range sent {
		if in(have, name) {
			out = append(out, name)
		}
	}
	for _, name := range have {
		if !in(sent, name) {
			out = append(out, name)
		}
	}
	return out
}

// respellMounts gives each mount the empty options that the client sent, and no others.
func respellMounts(mounts, sent []mount.Mount) {
	byTarget := make(map[string]mount.Mount, len(sent))
	for _, m := range sent {
		byTarget[m.Target] = m
	}
	for i := range mounts {
		m := &mounts[i]
		was, ok := byTarget[m.Target]
		if !ok {
			continue
		}
		m.Consistency = was.Consistency
		switch o := m.VolumeOptions; {
		case m.Type == mount.TypeBind:
			m.BindOptions = cmp.Or(m.BindOptions, emptyIfSet(was.BindOptions))
		case m.Type == mount.TypeTmpfs:
			m.TmpfsOptions = cmp.Or(m.TmpfsOptions, emptyIfSet(was.TmpfsOptions))
		case o != nil && !o.NoCopy && o.Subpath == "" && len(o.Labels) == 0 && o.DriverConfig == nil:
			m.VolumeOptions = emptyIfSet(was.VolumeOptions)
		}
	}
}

// respellPorts returns the ports that a client sent and the service still has, and then the others. A port that the managers
// have chosen stays open, as in Docker. respellPorts also gives the ports in have their names.
func respellPorts(have, sent []swarm.PortConfig) (out []swarm.PortConfig) {
	meaning := func(p swarm.PortConfig) swarm.PortConfig {
		p.Name, p.Protocol, p.PublishMode = "", cmp.Or(p.Protocol, network.TCP), cmp.Or(p.PublishMode, swarm.PortConfigPublishModeIngress)
		return p
	}
	wanted, unused := map[swarm.PortConfig]bool{}, map[swarm.PortConfig][]int{}
	for _, p := range sent {
		wanted[meaning(p)] = true
	}
	for i, p := range have {
		if !wanted[p] && p.PublishedPort >= clusterspec.FirstChosenPort && p.PublishedPort <= clusterspec.LastChosenPort {
			p.PublishedPort = 0
		}
		unused[p] = append(unused[p], i)
	}
	used := make([]bool, len(have))
	for _, p := range sent {
		same := meaning(p)
		if at := unused[same]; len(at) > 0 {
			unused[same], used[at[0]] = at[1:], true
			same.Name, have[at[0]].Name = p.Name, p.Name
			out = append(out, same)
		}
	}
	for i, p := range have {
		if !used[i] {
			out = append(out, p)
		}
	}
	return out
}

// hideDefaults removes the defaults that the managers store with each service, unless the client sent them.
func hideDefaults(s *swarm.ServiceSpec, sent swarm.ServiceSpec) {
	s.UpdateConfig, s.RollbackConfig = hideUpdateDefaults(s.UpdateConfig, sent.UpdateConfig), hideUpdateDefaults(s.RollbackConfig, sent.RollbackConfig)
	s.TaskTemplate.RestartPolicy = hideRestartDefaults(s.TaskTemplate.RestartPolicy, sent.TaskTemplate.RestartPolicy)
	was := sent.TaskTemplate.ContainerSpec
	if c := s.TaskTemplate.ContainerSpec; valueOr(c.StopGracePeriod, 0) == servicespec.DefaultStopGrace && (was == nil || was.StopGracePeriod == nil) {
		c.StopGracePeriod = nil
	}
	if e := s.EndpointSpec; was != nil && sent.EndpointSpec == nil && e.Mode == swarm.ResolutionModeVIP && len(e.Ports) == 0 {
		s.EndpointSpec = nil
	}
}

func hideUpdateDefaults(c, sent *swarm.UpdateConfig) *swarm.UpdateConfig {
	standard := updateToDocker(servicespec.DefaultUpdate())
	switch {
	case c == nil, sent == nil && *c == *standard:
		return nil
	case sent != nil && sent.Monitor == 0 && c.Monitor == standard.Monitor:
		c.Monitor = 0
	}
	return c
}

func hideRestartDefaults(p, sent *swarm.RestartPolicy) *swarm.RestartPolicy {
	if p == nil || sent == nil && p.Condition == swarm.RestartPolicyConditionAny && *p.Delay == servicespec.DefaultRestartDelay && *p.MaxAttempts == 0 && *p.Window == 0 {
		return nil
	}
	if sent != nil && sent.Delay == nil && *p.Delay == servicespec.DefaultRestartDelay {
		p.Delay = nil
	}
	if sent != nil && sent.Window == nil && *p.Window == 0 {
		p.Window = nil
	}
	return p
}
