// Package state reads a swarm from its managers and judges what is wrong with it. Read returns the swarm once, and a
// Watcher keeps it current.
//
// It owns the choice of the manager, the pace of the calls, and the rules by which a node is silent or a slot fails.
// It leaves sentences to package summary and HTML to package view.
//
// Invariants:
//
//   - A Swarm never changes after it is returned.
//   - No read waits for the quorum, because the state matters most when the quorum is lost.
package state

import (
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/natural"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/teamspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Contact states how current a Swarm is.
type Contact int

// The values of Contact.
const (
	// Live means that a manager with contact to the quorum has answered.
	Live Contact = iota
	// NoLeader means that only managers without that contact have answered.
	NoLeader
	// NoAnswer means that no manager has answered.
	NoAnswer
)

// A Failure is the error of a manager that has not answered.
type Failure struct {
	Host string
	Err  error
}

// IsOutOfContact reports whether the manager runs, but has been without a quorum for too long to serve reads.
func (f Failure) IsOutOfContact() bool { return rpc.IsOutOfContact(f.Err) }

// RefusesUser reports whether the manager has answered, but does not accept the user or the certificate.
func (f Failure) RefusesUser() bool {
	return errdefs.IsUnauthorized(f.Err) || errdefs.IsPermissionDenied(f.Err)
}

// A Swarm is the state of a swarm at one moment. Its times are log time in Unix nanoseconds.
type Swarm struct {
	Name    string
	Contact Contact
	// Failures has an entry for each manager whose call has failed, unless Contact is Live.
	Failures []Failure
	// Now is the time of the last answer. AsOf is the time of the state: earlier than Now without a leader. Both are 0
	// if no manager has ever answered.
	Now, AsOf int64
	// BelowFloor is true if the swarm waits for an operator to raise its feature level. Its nodes and tasks are then out of date.
	BelowFloor bool
	// Lease is the time after which the tasks of a silent node are replaced.
	Lease time.Duration
	// RootRotation is the rotation of the root CA that is in progress, or nil. It can be as old as listsPause.
	RootRotation *controlv1.RotationView
	// FloatingAddresses are those of the settings. The nodes report which of them they hold.
	FloatingAddresses []*modelv1.FloatingAddress
	RefusedPorts      []RefusedPorts

	// Nodes, Services and Stacks are sorted by name.
	Nodes    []*Node
	Services []*Service
	Stacks   []*Stack
	Networks []*modelv1.Network
	// Deployments has the newest deployment of each stack, by the name of the stack. Only those that have failed or were cancelled can
	// have their steps. DeploymentsUnknown is true if the list can be incomplete or out of date.
	Deployments        []*controlv1.DeploymentView
	DeploymentsUnknown bool
	// Teams are sorted by name. Their use can be as old as listsPause.
	Teams []*controlv1.TeamView
	// InTeams is true for the user of teams. The Swarm then has only their objects, and no faults or events of nodes.
	InTeams bool
	// Events are those of the last day, oldest first. Events before EventsSince can be missing.
	Events      []Event
	EventsSince int64
	// NodeFailures are those that the managers have stored, the newest first.
	NodeFailures []*modelv1.NodeFailure

	nodes     map[string]*Node    // by id
	services  map[string]*Service // by name
	blackouts []blackout
}

// A Stack is a set of services that were deployed together.
type Stack struct {
	// Name is empty for the services that belong to no stack.
	Name     string
	Services []*Service
	// Deployment is the newest one, or nil.
	Deployment *controlv1.DeploymentView
}

// Usage is what containers use.
type Usage struct {
	CPUs   float64
	Memory uint64 // bytes
}

// Plus returns the sum of u and v.
func (u Usage) Plus(v Usage) Usage { return Usage{u.CPUs + v.CPUs, u.Memory + v.Memory} }

// facts are the newest answers of the managers. Writers replace slices and maps and never change them, so that a
// copy of the struct is a snapshot.
type facts struct {
	contact   Contact
	failures  []Failure
	silence   time.Duration // since the answering manager had contact with the quorum
	clock     int64         // of the answering manager
	nodes     []*controlv1.NodeView
	inTeams   bool
	blackouts []blackout
	lists
	deployments  deployments
	events       []Event
	eventsSince  int64
	nodeFailures []*modelv1.NodeFailure
	hostUsage    map[string]*HostUsage            // by node id
	usage        map[string]Usage                 // by task id
	pulls        map[string]*modelv1.PullProgress // by task id
	findings     map[string][]*controlv1.Finding  // by service id or floating address
}

// now returns the log time of the last answer.
func (f *facts) now() int64 { return f.clock + f.logTimeAhead }

// newSwarm judges the facts.
func newSwarm(f *facts) *Swarm {
	s := &Swarm{
		Name: f.cluster.GetSpec().GetName(), Contact: f.contact, Failures: f.failures, Now: f.now(), AsOf: f.now() - int64(f.silence),
		Lease: clusterspec.Lease(f.cluster.GetSpec()), Networks: f.networks, Events: slices.Clip(f.events), EventsSince: f.eventsSince, NodeFailures: f.nodeFailures,
		blackouts: f.blackouts, RootRotation: f.rotation, Teams: f.teams, InTeams: f.inTeams, nodes: map[string]*Node{}, services: map[string]*Service{},
		FloatingAddresses: f.cluster.GetFloatingAddresses(), BelowFloor: f.cluster != nil && f.cluster.GetFeatureLevel() < featurelevel.Floor,
	}
	s.addNodes(f)
	s.addServices(f)
	s.addStacks()
	s.addDeployments(f)
	s.addRefusedPorts(f)
	return s
}

func (s *Swarm) addStacks() {
	byName := map[string]*Stack{}
	for _, svc := range s.Services {
		if byName[svc.Stack] == nil {
			byName[svc.Stack] = &Stack{Name: svc.Stack}
			s.Stacks = append(s.Stacks, byName[svc.Stack])
		}
		byName[svc.Stack].Services = append(byName[svc.Stack].Services, svc)
	}
	slices.SortFunc(s.Stacks, func(a, b *Stack) int { return natural.Compare(a.Name, b.Name) })
}

// Service returns the service with a name, or nil.
func (s *Swarm) Service(name string) *Service { return s.services[name] }

// Stack returns the stack with a name, or nil.
func (s *Swarm) Stack(name string) *Stack {
	return first(s.Stacks, func(stack *Stack) bool { return stack.Name == name })
}

// TeamOf returns the name of the team that owns the objects with a name, or "".
func (s *Swarm) TeamOf(name string) string {
	return first(s.Teams, func(v *controlv1.TeamView) bool { return teamspec.Owns(v.GetTeam().GetSpec(), name) }).GetTeam().GetSpec().GetName()
}

// Node returns the node with a Node.Ref, or nil.
func (s *Swarm) Node(ref string) *Node {
	return first(s.Nodes, func(n *Node) bool { return n.Ref == ref })
}

// NodeByID returns the node with an id, or nil.
func (s *Swarm) NodeByID(id []byte) *Node { return s.nodes[string(id)] }

// Source returns the manager that has answered, or nil.
func (s *Swarm) Source() *Node { return first(s.Nodes, func(n *Node) bool { return n.GetSelf() }) }

// Leader returns the leader, or nil.
func (s *Swarm) Leader() *Node {
	return first(s.Nodes, func(n *Node) bool { return n.GetManager().GetLeader() && s.Contact == Live })
}

// Voters returns the managers that vote, and the witness.
func (s *Swarm) Voters() []*Node {
	return Where(s.Nodes, func(n *Node) bool { return n.GetManager().GetVoter() })
}

// Troubled returns the services that need an operator.
func (s *Swarm) Troubled() []*Service {
	return Where(s.Services, func(s *Service) bool { return s.Trouble != NoTrouble })
}

// Since returns the time from at to the last answer.
func (s *Swarm) Since(at int64) time.Duration { return time.Duration(max(0, s.Now-at)) }

// Where returns the elements of list for which ok is true.
func Where[T any](list []T, ok func(T) bool) (found []T) {
	for _, v := range list {
		if ok(v) {
			found = append(found, v)
		}
	}
	return found
}

func first[T any](list []*T, ok func(*T) bool) *T {
	if i := slices.IndexFunc(list, ok); i >= 0 {
		return list[i]
	}
	return nil
}
