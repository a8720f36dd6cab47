package stats_test

import (
	"maps"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/stats"
	"github.com/skep-project/skep/manager/store/storetest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestRunningTasksWhosePublishedPortAnswersOnlyOnLoopbackAreCounted(t *testing.T) {
	t.Parallel()
	const address, loopback = modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS, modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK
	s, _, log := storetest.New()
	for name, tt := range map[string]struct {
		published uint32
		status    *modelv1.TaskStatus
	}{
		"closed":     {80, &modelv1.TaskStatus{State: taskstate.Running, ProbeAnswer: loopback}},
		"reachable":  {80, &modelv1.TaskStatus{State: taskstate.Running, ProbeAnswer: address}},
		"starting":   {80, &modelv1.TaskStatus{State: taskstate.Starting, ProbeAnswer: loopback}},
		"admin-port": {81, &modelv1.TaskStatus{State: taskstate.Running, ProbeAnswer: loopback}},
	} {
		service := id.New().Bytes()
		template := &modelv1.TaskTemplate{
			Container: &modelv1.ContainerSpec{Health: &modelv1.HealthCheck{Probe: &modelv1.HealthProbe{Port: 80}}},
			HostPorts: []*modelv1.PublishedPort{{Published: 8080, Target: tt.published}},
		}
		task := &modelv1.Task{Id: id.New().Bytes(), Service: service, Revision: 1, Slot: 1, Desired: taskstate.Running, Status: tt.status}
		if err := log.Do(
			&logv1.Operation{Op: &logv1.Operation_PutService{PutService: &modelv1.Service{Id: service, Spec: &modelv1.ServiceSpec{Name: name}, Target: 1}}},
			&logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{Service: service, Number: 1, Template: template}}},
			&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: task}},
		); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := stats.CountObjects(s.Snapshot(), time.Time{}).LoopbackTasks, map[string]int{"closed": 1}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
