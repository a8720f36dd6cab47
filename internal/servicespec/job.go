package servicespec

import (
	"github.com/skep-project/skep/internal/calendar"
	"github.com/skep-project/skep/internal/servicemode"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// job validates the settings of a job and fills in defaults. The caller must own s.
func (f *findings) job(s *modelv1.ServiceSpec) {
	n := s.GetReplicatedJob().GetCompletions()
	f.Check(n <= MaxReplicas, "replicas %d: at most %d", n, MaxReplicas)
	n = s.GetReplicatedJob().GetMaxConcurrent()
	f.Check(n <= MaxReplicas, "max concurrent %d: at most %d", n, MaxReplicas)
	f.Check(s.GetUpdate() == nil, "update config: the tasks of a job are not updated; its next run uses the new settings")
	f.Check(s.GetRollback() == nil, "rollback config: a job has no updates that could be rolled back")
	s.Restart = f.restart(s.GetRestart())
	if s.GetRestart().GetCondition() == modelv1.RestartCondition_RESTART_CONDITION_ANY {
		s.Restart.Condition = modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE // as in Docker Swarm
	}
	if s.GetSchedule() != nil {
		f.schedule(s.GetSchedule())
	}
}

func (f *findings) schedule(s *modelv1.Schedule) {
	_, err := calendar.Parse(s)
	f.AddError("schedule", err)
	_, known := modelv1.ScheduleOverlap_name[int32(s.GetOverlap())]
	f.Check(known, "schedule overlap: want skip, queue or replace")
	f.duration("schedule deadline", s.GetDeadline())
	f.Check(s.GetKeep() <= servicemode.MaxKeptRuns, "schedule keep %d: at most %d runs", s.GetKeep(), servicemode.MaxKeptRuns)
}
