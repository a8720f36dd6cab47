package network

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
)

// Names and addresses on the link between the host and its router, and on the links between
// the router and its containers.
const (
	hostLink      = "skep0" // in the host's namespace
	uplink        = "host"  // its other end, in the router
	containerLink = "eth0"  // in the container's namespace
	routerPrefix  = "v-"    // its other end, in the router
)

var (
	hostAddress   = netip.MustParsePrefix("169.254.77.1/30")
	routerAddress = netip.MustParsePrefix("169.254.77.2/30")
	// gateway is the next hop of every container. No interface has this address.
	gateway    = netip.MustParseAddr("169.254.1.1")
	nameserver = netip.MustParseAddr("127.0.0.11")
	// nextHops contains the next hops of all nodes.
	nextHops = netip.MustParsePrefix("198.18.0.0/15")
	anywhere = netip.MustParsePrefix("0.0.0.0/0")
)

const (
	tableMain    = 254
	tableDefault = 253
	// lastMetric makes a route apply only if no other route to the same addresses exists.
	lastMetric = 9999
	// markMask selects the part of a packet's mark that names a node.
	markMask = 0xffff
)

// The priorities of routing rules. The kernel's own rules have priorities 0, 32766 and 32767.
const (
	priorityUnmarked = 999
	priorityMarked   = 1000
	priorityMain     = 32766
	priorityDefault  = 32767
)

// An underlay describes how packets leave this host.
type underlay struct {
	// address is the source address of packets to other hosts.
	address netip.Addr
	// mtu is the size of the largest packet that can leave the host.
	mtu int
	// links are the host's links through which packets of containers arrive.
	links []string
	// routerOnly are those that forward packets only to the router.
	routerOnly []string
	// silent contains the nodes that have stopped answering, with the time of their last answer.
	silent map[number]time.Time
}

// objects contains the kernel objects of a node's router. The firewall of the host is part
// of it. All values can be compared.
type objects struct {
	// vxlan is the link to the other routers; zero if there is none.
	vxlan      vxlan
	wireguard  wireguard
	containers map[id.ID]container
	routes     map[routeKey]hop
	rules      map[rule]none
	neighbours map[neighbour]hardwareAddr
	// tunnels maps the routers of other nodes to the addresses of their hosts, or of their
	// WireGuard links.
	tunnels map[hardwareAddr]netip.Addr
	router  ruleset
	host    ruleset
	// ready contains the addresses that can get new connections, and udpPorts the published
	// UDP ports.
	ready    map[netip.Addr]none
	udpPorts map[uint16]none
	// silent contains the addresses on nodes that do not answer.
	silent map[netip.Addr]none
	// virtual and ports contain the backends of virtual addresses and ports by their slots in the load balancer. See
	// addElements.
	virtual map[netip.Addr][]netip.Addr
	ports   map[nodePort][]portBackend
	// spread contains the results of spread for virtual addresses, by the first element of the sorted list. Another plan
	// can use them, because the lists never change.
	spread map[*netip.Addr][]netip.Addr
}

type none = struct{}

type vxlan struct {
	node  number
	local netip.Addr
	port  uint16
	mtu   int
}

// A container is the link of a task's namespace. Only its creation uses the values.
type container struct {
	link         string // name in the router
	hardwareAddr hardwareAddr
	mtu          int
	addresses    []netip.Prefix
	// source is the address from which the container reaches other networks.
	source netip.Addr
	// sources contains the subnets that the container reaches from another address.
	sources map[netip.Prefix]netip.Addr
}

type routeKey struct {
	table       int
	destination netip.Prefix
	metric      int
}

func (r routeKey) String() string {
	return fmt.Sprintf("%s in table %d with metric %d", r.destination, r.table, r.metric)
}

// A hop is the target of a route. The zero hop refuses the packet.
type hop struct {
	link string
	via  netip.Addr // zero: the destination is on the link
}

func (h hop) String() string { return fmt.Sprintf("%s of link %q", h.via, h.link) }

// A rule selects a routing table by the packet's mark.
type rule struct {
	priority int
	marked   bool // false: for every packet
	mark     uint32
	table    int
	jump     int // priority of the next rule; 0: the rule has a table
}

type neighbour struct {
	link    string
	address netip.Addr
}

func (n neighbour) String() string { return fmt.Sprintf("%s on link %s", n.address, n.link) }

func (r rule) String() string {
	return fmt.Sprintf("%d with mark %d for table %d", r.priority, r.mark, r.table)
}

// linkOf returns the name of a task's link in the router.
func linkOf(task id.ID) string { return routerPrefix + task.Short() }

// plan returns the objects for a state. attached contains the tasks of this node that have a
// namespace.
func plan(s *state, attached map[id.ID]bool, u underlay) objects {
	o := planNode(s, u)
	o.addTasks(s, attached, u)
	o.addElements(objects{})
	return o
}

// planNode returns the objects that do not belong to a task or service.
func planNode(s *state, u underlay) objects {
	if s.encrypted {
		u.mtu -= wireguardHeaders
	}
	o := newObjects(s)
	maps.Copy(o.routes, map[routeKey]hop{
		{tableMain, anywhere, 0}:          {uplink, hostAddress.Addr()},
		{tableMain, nextHops, lastMetric}: {},
		{hostNumber.table(), anywhere, 0}: {uplink, hostAddress.Addr()},
	})
	maps.Copy(o.rules, map[rule]none{
		{priority: priorityUnmarked, marked: true, jump: priorityMain}: {},
		{priority: priorityMain, table: tableMain}:                     {},
		{priority: priorityDefault, table: tableDefault}:               {},

		{priority: priorityMarked, marked: true, mark: uint32(hostNumber), table: hostNumber.table()}: {},
	})
	switch {
	case len(s.peers) == 0 || !u.address.IsValid():
	case s.encrypted:
		o.addWireGuard(s, u)
	default:
		o.vxlan = vxlan{s.self, u.address, s.port, u.mtu - vxlanHeaders}
		o.addPeers(s)
	}
	o.addNetworks(s)
	o.host.addRouterOnly(u.routerOnly)
	return o
}

// newObjects returns a plan without objects.
func newObjects(s *state) objects {
	return objects{
		containers: map[id.ID]container{}, routes: map[routeKey]hop{}, rules: map[rule]none{},
		neighbours: map[neighbour]hardwareAddr{}, tunnels: map[hardwareAddr]netip.Addr{},
		router: newRuleset(routerRules), host: newRuleset(fmt.Sprintf("define data_port = %d\n%s", s.vxlanPort(), hostRules)),
		ready: map[netip.Addr]none{}, udpPorts: map[uint16]none{}, silent: map[netip.Addr]none{},
		virtual: map[netip.Addr][]netip.Addr{}, ports: map[nodePort][]portBackend{},
	}
}

// addTasks adds the objects of the tasks and services. The plan must have those of planNode, or their tunnels.
func (o *objects) addTasks(s *state, attached map[id.ID]bool, u underlay) {
	mtu := s.containerMTU(u)
	s = s.withTasks(s.endedTasks(attached))
	for x, t := range s.tasks.all() {
		switch {
		case s.isLocal(t) && attached[x]:
			o.addContainer(s, x, t, mtu)
		case !s.isLocal(t) && o.connects(t.node):
			for _, a := range t.addresses() {
				o.routes[hostRoute(a)] = hop{vxlanLink, t.node.nextHop()}
			}
		}
	}
	o.addSilent(s, u.silent)
	balanced := o.avoid(s, u.silent)
	o.addReady(balanced)
	o.addServices(balanced)
	o.addPorts(balanced)
	o.addDraining(balanced)
}

// containerMTU returns the size of the largest packet of a container, which must also reach other hosts.
func (s *state) containerMTU(u underlay) int {
	if s.encrypted {
		return u.mtu - vxlanHeaders - wireguardHeaders
	}
	return u.mtu - vxlanHeaders
}

// endedTasks returns the ready tasks of this node whose container has ended, as stopping ones.
func (s *state) endedTasks(attached map[id.ID]bool) map[id.ID]*task {
	ended := map[id.ID]*task{}
	for x, t := range s.grouped() {
		if t.ready && t.node == s.self && !attached[x] {
			ended[x] = t.stopped()
		}
	}
	return ended
}

// addSilent adds the addresses on nodes that do not answer.
func (o *objects) addSilent(s *state, silent map[number]time.Time) {
	if len(silent) == 0 {
		return
	}
	for _, t := range s.grouped() {
		if _, is := silent[t.node]; is {
			for _, a := range t.addresses() {
				o.silent[a] = none{}
			}
		}
	}
}

// addReady adds the addresses of the ready tasks.
func (o *objects) addReady(s *state) {
	for _, t := range s.tasks.all() {
		if t.ready {
			for _, a := range t.addresses() {
				o.ready[a] = none{}
			}
		}
	}
}

func hostRoute(a netip.Addr) routeKey { return routeKey{tableMain, netip.PrefixFrom(a, a.BitLen()), 0} }

// addPeers connects the routers of the other nodes. Answers to a connection return through the
// node from which it came.
func (o *objects) addPeers(s *state) {
	for n, host := range s.peers {
		o.tunnels[n.hardwareAddr()] = host
		o.neighbours[neighbour{vxlanLink, n.nextHop()}] = n.hardwareAddr()
		o.rules[rule{priority: priorityMarked, marked: true, mark: uint32(n), table: n.table()}] = none{}
		o.routes[routeKey{n.table(), anywhere, 0}] = hop{vxlanLink, n.nextHop()}
		o.router.elements[element{"node_marks", n.hardwareAddr().String()}] = fmt.Sprint(n)
		o.router.elements[element{"node_zones", n.hardwareAddr().String()}] = fmt.Sprint(n)
		if !s.encrypted {
			o.host.elements[element{"peers", host.String()}] = ""
		}
	}
}

// connects reports whether packets can reach a node.
func (o *objects) connects(n number) bool {
	_, has := o.tunnels[n.hardwareAddr()]
	return has
}

// addNetworks refuses addresses that no container has, and adds the permissions of subnets.
func (o *objects) addNetworks(s *state) {
	for _, n := range s.networks {
		for _, p := range n.subnets {
			o.routes[routeKey{tableMain, p, lastMetric}] = hop{}
			o.router.elements[element{"networks", p.String()}] = ""
			if n.internal {
				o.router.elements[element{"internal", p.String()}] = ""
			}
			for _, q := range n.subnets {
				if !n.isolated {
					o.router.elements[element{"allowed", p.String() + " . " + q.String()}] = ""
				}
			}
		}
	}
}

// addContainer adds the link of a task of this node and the routes to it.
func (o *objects) addContainer(s *state, x id.ID, t task, mtu int) {
	if len(t.attachments) == 0 {
		return
	}
	main := s.mainAttachment(t)
	c := container{
		link: linkOf(x), hardwareAddr: containerHardwareAddr(t.attachments[0].address), mtu: mtu,
		source: t.attachments[main].address, sources: map[netip.Prefix]netip.Addr{},
	}
	for i, a := range t.attachments {
		n := s.networks[a.network]
		c.addresses = append(c.addresses, netip.PrefixFrom(a.address, n.subnet(a.address).Bits()))
		for _, p := range n.subnets {
			if i != main {
				c.sources[p] = a.address
			}
		}
		o.routes[hostRoute(a.address)] = hop{link: c.link}
		o.neighbours[neighbour{c.link, a.address}] = c.hardwareAddr
		o.router.elements[element{"hairpin", fmt.Sprintf("%s . %s", a.address, a.address)}] = ""
		if slices.ContainsFunc(t.attachments, func(b attachment) bool { return s.networks[b.network].metadata }) {
			o.router.elements[element{"metadata_clients", a.address.String()}] = ""
		}
	}
	o.containers[x] = c
}

// addServices distributes the connections to virtual addresses over the ready tasks.
func (o *objects) addServices(s *state) {
	for x, v := range s.services.all() {
		for _, a := range v.virtual {
			backends := s.backends(membership{x, a.network})
			if len(backends) == 0 || s.networks[a.network].isolated {
				continue
			}
			slots := o.spread[&backends[0]]
			if len(slots) != len(backends) {
				slots = spread(backends, netip.Addr.AppendTo)
			}
			if o.spread != nil {
				o.spread[&backends[0]] = slots
			}
			o.virtual[a.address] = slots
			o.router.elements[element{"vips", a.address.String()}] = jump + o.router.balancer(addressBalancer, len(backends))
		}
	}
}

// addElements adds the elements for the slots of the load balancer, except those that have the same backend in
// another plan. There can be many, and most changes concern a few.
func (o *objects) addElements(other objects) {
	for a, backends := range o.virtual {
		same := other.virtual[a]
		for i, b := range backends {
			if i >= len(same) || same[i] != b {
				o.router.elements[element{"backends", fmt.Sprintf("%s . %d", a, i)}] = b.String()
			}
		}
	}
	for p, backends := range o.ports {
		same := other.ports[p]
		for i, b := range backends {
			if i >= len(same) || same[i] != b {
				o.router.elements[element{"port_backends", fmt.Sprintf("%s . %d", p, i)}] = b.String()
			}
		}
	}
}
