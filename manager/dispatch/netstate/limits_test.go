package netstate

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/manager/dispatch/clustertest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// describePorts returns what an agent has received about ports, in alphabetical order.
func describePorts(received receivedNetworks) string {
	var lines []string
	add := func(where string, open, limited []*modelv1.PublishedPort) {
		for _, p := range open {
			lines = append(lines, fmt.Sprintf("%s %d", where, p.GetPublished()))
		}
		for _, p := range limited {
			lines = append(lines, fmt.Sprintf("%s %d from %s", where, p.GetPublished(), p.GetFrom()))
		}
	}
	for _, m := range received {
		switch m := m.(type) {
		case *dispatchv1.NetworkService:
			add("service", m.GetPorts(), m.GetLimitedPorts())
		case *dispatchv1.NetworkTask:
			add("task", m.GetHostPorts(), m.GetLimitedHostPorts())
			for _, at := range m.GetFloatingPorts() {
				add("floating", at.GetPorts(), at.GetLimitedPorts())
			}
		case *dispatchv1.NetworkHost:
			add("host", m.GetPorts(), m.GetLimitedPorts())
			if m.GetOlder() {
				lines = append(lines, "older host")
			}
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, "; ")
}

func TestALimitedPortIsOnlyInFieldsOfItsOwn(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t.Fatalf, 2, 1, 1)
	describe := func(node int, level uint32) {
		op := clustertest.SeeNode(node, fmt.Sprint("10.9.0.", node), "")
		d := op.GetNodeObservation().GetDescription()
		d.Version, d.FeatureLevel, d.Subnets = "v", level, []string{"10.9.0.0/24"}
		c.Must(op)
	}
	describe(1, featurelevel.Floor)
	describe(2, featurelevel.Floor)
	cluster := proto.CloneOf(c.Store.Snapshot().Cluster())
	cluster.FloatingAddresses = []*modelv1.FloatingAddress{{Address: "10.9.0.9"}}
	c.Must(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: cluster}})
	update := func(revision uint64, from ...string) {
		r, svc := putAliases(50, revision, &modelv1.NetworkMembership{Network: clustertest.ID(70).Bytes()}), clustertest.PutService(50, "db", revision)
		r.GetPutRevision().GetTemplate().HostPorts = []*modelv1.PublishedPort{{Published: 81, Target: 81, From: from}}
		svc.GetPutService().GetSpec().Ports = []*modelv1.PublishedPort{{Published: 80, Target: 80, From: from}}
		c.Must(r, svc)
	}
	update(1)
	c.Must(clustertest.CreateTask(100, 50, 2, 70))
	session, received := (&Networks{store: c.Store}).Open(clustertest.ID(1), nil), receivedNetworks{}
	want := func(when, want string) {
		t.Helper()
		received.receive(t.Fatalf, session, false)
		if got := describePorts(received); got != want {
			t.Errorf("%s: got %q, want %q", when, got, want)
		}
	}
	const open = "floating 81; service 80; task 81"
	want("at first", open)
	update(2, "::2")
	want("before the update has replaced the task", "floating 81 from [::2]; host 81 from []; service 80 from [::2]; task 81 from [::2]")
	describe(2, featurelevel.Floor-1)
	want("beside a node below the floor", "floating 81 from [::2]; host 81 from []; older host; service 80 from [::2]; task 81 from [::2]")
	describe(2, featurelevel.Floor)
	update(3, "::1")
	want("for loopback only", "floating 81 from [::1]; service 80 from [::1]; task 81 from [::1]")
	update(4)
	want("after from=all", open)
}
