package netstate

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/dispatch/clustertest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// BenchmarkNetwork sends the change of one task to the sessions of 50 nodes: the task becomes ready.
// All tasks are in one network, or their service publishes a port and the network is isolated. It
// includes the encoding for each session.
func BenchmarkNetwork(b *testing.B) {
	const nodes = 50
	for _, v := range []struct {
		name  string
		tasks int
		ports bool
	}{{"1000", 1_000, false}, {"10000", 10_000, false}, {"published1000", 1_000, true}} {
		b.Run(v.name, func(b *testing.B) {
			var c *clustertest.Cluster
			var sessions []*Session
			tasks := v.tasks
			ready, buffer, size := tasks, []byte(nil), 0
			for b.Loop() {
				if ready == tasks { // all tasks are ready: begin again
					b.StopTimer()
					c, sessions = networkWithSessions(b, tasks, nodes, v.ports)
					ready = 0
					b.StartTimer()
				}
				c.Must(report(1000+ready, 1+ready%nodes, taskstate.Running))
				ready++
				for _, v := range sessions {
					snap := v.Refresh(nil, false)
					state, _ := v.Next(snap, false)
					if len(state.GetTasks()) != 1 {
						b.Fatalf("%v, want one task", state)
					}
					a := &dispatchv1.Assignments{Index: snap.Index(), Networks: state}
					var err error
					if buffer, err = (proto.MarshalOptions{}).MarshalAppend(buffer[:0], &dispatchv1.SessionResponse{Assignments: a}); err != nil {
						b.Fatal(err)
					}
					size = len(buffer)
				}
			}
			b.ReportMetric(float64(size), "bytes/message")
		})
	}
}

// BenchmarkCompleteNetwork composes and encodes the complete state of a network of 10,000 tasks
// for one session.
func BenchmarkCompleteNetwork(b *testing.B) {
	_, sessions := networkWithSessions(b, 10_000, 50, false)
	for b.Loop() {
		state, _ := sessions[0].Next(sessions[0].Refresh(nil, true), true)
		if _, err := proto.Marshal(state); err != nil || len(state.GetTasks()) != 10_000 {
			b.Fatalf("%d tasks, %v", len(state.GetTasks()), err)
		}
	}
}

// networkWithSessions returns a cluster with tasks in one network, spread over the nodes, and a
// session of each node that has sent the complete state. With ports, the service of the tasks
// publishes one, and the network is isolated.
func networkWithSessions(b *testing.B, tasks, nodes int, ports bool) (*clustertest.Cluster, []*Session) {
	c := clustertest.New(b.Fatalf, nodes, 0, 0)
	service := clustertest.PutService(500, "web", 1)
	if ports {
		clustertest.WithPorts(service, 8080)
	}
	c.Must(clustertest.PutNetwork(70, ports), service)
	ops := make([]*logv1.Operation, tasks)
	for i := range ops {
		ops[i] = clustertest.CreateTask(1000+i, 500, 1+i%nodes, 70)
	}
	c.Must(ops...)
	shared, sessions := &Networks{store: c.Store}, make([]*Session, nodes)
	for i := range sessions {
		sessions[i] = shared.Open(clustertest.ID(1+i), make(chan struct{}, 1))
		sessions[i].Next(sessions[i].Refresh(nil, true), true)
	}
	return c, sessions
}
