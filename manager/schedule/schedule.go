// Package schedule chooses the node for a task.
//
// The package is pure: it reads no clock and no store and uses no random numbers. The
// caller creates a Board from the nodes and their tasks, and places groups of equal tasks
// on it, one after the other. The Board records each placement. Equal boards and groups
// give equal placements.
//
// Filters first exclude nodes by state, availability, the faults of package nodefault, feature level, networks,
// constraints, platforms, devices, pinned and cluster volumes, reservations, ports and replicas per node. Nodes on which the tasks
// fail come last. Before them come the nodes of a broken pair, if the tasks need other nodes. The caller can prefer the nodes that have
// the image. The scheduler then prefers the branch of the spread preferences with the fewest tasks, then the node with the fewest
// tasks of the service, then the fewest tasks in total, then the smallest id. It considers
// reservations, not the actual use of resources.
//
// Balance returns the moves after which running tasks are where these rules would place them.
//
// Invariant: no task is placed on a node that a filter refuses, the reservations placed on
// a node never exceed its capacity, and no two of its tasks have the same port.
package schedule

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/skep-project/skep/internal/constraint"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/portspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Node contains the properties of a node that placement needs.
type Node struct {
	ID       id.ID
	Hostname string
	Address  string
	// AddressObserved is true if Address comes from the session of the node. Another manager can see another one.
	AddressObserved bool
	Role            modelv1.Role
	State           modelv1.NodeState
	Availability    modelv1.Availability
	// Stopping is true while the host shuts down.
	Stopping bool
	// Fault keeps all new tasks off the node, and NetworkFault those with networks. Each is nil if the node has no such fault.
	Fault, NetworkFault *nodefault.Row
	// MemoryFault keeps tasks with a memory limit off the node. It is nil if the node can limit memory.
	MemoryFault *nodefault.Row
	// UsernsFault is the reason why the node cannot run containers with user namespaces, or "".
	UsernsFault string
	// Unreachable is true if other nodes do not reach this one on the data path.
	Unreachable bool
	// InBrokenPair is true if the node cannot exchange packets with another one, and neither of them is unreachable.
	InBrokenPair bool
	// Encrypts is true if the node can encrypt the packets of networks.
	Encrypts bool
	// OnlyIPv6 is true if other nodes reach this one only over IPv6.
	OnlyIPv6 bool
	// Condition keeps new tasks off the node, unless it has their data. It is 0 if the node has none.
	Condition    modelv1.NodeConditionType
	Labels       map[string]string
	EngineLabels map[string]string
	OS           string
	Architecture string
	// FeatureLevel is the highest feature level that the agent supports.
	FeatureLevel uint32
	// Volumes are the pinned volumes that the node has found on its disk: ids by name.
	Volumes map[string]id.ID
	// Devices are the devices that the node offers to containers.
	Devices []string
	// Capacity is the total that tasks can reserve on the node.
	Capacity Resources
}

// Resources are the resources of a node or the reservation of a task. The zero value
// reserves nothing.
type Resources struct {
	NanoCPUs    int64
	MemoryBytes int64
	// Generic are the amounts of the resources that operators define, by kind.
	Generic map[string]int64
	// Ports are the ports of the node that lead to the task. A node has each of them once.
	Ports []portspec.Port
}

// ResourcesOf converts r; nil gives the zero value.
func ResourcesOf(r *modelv1.Resources) Resources {
	return Resources{NanoCPUs: r.GetNanoCpus(), MemoryBytes: r.GetMemoryBytes(), Generic: r.GetGeneric()}
}

// NodeOf returns the properties of n that placement needs.
func NodeOf(n *modelv1.Node) Node {
	d := n.GetDescription()
	node, _ := id.FromBytes(n.GetId())
	fault := nodefault.Restricting(n, nodefault.NoNewTasks)
	return Node{
		ID:              node,
		Hostname:        d.GetHostname(),
		Address:         addressOf(n),
		AddressObserved: d.GetAddress() == "",
		Role:            n.GetRole(),
		State:           n.GetStatus().GetState(),
		Availability:    n.GetSpec().GetAvailability(),
		Stopping:        n.GetStatus().GetFarewell() == modelv1.Farewell_FAREWELL_HOST_DOWN,
		Fault:           fault,
		NetworkFault:    nodefault.Restricting(n, nodefault.NoTasksWithNetworks),
		MemoryFault:     nodefault.Restricting(n, nodefault.NoTasksWithMemoryLimit),
		UsernsFault:     d.GetUsernsFault(),
		Unreachable:     nodefault.Restricting(n, nodefault.LastChoiceWithNetworks) != nil,
		InBrokenPair:    nodefault.Restricting(n, nodefault.SecondChoiceWithNetworks) != nil,
		Encrypts:        len(d.GetWireguardKey()) > 0,
		OnlyIPv6:        d.GetDataAddress() == "" && isIPv6(d.GetAddress()),
		Condition:       conditionOf(n),
		Labels:          n.GetSpec().GetLabels(),
		EngineLabels:    d.GetEngineLabels(),
		OS:              d.GetOs(),
		Architecture:    d.GetArchitecture(),
		FeatureLevel:    featurelevel.OfNode(d),
		Volumes:         volumesOf(d),
		Devices:         d.GetDevices(),
		Capacity:        ResourcesOf(d.GetResources()),
	}
}

// addressOf returns the address that n reports, or the one from which it has opened its session.
func addressOf(n *modelv1.Node) string {
	if address := n.GetDescription().GetAddress(); address != "" {
		return address
	}
	observed := n.GetStatus().GetObservedAddress()
	if a, err := netip.ParseAddrPort(observed); err == nil {
		return a.Addr().String()
	}
	return observed
}

func isIPv6(address string) bool {
	ip, err := netip.ParseAddr(address)
	return err == nil && !ip.Unmap().Is4()
}

func volumesOf(d *modelv1.NodeDescription) map[string]id.ID {
	out := make(map[string]id.ID, len(d.GetVolumes()))
	for name, b := range d.GetVolumes() {
		out[name], _ = id.FromBytes(b) // zero, an id that no volume has, if it is invalid
	}
	return out
}

// A Group is a set of tasks of one revision, which have equal requirements.
type Group struct {
	Service id.ID
	// FeatureLevel is the lowest feature level of an agent that can run the tasks. Zero
	// allows any agent.
	FeatureLevel uint32
	// Networks is true if the tasks connect to networks.
	Networks bool
	// NeedsDataPath is true if the tasks exchange packets with other nodes. Unreachable nodes then refuse them, unless
	// AllowsUnreachable is true. That is for tasks that have no other place. GroupOf leaves both fields false.
	NeedsDataPath, AllowsUnreachable bool
	// UserNamespace is true if the containers have their own user namespace.
	UserNamespace bool
	// LimitsMemory is true if the containers have a memory limit.
	LimitsMemory bool
	// Encrypted is true if nodes must encrypt the packets of networks. It is a setting of the
	// cluster, so GroupOf leaves it false.
	Encrypted bool
	// Unreadable is the reason why this version cannot read the placement. No node then gets
	// the tasks, because it could be the wrong one. It is empty for a readable placement.
	Unreadable string
	Reserve    Resources
	// Devices are the devices that a node must offer.
	Devices     []string
	Constraints []constraint.Constraint
	// Platforms are those of the image. Empty allows any node.
	Platforms []string
	// MaxPerNode is the maximum number of tasks of the service per node. Zero means no
	// limit.
	MaxPerNode uint64
	Spread     []constraint.Spread
	// Volumes bind the tasks to a node. They can differ between the tasks of a revision, so GroupOf leaves the field empty.
	Volumes []Volume
	// Storage has the cluster volumes of the tasks. GroupOf leaves it and the next two fields empty.
	Storage Storage
	// Preferred are the nodes that Place tries first, in this order and whatever the spread.
	Preferred []id.ID
	// WithImage has the nodes that can start the tasks without a registry. Among the first choices, one call of Place tries them
	// first for NeedImage tasks. GroupOf leaves both fields empty.
	WithImage map[id.ID]bool
	NeedImage int
	// NeededOn has the nodes that get a task despite their availability, the constraints and a lack of disk space.
	NeededOn map[id.ID]bool
	// LastChoices are the nodes that get a task only if no other one does, each with the time of the last failure there.
	// GroupOf leaves the field empty.
	LastChoices map[id.ID]int64
	// Starting counts, by node, the tasks of the group that do not run yet. Unless it is nil, only they count for the spread over
	// the last choices. Otherwise an empty node that rejects each task would always come before a repaired one. Place adds its tasks.
	Starting map[id.ID]int

	// counted replaces the service's tasks in the spread, unless it is nil.
	counted map[id.ID]int
}

// ReservationOf returns what a task of the template takes on its node, with its host ports.
func ReservationOf(t *modelv1.TaskTemplate) Resources {
	reserved := ResourcesOf(t.GetReservations())
	for _, p := range t.GetHostPorts() {
		reserved.Ports = append(reserved.Ports, portspec.Of(p))
	}
	return reserved
}

// GroupOf returns the group for the tasks of revision r. team owns the service, and may be nil. It returns an error for an
// invalid constraint or preference. Package control accepts only valid ones.
func GroupOf(service id.ID, r *modelv1.Revision, team *modelv1.Team) (Group, error) {
	t := r.GetTemplate()
	g := Group{
		Service:       service,
		FeatureLevel:  r.GetFeatureLevel(),
		Networks:      len(t.GetNetworks()) > 0,
		UserNamespace: containerspec.HasUserNamespace(t),
		LimitsMemory:  t.GetLimits().GetMemoryBytes() > 0,
		Reserve:       ReservationOf(t),
		MaxPerNode:    t.GetPlacement().GetMaxReplicasPerNode(),
		Platforms:     t.GetPlacement().GetPlatforms(),
	}
	for _, d := range t.GetContainer().GetDevices() {
		g.Devices = append(g.Devices, d.GetSource())
	}
	for _, s := range team.GetSpec().GetConstraints() {
		c, err := constraint.Parse(s)
		if err != nil {
			return g, err
		}
		g.Constraints = append(g.Constraints, c.OfTeam(team.GetSpec().GetName()))
	}
	for _, s := range t.GetPlacement().GetConstraints() {
		c, err := constraint.Parse(s)
		if err != nil {
			return g, err
		}
		g.Constraints = append(g.Constraints, c)
	}
	for _, s := range t.GetPlacement().GetSpread() {
		p, err := constraint.ParseSpread(s)
		if err != nil {
			return g, err
		}
		g.Spread = append(g.Spread, p)
	}
	return g, nil
}

// ViolatedConstraint returns the first constraint of the group that n does not satisfy, as the user
// typed it, or "". Such a node gets no new task.
func (g *Group) ViolatedConstraint(n *Node) string {
	return g.firstConstraint(func(c constraint.Constraint) bool { return !satisfies(n, c) })
}

// EvictingConstraint is like ViolatedConstraint, for a task that runs on n. It omits constraints on values that n has not
// reported: an agent that does not know them yet sends empty ones.
func (g *Group) EvictingConstraint(n *Node) string {
	return g.firstConstraint(func(c constraint.Constraint) bool { return !satisfies(n, c) && isKnown(n, c.Key) })
}

// ExcludesAnew reports whether g has a constraint that former lacks, and that a value of n violates. Here the address of a
// session counts: the constraint has changed, not what the managers know of n.
func (g *Group) ExcludesAnew(former *Group, n *Node) bool {
	return g.firstConstraint(func(c constraint.Constraint) bool {
		return !satisfies(n, c) && valueOf(n, c.Key) != "" && !slices.ContainsFunc(former.Constraints, c.Equal)
	}) != ""
}

func (g *Group) firstConstraint(want func(constraint.Constraint) bool) string {
	if i := slices.IndexFunc(g.Constraints, want); i >= 0 {
		return g.Constraints[i].String()
	}
	return ""
}

// Zones returns the values of n for the spread preferences of the group.
func (g *Group) Zones(n *Node) (values []string) {
	for _, p := range g.Spread {
		values = append(values, valueOf(n, p.Key))
	}
	return values
}

// Refusal returns why n gets no task of the group, for example "has a full disk", or "" if it
// may get one. It does not consider the tasks on the node.
func (g *Group) Refusal(n *Node) string {
	reason, _ := (&nodeLoad{Node: *n}).reason(g, fixedFilters)
	return reason
}

// A Board is the scheduler's view of the cluster during one round of placements. It must
// not be used concurrently.
type Board struct {
	nodes []*nodeLoad // sorted by node id
	byID  map[id.ID]*nodeLoad
}

// A nodeLoad is a node with the load that is placed on it.
type nodeLoad struct {
	Node
	used  Resources
	tasks int
	// byService counts, by service, the tasks on this node that should run.
	byService map[id.ID]int
	// vacating counts, by service, the tasks on this node that should run and have a successor on another one.
	vacating map[id.ID]int
	// kept counts the tasks of a service that this node has and that balanceGroup has not placed yet.
	kept int
	// gained is by how many tasks of a service the node has more since Balance began, less than 0 if fewer.
	gained map[id.ID]int
	// closed is true while balanceGroup leaves the node out because of failures or a broken pair. It keeps the tasks that it has.
	closed bool
	// refusal is the filter that last refused a task on this node.
	refusal *filter
}

// NewBoard returns a board with empty nodes.
func NewBoard(nodes []Node) *Board {
	b := &Board{byID: make(map[id.ID]*nodeLoad, len(nodes)), nodes: make([]*nodeLoad, 0, len(nodes))}
	for _, n := range nodes {
		l := &nodeLoad{Node: n, byService: make(map[id.ID]int)}
		b.byID[n.ID] = l
		b.nodes = append(b.nodes, l)
	}
	slices.SortFunc(b.nodes, func(x, y *nodeLoad) int { return id.Compare(x.ID, y.ID) })
	return b
}

// AddTask records a task of service on node with its reservation. wanted is false for a task
// that is stopping: it still uses its reservation, but does not count for spreading or
// replicas per node. AddTask ignores a node that is not on the board.
func (b *Board) AddTask(node, service id.ID, reserve Resources, wanted bool) {
	l := b.byID[node]
	if l == nil {
		return
	}
	l.reserve(reserve)
	if wanted {
		l.byService[service]++
	}
}

// compare compares l and o for one more task of the group. The better node sorts first.
func (l *nodeLoad) compare(o *nodeLoad, g *Group) int {
	c := cmp.Compare(l.replicas(g), o.replicas(g))
	if len(g.LastChoices) > 0 {
		c = cmp.Or(boolCompare(l.failedAt(g) != 0, o.failedAt(g) != 0), c, cmp.Compare(l.failedAt(g), o.failedAt(g)))
	}
	if c = cmp.Or(c, boolCompare(l.kept == 0, o.kept == 0), cmp.Compare(l.tasks, o.tasks)); c != 0 {
		return c
	}
	return id.Compare(l.ID, o.ID)
}

// replicas returns the number of tasks on l that count for the spread of the group.
func (l *nodeLoad) replicas(g *Group) int {
	if g.counted != nil {
		return g.counted[l.ID]
	}
	return l.byService[g.Service]
}

// failedAt returns the time of the last failure if l is a last choice for a new task of the group, otherwise 0.
func (l *nodeLoad) failedAt(g *Group) int64 {
	if l.kept > 0 {
		return 0
	}
	return g.LastChoices[l.ID]
}

func boolCompare(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}
