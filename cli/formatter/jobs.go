package formatter

import (
	"bytes"
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// JobTasks describes the list of the tasks of jobs.
var JobTasks = jobTasks()

func jobTasks() Table {
	t := Tasks
	t.Default = slices.Insert(slices.Clone(t.Default), 2, Cell{Text: "{{.Run}}"})
	return t
}

// runNumber formats the run of a task, "" if its service is no job.
func runNumber(t *modelv1.Task) string {
	if t.GetRun() == 0 {
		return ""
	}
	return strconv.FormatUint(t.GetRun(), 10)
}

// compareRuns sorts the tasks of one job by run, the last one first.
func compareRuns(a, b *modelv1.Task) int {
	if !bytes.Equal(a.GetService(), b.GetService()) {
		return 0
	}
	return cmp.Compare(b.GetRun(), a.GetRun())
}

// desiredState returns the state that the managers want for a task. The tasks of a job must
// complete.
func desiredState(t *modelv1.Task) modelv1.TaskState {
	if t.GetRun() != 0 && t.GetDesired() == taskstate.Running {
		return taskstate.Complete
	}
	return t.GetDesired()
}

// LeftOut returns the nodes that a run of a global job has left out, "left out 1 node (dev02 is down)", or "".
func LeftOut(run *modelv1.JobRun) string {
	if run.GetLeftOut() == 0 {
		return ""
	}
	reasons := strings.Join(run.GetLeftOutReasons(), "; ")
	if run.GetLeftOut() > uint64(len(run.GetLeftOutReasons())) {
		reasons += "; …"
	}
	return "left out " + Count(run.GetLeftOut(), "node") + " (" + reasons + ")"
}

// ScheduleTime formats a time in the time zone of a schedule, or in UTC if this computer does not
// know the zone.
func ScheduleTime(ns int64, s *modelv1.Schedule) string {
	if ns == 0 {
		return ""
	}
	zone, err := time.LoadLocation(s.GetTimezone())
	if err != nil {
		zone = time.UTC
	}
	return time.Unix(0, ns).In(zone).Format("2006-01-02 15:04 MST")
}

// NextRun returns when the next run of a scheduled job starts.
func NextRun(v *controlv1.ServiceView) string {
	return ScheduleTime(v.GetNextRun(), v.GetService().GetSpec().GetSchedule())
}
