// Package clustertest provides a store with numbered nodes, services and networks, and the operations that change them,
// for the tests of package dispatch and its subpackages.
package clustertest

import (
	"encoding/binary"
	"fmt"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ID returns the id of the object with a number.
func ID(n int) (x id.ID) {
	binary.BigEndian.PutUint64(x[8:], uint64(n)) //nolint:gosec // not negative
	return x
}

// A Cluster is a store with networks. Its nodes are ID(1) and so on, its services
// ID(50), and its networks ID(70).
type Cluster struct {
	*store.Store
	// Fail ends the test.
	Fail func(format string, args ...any)
	// OnPublish is called when a snapshot is public but no watch has its changes. May be nil.
	OnPublish func()
}

// Published implements store.Observer.
func (c *Cluster) Published(_, _ *store.Snapshot, _ []store.Change) {
	if c.OnPublish != nil {
		c.OnPublish()
	}
}

// Restored implements store.Observer.
func (c *Cluster) Restored(*store.Snapshot) {}

// New returns a Cluster whose nodes have numbers and addresses.
func New(fail func(string, ...any), nodes, services, nets int) *Cluster {
	c := &Cluster{Store: store.New(), Fail: fail}
	c.Observe(c)
	c.Must(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{
		Id: ID(900).Bytes(), History: ID(901).Bytes(), Spec: &modelv1.ClusterSpec{}, FeatureLevel: featurelevel.Floor,
	}}})
	for n := range nodes {
		c.Must(PutNode(n+1), SeeNode(n+1, "", fmt.Sprintf("10.9.0.%d:3456", n+1)), &logv1.Operation{Op: &logv1.Operation_NodeNumber{NodeNumber: &logv1.NodeNumber{
			Node: ID(n + 1).Bytes(), Number: uint32(n + 1)}}})
	}
	for n := range nets {
		c.Must(PutNetwork(70+n, false))
	}
	for n := range services {
		c.Must(PutService(50+n, fmt.Sprint("service", n), 1))
	}
	return c
}

// Apply applies operations and reports whether the store has accepted them.
func (c *Cluster) Apply(ops ...*logv1.Operation) bool {
	return c.ApplyProto(c.Snapshot().Index()+1, 1, []*logv1.Transaction{{Units: []*logv1.Unit{{Operations: ops}}}})[0] == nil
}

// Must applies operations, and ends the test if the store refuses them.
func (c *Cluster) Must(ops ...*logv1.Operation) {
	if !c.Apply(ops...) {
		c.Fail("the store refuses %v", ops)
	}
}

// PutNetwork returns an operation that creates a network, or changes its subnets. Those with odd numbers have IPv6.
func PutNetwork(network int, isolated bool) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_PutNetwork{PutNetwork: &modelv1.Network{
		Id: ID(network).Bytes(), Spec: &modelv1.NetworkSpec{Name: fmt.Sprint("net", network-70), Isolated: isolated, Ipv6: network%2 == 1}, Subnets: []string{fmt.Sprintf("10.%d.0.0/16", network-69)}}}}
}

// PutNode returns an operation that creates a node without a number.
func PutNode(node int) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{Id: ID(node).Bytes(), Spec: &modelv1.NodeSpec{}}}}
}

// SeeNode returns an operation that changes the addresses and the WireGuard key of a node.
func SeeNode(node int, described, observed string) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
		Node: ID(node).Bytes(), Description: &modelv1.NodeDescription{Address: described, WireguardKey: []byte("key of " + described)}, Status: &modelv1.NodeStatus{ObservedAddress: observed}}}}
}

// PutService returns an operation that writes a service whose current revision is 1.
func PutService(service int, name string, target uint64, addresses ...*modelv1.Attachment) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_PutService{PutService: &modelv1.Service{
		Id: ID(service).Bytes(), Spec: &modelv1.ServiceSpec{Name: name}, Current: 1, Target: target, VirtualAddresses: addresses}}}
}

// PutTeam creates or changes the team with a number. Its only stack is its name.
func (c *Cluster) PutTeam(team int, name string, allow ...string) {
	spec := &modelv1.TeamSpec{Name: name, Stacks: []string{name}, Allow: allow}
	c.Must(&logv1.Operation{Op: &logv1.Operation_PutTeam{PutTeam: &modelv1.Team{Id: ID(team).Bytes(), Spec: spec}}})
	if c.Snapshot().TeamOf(name) == nil {
		c.Must(&logv1.Operation{Op: &logv1.Operation_Claim{Claim: &modelv1.Claim{Kind: store.ClaimTeamStack, Key: name, Owner: ID(team).Bytes()}}})
	}
}

// WithPorts adds ports to a PutService operation.
func WithPorts(op *logv1.Operation, ports ...uint32) *logv1.Operation {
	op.GetPutService().Spec.Ports = PublishedPorts(ports...)
	return op
}

// PublishedPorts returns ports that lead to port 80.
func PublishedPorts(ports ...uint32) (out []*modelv1.PublishedPort) {
	for _, p := range ports {
		out = append(out, &modelv1.PublishedPort{Published: p, Target: 80})
	}
	return out
}

// Attachment returns the address of the host with the given number in a network.
func Attachment(network, host int) *modelv1.Attachment {
	return &modelv1.Attachment{Network: ID(network).Bytes(), Address: []byte{10, byte(network - 69), byte(host >> 8), byte(host)}}
}

// CreateTask returns an operation that creates a task with an address in each of the networks.
func CreateTask(task, service, node int, nets ...int) *logv1.Operation {
	t := &modelv1.Task{
		Id: ID(task).Bytes(), Service: ID(service).Bytes(), Node: ID(node).Bytes(), Slot: uint64(task), Revision: 1,
		Desired: taskstate.Running,
	}
	for _, n := range nets {
		t.Attachments = append(t.Attachments, Attachment(n, task))
	}
	return &logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: t}}
}

// Delete returns an operation that deletes the object with a number.
func Delete(kind logv1.Kind, n int) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: kind, Key: ID(n).Bytes()}}}
}
