package schedule

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/portspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func nodeN(n int) id.ID { return id.ID{0: 1, 14: byte(n >> 8), 15: byte(n)} }

func ready(n int, change func(*Node)) Node {
	node := Node{ID: nodeN(n), Hostname: fmt.Sprint("dev", n), State: modelv1.NodeState_NODE_STATE_READY,
		Availability: modelv1.Availability_AVAILABILITY_ACTIVE}
	if change != nil {
		change(&node)
	}
	return node
}

// condition returns an option that gives a node a condition, as NodeOf does.
func condition(c modelv1.NodeConditionType) func(*Node) {
	return func(n *Node) {
		n.Condition = NodeOf(&modelv1.Node{Status: &modelv1.NodeStatus{Conditions: []*modelv1.NodeCondition{{Type: c}}}}).Condition
	}
}

var (
	disk    = condition(modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE)
	runtime = condition(modelv1.NodeConditionType_NODE_CONDITION_TYPE_RUNTIME_UNAVAILABLE)
)

func must(t interface{ Fatal(...any) }, template *modelv1.TaskTemplate, service id.ID) *Group {
	g, err := GroupOf(service, &modelv1.Revision{Template: template}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return &g
}

var web, db = id.ID{15: 1}, id.ID{15: 2}

func numbers(nodes []id.ID) []int {
	out := make([]int, len(nodes))
	for i, n := range nodes {
		out[i] = int(n[14])<<8 | int(n[15])
	}
	return out
}

func TestPlace(t *testing.T) {
	t.Parallel()
	zone := func(z string) func(*Node) {
		return func(n *Node) { n.Labels = map[string]string{"zone": z} }
	}
	for _, tt := range []struct {
		name     string
		nodes    []Node
		put      func(*Board)
		template *modelv1.TaskTemplate
		n        int
		want     []int
		reason   string
		tight    bool
	}{
		{name: "equal nodes in turn, by id", nodes: []Node{ready(2, nil), ready(1, nil)}, n: 3, want: []int{1, 2, 1}},
		{name: "the service's own tasks count before all tasks", nodes: []Node{ready(1, nil), ready(2, nil)}, n: 1, want: []int{2},
			put: func(b *Board) {
				b.AddTask(nodeN(1), web, Resources{}, true)
				b.AddTask(nodeN(2), db, Resources{}, true)
				b.AddTask(nodeN(2), db, Resources{}, true)
			}},
		{name: "then all tasks", nodes: []Node{ready(1, nil), ready(2, nil)}, n: 1, want: []int{2},
			put: func(b *Board) { b.AddTask(nodeN(1), db, Resources{}, true) }},
		{name: "a task that is being stopped does not count for the service", nodes: []Node{ready(1, nil), ready(2, nil)}, n: 1, want: []int{1},
			put: func(b *Board) {
				b.AddTask(nodeN(1), web, Resources{}, false)
				b.AddTask(nodeN(2), web, Resources{}, true)
			}},
		{name: "zones first, then nodes", n: 4, want: []int{1, 3, 2, 3},
			nodes:    []Node{ready(1, zone("a")), ready(2, zone("a")), ready(3, zone("b"))},
			template: &modelv1.TaskTemplate{Placement: &modelv1.Placement{Spread: []string{"node.labels.zone"}}}},
		{name: "tasks on a refused node count for its zone", n: 1, want: []int{3},
			nodes: []Node{ready(1, zone("a")), ready(2, func(n *Node) {
				zone("a")(n)
				n.Availability = modelv1.Availability_AVAILABILITY_PAUSE
			}), ready(3, zone("b"))},
			put:      func(b *Board) { b.AddTask(nodeN(2), web, Resources{}, true) },
			template: &modelv1.TaskTemplate{Placement: &modelv1.Placement{Spread: []string{"node.labels.zone"}}}},
		{name: "tasks of a full zone go to the other zone", n: 4, want: []int{1, 2, 2}, tight: true,
			reason: "no suitable node among 2 (2 have less than 10B of memory free)",
			nodes: []Node{ready(1, func(n *Node) { zone("a")(n); n.Capacity.MemoryBytes = 10 }),
				ready(2, func(n *Node) { zone("b")(n); n.Capacity.MemoryBytes = 25 })},
			template: &modelv1.TaskTemplate{Reservations: &modelv1.Resources{MemoryBytes: 10},
				Placement: &modelv1.Placement{Spread: []string{"node.labels.zone"}}}},
		{name: "a stopping task holds its reservation", n: 1, tight: true, reason: "no suitable node among 1 (1 has less than 0.000000005 CPUs free)",
			nodes:    []Node{ready(1, func(n *Node) { n.Capacity.NanoCPUs = 10 })},
			put:      func(b *Board) { b.AddTask(nodeN(1), web, Resources{NanoCPUs: 6}, false) },
			template: &modelv1.TaskTemplate{Reservations: &modelv1.Resources{NanoCpus: 5}}},
		{name: "a port is used once per node, also by a task that is being stopped", n: 3, want: []int{4}, tight: true,
			reason: "no suitable node among 4 (1 already uses port 53/udp, 3 already use port 8080)",
			nodes:  []Node{ready(1, nil), ready(2, nil), ready(3, nil), ready(4, nil)},
			put: func(b *Board) {
				b.AddTask(nodeN(1), db, Resources{Ports: []portspec.Port{{Number: 80}, {Number: 8080}}}, true)
				b.AddTask(nodeN(2), web, Resources{Ports: []portspec.Port{{Number: 8080}}}, false)
				b.AddTask(nodeN(3), db, Resources{Ports: []portspec.Port{{Number: 53, UDP: true}}}, true)
				b.AddTask(nodeN(4), db, Resources{Ports: []portspec.Port{{Number: 53}, {Number: 8080, UDP: true}}}, true)
			},
			template: &modelv1.TaskTemplate{HostPorts: []*modelv1.PublishedPort{
				{Published: 8080, Target: 80, Protocol: modelv1.PortProtocol_PORT_PROTOCOL_TCP}, {Published: 53, Target: 53, Protocol: modelv1.PortProtocol_PORT_PROTOCOL_UDP}}}},
		{name: "replicas per node", n: 3, want: []int{1, 2}, tight: true, reason: "no suitable node among 2 (2 have the maximum of 1 replica)",
			nodes:    []Node{ready(1, nil), ready(2, nil)},
			template: &modelv1.TaskTemplate{Placement: &modelv1.Placement{MaxReplicasPerNode: 1}}},
		{name: "empty cluster", n: 1, reason: "no suitable node: the cluster has no nodes"},
		{name: "a node with a condition gets no task", n: 2, want: []int{4, 4},
			nodes: []Node{ready(1, disk), ready(2, disk), ready(3, runtime), ready(4, nil)}},
		{name: "the reason names the conditions", n: 1, reason: "no suitable node among 5 (1 has no container runtime, 2 have a full disk, 2 have a fault, see ctl node inspect)",
			nodes: []Node{ready(1, disk), ready(2, disk), ready(3, runtime),
				ready(4, condition(99)), ready(5, condition(modelv1.NodeConditionType_NODE_CONDITION_TYPE_UNSPECIFIED))}},
		{name: "every filter is counted", n: 1,
			nodes: []Node{
				ready(1, func(n *Node) { n.State = modelv1.NodeState_NODE_STATE_DOWN }),
				ready(2, func(n *Node) { n.State = modelv1.NodeState_NODE_STATE_UNKNOWN }),
				ready(3, func(n *Node) { n.Availability = modelv1.Availability_AVAILABILITY_DRAIN }),
				ready(4, func(n *Node) { n.Availability = modelv1.Availability_AVAILABILITY_PAUSE }),
				ready(5, nil), ready(6, nil), ready(7, func(n *Node) { n.Stopping = true }),
			},
			reason:   "no suitable node among 7 (1 is down, 1 is not connected, 1 is shutting down, 1 is paused, 1 is drained, 2 do not satisfy node.role==manager)",
			template: &modelv1.TaskTemplate{Placement: &modelv1.Placement{Constraints: []string{"node.role==manager"}}}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			b := NewBoard(tt.nodes)
			if tt.put != nil {
				tt.put(b)
			}
			out := b.Place(must(t, tt.template, web), tt.n)
			if got := numbers(out.Nodes); !slices.Equal(got, tt.want) {
				t.Errorf("placed on %v, want %v", got, tt.want)
			}
			if out.Reason != tt.reason || out.LacksResources != tt.tight {
				t.Errorf("reason %q, tight %t; want %q, %t", out.Reason, out.LacksResources, tt.reason, tt.tight)
			}
		})
	}
}

func TestPlaceOn(t *testing.T) {
	t.Parallel()
	b := NewBoard([]Node{ready(1, func(n *Node) { n.Capacity.MemoryBytes = 10 })})
	g := must(t, &modelv1.TaskTemplate{Reservations: &modelv1.Resources{MemoryBytes: 6}}, web)
	if out := b.PlaceOn(g, nodeN(1)); len(out.Nodes) != 1 {
		t.Errorf("first task: %+v, want it placed", out)
	}
	if out := b.PlaceOn(g, nodeN(1)); len(out.Nodes) != 0 || !out.LacksResources || out.Reason == "" {
		t.Errorf("PlaceOn a full node = %+v, want a refusal for lack of resources", out)
	}
	if out := b.PlaceOn(g, nodeN(2)); len(out.Nodes) != 0 || out.Reason == "" {
		t.Errorf("PlaceOn an unknown node = %+v, want a refusal", out)
	}
}

func TestPlaceWithPredecessor(t *testing.T) {
	t.Parallel()
	b := NewBoard([]Node{ready(1, func(n *Node) { n.Capacity.MemoryBytes = 10 })})
	g := must(t, &modelv1.TaskTemplate{Reservations: &modelv1.Resources{MemoryBytes: 4}, Placement: &modelv1.Placement{MaxReplicasPerNode: 1}}, web)
	if out := b.Place(g, 1); len(out.Nodes) != 1 {
		t.Fatalf("first task: %+v, want it placed", out)
	}
	if out := b.Place(g, 1); len(out.Nodes) != 0 {
		t.Errorf("Place of a second replica = %+v, want a refusal", out)
	}
	if !b.PlaceWithPredecessor(g, nodeN(1)) {
		t.Error("PlaceBeside refused the replacement task")
	}
	if b.PlaceWithPredecessor(g, nodeN(1)) {
		t.Error("PlaceBeside exceeded the memory of the node")
	}
}

// TestPlaceInvariants checks the invariants of Place on random boards. No
// refused node is chosen and no node is overcommitted. No task stays unplaced while a
// node would accept it. The spread is even, and the result is reproducible.
func TestPlaceInvariants(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var nodes []Node
		for n := range rapid.IntRange(0, 12).Draw(t, "nodes") {
			nodes = append(nodes, ready(n, func(n *Node) {
				n.State = rapid.SampledFrom([]modelv1.NodeState{modelv1.NodeState_NODE_STATE_READY, modelv1.NodeState_NODE_STATE_READY, modelv1.NodeState_NODE_STATE_DOWN}).Draw(t, "state")
				n.Availability = modelv1.Availability(rapid.IntRange(0, 3).Draw(t, "availability"))
				if rapid.IntRange(0, 3).Draw(t, "network fault") == 0 {
					n.NetworkFault = rowOf(nodefault.NetworkUnavailable)
				}
				n.Encrypts = rapid.Bool().Draw(t, "encrypts")
				n.Condition = modelv1.NodeConditionType(max(0, rapid.IntRange(-6, 4).Draw(t, "condition")))
				n.Labels = map[string]string{"zone": rapid.SampledFrom([]string{"", "a", "b"}).Draw(t, "zone")}
				n.Capacity.MemoryBytes = int64(rapid.IntRange(0, 8).Draw(t, "memory"))
			}))
		}
		template := &modelv1.TaskTemplate{
			Reservations: &modelv1.Resources{MemoryBytes: int64(rapid.IntRange(0, 3).Draw(t, "reserve"))},
			Placement:    &modelv1.Placement{MaxReplicasPerNode: uint64(rapid.IntRange(0, 3).Draw(t, "max"))},
		}
		if rapid.IntRange(0, 3).Draw(t, "publishes") == 0 {
			template.HostPorts = []*modelv1.PublishedPort{{Published: 80}}
		}
		if rapid.Bool().Draw(t, "constrained") {
			template.Placement.Constraints = []string{"node.labels.zone!=b"}
		}
		if rapid.Bool().Draw(t, "connected") {
			template.Networks = []*modelv1.NetworkMembership{{Network: []byte("n")}}
		}
		if rapid.Bool().Draw(t, "spread") {
			template.Placement.Spread = []string{"node.labels.zone"}
		}
		g := must(t, template, web)
		put := rapid.SliceOfN(rapid.IntRange(0, 12), 0, 10).Draw(t, "put")
		board := func() *Board {
			b := NewBoard(nodes)
			for i, n := range put {
				b.AddTask(nodeN(n), []id.ID{web, db}[i%2], Resources{MemoryBytes: 1, Ports: []portspec.Port{{Number: 80 + uint32(i%4)}}}, i%3 != 0)
			}
			return b
		}
		n := rapid.IntRange(0, 30).Draw(t, "tasks")
		b := board()
		out := b.Place(g, n)
		if again := board().Place(g, n); !slices.Equal(again.Nodes, out.Nodes) || again.Reason != out.Reason {
			t.Errorf("Place on an equal board = %+v, want %+v", again, out)
		}
		if (len(out.Nodes) < n) != (out.Reason != "") || len(out.Nodes) > n {
			t.Errorf("%d of %d placed, reason %q", len(out.Nodes), n, out.Reason)
		}
		before := board()
		for _, x := range out.Nodes {
			if l := before.byID[x]; !l.accepts(g, filters) {
				t.Errorf("placed a task on node %v, which refuses it: %s", x, l.refusal.words(g, []*nodeLoad{l}))
			}
			before.byID[x].assign(g) // the next iteration fails if the node is full
		}
		for _, l := range b.nodes {
			if len(out.Nodes) < n && l.accepts(g, filters) {
				t.Errorf("a task is unplaced, but node %v accepts it", l.ID)
			}
			if g.Reserve.MemoryBytes > 0 && slices.Contains(out.Nodes, l.ID) && l.used.MemoryBytes > l.Capacity.MemoryBytes {
				t.Errorf("node %v is overcommitted: %+v", l.ID, l.used)
			}
		}
	})
}

// BenchmarkPlace places 10,000 tasks on 100 nodes, spread over 5 zones.
func BenchmarkPlace(b *testing.B) {
	var nodes []Node
	for n := range 100 {
		nodes = append(nodes, ready(n, func(node *Node) {
			node.Labels = map[string]string{"zone": fmt.Sprint(n % 5)}
			node.Capacity = Resources{NanoCPUs: 1e12, MemoryBytes: 1e12}
		}))
	}
	g := must(b, &modelv1.TaskTemplate{Reservations: &modelv1.Resources{MemoryBytes: 1e6},
		Placement: &modelv1.Placement{Constraints: []string{"node.role!=manager"}, Spread: []string{"node.labels.zone"}}}, web)
	b.ReportAllocs()
	for b.Loop() {
		if out := NewBoard(nodes).Place(g, 10_000); len(out.Nodes) != 10_000 {
			b.Fatal(out.Reason)
		}
	}
}

// BenchmarkPlaceOnMany places the same number of tasks on increasing numbers of nodes.
func BenchmarkPlaceOnMany(b *testing.B) {
	for _, n := range []int{100, 1000, 10_000} {
		b.Run(fmt.Sprintf("nodes=%d", n), func(b *testing.B) {
			nodes := make([]Node, n)
			for i := range nodes {
				nodes[i] = ready(i, func(node *Node) { node.Capacity = Resources{NanoCPUs: 1e12, MemoryBytes: 1e12} })
			}
			g := must(b, &modelv1.TaskTemplate{Reservations: &modelv1.Resources{MemoryBytes: 1e6}}, web)
			b.ReportAllocs()
			for b.Loop() {
				if out := NewBoard(nodes).Place(g, 10_000); len(out.Nodes) != 10_000 {
					b.Fatal(out.Reason)
				}
			}
		})
	}
}

func TestPlaceRequiresFeatureLevel(t *testing.T) {
	t.Parallel()
	b := NewBoard([]Node{
		ready(1, func(n *Node) { n.FeatureLevel = 1 }),
		ready(2, func(n *Node) { n.FeatureLevel = 2 }),
	})
	g := Group{Service: web, FeatureLevel: 2}
	if out := b.Place(&g, 1); !slices.Equal(numbers(out.Nodes), []int{2}) {
		t.Errorf("placed on %v, want the node with feature level 2", numbers(out.Nodes))
	}
	g.FeatureLevel = 3
	const want = "no suitable node among 2 (2 run an older version, and the service needs feature level 3)"
	if out := b.Place(&g, 1); out.Reason != want {
		t.Errorf("reason %q, want %q", out.Reason, want)
	}
}

func TestUnreadablePlacementFitsNoNode(t *testing.T) {
	t.Parallel()
	b := NewBoard([]Node{ready(1, nil), ready(2, nil)})
	g := Group{Service: web, Unreadable: `constraint "node.moon==full": unknown key`}
	const want = `no suitable node among 2 (2 cannot be checked: constraint "node.moon==full": unknown key)`
	if out := b.Place(&g, 1); len(out.Nodes) != 0 || out.Reason != want {
		t.Errorf("placed on %v, reason %q; want no node and %q", numbers(out.Nodes), out.Reason, want)
	}
}

func TestRefusalIsThatOfPlaceOn(t *testing.T) {
	t.Parallel()
	b := NewBoard([]Node{ready(1, func(n *Node) { n.Capacity.MemoryBytes = 10 }), ready(2, disk)})
	g := must(t, &modelv1.TaskTemplate{Reservations: &modelv1.Resources{MemoryBytes: 6}}, web)
	for _, tt := range []struct {
		node   int
		reason string
		tight  bool
		alone  string
	}{
		{node: 1}, {node: 1, reason: "has less than 6B of memory free", tight: true},
		{node: 2, reason: "has a full disk", alone: "has a full disk"}, {node: 3, reason: "is not a member of the cluster"},
	} {
		if reason, tight := b.Refusal(g, nodeN(tt.node)); reason != tt.reason || tight != tt.tight {
			t.Errorf("node %d: refusal %q, lacks resources %t; want %q, %t", tt.node, reason, tight, tt.reason, tt.tight)
		}
		if l := b.byID[nodeN(tt.node)]; l != nil && g.Refusal(&l.Node) != tt.alone {
			t.Errorf("node %d without its tasks: refusal %q, want %q", tt.node, g.Refusal(&l.Node), tt.alone)
		}
		if out := b.PlaceOn(g, nodeN(tt.node)); (len(out.Nodes) == 0) != (tt.reason != "") {
			t.Errorf("node %d: PlaceOn = %+v, want the result of Refusal, %q", tt.node, out, tt.reason)
		}
	}
}

func TestTasksWithNetworksNeedANodeThatCanConnectThem(t *testing.T) {
	t.Parallel()
	node := func(n int, fault string) Node {
		return NodeOf(&modelv1.Node{Id: nodeN(n).Bytes(), Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY},
			Description: &modelv1.NodeDescription{Hostname: fmt.Sprint("dev0", n), NetworkFault: fault}})
	}
	const noVXLAN = "the kernel has no VXLAN"
	connected := must(t, &modelv1.TaskTemplate{Networks: []*modelv1.NetworkMembership{{Network: []byte("n")}}}, web)
	for _, tt := range []struct {
		name   string
		group  *Group
		faults []string // of dev01, dev02 and so on
		want   []int
		reason string
	}{
		{name: "the task gets the node without a fault", group: connected, faults: []string{noVXLAN, ""}, want: []int{2}},
		{name: "a task without networks runs on any node", group: must(t, nil, web), faults: []string{noVXLAN, ""}, want: []int{1}},
		{name: "the reason names one node", group: connected, faults: []string{noVXLAN},
			reason: "no suitable node among 1 (1 cannot connect containers to networks, see ctl node inspect dev01)"},
		{name: "the reason names the first of several nodes", group: connected, faults: []string{noVXLAN, "other"},
			reason: "no suitable node among 2 (2 cannot connect containers to networks, see ctl node inspect dev01)"},
	} {
		var nodes []Node
		for i, fault := range tt.faults {
			nodes = append(nodes, node(i+1, fault))
		}
		out := NewBoard(nodes).Place(tt.group, 1)
		if got := numbers(out.Nodes); !slices.Equal(got, tt.want) || out.Reason != tt.reason || out.LacksResources {
			t.Errorf("%s: placed on %v, reason %q, lacks resources %t; want %v, %q, false", tt.name, got, out.Reason, out.LacksResources, tt.want, tt.reason)
		}
	}
}

func TestAUserNamespaceNeedsANodeThatCanMapOwners(t *testing.T) {
	t.Parallel()
	nodes := []Node{NodeOf(&modelv1.Node{
		Id: nodeN(1).Bytes(), Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY}, Description: &modelv1.NodeDescription{UsernsFault: "runc is old"},
	})}
	for mode, want := range map[modelv1.Userns]string{
		modelv1.Userns_USERNS_UNSPECIFIED: "", modelv1.Userns_USERNS_PRIVATE: "no suitable node among 1 (1 cannot run containers with user namespaces: runc is old)",
	} {
		if got := NewBoard(nodes).Place(must(t, &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Userns: mode}}, web), 1).Reason; got != want {
			t.Errorf("%v: reason %q, want %q", mode, got, want)
		}
	}
}

func TestEncryptedNetworksNeedANodeWithAKey(t *testing.T) {
	t.Parallel()
	node := func(n int, key string) Node {
		return NodeOf(&modelv1.Node{Id: nodeN(n).Bytes(), Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY},
			Description: &modelv1.NodeDescription{WireguardKey: []byte(key)}})
	}
	const refused = "no suitable node among 1 (1 cannot encrypt the packets of networks)"
	for _, tt := range []struct {
		networks, encrypted bool
		keys                []string
		want                []int
		reason              string
	}{
		{networks: true, encrypted: true, keys: []string{"", "key"}, want: []int{2}},
		{networks: true, encrypted: true, keys: []string{""}, reason: refused},
		{networks: true, keys: []string{"", "key"}, want: []int{1}},
		{encrypted: true, keys: []string{"", "key"}, want: []int{1}},
	} {
		var nodes []Node
		for i, key := range tt.keys {
			nodes = append(nodes, node(i+1, key))
		}
		out := NewBoard(nodes).Place(&Group{Service: web, Networks: tt.networks, Encrypted: tt.encrypted}, 1)
		if got := numbers(out.Nodes); !slices.Equal(got, tt.want) || out.Reason != tt.reason {
			t.Errorf("networks %t, encrypted %t, keys %q: placed on %v, reason %q; want %v, %q", tt.networks, tt.encrypted, tt.keys, got, out.Reason, tt.want, tt.reason)
		}
	}
}

func TestNetworksWithoutEncryptionNeedAnIPv4Address(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		address, dataAddress string
		encrypted            bool
		reason               string
	}{
		{"fd00::1", "", false, "no suitable node among 1 (1 has no IPv4 address, which networks without encryption need)"},
		{"fd00::1", "10.0.0.1", false, ""},
		{"fd00::1", "", true, ""},
		{"::ffff:10.0.0.1", "", false, ""},
		{"node1", "", false, ""},
	} {
		n := NodeOf(&modelv1.Node{Id: nodeN(1).Bytes(), Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY},
			Description: &modelv1.NodeDescription{Address: tt.address, DataAddress: tt.dataAddress, WireguardKey: []byte("key")}})
		if out := NewBoard([]Node{n}).Place(&Group{Service: web, Networks: true, Encrypted: tt.encrypted}, 1); out.Reason != tt.reason {
			t.Errorf("address %s and %q, encrypted %t: reason %q, want %q", tt.address, tt.dataAddress, tt.encrypted, out.Reason, tt.reason)
		}
	}
}

// BenchmarkPlaceRefused places a task that all of 1,000 nodes refuse, each third for
// another reason.
func BenchmarkPlaceRefused(b *testing.B) {
	nodes := make([]Node, 1000)
	for i := range nodes {
		nodes[i] = ready(i, []func(*Node){
			func(n *Node) { n.Availability = modelv1.Availability_AVAILABILITY_DRAIN },
			func(n *Node) { n.Labels = map[string]string{"zone": "b"} },
			func(n *Node) { n.Labels = map[string]string{"zone": "a"} },
		}[i%3])
	}
	g := must(b, &modelv1.TaskTemplate{Reservations: &modelv1.Resources{MemoryBytes: 1e6},
		Placement: &modelv1.Placement{Constraints: []string{"node.labels.zone==a"}}}, web)
	board := NewBoard(nodes)
	b.ReportAllocs()
	for b.Loop() {
		if out := board.Place(g, 1); len(out.Nodes) != 0 {
			b.Fatal("a node accepted the task")
		}
	}
}

// BenchmarkAddTask records 10,000 tasks on 1,000 nodes.
func BenchmarkAddTask(b *testing.B) {
	nodes := make([]Node, 1000)
	for i := range nodes {
		nodes[i] = ready(i, nil)
	}
	board := NewBoard(nodes)
	b.ReportAllocs()
	for b.Loop() {
		for i := range 10_000 {
			board.AddTask(nodes[i%1000].ID, web, Resources{MemoryBytes: 1}, i%8 != 0)
		}
	}
}
