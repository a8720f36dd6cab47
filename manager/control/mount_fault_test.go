package control

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestMisplacedDataIsAFaultOfTheVersionThatMadeTheMounts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		mountAt := func(target string) []*modelv1.Mount {
			return []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "db-{{.Task.Slot}}", Target: target}}
		}
		req := web()
		req.Template.Container.Mounts = mountAt("/date")
		x := w.Create(req)
		misplace := func(target string) *controlv1.MountFault {
			w.Settle(nil)
			before, status := w.Snapshot(), &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY}
			if got := w.View("web").GetMountFault(); got != nil {
				t.Errorf("got %v before the report on the new task, want no fault", got)
			}
			for task := range before.TasksByService(x) {
				status.MisplacedData = append(status.MisplacedData, &modelv1.MisplacedData{Task: task.ID.Bytes(), Filled: "/data", Volume: "db-1", Target: target})
			}
			w.Observe(1, status)
			if !mountFaultChanged(before, w.Snapshot(), x) {
				t.Error("a watch would not send the fault")
			}
			return w.View("web").GetMountFault()
		}
		update := func(change func(*modelv1.ContainerSpec)) (version uint64) {
			if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { change(r.GetTemplate().GetContainer()) }); err != nil {
				t.Fatal(err)
			}
			return w.View("web").GetService().GetMeta().GetVersion()
		}

		created := w.View("web").GetService().GetMeta().GetVersion()
		const cause = "web.1: it writes its data to /data, which the next task does not get, while its volume db-1 at /date is empty"
		const cure = "ctl service update --mount-rm /date --mount-add 'source=db-{{.Task.Slot}},target=/data' web"
		if got := misplace("/date"); got.GetMessage() != cause || got.GetCommand() != cure || got.GetVersion() != created {
			t.Errorf("got %v, want %q and %q for version %d", got, cause, cure, created)
		}
		for _, ref := range []string{"web", "web.1"} {
			resp, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: ref})
			swarmtest.CheckCommands(t, resp)
			if got := w.FormatAnswer(ref); err != nil || !strings.Contains(got, cause) || !strings.Contains(got, cure) || !strings.Contains(got, "--mount-add target=/data web") {
				t.Errorf("explain %s: got %v and\n%s\nwant the cause, the cure and the consent", ref, err, got)
			}
		}
		update(func(c *modelv1.ContainerSpec) { c.Env = []string{"A=1"} })
		if got := misplace("/date"); got == nil || got.GetVersion() != 0 {
			t.Errorf("after another change: got %v, want a fault without a version", got)
		}
		moved := update(func(c *modelv1.ContainerSpec) { c.Mounts = mountAt("/dat") })
		if got := misplace("/dat"); got.GetVersion() != moved {
			t.Errorf("after a change of the mounts: got %v, want version %d", got, moved)
		}
	})
}
