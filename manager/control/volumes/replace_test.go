package volumes_test

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/control/volumes"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A restoreWorld is a swarm with two volumes. The data 90 on dev03 is the volume data, and 91 on dev02 is the volume restored.
type restoreWorld struct {
	pinWorld
	// step runs before and after each request to rename. Its error is the answer.
	step func() error
}

func inRestoreWorld(t *testing.T, f func(*restoreWorld)) {
	synctest.Test(t, func(t *testing.T) {
		w := &restoreWorld{pinWorld: newPinWorld(t), step: func() error { return nil }}
		w.SetCallNode(w.call)
		w.report(1)
		w.add(90, "data", 3)
		w.add(91, "restored", 2)
		f(w)
	})
}

func (w *restoreWorld) add(x byte, name string, n byte) {
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{
		Id: num(x).Bytes(), Name: name, Node: num(n).Bytes(), Used: true, Labels: map[string]string{"of": name},
	}}})
	w.nodes[n] = append(w.nodes[n], &modelv1.NodeVolume{Name: name, Id: num(x).Bytes()})
	w.report(n)
}

// report makes a node ready and lets it list its volumes.
func (w *restoreWorld) report(n byte) {
	before := w.Raft.Before
	w.Raft.Before = nil
	d := &modelv1.NodeDescription{Hostname: fmt.Sprintf("dev%02d", n), FeatureLevel: featurelevel.Floor, WireguardKey: []byte{n}, Volumes: map[string][]byte{}}
	for _, v := range w.nodes[n] {
		d.Volumes[v.GetName()] = v.GetId()
	}
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
		Node: num(n).Bytes(), Description: d, Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY},
	}}})
	w.Raft.Before = before
}

// joinWith adds dev04, which has the data x under the name data.
func (w *restoreWorld) joinWith(x byte) {
	w.Node(4, modelv1.Role_ROLE_WORKER)
	w.nodes[4] = []*modelv1.NodeVolume{{Name: "data", Id: num(x).Bytes()}}
	w.report(4)
}

func (w *restoreWorld) call(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, req, resp proto.Message) error {
	if r, creates := req.(*dispatchv1.CreateVolumeRequest); creates {
		for _, v := range w.nodes[node[15]] {
			if v.GetName() == r.GetName() {
				if len(v.GetId()) == 0 { // other data keeps its id
					v.Id = r.GetId()
				}
				resp.(*dispatchv1.CreateVolumeResponse).Volume = v
				return nil
			}
		}
	}
	r, renames := req.(*dispatchv1.RenameVolumeRequest)
	if !renames {
		return w.nodes.Call(ctx, node, kind, req, resp)
	}
	if err := w.step(); err != nil {
		return err
	}
	source, former := w.copyOn(node[15], r.GetSource()), w.copyOn(node[15], r.GetName())
	isLeft := source != nil && bytes.Equal(source.GetId(), r.GetId())
	occupied := former != nil && r.GetSource() != r.GetName() && (isLeft || !bytes.Equal(former.GetId(), r.GetId()))
	resp.(*dispatchv1.RenameVolumeResponse).Kept = occupied || w.copyOn(node[15], r.GetKeepAs()) != nil
	if occupied && w.copyOn(node[15], r.GetKeepAs()) != nil {
		return rpc.Errorf(errdefs.ErrAborted, "another volume has the name %s", r.GetKeepAs())
	}
	if isLeft && !r.GetPrepare() {
		if occupied {
			former.Name = r.GetKeepAs()
		}
		source.Name, source.Origin = r.GetName(), cmp.Or(r.GetOrigin(), source.GetOrigin())
	}
	w.report(node[15])
	return w.step()
}

// copyOn returns the volume that a node has under a name, or nil.
func (w *restoreWorld) copyOn(n byte, name string) *modelv1.NodeVolume {
	for _, v := range w.nodes[n] {
		if v.GetName() == name {
			return v
		}
	}
	return nil
}

type replaceRequest = controlv1.ReplaceVolumesRequest

func hostOff(r *replaceRequest) { r.HostsOff = []string{"dev03"} }
func dryRun(r *replaceRequest)  { r.DryRun = true }

func (w *restoreWorld) replace(edits ...func(*replaceRequest)) (*controlv1.ReplaceVolumesResponse, error) {
	req := &replaceRequest{RequestId: newRequestID(), Sources: map[string]string{"data": "restored"}, Node: "dev02"}
	for _, edit := range edits {
		edit(req)
	}
	return w.ReplaceVolumes(w.Ctx(), req)
}

func (w *restoreWorld) mustReplace(edits ...func(*replaceRequest)) *controlv1.ReplaceVolumesResponse {
	w.Helper()
	resp, err := w.replace(edits...)
	if err != nil || resp.GetAwaited() != "" {
		w.Fatalf("got %v, %v; want a finished replacement", resp, err)
	}
	return resp
}

func (w *restoreWorld) wantAwaited(want string) {
	w.Helper()
	if resp, err := w.replace(); err != nil || !strings.Contains(resp.GetAwaited(), want) || w.Snapshot().Volume(num(90)) == nil {
		w.Errorf("got %v, %v; want no change, and a wait for %q", resp, err, want)
	}
}

func (w *restoreWorld) loseHost() {
	w.Settle(nil)
	w.MarkDown(3, w.Snapshot().Now().UnixNano())
	w.Settle(nil)
}

func TestAServiceStartsWithTheRestoredVolumeOfALostHost(t *testing.T) {
	t.Parallel()
	for name, create := range map[string]func(*restoreWorld){
		"with the option pin":        func(w *restoreWorld) { w.Create(pinnedService("db", "data")) },
		"without it":                 func(w *restoreWorld) { w.Create(plainService("data", 1)) },
		"a task from before the pin": func(w *restoreWorld) { w.Task(80, w.Create(plainService("data", 1)), 1, 3, taskstate.Running) },
	} {
		t.Run(name, func(t *testing.T) {
			inRestoreWorld(t, func(w *restoreWorld) {
				create(w)
				w.loseHost()
				w.wantPlaces("dev03" + strings.Repeat("*", len(w.onlyTask().Volumes)) + "?")
				_, err := w.replace(dryRun)
				w.WantRefusal(err, errdefs.IsFailedPrecondition, "node dev03 does not answer", "--host-is-off dev03")
				for _, edit := range []func(*replaceRequest){hostOff, hostOff, dryRun} {
					if got := w.mustReplace(edit).GetKept(); !slices.Equal(got, []string{"dev03/data"}) {
						w.Errorf("kept %v, want dev03/data", got)
					}
					w.wantPlaces("dev02*")
				}
				if err := volumes.CheckNodeRemoval(w.Snapshot(), num(3), "dev03", false); err != nil {
					w.Error(err)
				}
				w.report(3)
				w.joinWith(90)
				w.MarkDown(2, w.Snapshot().Now().UnixNano())
				w.wantPlaces("dev02*?")
			})
		})
	}
}

func TestARestoreOnTheSameNodeNeedsAStoppedServiceAndKeepsItsData(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.add(92, "beside", 3)
		beside := func(r *replaceRequest) { r.Node, r.Sources["data"] = "dev03", "beside" }
		w.Create(plainService("data", 1, "node.hostname==dev03"))
		w.Settle(nil)
		_, err := w.replace(beside)
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "on node dev03, which is ready", "its data is not lost; to go back to the backup anyway, first run: ctl service scale db=0")
		w.IgnoresStops = true
		w.scale(0)
		w.wantAwaited("of service db to stop")
		if got := fmt.Sprint(w.mustReplace(dryRun).GetWarnings()); !strings.Contains(got, "--constraint-rm") || !strings.Contains(got, "scale db=REPLICAS") {
			w.Errorf("warnings %s, want the constraint and the replicas", got)
		}
		w.IgnoresStops = false
		w.Settle(nil)
		for range 2 {
			if got := w.mustReplace(beside).GetKept(); len(got) != 1 || !strings.HasPrefix(got[0], "dev03/data-before-") {
				w.Errorf("kept %v, want dev03/data-before-TIME", got)
			}
		}
		if got := w.volume().GetVolume(); got.GetLabels()["of"] != "data" || swarmtest.ID(got.GetId()) != num(92) {
			w.Errorf("got %v, want the new data with the former labels", got)
		}
		w.scale(1)
		w.wantPlaces("dev03*")
	})
}

func TestARestoreAdvisesNoStartWhileOtherSlotsKeepTheirData(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.add(92, "db-1", 2)
		w.add(93, "db-2", 2)
		w.Create(plainService("db-{{.Task.Slot}}", 0))
		warnings := func(sources map[string]string) string {
			return fmt.Sprint(w.mustReplace(dryRun, func(r *replaceRequest) { r.Sources = sources }).GetWarnings())
		}
		if got := warnings(map[string]string{"db-1": "restored"}); strings.Contains(got, "scale") || !strings.Contains(got, "other slots: db-2; ") {
			w.Errorf("one of two volumes: got %s, want the other volume and no advice to scale", got)
		}
		if got := warnings(map[string]string{"db-1": "restored", "db-2": "second"}); !strings.Contains(got, "scale db=REPLICAS") {
			w.Errorf("both volumes: got %s, want the advice to scale", got)
		}
	})
}

func TestAnExclusiveTaskWaitsForItsLeaseAfterARestore(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		req := plainService("data", 1)
		req.Spec.Exclusive = true
		w.Create(req)
		w.wantPlaces("dev03*")
		w.Observe(3, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_UNKNOWN})
		w.wantAwaited("node dev03 to answer")
		w.loseHost()
		w.mustReplace()
		w.Settle(nil)
		for task := range w.Snapshot().TasksByNode(num(2)) {
			if task.Observed == taskstate.Running {
				w.Error("the successor runs before the end of the lease")
			}
		}
	})
}

func TestARestoreSurvivesTheLossOfTheLeaderAtEachStep(t *testing.T) {
	t.Parallel()
	const steps, entry = 6, 2 // before and after two calls, and two entries
	for i := range 2 * steps {
		inRestoreWorld(t, func(w *restoreWorld) {
			w.Create(plainService("data", 1))
			w.loseHost()
			lostAt, callerStays, taken := i/2, i%2 == 0, -1
			w.step = func() error {
				if taken++; taken == lostAt {
					return context.Canceled
				}
				return nil
			}
			w.Raft.Before = func([]byte) error { return w.step() }
			request := newRequestID()
			same := func(r *replaceRequest) { r.RequestId = request }
			if _, err := w.replace(hostOff, same); err == nil {
				w.Fatalf("step %d does not exist", lostAt)
			}
			w.Raft.Before = nil
			w.wantPlaces(placesAfterEntry(lostAt > entry))
			if callerStays {
				w.mustReplace(hostOff, same)
			} else if err := w.KeepVolumes(w.Context()); err != nil {
				w.Fatal(err)
			}
			if callerStays || lostAt > entry {
				w.wantPlaces("dev02*")
			} else if w.Snapshot().Volume(num(90)) == nil || w.nodes[2][0].GetName() != "restored" {
				w.Errorf("step %d: a request without its entry has changed a volume", lostAt)
			}
		})
	}
}

func TestATaskThatIsPlacedJustBeforeTheEntryRefusesARestore(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.Create(plainService("data", 1))
		w.Raft.Before = func([]byte) error { w.Raft.Before = nil; w.Settle(nil); return nil }
		_, err := w.replace()
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "in use by task", "ctl service scale db=0")
	})
}

func TestARestoreHasOneEvent(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.Store.Observe(w.Events)
		before := w.Snapshot().Index()
		w.mustReplace()
		var got []string
		for _, e := range w.Events.After(before).Entries {
			if e.Event.GetType() == "volume" {
				got = append(got, e.Event.GetAction()+" "+e.Event.GetName())
			}
		}
		if !slices.Equal(got, []string{"restore data"}) {
			w.Errorf("events %q, want only the restore", got)
		}
	})
}

func TestAnImpossibleRestoreChangesNothing(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.nodes[1] = []*modelv1.NodeVolume{{Name: "plain"}}
		for want, edit := range map[string]func(*replaceRequest){
			"want 1 to 100 volumes":     func(r *replaceRequest) { r.Sources = nil },
			"a path needs":              func(r *replaceRequest) { r.Sources["data"] = "../x" },
			"restored occurs twice":     func(r *replaceRequest) { r.Sources["logs"] = "restored" },
			"volume none not found":     func(r *replaceRequest) { r.Sources["logs"] = "none" },
			"restored is on node dev02": func(r *replaceRequest) { r.Node = "dev01" },
			"node typo not found":       func(r *replaceRequest) { r.HostsOff = []string{"typo"} },
			"data already exists":       func(r *replaceRequest) { r.OnlyNew = true },
			"plain already exists":      func(r *replaceRequest) { r.OnlyNew, r.Sources = true, map[string]string{"plain": "restored"} },
		} {
			if _, err := w.replace(edit); err == nil || !strings.Contains(err.Error(), want) {
				w.Errorf("got %v, want %q", err, want)
			}
		}
		w.step = func() error { return rpc.Errorf(errdefs.ErrAborted, "a disk is mounted") }
		_, err := w.replace()
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "node dev02: a disk is mounted", "--as NAME")
		w.step = func() error { return rpc.Errorf(errdefs.ErrFailedPrecondition, "not connected") }
		w.wantAwaited("not connected")
	})
}

func TestARestoreCreatesSeveralNewNamesInOneEntry(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		drill := func(r *replaceRequest) {
			r.OnlyNew, r.Sources = true, map[string]string{"one": "restored", "two": "later"}
		}
		w.mustReplace(drill, dryRun)
		w.add(92, "later", 2)
		w.mustReplace(drill)
		w.mustReplace(drill)
		one, two := w.Snapshot().VolumeByName("one"), w.Snapshot().VolumeByName("two")
		if one == nil || one.GetMeta().GetCreatedIndex() != two.GetMeta().GetCreatedIndex() {
			w.Errorf("got %v and %v, want both from one entry", one, two)
		}
	})
}

func TestTheOldHostGetsNoVolumeBackAfterARestoreOfTheSwarm(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		run  func(*restoreWorld)
		want string
	}{
		"a newer state": {func(w *restoreWorld) { w.mustReplace(); w.Restore(); w.joinWith(90) }, "dev02*"},
		"an older state": {func(w *restoreWorld) {
			w.Restore()
			w.nodes[1] = []*modelv1.NodeVolume{{Name: "data", Id: num(92).Bytes()}}
		}, "pending"},
		"an older state without the new node": {func(w *restoreWorld) { w.Restore(); w.joinWith(92) }, "pending"},
		"the volume is restored afterwards": {func(w *restoreWorld) {
			w.Restore()
			w.report(2)
			_, err := w.replace()
			w.WantRefusal(err, errdefs.IsFailedPrecondition, "node dev03 does not answer", "--host-is-off dev03")
			w.mustReplace(hostOff)
			w.joinWith(90)
		}, "dev02*"},
	} {
		t.Run(name, func(t *testing.T) {
			inRestoreWorld(t, func(w *restoreWorld) {
				w.Create(plainService("data", 0))
				c.run(w)
				for n := range byte(3) {
					w.report(3 - n)
				}
				w.scale(1)
				w.wantPlaces(c.want)
			})
		})
	}
}

func TestARestoreWaitsUntilEachTaskOfASilentNodeIsLost(t *testing.T) {
	t.Parallel()
	for _, req := range []*controlv1.CreateServiceRequest{plainService("data", 1), snapshotJob("db", "data")} {
		inRestoreWorld(t, func(w *restoreWorld) {
			w.Create(req)
			w.Settle(nil)
			w.Observe(3, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_UNKNOWN})
			if resp, err := w.replace(hostOff); !strings.Contains(resp.GetAwaited(), "to count as down") {
				w.Errorf("got %v, %v; want a wait for the node", resp, err)
			}
			w.loseHost()
			w.mustReplace(hostOff)
			w.Settle(nil)
			w.report(3)
			w.wantPlaces("dev02*")
		})
	}
}

func TestARestoreTakesNoServiceFromItsOwnData(t *testing.T) {
	t.Parallel()
	for _, state := range []taskstate.State{taskstate.Running, taskstate.Complete} {
		inRestoreWorld(t, func(w *restoreWorld) {
			w.Task(80, w.Create(plainService("data", 1)), 1, 1, state)
			_, err := w.replace()
			w.WantRefusal(err, errdefs.IsFailedPrecondition, "service db has its own data", "--as NAME")
		})
	}
}

func TestARemovalOrAnUnpinThatARestoreOvertakesChangesNothing(t *testing.T) {
	t.Parallel()
	unpin := func(w pinWorld, name string) error {
		_, err := w.UnpinVolume(w.Ctx(), &controlv1.UnpinVolumeRequest{RequestId: newRequestID(), Ref: name})
		return err
	}
	for _, name := range []string{"restored", "data"} {
		for _, command := range []func(pinWorld, string) error{pinWorld.removeVolume, unpin} {
			inRestoreWorld(t, func(w *restoreWorld) {
				w.Raft.Before = func([]byte) error { w.Raft.Before = nil; w.mustReplace(); return nil }
				w.WantRefusal(command(w.pinWorld, name), errdefs.IsFailedPrecondition, "another command has replaced volume "+name, "ctl volume ls")
				w.Create(plainService("data", 1))
				w.wantPlaces("dev02*")
			})
		}
	}
}

func TestAnOlderStateFindsTheVolumeThatWasRestoredOnTheSameNode(t *testing.T) {
	t.Parallel()
	for _, duringDownload := range []bool{false, true} {
		inRestoreWorld(t, func(w *restoreWorld) {
			w.Create(plainService("data", 0))
			if duringDownload {
				w.add(92, "beside", 3)
			}
			w.Restore()
			w.nodes[3] = []*modelv1.NodeVolume{{Name: "data", Id: num(92).Bytes()}, {Name: "data-before-1", Id: num(90).Bytes()}}
			for n := range byte(3) {
				w.report(3 - n)
			}
			w.scale(1)
			w.wantPlaces("dev03*")
			if got := w.Snapshot().Volume(num(92)); got.GetLabels()["of"] != "data" {
				w.Errorf("got %v, want the restored data with the former labels", got)
			}
		})
	}
}

func TestAnOlderStateFindsRestoredDataWithoutTheFormer(t *testing.T) {
	t.Parallel()
	for name, place := range map[string]string{"drill": "dev02*", "data": "dev03*"} {
		inRestoreWorld(t, func(w *restoreWorld) {
			w.Restore()
			w.nodes[2] = []*modelv1.NodeVolume{{Name: "drill", Id: num(91).Bytes()}}
			w.nodes[3] = []*modelv1.NodeVolume{{Name: "data", Id: num(92).Bytes()}}
			for n := range byte(3) {
				w.report(3 - n)
			}
			w.Create(pinnedService("db", name))
			w.wantPlaces(place)
		})
	}
}
