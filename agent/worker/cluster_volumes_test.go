package worker

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/csi"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// withClusterVolumes restarts the worker with a manager that does not run, so no volume is ever mounted.
func (f *fixture) withClusterVolumes() *csi.Manager {
	m, err := csi.New(csi.Config{
		Cluster: f.cluster, Node: f.node, StateDir: f.dir.Name(), Runtime: f.runtime(), Log: discard,
		Dial: func(context.Context, id.ID) (net.Conn, error) { return nil, errors.New("no socket") },
	})
	if err != nil {
		f.t.Fatal(err)
	}
	f.halt()
	f.volumes = m
	f.start()
	return m
}

func (f *fixture) putWithClusterVolume(task id.ID, desired modelv1.TaskState) *dispatchv1.Assignment {
	a := f.put(task, 4, desired)
	a.ClusterVolumes = map[string][]byte{"data": task.Bytes()}
	return a
}

func (f *fixture) wantNoneUnresponsive() {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.unresponsive) > 0 {
		f.t.Errorf("reported as unresponsive: %v", f.unresponsive)
	}
}

func TestATaskThatWaitsForItsVolumeIsPreparingAndCanBeStopped(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.withClusterVolumes()
		waiting, held, other := id.New(), id.New(), id.New()
		f.apply(f.complete(5, f.putWithClusterVolume(waiting, taskstate.Running), f.putWithClusterVolume(held, taskstate.Ready), f.put(other, 4, taskstate.Running)))
		time.Sleep(10 * time.Minute)
		f.wantLast("waiting", waiting, taskstate.Preparing)
		f.wantLast("held", held, taskstate.Ready)
		f.wantLast("without a volume", other, taskstate.Running)
		f.wantNoneUnresponsive()
		if got := f.Retries(); len(got) != 1 || !strings.Contains(got[waiting], "volume data") {
			t.Errorf("got the reasons %v, want one with the volume", got)
		}
		f.apply(f.complete(6, f.putWithClusterVolume(waiting, taskstate.Shutdown)))
		f.wantLast("stopped", waiting, taskstate.Shutdown)
	})
}

func TestAStartThatWaitsForItsVolumeIsNotStuck(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.withClusterVolumes()
		task := id.New()
		f.apply(f.complete(5, f.putWithClusterVolume(task, taskstate.Running)))
		f.recordState(t.Context(), task, &modelv1.TaskStatus{State: taskstate.Starting})
		f.withClusterVolumes()
		time.Sleep(10 * time.Minute)
		f.wantLast("after a restart", task, taskstate.Starting)
		f.wantNoneUnresponsive()
	})
}

func TestAttachmentsFollowTheOrderOfAssignments(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.withClusterVolumes()
		one := &dispatchv1.AssignedAttachments{Attachments: []*dispatchv1.AssignedAttachment{
			{Id: id.New().Bytes(), Volume: id.New().Bytes(), Driver: "disks", State: volumespec.Attaching},
		}}
		increment := func(index uint64, list *dispatchv1.AssignedAttachments) *dispatchv1.Assignments {
			return &dispatchv1.Assignments{History: f.history.Bytes(), Index: index, VolumeAttachments: list}
		}
		var got []int
		for _, a := range []*dispatchv1.Assignments{f.complete(5), increment(6, one), increment(7, nil), f.complete(8), increment(7, one), increment(9, one)} {
			f.apply(a)
			var d modelv1.NodeDescription
			m.Describe(&d)
			got = append(got, len(d.GetClusterVolumes()))
		}
		if want := []int{0, 1, 1, 0, 0, 1}; !slices.Equal(got, want) {
			t.Errorf("got %v attachments, want %v", got, want)
		}
		f.withClusterVolumes()
		if err := f.Apply(t.Context(), f.complete(8), lease); !errors.Is(err, ErrBehind) {
			t.Errorf("an older set after a restart: got %v, want %v", err, ErrBehind)
		}
	})
}

func TestTheTaskOfATeamIsNoPlugin(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		plugin := id.New()
		set := f.complete(5, f.put(plugin, 4, taskstate.Running), f.put(id.New(), 4, taskstate.Running))
		set.Templates[0].Template.Container.CsiController, set.Put[1].Team = "disks", &modelv1.TeamSpec{Name: "shop"}
		f.apply(set)
		f.Worker.mu.Lock()
		defer f.Worker.mu.Unlock()
		if got := f.csiTasks(); len(got) != 1 || !got[plugin].Equal(exec.CSITask{Controller: "disks", Desired: taskstate.Running}) {
			t.Errorf("got %v, want only the task without a team", got)
		}
	})
}

// stopNotice closes its channel when the volumes must be unmounted.
type stopNotice struct {
	noClusterVolumes
	stopping chan struct{}
}

func (n stopNotice) StopWithHost() { close(n.stopping) }

func TestAHostStopsItsNodePluginsAfterOtherGlobalTasks(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		plugin, user, stopping := id.New(), id.New(), make(chan struct{})
		f.host.SetScript(func(s exec.Spec) exectest.Script {
			return map[id.ID]exectest.Script{user: {StopDelay: 5 * time.Second}}[s.Task]
		})
		f.halt()
		f.volumes = stopNotice{noClusterVolumes{f.runtime()}, stopping}
		f.start()
		set, driver := f.complete(5, f.put(plugin, 4, taskstate.Running), f.put(user, 4, taskstate.Running)), f.template()
		driver.Service, driver.Template.Container.CsiNode = id.New().Bytes(), "disks"
		set.Templates = append(set.Templates, driver)
		set.Put[0].Service, set.Put[0].Slot, set.Put[1].Slot = driver.GetService(), 0, 0
		f.apply(set)
		stopped := make(chan error, 1)
		go func() { stopped <- f.StopWithHost(t.Context()) }()
		f.wantLast("while its user stops", plugin, taskstate.Running)
		select {
		case <-stopping:
		default:
			t.Error("the volumes are not being unmounted")
		}
		if err := <-stopped; err != nil {
			t.Fatal(err)
		}
		f.wantLast("at the end", plugin, taskstate.Orphaned)
	})
}
