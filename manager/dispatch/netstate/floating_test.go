package netstate

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/manager/dispatch/clustertest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestANodeWithoutObjectsReceivesEachChangeOfTheFloatingAddresses(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t.Fatalf, 2, 0, 0)
	c.Must(clustertest.PutNode(3), clustertest.SeeNode(1, "10.9.0.1", "10.9.0.1:4000"))
	n, one, two := New(c.Store), clustertest.ID(1), clustertest.ID(2)
	current := n.Open(one, nil)
	unnumbered := n.Open(clustertest.ID(3), nil)
	next := func(s *Session) string {
		sent, _ := s.Next(s.Refresh(nil, false), false)
		if sent.GetDataPath() == nil {
			return ""
		}
		text := "path"
		for _, a := range sent.GetDataPath().GetFloatingAddresses() {
			text += fmt.Sprint(" ", a.GetAddress(), "#", a.GetRank())
		}
		return text
	}
	set := func(want string, addresses ...*modelv1.FloatingAddress) {
		t.Helper()
		cluster := proto.CloneOf(c.Store.Snapshot().Cluster())
		cluster.FloatingAddresses = addresses
		c.Must(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: cluster}})
		if got := next(current); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		if got := next(current) + next(unnumbered); got != "" {
			t.Errorf("got %q again or without a number, want nothing", got)
		}
	}
	set("", &modelv1.FloatingAddress{Address: "10.9.0.1"}) // the node's own
	set("path 10.9.0.9#0", &modelv1.FloatingAddress{Address: "10.9.0.9"})
	set("path 10.9.0.9#2", &modelv1.FloatingAddress{Address: "10.9.0.9", Candidates: [][]byte{two.Bytes(), one.Bytes()}})
	set("path")
}

func TestEveryNodeReceivesTheTasksToWhichAFloatingAddressForwards(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t.Fatalf, 3, 1, 0)
	describe := func(node int) {
		op := clustertest.SeeNode(node, fmt.Sprint("10.9.0.", node), "")
		d := op.GetNodeObservation().GetDescription()
		d.FeatureLevel, d.Subnets, d.Hostname = featurelevel.Floor, []string{"10.9.0.0/24"}, fmt.Sprint("dev", node)
		c.Must(op)
	}
	putRevision := func(number uint64, constraint string) {
		op := putAliases(50, number, &modelv1.NetworkMembership{Network: clustertest.ID(70).Bytes()})
		template := op.GetPutRevision().GetTemplate()
		template.HostPorts, template.Placement = clustertest.PublishedPorts(80), &modelv1.Placement{Constraints: []string{constraint}}
		c.Must(op)
	}
	label := func(node int, value string) {
		n := proto.CloneOf(c.Store.Snapshot().Node(clustertest.ID(node)))
		n.Spec.Labels = map[string]string{"edge": value}
		c.Must(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: n}})
	}
	setAddresses := func(addresses ...*modelv1.FloatingAddress) {
		cluster := proto.CloneOf(c.Store.Snapshot().Cluster())
		cluster.FloatingAddresses = addresses
		c.Must(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: cluster}})
	}
	for node := 1; node <= 3; node++ {
		describe(node)
	}
	c.Must(clustertest.PutNetwork(70, true))
	putRevision(1, "node.hostname==dev2")
	label(2, "yes")
	c.Must(clustertest.CreateTask(100, 50, 2, 70))
	setAddresses(&modelv1.FloatingAddress{Address: "10.9.0.8", Constraints: []string{"node.labels.edge==yes"}},
		&modelv1.FloatingAddress{Address: "10.9.0.9", Constraints: []string{"node.hostname==dev1"}})

	n := &Networks{store: c.Store}
	other, own := n.Open(clustertest.ID(1), nil), n.Open(clustertest.ID(2), nil)
	agents := map[*Session]receivedNetworks{other: {}, own: {}}
	want := func(when string, s *Session, task int, want string) {
		t.Helper()
		agents[s].receive(t.Fatalf, s, false)
		got := "no task"
		if m, has := agents[s][keyOfMessage(&dispatchv1.NetworkTask{Task: clustertest.ID(task).Bytes()})].(*dispatchv1.NetworkTask); has {
			got = fmt.Sprintf("%d", m.GetPublishedAddress())
			for _, p := range m.GetFloatingPorts() {
				got += fmt.Sprintf(" %s:%d", p.GetAddress(), len(p.GetPorts()))
			}
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", when, got, want)
		}
	}
	const forwarded = "[10 1 0 100] 10.9.0.8:1 10.9.0.9:0"
	want("on another node", other, 100, forwarded)
	want("on the task's node", own, 100, forwarded)
	if agents[own][keyOfMessage(&dispatchv1.NetworkPeer{Number: 3})] == nil {
		t.Error("the task's node lacks a node through which clients can come")
	}
	label(2, "no")
	want("without the label", other, 100, "no task")
	want("without the label, on the task's node", own, 100, "[] 10.9.0.8:0 10.9.0.9:0")
	label(2, "yes")

	putRevision(2, "node.hostname==dev3")
	next := clustertest.CreateTask(101, 50, 3, 70)
	next.GetCreateTask().Revision = 2
	c.Must(clustertest.PutService(50, "service0", 2), next)
	want("during an update to an internal node", other, 100, forwarded)
	want("for the task on the internal node", other, 101, "no task")
	setAddresses(&modelv1.FloatingAddress{Address: "10.9.0.8", Unannounced: true})
	want("with an unannounced address", own, 100, "[]")
	setAddresses()
	want("without addresses", own, 100, "[]")
}
