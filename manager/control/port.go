package control

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// checkAndClaimPorts checks and claims the ports of a service that the request changes from old to svc. old
// is nil for a new service. hint states how a service whose containers share the network of their
// host can still publish its ports.
func checkAndClaimPorts(tx *store.Tx, old, svc *modelv1.Service, hint string) error {
	// A failed update can return to a template that does not fit the ports. Such a service can
	// still be scaled.
	unchanged := old.GetTarget() == svc.GetTarget() && slices.EqualFunc(old.GetSpec().GetPorts(), svc.GetSpec().GetPorts(),
		func(a, b *modelv1.PublishedPort) bool { return proto.Equal(a, b) })
	if !unchanged {
		if err := checkPorts(tx, svc, hint); err != nil {
			return err
		}
	}
	if err := checkPortBackends(tx.Snapshot, old.GetSpec(), svc.GetSpec()); err != nil {
		return err
	}
	return claimPorts(tx, svc)
}

// checkPorts returns an error if the service cannot publish its ports together with those of its
// target revision.
func checkPorts(tx *store.Tx, svc *modelv1.Service, hint string) error {
	spec, tpl := svc.GetSpec(), tx.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate()
	var f faults.List
	portspec.Validate(&f, spec, tpl, func(p *modelv1.PublishedPort) string { return portUse(tx.Snapshot, p) })
	if err := f.Err("service " + spec.GetName()); err != nil {
		return err
	}
	if fault := portspec.HostNetworkFault(spec, tpl); fault != "" {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s: %s", spec.GetName(), fault), hint)
	}
	return nil
}

// portUse returns what Skep or its operators use a port of the nodes for, or "".
func portUse(snap *store.Snapshot, p *modelv1.PublishedPort) string {
	var managers []string
	for m := range snap.Members() {
		managers = append(managers, m.GetAddress())
	}
	return portspec.SwarmUse(p, snap.Cluster().GetSpec().GetNetworks(), managers)
}

// claimPorts makes the claims of a service equal to its ports and the host ports of the revisions
// that it may run. It chooses the published ports that the request has left open.
func claimPorts(tx *store.Tx, svc *modelv1.Service) error {
	x := id.Of(svc.GetId())
	keys := make(map[string]bool)
	for _, p := range svc.GetSpec().GetPorts() {
		if p.GetPublished() != 0 {
			keys[store.PortKey(p)] = true
			if err := refuseTakenPort(tx, svc, p, true); err != nil {
				return err
			}
		}
	}
	for _, number := range lookup.UsedRevisions(tx.Snapshot, svc) {
		for _, p := range tx.Revision(x, number).GetTemplate().GetHostPorts() {
			switch err := refuseTakenPort(tx, svc, p, false); {
			case err == nil:
				keys[store.HostPortKey(p, x)] = true
			case number == svc.GetTarget():
				return err
			} // otherwise tasks that are stopping have no claim on the port any more, see claimUsed
		}
	}
	if err := setClaims(tx, store.ClaimPort, x, keys); err != nil {
		return err
	}
	for _, p := range svc.GetSpec().GetPorts() {
		if p.GetPublished() == 0 {
			if err := choosePort(tx, p, nil); err != nil {
				return err
			}
			if err := tx.Claim(store.ClaimPort, store.PortKey(p), x); err != nil {
				return err
			}
		}
	}
	return nil
}

// refuseTakenPort returns an error if another service has published p in a way that excludes svc.
// It releases the claims of services that no longer use p.
func refuseTakenPort(tx *store.Tx, svc *modelv1.Service, p *modelv1.PublishedPort, everyNode bool) error {
	x, name, port := id.Of(svc.GetId()), svc.GetSpec().GetName(), portspec.Of(p)
	const hint = "choose another port"
	_, kept := tx.Holder(store.ClaimPort, store.HostPortKey(p, x))
	if tx.IsForTeams() && (everyNode || !kept) && countPortClaims(tx.Whole(), p) > countPortClaims(tx.Snapshot, p) {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "service %s: port %s is not available", name, port), hint)
	}
	if owner, held := tx.Holder(store.ClaimPort, store.PortKey(p)); held && owner != x {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "service %s: port %s is already published by service %s", name, port, tx.Service(owner).GetSpec().GetName()), hint)
	}
	if !everyNode {
		if other := foreignPublisher(tx.Snapshot, name, p); other != "" && !kept {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "service %s: port %s is already published by service %s in mode host, and a team shares its ports with no other service", name, port, other), hint)
		}
		return nil
	}
	for _, c := range slices.Collect(tx.ClaimsOn(store.ClaimPort, store.PortKey(p)+"/")) {
		owner := id.Of(c.GetOwner())
		other := tx.Service(owner)
		switch {
		case owner == x:
		case usesHostPort(tx.Snapshot, other, port, other.GetTarget()):
			return rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "service %s: port %s is already published by service %s in mode host", name, port, other.GetSpec().GetName()), hint)
		case usesHostPort(tx.Snapshot, other, port, other.GetCurrent(), other.GetPrevious()):
			return rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "service %s: port %s is published by the previous revision of service %s, which a rollback restores", name, port, other.GetSpec().GetName()),
				"another update replaces that revision: ctl service update --force "+other.GetSpec().GetName())
		case usesHostPort(tx.Snapshot, other, port, lookup.TaskRevisions(tx.Snapshot, other)...):
			return rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "service %s: port %s is published by tasks of service %s that have an older revision", name, port, other.GetSpec().GetName()),
				"an update replaces them: ctl service update --force "+other.GetSpec().GetName())
		default: // an update failed and was rolled back
			tx.Expect(store.KindService, owner.Bytes(), other.GetMeta().GetVersion())
			if err := tx.Release(c.GetKind(), c.GetKey(), owner); err != nil {
				return err
			}
		}
	}
	return nil
}

// foreignPublisher returns a service that publishes p in mode host and has another team than the named service, or "". A team shares no
// such port: its task would take the port while that of the other service restarts.
func foreignPublisher(snap *store.Snapshot, service string, p *modelv1.PublishedPort) string {
	for c := range snap.ClaimsOn(store.ClaimPort, store.PortKey(p)+"/") {
		if other := snap.Service(id.Of(c.GetOwner())).GetSpec().GetName(); snap.TeamOf(other) != snap.TeamOf(service) {
			return other
		}
	}
	return ""
}

// countPortClaims counts the claims on a port in both modes.
func countPortClaims(snap *store.Snapshot, p *modelv1.PublishedPort) int {
	n := len(slices.Collect(snap.ClaimsOn(store.ClaimPort, store.PortKey(p)+"/")))
	if snap.Claim(store.ClaimPort, store.PortKey(p)) != nil {
		n++
	}
	return n
}

// usesHostPort reports whether one of these revisions of a service publishes the port in mode
// host.
func usesHostPort(snap *store.Snapshot, svc *modelv1.Service, port portspec.Port, revisions ...uint64) bool {
	return slices.ContainsFunc(revisions, func(number uint64) bool {
		return slices.ContainsFunc(snap.Revision(id.Of(svc.GetId()), number).GetTemplate().GetHostPorts(),
			func(p *modelv1.PublishedPort) bool { return portspec.Of(p) == port })
	})
}

// keepHostPorts completes the ports that the template leaves open for the nodes of its tasks, if their numbers are decided already.
func (a *admission) keepHostPorts() error {
	if len(a.template.GetNetworks()) > 0 {
		portspec.KeepChosen(a.running.GetHostPorts(), a.template.GetHostPorts())
		return nil
	}
	for _, p := range a.template.GetHostPorts() { // the containers share the network of their host
		p.Published = cmp.Or(p.GetPublished(), p.GetTarget())
	}
	return nil
}

// chooseHostPorts chooses the other ports that a template leaves open. The tasks get the same port on each node.
func chooseHostPorts(tx *store.Tx, spec *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) error {
	for _, p := range tpl.GetHostPorts() {
		if p.GetPublished() != 0 {
			continue
		}
		if err := choosePort(tx, p, slices.Concat(spec.GetPorts(), tpl.GetHostPorts())); err != nil {
			return err
		}
	}
	return nil
}

// choosePort sets the published port of p to one that neither a service nor one of the others publishes. The search
// begins at a random port, so that a port is seldom used again soon.
func choosePort(tx *store.Tx, p *modelv1.PublishedPort, others []*modelv1.PublishedPort) error {
	const count = clusterspec.LastChosenPort - clusterspec.FirstChosenPort + 1
	start := rand.N[uint32](count)
	for i := range uint32(count) {
		p.Published = clusterspec.FirstChosenPort + (start+i)%count
		taken := slices.ContainsFunc(others, func(o *modelv1.PublishedPort) bool { return o != p && portspec.Of(o) == portspec.Of(p) })
		if !taken && portUse(tx.Snapshot, p) == "" && tx.Whole().Publisher(p) == nil {
			return nil
		}
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "no port from %d to %d is free", clusterspec.FirstChosenPort, clusterspec.LastChosenPort),
		fmt.Sprintf("choose another port: --publish PORT:%d", p.GetTarget()))
}

// checkDataPathPort returns an error if a service publishes the port that the settings choose for
// the packets between hosts.
func checkDataPathPort(snap *store.Snapshot, s *modelv1.NetworkSettings) error {
	p := &modelv1.PublishedPort{Published: clusterspec.DataPathPort(s), Protocol: modelv1.PortProtocol_PORT_PROTOCOL_UDP}
	if svc := snap.Publisher(p); svc != nil {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "swarm: data path port %d is already published by service %s", p.GetPublished(), svc.GetSpec().GetName()),
			otherPortHint(snap, svc, portspec.Of(p)))
	}
	return nil
}

// otherPortHint returns the command with which a service releases a UDP port.
func otherPortHint(snap *store.Snapshot, svc *modelv1.Service, port portspec.Port) string {
	name := svc.GetSpec().GetName()
	is := func(p *modelv1.PublishedPort) bool { return portspec.Of(p) == port }
	if all := svc.GetSpec().GetPorts(); slices.ContainsFunc(all, is) {
		target := all[slices.IndexFunc(all, is)].GetTarget()
		return fmt.Sprintf("let the service publish another port: ctl service update --publish-rm %d/udp --publish-add PORT:%[1]d/udp %s", target, name)
	}
	if all := snap.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate().GetHostPorts(); slices.ContainsFunc(all, is) {
		target := all[slices.IndexFunc(all, is)].GetTarget()
		return fmt.Sprintf("let the service publish another port: ctl service update --publish-rm %d/udp --publish-add published=PORT,target=%[1]d,protocol=udp,mode=host %s", target, name)
	}
	return "its previous revision uses the port, and another update replaces that: ctl service update --force " + name
}
