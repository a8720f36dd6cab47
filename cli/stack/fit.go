package stack

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control"
	"github.com/skep-project/skep/manager/control/volumes"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// missingNetworks returns the networks that the deployment creates. Those with subnets of their own come first, so that the
// managers do not choose these subnets for the others.
func (d *deployment) missingNetworks() []stackspec.Network {
	missing := slices.DeleteFunc(slices.Clone(d.Networks), func(n stackspec.Network) bool { return n.External || d.have.networks[n.Spec.GetName()] != nil })
	slices.SortStableFunc(missing, func(a, b stackspec.Network) int {
		return cmp.Compare(min(1, len(b.Spec.GetSubnets())), min(1, len(a.Spec.GetSubnets())))
	})
	return missing
}

// checkNewNetworks adds a fault for each new network that does not fit the swarm, or the new networks before it.
func (d *deployment) checkNewNetworks(ctx context.Context) error {
	missing := d.missingNetworks()
	if len(missing) == 0 {
		return nil
	}
	cluster, err := conn.Read(ctx, d.api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{})
	if err != nil {
		return err
	}
	all, err := conn.ListNetworks(ctx, d.api, &controlv1.Filter{})
	if err != nil {
		return err
	}
	for _, n := range missing {
		created, err := control.CheckNewNetwork(cluster.GetCluster().GetSpec(), cluster.GetCluster().GetFips(), all, n.Spec)
		if err != nil {
			d.addRefusal(n.Path, err)
			continue
		}
		all = append(all, created)
	}
	return nil
}

// checkVolumes adds a fault for each service that cannot have a volume as it exists in the swarm.
func (d *deployment) checkVolumes(ctx context.Context) error {
	var names []string
	for _, s := range d.Services {
		names = append(names, volumes.NamesToCheck(s.Spec, s.Template, d.have.services[s.Spec.GetName()].GetTemplate())...)
	}
	if len(names) == 0 {
		return nil
	}
	found, _, err := conn.ListVolumes(ctx, d.api, &controlv1.Filter{Names: names}, false) // a node that does not answer checks its tasks later
	if err != nil {
		return err
	}
	for _, s := range d.Services {
		if err := volumes.CheckMounts(s.Spec, s.Template, d.have.services[s.Spec.GetName()].GetTemplate(), found); err != nil {
			d.addRefusal(s.Path.With("volumes"), err)
		}
	}
	return nil
}

// checkNewPins adds a fault for each service that would pin a volume for which several nodes have data.
func (d *deployment) checkNewPins(ctx context.Context) error {
	pinning := slices.DeleteFunc(slices.Clone(d.Services), func(s stackspec.Service) bool { return !volumes.MayPin(d.change(s)) })
	if len(pinning) == 0 {
		return nil
	}
	services, err := conn.ListServices(ctx, d.api, &controlv1.Filter{})
	if err != nil {
		return err
	}
	found, silent, err := conn.ListVolumes(ctx, d.api, &controlv1.Filter{}, false)
	if err != nil {
		return err
	}
	for _, s := range pinning {
		old, next := d.change(s)
		if err := volumes.CheckNewPins(old, next, services, found, silent); err != nil {
			d.fault(s.Path.With("volumes"), fmt.Errorf("%w; %s", err, rpc.HintOf(err)))
		}
	}
	return nil
}

// change returns a service as it is, or nil, and as the files describe it.
func (d *deployment) change(s stackspec.Service) (old, next *controlv1.ServiceView) {
	old, spec := d.have.services[s.Spec.GetName()], proto.CloneOf(s.Spec)
	if s.DefaultReplicas {
		keepReplicas(spec, old.GetService().GetSpec())
	}
	return old, &controlv1.ServiceView{Service: &modelv1.Service{Id: old.GetService().GetId(), Spec: spec}, Template: s.Template}
}

// addRefusal adds the error with which the managers would refuse the object at a path, with its hint.
func (s source) addRefusal(at stackspec.Path, err error) {
	s.addFault(at, err)
	if hint := rpc.HintOf(err); hint != "" {
		s.Faults[len(s.Faults)-1].Text += "; " + hint
	}
}
