package uitest

import (
	"fmt"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const day = 24 * time.Hour

// New returns a swarm of ready nodes without services. The managers are m1 and so on, and the last of them leads. The
// workers are w01 and so on.
func New(managers, workers int) *Swarm {
	s := &Swarm{FeatureLevel: featurelevel.Floor, Findings: map[string][]*controlv1.Finding{}, Calls: map[string]int{}, changed: make(chan struct{})}
	for i := 1; i <= managers; i++ {
		name := fmt.Sprint("m", i)
		n := s.AddNode(name)
		n.Manager = &controlv1.ManagerStatus{
			Leader: i == managers, Voter: true, Reachability: controlv1.ManagerStatus_REACHABILITY_REACHABLE, Address: n.GetNode().GetDescription().GetAddress() + ":2377",
		}
		s.Managers = append(s.Managers, &Manager{Name: name, swarm: s})
	}
	for i := 1; i <= workers; i++ {
		s.AddNode(fmt.Sprintf("w%02d", i))
	}
	return s
}

// AddNode adds a ready worker.
func (s *Swarm) AddNode(name string) *controlv1.NodeView {
	i := len(s.Nodes)
	issued := time.Duration(3+i*5%31) * day
	n := &controlv1.NodeView{Node: &modelv1.Node{
		Id: ID(name), Meta: &modelv1.Meta{Version: 7}, Spec: &modelv1.NodeSpec{Labels: map[string]string{"zone": string("abc"[i%3])}},
		Status:  &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY},
		Current: &modelv1.Certificate{IssuedAt: Ago(issued), NotAfter: Ago(issued - 90*day)},
		Description: &modelv1.NodeDescription{
			Hostname: name, Address: fmt.Sprintf("10.20.%d.%d", i%3+1, 11+i/3), Os: "linux", Architecture: "amd64", Version: "1.0", FeatureLevel: featurelevel.Floor, Runtime: "containerd 2.3.7, runc 1.5.2",
			Resources: &modelv1.Resources{NanoCpus: 8e9, MemoryBytes: 12e9},
		},
	}}
	s.Nodes = append(s.Nodes, n)
	return n
}

// AddService adds a service whose tasks run, on one node after the other. The part of its name before "_" is its stack.
func (s *Swarm) AddService(name, version string, replicas uint64, networks ...string) *controlv1.ServiceView {
	spec := &modelv1.ServiceSpec{
		Name: name, Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: replicas}},
		Update: &modelv1.UpdateConfig{Parallelism: 2}, Rollback: &modelv1.UpdateConfig{Parallelism: 2},
	}
	if stack, _, found := strings.Cut(name, "_"); found {
		spec.Labels = map[string]string{clusterspec.StackLabel: stack}
	}
	v := &controlv1.ServiceView{
		Service:  &modelv1.Service{Id: ID(name), Meta: &modelv1.Meta{Version: 42, UpdatedAt: Ago(time.Duration(2+ID(name)[1]%40) * day)}, Spec: spec, Target: 1},
		Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: image(name, version)}}, Desired: replicas,
	}
	for _, network := range networks {
		v.Template.Networks = append(v.Template.Networks, &modelv1.NetworkMembership{Network: ID("network " + network)})
		v.Networks = append(v.Networks, &controlv1.NetworkSummary{Id: ID("network " + network), Name: network})
	}
	s.Services = append(s.Services, v)
	for slot := uint64(1); slot <= replicas; slot++ {
		s.AddTask(v, slot, s.Nodes[len(s.Tasks)%len(s.Nodes)], taskstate.Running, v.GetService().GetMeta().GetUpdatedAt())
	}
	return v
}

func image(service, version string) string {
	return "registry.example/" + strings.ReplaceAll(service, "_", "/") + ":" + version
}

// AddGlobal adds a service with a running task on each node.
func (s *Swarm) AddGlobal(name, version string, networks ...string) {
	v := s.AddService(name, version, 0, networks...)
	v.Service.Spec.Mode, v.Desired = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}, uint64(len(s.Nodes))
	for _, n := range s.Nodes {
		s.AddTask(v, 0, n, taskstate.Running, Ago(16*day))
	}
}

// AddNetwork adds a network.
func (s *Swarm) AddNetwork(name string) *modelv1.NetworkSpec {
	n := &modelv1.Network{Id: ID("network " + name), Spec: &modelv1.NetworkSpec{Name: name}, Subnets: []string{fmt.Sprintf("10.0.%d.0/24", len(s.Networks)+1)}}
	s.Networks = append(s.Networks, n)
	return n.GetSpec()
}

// AddTask adds a task of the service's target revision that has had its state since at. node can be nil.
func (s *Swarm) AddTask(v *controlv1.ServiceView, slot uint64, node *controlv1.NodeView, state taskstate.State, at int64) *controlv1.TaskView {
	s.index++
	t := &controlv1.TaskView{
		ServiceName: v.GetService().GetSpec().GetName(), NodeName: node.GetNode().GetDescription().GetHostname(), Image: v.GetTemplate().GetContainer().GetImage(),
		Task: &modelv1.Task{
			Id: ID(fmt.Sprint("task ", s.index)), Service: v.GetService().GetId(), Revision: v.GetService().GetTarget(), Slot: slot, Node: node.GetNode().GetId(),
			Desired: taskstate.Running, Status: &modelv1.TaskStatus{State: state, At: at}, CreatedIndex: s.index, CreatedAt: at,
		},
	}
	if taskstate.Terminal(state) {
		t.Task.Desired, t.Task.DesiredAt = taskstate.Shutdown, at
	}
	for _, m := range v.GetTemplate().GetNetworks() {
		t.Task.Attachments = append(t.Task.Attachments, &modelv1.Attachment{Network: m.GetNetwork()})
	}
	s.Tasks = append(s.Tasks, t)
	return t
}

// Replace stops the newest task of a slot and adds the next one, with its event.
func (s *Swarm) Replace(service string, slot uint64, node string, state taskstate.State, at int64) *controlv1.TaskView {
	old := s.Task(service, slot)
	if old.Task.Desired, old.Task.DesiredAt = taskstate.Shutdown, at; old.GetUnknownSince() == 0 && !taskstate.Terminal(old.GetTask().GetStatus().GetState()) {
		old.Task.Status = &modelv1.TaskStatus{State: taskstate.Shutdown, At: at}
	}
	var n *controlv1.NodeView
	if node != "" {
		n = s.Node(node)
	}
	t := s.AddTask(s.Service(service), slot, n, state, at)
	if state == taskstate.Failed {
		t.Task.Status.Error, t.Task.Status.ExitCode = "task: non-zero exit (78)", new(int32(78))
	}
	s.Event(at, "task", taskstate.Name(state), fmt.Sprint(service, ".", slot), t.GetTask().GetStatus().GetError(), "service", service, "node", node)
	return t
}

// Lose ends the contact with a node some time ago. After 10 s it is down, and its tasks should stop.
func (s *Swarm) Lose(name string, ago time.Duration) {
	const lease = 10 * time.Second
	n := s.Node(name)
	n.Node.Status = &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_UNKNOWN, LostSince: Ago(ago)}
	if m := n.GetManager(); m != nil {
		m.Reachability, m.UnreachableSince, m.Leader = controlv1.ManagerStatus_REACHABILITY_UNREACHABLE, Ago(ago), false
		s.Event(Ago(ago-time.Second), "node", "unreachable", name, "")
	}
	if ago >= lease {
		n.Node.Status.State = modelv1.NodeState_NODE_STATE_DOWN
		s.Event(Ago(ago-lease), "node", "down", name, "no heartbeat for 10s")
	}
	for _, t := range s.Tasks {
		if t.GetNodeName() != name || taskstate.Terminal(t.GetTask().GetStatus().GetState()) {
			continue
		}
		if t.UnknownSince = Ago(ago); ago >= lease {
			t.Task.Desired, t.Task.DesiredAt = taskstate.Shutdown, Ago(ago-lease)
		}
		if t.GetTask().GetSlot() == 0 && ago >= lease {
			s.Service(t.GetServiceName()).Desired--
		}
	}
}
