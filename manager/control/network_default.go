package control

import (
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// isolatedByDefault reports whether a new service without networks gets the isolated network. It
// gets that of its hosts in a cluster that is older than networks. A team never gets that.
func (a *admission) isolatedByDefault() bool {
	return a.team != nil || clusterspec.DefaultNetwork(a.tx.Cluster().GetSpec()) == clusterspec.IsolatedNetwork
}

// resolveNetworks sets the networks of the wanted template. After an error, it is only fit to find other errors.
func (a *admission) resolveNetworks(service string) (err error) {
	if a.old == nil {
		if a.template.Networks, err = a.firstNetworks(service); err != nil {
			a.template.Networks = []*modelv1.NetworkMembership{{}} // it was to have some
		}
		return err
	}
	if len(a.template.GetNetworks()) == 0 {
		a.template.Networks = a.running.GetNetworks()
	}
	after, err := a.networksAfter(service, a.template.GetNetworks(), a.running.GetNetworks())
	if err == nil {
		a.template.Networks = after
	}
	return err
}

// firstNetworks returns the networks of a new service. The service keeps them when the default of
// the cluster changes. A service that publishes ports gets the isolated network even if the default
// is that of the hosts.
func (a *admission) firstNetworks(name string) ([]*modelv1.NetworkMembership, error) {
	tx, edit, tpl := a.tx, a.networks, a.template
	ports := len(a.spec.GetPorts())+len(tpl.GetHostPorts()) > 0
	if !edit.isEmpty() || len(tpl.GetNetworks()) > 0 || !ports && !a.isolatedByDefault() {
		return edit.apply(tx, name, tpl.GetNetworks(), nil)
	}
	if !a.isolatedByDefault() {
		a.warnings = append(a.warnings, "the service is in the network isolated, because it publishes ports; the default of the swarm is the network of the hosts")
	}
	edit.add = []*controlv1.NetworkRef{{Ref: clusterspec.IsolatedNetwork}}
	networks, err := edit.apply(tx, name, nil, nil)
	if r := rpc.RefusalOf(err); r != nil && !ports && a.team == nil {
		return nil, rpc.Refuse(err, r.GetHint()+"; or let the service use the network of its hosts: --network host")
	}
	return networks, err
}

// networksAfter returns the networks of a service after an update. have are those in the request's
// template, and before are those that the service has now. A service that loses its last network
// gets the default one.
func (a *admission) networksAfter(service string, have, before []*modelv1.NetworkMembership) ([]*modelv1.NetworkMembership, error) {
	tx, e := a.tx, a.networks
	after, err := e.apply(tx, service, have, before)
	if err != nil || len(after) > 0 || len(before) == 0 || slices.ContainsFunc(e.add, isHostNetwork) || !a.isolatedByDefault() {
		return after, err
	}
	after, err = connect(tx, service, nil, []*controlv1.NetworkRef{{Ref: clusterspec.IsolatedNetwork}})
	if err == nil && connectedTo(before, id.Of(after[0].GetNetwork())) {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s: it has no other network than %s, the default of the swarm", service, clusterspec.IsolatedNetwork),
			"to use the network of its hosts instead, add --network-add host")
	}
	return after, err
}

// networkWarnings returns a warning if no node can connect the containers of a new service to its
// networks.
func networkWarnings(snap *store.Snapshot, tpl *modelv1.TaskTemplate) (warnings []string) {
	if len(tpl.GetNetworks()) == 0 {
		return nil
	}
	if fault := commonNetworkFault(snap); fault != "" {
		warnings = append(warnings, fmt.Sprintf("no node can connect containers to networks (%s); a service runs without them in the network of its hosts: --network host", fault))
	}
	return warnings
}

// commonNetworkFault returns why a node cannot connect containers to networks, if no Ready node can.
// Otherwise it returns "".
func commonNetworkFault(snap *store.Snapshot) (fault string) {
	encrypted := snap.Cluster().GetSpec().GetNetworks().GetEncryption() != modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF
	for n := range snap.Nodes() {
		if n.GetStatus().GetState() != modelv1.NodeState_NODE_STATE_READY {
			continue
		}
		reason := nodeNetworkFault(n.GetDescription(), encrypted)
		if reason == "" {
			return ""
		}
		if fault == "" {
			fault = display.NodeName(n) + ": " + reason
		}
	}
	return fault
}

// nodeNetworkFault returns why a node cannot connect containers to networks, or "" if it can. A new
// node counts as able until its agent has described the host, which includes the operating system.
func nodeNetworkFault(d *modelv1.NodeDescription, encrypted bool) string {
	switch {
	case d.GetOs() == "":
		return ""
	case d.GetNetworkFault() != "":
		return d.GetNetworkFault()
	case encrypted && len(d.GetWireguardKey()) == 0:
		return "it cannot encrypt their packets"
	}
	return ""
}

// isHostNetwork reports whether r refers to the network of the hosts.
func isHostNetwork(r *controlv1.NetworkRef) bool {
	return strings.EqualFold(r.GetRef(), clusterspec.HostNetwork)
}
