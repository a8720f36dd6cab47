package volumes_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A pinWorld is a swarm of three ready nodes with the reconcile loop. It needs synctest.
type pinWorld struct {
	*world
	nodes swarmtest.NodeVolumes
}

func newPinWorld(t *testing.T) pinWorld {
	nodes := swarmtest.NodeVolumes{1: nil, 2: nil, 3: nil}
	w := pinWorld{volumeWorld(t, nodes), nodes}
	for n := range byte(3) {
		w.Observe(n+1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
	}
	return w
}

// createOld creates a service whose mount does not wait for a pin, as versions before 0.1 have stored it.
func (w pinWorld) createOld(req *controlv1.CreateServiceRequest) {
	w.Helper()
	w.EditStoredTemplate(w.Create(req), func(t *modelv1.TaskTemplate) { t.Container.Mounts[0].WaitForPin = false })
}

// pin creates a pinned volume on dev03, which is the scheduler's last choice, and returns the warnings.
func (w pinWorld) pin(name string) []string {
	w.Helper()
	resp, err := w.CreateVolume(w.Ctx(), &controlv1.CreateVolumeRequest{RequestId: newRequestID(), Name: name, Node: "dev03", Options: map[string]string{"pin": "true"}})
	if err != nil {
		w.Fatal(err)
	}
	d := proto.CloneOf(w.Snapshot().Node(num(3)).GetDescription())
	d.Volumes = map[string][]byte{name: resp.GetVolume().GetVolume().GetId()}
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(3).Bytes(), Description: d}}})
	return resp.GetWarnings()
}

// plainService returns a request for the service db, whose mount does not have the option pin.
func plainService(source string, replicas uint64, constraints ...string) *controlv1.CreateServiceRequest {
	req := pinnedService("db", source)
	req.Template.Container.Mounts[0].VolumeOptions = nil
	req.Template.Placement = &modelv1.Placement{Constraints: constraints}
	req.Spec.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: replicas}}
	return req
}

// cacheService returns the service db with a volume that its task leaves behind, as all tasks did before version 0.5.
func cacheService(source string) *controlv1.CreateServiceRequest {
	req := plainService(source, 1)
	req.Template.Container.Mounts[0].VolumeOptions = map[string]string{"pin": "false"}
	return req
}

// change updates the service db and waits for its tasks.
func (w pinWorld) change(edit func(*controlv1.UpdateServiceRequest)) {
	w.Helper()
	if err := w.Update("db", edit); err != nil {
		w.Fatal(err)
	}
	w.Settle(nil)
}

func (w pinWorld) scale(replicas uint64) {
	w.Helper()
	w.change(func(req *controlv1.UpdateServiceRequest) { req.Spec.GetReplicated().Replicas = replicas })
}

func (w pinWorld) restart() {
	w.Helper()
	w.change(func(req *controlv1.UpdateServiceRequest) { req.Template.Force++ })
}

// wantPlaces checks the nodes of the tasks that should run, by slot. A task with a pinned volume has a "*", one
// on a node that is down has a "?", and one that waits is "pending".
func (w pinWorld) wantPlaces(want string) {
	w.Helper()
	w.Settle(nil)
	var got []string
	for t := range w.Snapshot().TasksByService(swarmtest.ID(w.View("db").GetService().GetId())) {
		switch {
		case t.Desired > taskstate.Complete:
		case t.Node.IsZero():
			got = append(got, "pending")
		case lookup.IsDown(w.Snapshot().Node(t.Node)):
			got = append(got, display.NodeName(w.Snapshot().Node(t.Node))+strings.Repeat("*", len(t.Volumes))+"?")
		default:
			got = append(got, display.NodeName(w.Snapshot().Node(t.Node))+strings.Repeat("*", len(t.Volumes)))
		}
	}
	if strings.Join(got, " ") != want {
		w.Errorf("the tasks are on %q, want %q", got, want)
	}
}

// wantFinding checks that explain has a finding for the service db.
func (w pinWorld) wantFinding(cause, command string) {
	w.Helper()
	resp, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: "db"})
	if err != nil || !slices.ContainsFunc(resp.GetFindings(), func(f *controlv1.Finding) bool {
		return strings.Contains(f.GetCause(), cause) && f.GetCommand() == command
	}) {
		w.Errorf("explain: %v, %v; want %q with %q", resp, err, cause, command)
	}
}

func (w pinWorld) removeVolume(name string) error {
	_, err := w.RemoveVolume(w.Ctx(), &controlv1.RemoveVolumeRequest{RequestId: newRequestID(), Ref: name})
	return err
}

func TestAServiceFollowsThePinOfAVolumeThatItNames(t *testing.T) {
	t.Parallel()
	for name, run := range map[string]func(pinWorld){
		"a service whose mount does not wait for a pin": func(w pinWorld) {
			w.pin("data")
			w.createOld(plainService("data", 1))
			w.wantPlaces("dev03*")
			w.change(func(*controlv1.UpdateServiceRequest) {})
			if got := w.View("db").GetService().GetTarget(); got != 1 {
				w.Errorf("revision %d after an update without a change, want 1", got)
			}
		},
		"more replicas": func(w pinWorld) {
			w.pin("data")
			readers := plainService("data", 2)
			readers.Template.Container.Mounts[0].ReadOnly = true
			w.Create(readers)
			w.wantPlaces("dev03* dev03*")
		},
		"a job": func(w pinWorld) {
			w.pin("data")
			req := plainService("data", 1)
			req.Spec.Mode = &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}
			w.Create(req)
			w.wantPlaces("dev03*")
		},
		"a mount that an update adds": func(w pinWorld) {
			w.pin("data")
			w.Create(plainService("other", 1))
			w.wantPlaces("dev01")
			w.change(func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Mounts[0].Source = "data" })
			w.wantPlaces("dev03*")
		},
		"a mount that a rollback restores": func(w pinWorld) {
			w.Create(plainService("data", 0))
			w.change(func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Mounts = nil })
			w.scale(1)
			w.wantPlaces("dev01")
			w.pin("data")
			w.change(func(req *controlv1.UpdateServiceRequest) { req.Rollback = true })
			w.wantPlaces("dev03*")
		},
		"the pin comes before the first task": func(w pinWorld) {
			w.Create(plainService("data", 0))
			w.pin("data")
			w.WantRefusal(w.removeVolume("data"), errdefs.IsFailedPrecondition, "in use by service db", "--mount-rm")
			w.scale(1)
			w.wantPlaces("dev03*")
		},
		"the pin takes over the data of a running task": func(w pinWorld) {
			w.Create(cacheService("data"))
			w.wantPlaces("dev01")
			w.SetAvailability("dev02", modelv1.Availability_AVAILABILITY_PAUSE)
			w.SetAvailability("dev01", modelv1.Availability_AVAILABILITY_DRAIN)
			w.wantPlaces("dev03")
			w.SetAvailability("dev01", modelv1.Availability_AVAILABILITY_ACTIVE)
			if warnings := w.pin("data"); len(warnings) > 0 {
				w.Errorf("warnings %q, want none", warnings)
			}
			w.wantPlaces("dev03")
			w.SetAvailability("dev03", modelv1.Availability_AVAILABILITY_DRAIN)
			w.wantPlaces("pending")
			w.wantFinding("volume data is on dev03, which is drained", "ctl node update --availability active dev03")
		},
		"the slot of a new replica": func(w pinWorld) {
			w.Create(plainService("data-{{.Task.Slot}}", 1))
			w.wantPlaces("dev01")
			w.pin("data-2")
			w.scale(2)
			w.wantPlaces("dev01 dev03*")
		},
		"constraints that exclude the node, until the pin ends": func(w pinWorld) {
			w.pin("data")
			w.Create(plainService("data", 1, "node.hostname==dev02"))
			w.wantPlaces("pending")
			w.restart()
			w.wantPlaces("pending")
			if _, err := w.UnpinVolume(w.Ctx(), &controlv1.UnpinVolumeRequest{RequestId: newRequestID(), Ref: "data"}); err != nil {
				w.Fatal(err)
			}
			w.wantPlaces("dev02")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { run(newPinWorld(t)) })
		})
	}
}

func TestAServiceWithItsOwnDataIsNotMovedToAPinnedVolume(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newPinWorld(t)
		w.Create(plainService("data", 1))
		w.wantPlaces("dev01")
		if got := w.pin("data"); len(got) != 1 || !strings.Contains(got[0], "service db keeps its own volume data on node dev01") {
			t.Errorf("warnings %q, want one that names the service", got)
		}
		w.wantPlaces("dev01")
		w.restart()
		w.wantPlaces("dev01")
		w.wantFinding("db: it has its own volume data, and does not use the one that is pinned to dev03", "ctl service scale db=0")
		w.scale(0)
		w.scale(1)
		w.wantPlaces("dev03*")
	})
}

func TestARollbackReturnsAServiceToItsOwnData(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newPinWorld(t)
		w.Create(plainService("data", 1, "node.hostname==dev02"))
		w.wantPlaces("dev02")
		w.pin("data")
		w.change(func(req *controlv1.UpdateServiceRequest) { req.Template = pinnedService("db", "data").GetTemplate() })
		w.wantPlaces("dev03*")
		w.change(func(req *controlv1.UpdateServiceRequest) { req.Rollback = true })
		w.wantPlaces("dev02")
	})
}

// TestServicesFromBeforeTheUpgradeStartBesideAPinnedVolume uses services without tasks, so nothing shows where their data is.
func TestServicesFromBeforeTheUpgradeStartBesideAPinnedVolume(t *testing.T) {
	t.Parallel()
	for want, constraints := range map[string][]string{"dev02": {"node.hostname==dev02"}, "dev01 dev02": nil} {
		synctest.Test(t, func(t *testing.T) {
			w := newPinWorld(t)
			w.pin("data")
			w.createOld(plainService("data", 0, constraints...))
			w.restart()
			w.scale(uint64(len(strings.Fields(want))))
			w.wantPlaces(want)
		})
	}
}

func TestAGlobalServiceCannotGetAPinnedVolume(t *testing.T) {
	t.Parallel()
	const refusal = "service db: volume data is pinned to node dev03, and a global service or job has a task on each node"
	for _, spec := range []*modelv1.ServiceSpec{
		{Name: "db", Mode: &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}},
		{Name: "db", Mode: &modelv1.ServiceSpec_GlobalJob{GlobalJob: &modelv1.GlobalJob{}}},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newPinWorld(t)
			w.pin("data")
			req := plainService("data", 0)
			req.Spec = spec
			_, err := w.CreateService(w.Ctx(), req)
			w.WantRefusal(err, errdefs.IsFailedPrecondition, refusal, "use the mode replicated")
			req.RequestId, req.Template.Container.Mounts[0].Source = newRequestID(), "later"
			w.Create(req)
			err = w.Update("db", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Mounts[0].Source = "data" })
			w.WantRefusal(err, errdefs.IsFailedPrecondition, refusal, "use the mode replicated")
			w.pin("later")
			w.restart() // it had the mount before the pin
			w.wantFinding("db: it has its own volume later", "ctl volume ls")
		})
	}
}

func TestExplainNamesTheNodeThatTheRemovalOfAVolumeWaitsFor(t *testing.T) {
	t.Parallel()
	for _, req := range []*controlv1.CreateServiceRequest{pinnedService("db", "data"), plainService("data", 1)} {
		synctest.Test(t, func(t *testing.T) {
			w := newPinWorld(t)
			w.pin("data")
			v := proto.CloneOf(w.Snapshot().VolumeByName("data"))
			v.Removing = true
			w.Do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: v}})
			w.Create(req)
			w.wantPlaces("pending")
			w.wantFinding("volume data is being removed", "ctl explain dev03")
		})
	}
}

func TestAPinnedVolumeListsAServiceThatUsesItWithoutThePin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newPinWorld(t)
		req := plainService("data", 0)
		req.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		w.Task(91, w.Create(req), 0, 3, taskstate.Running)
		w.pin("data")
		w.nodes[3][0].Tasks = [][]byte{num(91).Bytes()}
		resp, err := w.GetVolume(w.Ctx(), &controlv1.GetVolumeRequest{Ref: "data"})
		if err != nil || !slices.Equal(resp.GetVolume().GetServices(), []string{"db"}) {
			t.Errorf("%v, %v; want the service db", resp, err)
		}
	})
}

func TestTheVolumeOfARemovedServiceCanBeRemovedWhenItsTasksHaveEnded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newPinWorld(t)
		w.pin("data")
		w.Create(pinnedService("db", "data"))
		w.wantPlaces("dev03*")
		if _, err := w.RemoveService(w.Ctx(), &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: "db"}); err != nil {
			t.Fatal(err)
		}
		w.WantRefusal(w.removeVolume("data"), errdefs.IsFailedPrecondition, "whose last tasks with it have not ended yet", "try again when they have stopped")
		w.Settle(nil)
		if err := w.removeVolume("data"); err != nil {
			t.Error(err)
		}
	})
}
