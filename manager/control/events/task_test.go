package events_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheFirstTaskAwayFromItsDataHasAnEvent(t *testing.T) {
	t.Parallel()
	w, rev := newWorld(t), revision(1, "postgres")
	rev.GetPutRevision().Template.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "db", Target: "/data"}}
	w.do(putCluster(func(*modelv1.Cluster) {}), putService(func(*modelv1.Service) {}), rev)
	for name, node := range map[string]id.ID{"dev01": dev01, "dev02": dev02} {
		w.do(putNode(node, func(*modelv1.NodeSpec) {}), seen(node, name, ready, ""))
	}
	for i, node := range []id.ID{dev01, dev01, dev02, dev02} {
		x, create := num(byte(30+i)).Bytes(), task(node, "")
		create.GetCreateTask().Id = x
		w.do(create)
		for _, state := range []taskstate.State{taskstate.Starting, taskstate.Running, taskstate.Failed} {
			op := report(state, "", 1)
			op.GetReport().Task, op.GetReport().Node = x, node.Bytes()
			w.do(op)
		}
	}
	got := slices.DeleteFunc(w.next(), func(line string) bool { return !strings.Contains(line, "data-left") })
	if want := []string{"task data-left web.1 node=dev02 service=web: earlier data of volume db is on dev01"}; !slices.Equal(got, want) {
		t.Errorf("events %q, want %q", got, want)
	}
}

func TestAWithdrawalAndAReturnHaveEvents(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.do(putCluster(func(*modelv1.Cluster) {}), putService(func(*modelv1.Service) {}), revision(1, "postgres"))
	w.do(putNode(dev01, func(*modelv1.NodeSpec) {}), seen(dev01, "dev01", ready, ""), task(dev01, ""))
	w.next()
	for i, reason := range []string{"", "lags", "lags", "", ""} {
		op := report(taskstate.Running, "", 0)
		op.GetReport().Status.Readiness = &modelv1.Readiness{Sequence: uint64(i + 1), Withdrawn: reason != "", Reason: reason}
		w.do(op)
	}
	want := []string{"task running web.1 node=dev01 service=web", "task withdrawn web.1 node=dev01 service=web: lags", "task returned web.1 node=dev01 service=web"}
	if got := w.next(); !slices.Equal(got, want) {
		t.Errorf("events %q, want %q", got, want)
	}
}
