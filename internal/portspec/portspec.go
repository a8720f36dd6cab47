// Package portspec has the rules for published ports that need no state: their limits, the ports that the swarm itself uses,
// the combinations that cannot work, and which clients may connect to a port after a change.
//
// Package manager/control chooses and claims ports.
package portspec

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/faults"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Port is a port of a node.
type Port struct {
	Number uint32
	UDP    bool
}

// Of returns the port of the node that p publishes.
func Of(p *modelv1.PublishedPort) Port {
	return Port{Number: p.GetPublished(), UDP: p.GetProtocol() == modelv1.PortProtocol_PORT_PROTOCOL_UDP}
}

// String formats the port for users, for example "8080" or "53/udp".
func (p Port) String() string {
	text := strconv.FormatUint(uint64(p.Number), 10)
	if p.UDP {
		text += "/udp"
	}
	return text
}

// Protocol returns "tcp" or "udp".
func (p Port) Protocol() string {
	if p.UDP {
		return "udp"
	}
	return "tcp"
}

// ProtocolName returns "tcp" or "udp" for the field of a published port. TCP is the default.
func ProtocolName(p modelv1.PortProtocol) string {
	p = cmp.Or(p, modelv1.PortProtocol_PORT_PROTOCOL_TCP)
	return strings.ToLower(strings.TrimPrefix(p.String(), "PORT_PROTOCOL_"))
}

// WithProtocol returns the port as firewalls write it: "80/tcp".
func (p Port) WithProtocol() string { return fmt.Sprintf("%d/%s", p.Number, p.Protocol()) }

// Check returns one error with all faults of the published ports of a service that do not depend on the
// swarm. The template has all its networks. SwarmUse finds the ports that the swarm itself uses.
func Check(spec *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) error {
	var f faults.List
	Validate(&f, spec, tpl, func(*modelv1.PublishedPort) string { return "" })
	fault := HostNetworkFault(spec, tpl)
	f.Check(fault == "", "%s", fault)
	fault = BackendsFault(spec, FixedTasks(spec))
	f.Check(fault == "", "%s; for more, %s", fault, ManyPortsHint)
	return f.Err("service " + spec.GetName())
}

// These are the ports that Skep and its operators need on every node.
const (
	sshPort            = 22
	defaultManagerPort = 2377
	volumeMovePort     = 7946 // MovePort of package agent/volume
)

// KeepChosen gives each port whose published port is open the one that managers have chosen
// for the same target before.
func KeepChosen(old, ports []*modelv1.PublishedPort) {
	taken := make(map[Port]bool, len(ports))
	for _, p := range ports {
		taken[Of(p)] = true
	}
	chosen := make(map[uint32][]*modelv1.PublishedPort) // by target
	for _, o := range old {
		if o.GetPublished() >= clusterspec.FirstChosenPort && o.GetPublished() <= clusterspec.LastChosenPort {
			chosen[o.GetTarget()] = append(chosen[o.GetTarget()], o)
		}
	}
	for _, p := range ports {
		if p.GetPublished() != 0 {
			continue
		}
		fits := func(o *modelv1.PublishedPort) bool { return !taken[Of(o)] && o.GetProtocol() == p.GetProtocol() }
		if i := slices.IndexFunc(chosen[p.GetTarget()], fits); i >= 0 {
			p.Published = chosen[p.GetTarget()][i].GetPublished()
			taken[Of(p)] = true
		}
	}
}

// Validate validates the ports of a service together. use returns what the swarm uses a port for, or "".
func Validate(f *faults.List, spec *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate, use func(*modelv1.PublishedPort) string) {
	if fault := portCountFault(spec, tpl); fault != "" {
		f.Check(false, "%s", fault)
		return
	}
	all := All(spec, tpl)
	seen := make(map[Port]bool)
	for i, p := range all {
		port := Of(p)
		if port.Number == 0 {
			continue
		}
		where := ""
		if i >= len(spec.GetPorts()) && slices.ContainsFunc(spec.GetPorts(), func(o *modelv1.PublishedPort) bool { return Of(o) == port }) {
			// Under version 0.3, the rollback of a failed update could store both.
			where = fmt.Sprintf(", on every node and in mode host; --publish-rm target=%d,mode=host removes the second one", p.GetTarget())
		}
		f.Check(!seen[port], "port %s: it is published twice%s", port, where)
		seen[port] = true
		used := use(p)
		f.Check(used == "", "port %s: %s", port, used)
	}
	mixed := mixedClientsFault(all)
	f.Check(mixed == "", "%s", mixed)
	startFirst := modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST
	f.Check(spec.GetGlobal() == nil || len(tpl.GetHostPorts()) == 0 || spec.GetUpdate().GetOrder() != startFirst && spec.GetRollback().GetOrder() != startFirst,
		"order start-first: the old task of a global service with ports in mode host must stop first, because the new one needs the same ports")
}

// HostNetworkFault returns why a service cannot publish a port because its containers share the network of their
// host, or "".
func HostNetworkFault(spec *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) string {
	if len(tpl.GetNetworks()) > 0 {
		return ""
	}
	if ports := spec.GetPorts(); len(ports) > 0 {
		return fmt.Sprintf("port %d of the containers cannot be published on every node, because they share the network of their host", ports[0].GetTarget())
	}
	for _, p := range tpl.GetHostPorts() {
		if p.GetPublished() != p.GetTarget() {
			return fmt.Sprintf("port %s cannot lead to port %d of the containers, because they share the network of their host", Of(p), p.GetTarget())
		}
		if IsLimited(p) {
			return fmt.Sprintf("port %s cannot be limited with from, because the containers share the network of their host, where only the host's firewall applies", Of(p))
		}
	}
	return ""
}

// SwarmUse returns what Skep or its operators use a port of the nodes for, or "". managers are the addresses of the
// managers, "host:port".
func SwarmUse(p *modelv1.PublishedPort, networks *modelv1.NetworkSettings, managers []string) string {
	port := Of(p)
	if port.UDP {
		if port.Number == clusterspec.DataPathPort(networks) {
			return "the nodes send each other the packets of containers through it"
		}
		return ""
	}
	switch port.Number {
	case sshPort:
		return "operators would lose their SSH access to the nodes"
	case volumeMovePort:
		return "the nodes send each other volumes through it"
	}
	used := port.Number == defaultManagerPort
	for _, address := range managers {
		used = used || strings.HasSuffix(address, ":"+port.String())
	}
	if used {
		return "the managers of the swarm use it"
	}
	return ""
}
