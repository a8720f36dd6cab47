package clitest

import (
	"time"

	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// AddPing creates the service ping, which has many settings, and returns when its two tasks run on managers. flags are further
// flags of "service create".
func (s *Swarm) AddPing(flags string) {
	s.Helper()
	s.Ctl("service create --detach --name ping --replicas 2 --label site=seoul --env A=1 --env 'B=two words' " +
		"--mount type=bind,source=/srv,target=/data,readonly --limit-cpu 0.5 --limit-memory 64m --limit-pids 100 --reserve-memory 32m " +
		"--constraint node.role==manager --placement-pref spread=node.labels.rack " + flags + " alpine ping docker.com")
	s.Await("the tasks of ping", func() bool {
		v := s.View("ping")
		return v.GetRunning() > 0 && v.GetRunning() == v.GetService().GetSpec().GetReplicated().GetReplicas()
	})
}

// AddPingHistory lets the first slot of ping have a failed and a rejected task, and the second one a task on a lost node. It
// returns when both slots run again. It needs virtual time and three managers.
func (s *Swarm) AddPingHistory() {
	s.Helper()
	first := s.RunningTask("ping.1")
	s.EndTask(first, &modelv1.TaskStatus{State: taskstate.Failed, Error: phrase.NonZeroExit(255), ExitCode: new(int32(255))})
	s.Await("the next task of the slot", func() bool {
		for t := range s.Snapshot().TasksByService(first.Service) {
			if t.Slot == 1 && !t.Terminal() && !t.Node.IsZero() {
				s.EndTask(t, &modelv1.TaskStatus{State: taskstate.Rejected, Error: phrase.MissingImage("alpine:latest", "docker.io").Error()})
				return true
			}
		}
		return false
	})
	time.Sleep(20 * time.Second)
	s.PowerOff(s.RunningTask("ping.2").Node[15])
	time.Sleep(20 * time.Second)
}

// EndTask lets the node of a task report that it has ended, whatever its program would do.
func (s *Swarm) EndTask(t *store.Task, status *modelv1.TaskStatus) {
	s.Helper()
	s.Do(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{Task: t.ID.Bytes(), Node: t.Node.Bytes(), Status: status}}})
}
