package stack

import (
	"context"
	"fmt"
	"slices"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/portspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A port is a published port of all nodes, or of the nodes with a task of the service.
type port struct {
	number   uint32
	protocol modelv1.PortProtocol
}

func (p port) String() string {
	return fmt.Sprintf("%d/%s", p.number, portspec.ProtocolName(p.protocol))
}

// A publisher is a service with a published port.
type publisher struct {
	service string
	host    bool // only on nodes with a task of the service
}

// excludes reports whether two publishers cannot have the same port.
func (p publisher) excludes(other publisher) bool {
	return p.service != other.service && (!p.host || !other.host)
}

// publishedPorts calls do for each published port whose number is known.
func publishedPorts(s *modelv1.ServiceSpec, t *modelv1.TaskTemplate, do func(port, publisher)) {
	for host, all := range [][]*modelv1.PublishedPort{s.GetPorts(), t.GetHostPorts()} {
		for _, p := range all {
			if p.GetPublished() != 0 {
				do(port{p.GetPublished(), p.GetProtocol()}, publisher{s.GetName(), host == 1})
			}
		}
	}
}

// checkPorts adds a fault for each port that another service publishes: one of the stack, or one of those in taken.
func (s source) checkPorts(taken map[port][]publisher) {
	for _, svc := range s.Services {
		publishedPorts(svc.Spec, svc.Template, func(p port, by publisher) {
			i := slices.IndexFunc(taken[p], by.excludes)
			if i >= 0 {
				s.Faults = append(s.Faults, stackspec.Fault{Path: svc.Path.With("ports"), Text: fmt.Sprintf("port %s is already published by service %s", p, taken[p][i].service)})
			}
			taken[p] = append(taken[p], by)
		})
	}
}

// checkPortsInUse adds a fault for each port that a service outside of the stack publishes, or that the swarm itself uses.
func (d *deployment) checkPortsInUse(ctx context.Context) error {
	taken := make(map[port][]publisher)
	if !slices.ContainsFunc(d.Services, d.changesPorts) { // the list of all services is large
		d.checkPorts(taken)
		return nil
	}
	all, err := listServices(ctx, d.api, &controlv1.Filter{})
	if err != nil {
		return err
	}
	for _, v := range all {
		if !d.replaces(v) {
			publishedPorts(v.GetService().GetSpec(), v.GetTemplate(), func(p port, by publisher) { taken[p] = append(taken[p], by) })
		}
	}
	d.checkPorts(taken)
	cluster, err := conn.Read(ctx, d.api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{})
	if err != nil {
		return err
	}
	for _, s := range d.Services {
		for _, p := range d.newPorts(s) {
			use := portspec.SwarmUse(&modelv1.PublishedPort{Published: p.number, Protocol: p.protocol}, cluster.GetCluster().GetSpec().GetNetworks(), cluster.GetManagerAddresses())
			if use != "" {
				d.Faults = append(d.Faults, stackspec.Fault{Path: s.Path.With("ports"), Text: fmt.Sprintf("port %s: %s", p, use)})
			}
		}
	}
	return nil
}

// changesPorts reports whether a service gets a port, or publishes one in another way.
func (d *deployment) changesPorts(s stackspec.Service) (changes bool) {
	old := d.have.services[s.Spec.GetName()]
	have := make(map[port]publisher)
	publishedPorts(old.GetService().GetSpec(), old.GetTemplate(), func(p port, by publisher) { have[p] = by })
	publishedPorts(s.Spec, s.Template, func(p port, by publisher) { changes = changes || have[p] != by })
	return changes
}

// newPorts returns the ports that a service does not publish yet. The managers do not check the others again.
func (d *deployment) newPorts(s stackspec.Service) (all []port) {
	old := d.have.services[s.Spec.GetName()]
	have := make(map[port]bool)
	publishedPorts(old.GetService().GetSpec(), old.GetTemplate(), func(p port, _ publisher) { have[p] = true })
	publishedPorts(s.Spec, s.Template, func(p port, _ publisher) {
		if !have[p] {
			all = append(all, p)
		}
	})
	return all
}

// replaces reports whether the deployment changes or removes a service, so that its present ports do not matter.
func (d *deployment) replaces(v *controlv1.ServiceView) bool {
	name := nameOf(v)
	inFiles := slices.ContainsFunc(d.Services, func(s stackspec.Service) bool { return s.Spec.GetName() == name })
	return d.have.services[name] != nil && (inFiles || d.c.Bool("prune") && !slices.Contains(d.Inactive, name))
}

// releasedPorts returns the present ports that a service gives up.
func (d *deployment) releasedPorts(s stackspec.Service) map[port]publisher {
	old := d.have.services[s.Spec.GetName()]
	left := make(map[port]publisher)
	publishedPorts(old.GetService().GetSpec(), old.GetTemplate(), func(p port, by publisher) { left[p] = by })
	publishedPorts(s.Spec, s.Template, func(p port, _ publisher) { delete(left, p) })
	return left
}
