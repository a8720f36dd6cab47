package explain_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestExplainNamesWhatFillsADisk(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Task(50, w.Create(web()), 1, 1, taskstate.Running)
	full := []*modelv1.NodeCondition{{Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE}}
	w.Observe(1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, Conditions: full})
	const volume = dispatchv1.DiskObject_KIND_VOLUME
	for _, tt := range []struct {
		largest       *dispatchv1.DiskObject
		line, command string
	}{
		{&dispatchv1.DiskObject{Kind: dispatchv1.DiskObject_KIND_CONTAINER, Task: num(50).Bytes(), Files: 3}, "the container of web.1: 9GiB in 3 files", "ctl service ps web"},
		{&dispatchv1.DiskObject{Kind: dispatchv1.DiskObject_KIND_LOGS, Task: num(51).Bytes()}, "the logs of a removed task: 9GiB", "ctl image prune"},
		{&dispatchv1.DiskObject{Kind: volume, Volume: "data", Task: num(50).Bytes(), Partial: true}, "volume data of service web: at least 9GiB", "ctl volume inspect dev01/data"},
		{&dispatchv1.DiskObject{Kind: volume, Volume: "x; true"}, "volume x; true: 9GiB", "ctl image prune"},
		{&dispatchv1.DiskObject{Kind: dispatchv1.DiskObject_KIND_IMAGES}, "all images: 9GiB", "ctl image prune"},
	} {
		tt.largest.Bytes = 9 << 30
		w.SetCallNode(func(_ context.Context, _ id.ID, _ dispatchv1.StreamKind, _, response proto.Message) error {
			if disk, is := response.(*dispatchv1.MeasureDiskResponse); is {
				disk.Largest, disk.Used = []*dispatchv1.DiskObject{tt.largest}, 10<<30
			}
			return nil
		})
		got := w.FormatAnswer("dev01")
		for _, want := range []string{"  " + tt.line + "\n  everything else, also of other programs: 1GiB\n", "next: " + tt.command} {
			if !strings.Contains(got, want) {
				t.Errorf("got %q, want %q in it", got, want)
			}
		}
	}
}

func TestAManagerExplainsItsFullDiskWithoutAStoredCondition(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	w.Observe(1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
	w.Group.DiskErr = errors.New("less than 128 MiB is free in /state")
	w.SetCallNode(func(_ context.Context, _ id.ID, _ dispatchv1.StreamKind, _, response proto.Message) error {
		if disk, is := response.(*dispatchv1.MeasureDiskResponse); is {
			disk.Largest = []*dispatchv1.DiskObject{{Kind: dispatchv1.DiskObject_KIND_VOLUME, Volume: "data", Bytes: 9 << 30}}
		}
		return nil
	})
	own, other := w.FormatAnswer("self"), w.FormatAnswer("dev02")
	for _, want := range []string{"its disk is too full", "free in /state", "volume data: 9GiB"} {
		if !strings.Contains(own, want) || strings.Contains(other, want) {
			t.Errorf("got %q, and %q for another node; want %q only in the first", own, other, want)
		}
	}
}
