package dockerapi

import (
	"encoding/json"
	"fmt"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/rollback"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A spelling is how a client wrote the settings of a service that the managers store in another form, and which defaults it
// wrote at all. Programs such as Terraform compare what they read with what they sent, and Docker returns the same. The
// managers store it as JSON beside the service; respell shows each value while it means the same as the state.
type spelling struct {
	// Spec has only such settings: never environment, arguments, labels or the options of volumes.
	Spec swarm.ServiceSpec
	// HostIsDefault is true if a spec without networks means the network of the hosts.
	HostIsDefault bool `json:",omitempty"`
	// Target and LastRevision are those of the service before an update. While it has them, that update has changed no task.
	Target, LastRevision uint64
	// Image is that of the service before an update.
	Image string `json:",omitempty"`
}

// newSpelling returns the spelling of a request. now is the service that the request updates, or nil.
func newSpelling(sent swarm.ServiceSpec, cluster *modelv1.Cluster, now *controlv1.ServiceView) spelling {
	t := sent.TaskTemplate
	spec := swarm.ServiceSpec{
		TaskTemplate: swarm.TaskSpec{ContainerSpec: containerSpelling(t.ContainerSpec), RestartPolicy: t.RestartPolicy, Resources: resourcesSpelling(t.Resources)},
		UpdateConfig: sent.UpdateConfig, RollbackConfig: sent.RollbackConfig, EndpointSpec: sent.EndpointSpec,
	}
	if len(t.Networks) > 0 {
		spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{}}
	}
	if t.Placement != nil && len(t.Placement.Platforms) > 0 {
		spec.TaskTemplate.Placement = &swarm.Placement{Platforms: t.Placement.Platforms}
	}
	if d := t.LogDriver; d != nil {
		spec.TaskTemplate.LogDriver = &swarm.Driver{Name: d.Name, Options: map[string]string{"max-size": d.Options["max-size"]}}
	}
	onHost := now != nil && len(now.GetTemplate().GetNetworks()) == 0 // an update without networks leaves it there
	return spelling{
		Spec: spec, HostIsDefault: onHost || clusterspec.DefaultNetwork(cluster.GetSpec()) == hostNetwork,
		Target: now.GetService().GetTarget(), LastRevision: now.GetService().GetLastRevision(),
		Image: familiarImage(now.GetTemplate().GetContainer().GetImage()),
	}
}

// resourcesSpelling returns which parts of the resources a client wrote.
func resourcesSpelling(r *swarm.ResourceRequirements) *swarm.ResourceRequirements {
	if r == nil {
		return nil
	}
	return &swarm.ResourceRequirements{Limits: emptyIfSet(r.Limits), Reservations: emptyIfSet(r.Reservations), SwapBytes: emptyIfSet(r.SwapBytes)}
}

func containerSpelling(c *swarm.ContainerSpec) *swarm.ContainerSpec {
	out := &swarm.ContainerSpec{
		Image: c.Image, Init: c.Init, StopGracePeriod: c.StopGracePeriod, Isolation: c.Isolation, CapabilityAdd: c.CapabilityAdd, CapabilityDrop: c.CapabilityDrop,
	}
	for _, s := range c.Secrets {
		out.Secrets = append(out.Secrets, &swarm.SecretReference{File: s.File})
	}
	for _, s := range c.Configs {
		out.Configs = append(out.Configs, &swarm.ConfigReference{File: s.File})
	}
	for _, m := range c.Mounts {
		out.Mounts = append(out.Mounts, mount.Mount{
			Target: m.Target, Consistency: m.Consistency,
			BindOptions: emptyIfSet(m.BindOptions), VolumeOptions: emptyIfSet(m.VolumeOptions), TmpfsOptions: emptyIfSet(m.TmpfsOptions),
		})
	}
	return out
}

// emptyIfSet returns an empty value in place of the one to which p points.
func emptyIfSet[T any](p *T) *T {
	if p == nil {
		return nil
	}
	return new(T)
}

// encode returns the spelling for the managers. A spelling that is too large for them is replaced by an empty one, and the
// client gets a warning.
func (s spelling) encode() (text []byte, warnings []string) {
	text, err := json.Marshal(s)
	if err == nil && len(text) <= clusterspec.MaxSpelling {
		return text, nil
	}
	s.Spec = swarm.ServiceSpec{}
	text, _ = json.Marshal(s) // only numbers and empty values
	return text, []string{fmt.Sprintf("the service has too many ports, mounts or files to keep how they were written (%d KiB): "+
		"answers show its settings as the managers store them, and ports without names", clusterspec.MaxSpelling>>10)}
}

// spellingOf returns the spelling of a service. It is empty if no client of this API has written the service.
func spellingOf(v *controlv1.ServiceView) (s spelling) {
	if text := v.GetService().GetDockerSpelling(); len(text) > 0 && json.Unmarshal(text, &s) != nil {
		return spelling{} // clients of the control API can store any bytes
	}
	return s
}

// keptTemplate reports whether the last update of a service by this API has not changed its template. Docker then has the
// same template in the previous spec, which is how programs that update images find that there was no new one.
func (s spelling) keptTemplate(svc *modelv1.Service) bool {
	return s.Target != 0 && s.Target == svc.GetTarget() && s.LastRevision == svc.GetLastRevision()
}

// previousSpec returns the spec to which a rollback of a service leads, or nil. The managers keep no previous template of a job, so
// it gets its own with the previous image. Programs that update images read that after each update.
func previousSpec(v *controlv1.ServiceView, s spelling, defaults bool) *swarm.ServiceSpec {
	svc := v.GetService()
	switch {
	case s.keptTemplate(svc):
		return new(storedSpec(v, v.GetTemplate(), defaults))
	case rollback.Template(v) != nil:
		return new(storedSpec(v, rollback.Template(v), defaults))
	case v.GetPreviousTemplate() != nil: // only rotations and restarts, which no rollback undoes
		return new(storedSpec(v, v.GetTemplate(), defaults))
	case s.Image != "" && s.LastRevision+1 == svc.GetTarget() && isJob(modeToDocker(svc.GetSpec())):
		spec := storedSpec(v, v.GetTemplate(), defaults)
		if c := spec.TaskTemplate.ContainerSpec; !sameImage(c.Image, s.Image) {
			c.Image = s.Image
		}
		return &spec
	}
	return nil
}

func isJob(m swarm.ServiceMode) bool { return m.ReplicatedJob != nil || m.GlobalJob != nil }
