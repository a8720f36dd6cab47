package commands

import (
	"fmt"
	"io"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/controltest"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/stats"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// largeSwarm returns 500 services on 20 nodes. Each has 3 replicas, and each slot has 2 earlier tasks.
func largeSwarm() *controltest.World {
	w := controltest.NewWorld(&testing.T{}, 1)
	for n := byte(2); n <= 20; n++ {
		w.Node(n, modelv1.Role_ROLE_WORKER)
	}
	for i := range 500 {
		req := swarmtest.Web()
		req.Spec = &modelv1.ServiceSpec{Name: fmt.Sprint("web", i), Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 3}}}
		req.Template.Container.Env = []string{"DATABASE=postgres://db/shop", "LOG=info"}
		service := w.PutService(req)
		for n := range 9 {
			state := []taskstate.State{taskstate.Shutdown, taskstate.Shutdown, taskstate.Running}[n/3]
			w.Do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
				Id: id.New().Bytes(), Service: service.Bytes(), Revision: 1, Slot: uint64(n%3 + 1), Node: swarmtest.Num(byte((i+n)%20 + 1)).Bytes(),
				Role: modelv1.TaskRole_TASK_ROLE_INCUMBENT, Desired: state, Status: &modelv1.TaskStatus{State: state},
			}}})
		}
	}
	return w
}

// BenchmarkServiceList has the work of the manager and of ctl for "service ls", without the start of ctl and the connection.
func BenchmarkServiceList(b *testing.B) {
	w := largeSwarm()
	for b.Loop() {
		sent, err := w.ListServices(b.Context(), &controlv1.ListServicesRequest{})
		data, _ := proto.Marshal(sent)
		received := &controlv1.ListServicesResponse{}
		if err != nil || proto.Unmarshal(data, received) != nil {
			b.Fatal(err)
		}
		var rows []formatter.Row
		for _, v := range received.GetServices() {
			rows = append(rows, formatter.ServiceRow(v))
		}
		if err := formatter.ServiceTable.Print(io.Discard, formatter.Options{}, rows); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkServiceMetrics has the part of a scrape that reads the state of the swarm.
func BenchmarkServiceMetrics(b *testing.B) {
	snap := largeSwarm().Snapshot()
	for b.Loop() {
		stats.CountObjects(snap, snap.Now())
	}
}
