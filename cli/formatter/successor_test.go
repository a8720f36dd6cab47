package formatter_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTasksThatShouldRunComeBeforeTheHistoryOfTheirSlot(t *testing.T) {
	t.Parallel()
	var tasks []*controlv1.TaskView
	for _, desired := range []taskstate.State{taskstate.Running, taskstate.Shutdown, taskstate.Ready} {
		tasks = append(tasks, &controlv1.TaskView{ServiceName: "web", Task: &modelv1.Task{Slot: 1, CreatedIndex: uint64(len(tasks)), Desired: desired}})
	}
	for count, want := range map[int][]string{
		2: {"web.1 Running", ` \_ web.1 Shutdown`},
		3: {"web.1 Ready", ` \_ web.1 Running`, ` \_ web.1 Shutdown`},
	} {
		var got []string
		for _, row := range formatter.TaskRows(tasks[:count], 0, formatter.TaskOptions{MarkOlder: true}) {
			got = append(got, fmt.Sprint(row["Name"], " ", row["DesiredState"]))
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestTheReplicasOfAServiceIncludeTheNodesThatItLeavesOut(t *testing.T) {
	t.Parallel()
	global := &modelv1.Service{Spec: &modelv1.ServiceSpec{Mode: &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}}}
	job := &modelv1.Service{Spec: &modelv1.ServiceSpec{Mode: &modelv1.ServiceSpec_GlobalJob{GlobalJob: &modelv1.GlobalJob{}}}}
	for want, v := range map[string]*controlv1.ServiceView{
		"2/3":                 {Service: global, Running: 2, Desired: 2, LeftOut: 1},
		"0/0 (2/3 completed)": {Service: job, Completed: 2, Completions: 2, LeftOut: 1},
	} {
		if got := formatter.ServiceRow(v)["Replicas"]; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	const want = "left out 2 nodes (dev02 is down; …)"
	if got := formatter.LeftOut(&modelv1.JobRun{LeftOut: 2, LeftOutReasons: []string{"dev02 is down"}}); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
