package volumes_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// addCopy gives a node a volume that is not pinned. It has no id if x is 0.
func (w *restoreWorld) addCopy(x byte, name string, n byte) *modelv1.NodeVolume {
	v := &modelv1.NodeVolume{Name: name}
	if x != 0 {
		v.Id = num(x).Bytes()
	}
	w.nodes[n] = append(w.nodes[n], v)
	return v
}

// editPin changes the record of a pinned volume.
func (w *restoreWorld) editPin(name string, edit func(*modelv1.Volume)) {
	v := proto.CloneOf(w.Snapshot().VolumeByName(name))
	edit(v)
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: v}})
}

func useRequest(ref, name string, hostsOff ...string) *controlv1.UseVolumeRequest {
	node, source, _ := strings.Cut(ref, "/")
	return &controlv1.UseVolumeRequest{RequestId: newRequestID(), Node: node, Copy: source, Name: name, HostsOff: hostsOff}
}

func (w *restoreWorld) use(ref, name string, hostsOff ...string) (*controlv1.UseVolumeResponse, error) {
	return w.UseVolume(w.Ctx(), useRequest(ref, name, hostsOff...))
}

func (w *restoreWorld) mustUse(ref, name string, hostsOff ...string) *controlv1.UseVolumeResponse {
	w.Helper()
	resp, err := w.use(ref, name, hostsOff...)
	if err != nil || resp.GetAwaited() != "" {
		w.Fatalf("use %s: got %v, %v; want a finished choice", ref, resp, err)
	}
	return resp
}

// wantData checks that the data x on node n is the volume data, for the managers and for the node.
func (w *restoreWorld) wantData(x, n byte) {
	w.Helper()
	v, found := w.Snapshot().VolumeByName("data"), w.copyOn(n, "data")
	if swarmtest.ID(v.GetId()) != num(x) || swarmtest.ID(v.GetNode()) != num(n) || store.AwaitsRename(v) || swarmtest.ID(found.GetId()) != num(x) {
		w.Errorf("the managers have %v, and the node has %v; want the data %d on node %d", v, found, x, n)
	}
}

// allVolumes describes the pins and the copies of the nodes.
func (w *restoreWorld) allVolumes() string {
	return fmt.Sprint(slices.Collect(w.Snapshot().Volumes()), w.nodes)
}

func TestEachKindOfCopyCanBeChosen(t *testing.T) {
	t.Parallel()
	for kind, c := range map[string]struct {
		x, node    byte
		copy, kept string
	}{
		"the former data on another node":       {92, 2, "data", "dev03/data"},
		"the former data on the same node":      {92, 3, "data-before-20260101-000000", "dev03/data-before-2"},
		"another name on another node":          {92, 2, "old", "dev03/data"},
		"a copy that was never pinned":          {0, 2, "data", "dev03/data"},
		"another pinned volume":                 {91, 2, "restored", "dev03/data"},
		"the leftover of a move":                {90, 2, "data", "dev03/data"},
		"the leftover of a move beside its pin": {90, 3, "old", "dev03/data-before-2"},
	} {
		t.Run(kind, func(t *testing.T) {
			inRestoreWorld(t, func(w *restoreWorld) {
				w.Create(plainService("data", 1))
				w.wantPlaces("dev03*")
				w.scale(0)
				chosen, former := w.copyOn(c.node, c.copy), w.copyOn(3, "data")
				if chosen == nil {
					chosen = w.addCopy(c.x, c.copy, c.node)
				}
				w.Store.Observe(w.Events)
				node, start := fmt.Sprint("dev0", c.node), w.Snapshot().Index()
				resp := w.mustUse(node+"/"+c.copy, "data")
				if kept := resp.GetKept(); len(kept) != 1 || kept[0] != "dev03/"+former.GetName() || !strings.HasPrefix(kept[0], c.kept) {
					w.Errorf("kept %v, want %s, and the node has %v", kept, c.kept, former)
				}
				for _, v := range []*controlv1.VolumeView{resp.GetVolume(), w.volume()} {
					isChosen := len(chosen.GetId()) > 0 && slices.Equal(v.GetVolume().GetId(), chosen.GetId()) && chosen.GetName() == "data"
					if !isChosen || !v.GetPinned() || v.GetNodeName() != node || v.GetVolume().GetLabels()["of"] != "data" {
						w.Errorf("got %v, want %v pinned to %s, with the former labels", v, chosen, node)
					}
				}
				w.scale(1)
				w.wantPlaces(node + "*")

				before := w.allVolumes()
				if _, err := w.use(node+"/"+c.copy, "data"); c.copy != "data" && !errdefs.IsNotFound(err) { // a script can mean a later copy, which is missing
					w.Errorf("got %v, want that the renamed copy is not found", err)
				}
				w.mustUse(node+"/data", "data")
				if after := w.allVolumes(); after != before {
					w.Errorf("a repeat has changed\n%s\nto\n%s", before, after)
				}
				if got, want := w.volumeEvents(start), "use data "+swarmtest.ID(chosen.GetId()).Short()+" "+node; !slices.Equal(got, []string{want}) {
					w.Errorf("events %q, want only %q", got, want)
				}
			})
		})
	}
}

// volumeEvents returns the events of volumes after an index.
func (w *restoreWorld) volumeEvents(after uint64) (lines []string) {
	for _, e := range w.Events.After(after).Entries {
		if a := e.Event.GetAttributes(); e.Event.GetType() == "volume" {
			lines = append(lines, strings.TrimSpace(strings.Join([]string{e.Event.GetAction(), e.Event.GetName(), a["data"], a["node"], a["backup"]}, " ")))
		}
	}
	return lines
}

func TestARefusedChoiceChangesNothing(t *testing.T) {
	t.Parallel()
	moving := func(w *restoreWorld, name string) {
		w.editPin(name, func(v *modelv1.Volume) {
			v.Move = &modelv1.VolumeMove{Id: num(99).Bytes(), To: num(1).Bytes(), Until: w.Snapshot().Now().Add(time.Hour).UnixNano()}
		})
	}
	removing := func(v *modelv1.Volume) { v.Removing = true }
	const download = "data_restore-5e1f0a9c01234567"
	for _, c := range []struct {
		ref, want, hint string
		is              func(error) bool
		prepare         func(*restoreWorld)
	}{
		{ref: "dev02/none", want: "volume none not found on node dev02", hint: "ctl volume ls", is: errdefs.IsNotFound},
		{ref: "dev02/data", want: "volume data not found on node dev02", is: errdefs.IsNotFound},
		{ref: "typo/old", want: "node typo not found", is: errdefs.IsNotFound},
		{ref: "dev02/../old", want: "a path", is: errdefs.IsInvalidArgument},
		{ref: "dev02/" + download, want: "download of a restore", hint: "ctl volume restore", prepare: func(w *restoreWorld) { w.add(92, download, 2) }},
		{ref: "dev02/old", want: "is anonymous", prepare: func(w *restoreWorld) { w.copyOn(2, "old").Anonymous = true }},
		{ref: "dev02/old", want: "is empty", prepare: func(w *restoreWorld) { w.copyOn(2, "old").Unused = true }},
		{ref: "dev01/restored", want: "is a leftover", prepare: func(w *restoreWorld) { w.addCopy(91, "restored", 1) }},
		{ref: "dev02/twin", want: "is a leftover", prepare: func(w *restoreWorld) { w.addCopy(91, "twin", 2) }},
		{ref: "dev02/old", want: "node dev02 is down", prepare: func(w *restoreWorld) { w.MarkDown(2, w.Snapshot().Now().UnixNano()); delete(w.nodes, 2) }},
		{ref: "dev02/old", want: "volume data is being moved", prepare: func(w *restoreWorld) { moving(w, "data") }},
		{ref: "dev02/restored", want: "volume restored is being moved", prepare: func(w *restoreWorld) { moving(w, "restored") }},
		{ref: "dev02/restored", want: "is being removed", prepare: func(w *restoreWorld) { w.editPin("restored", removing) }},
		{ref: "dev03/data", want: "is being removed", prepare: func(w *restoreWorld) { w.editPin("data", removing) }},
		{ref: "dev02/old", want: "of service db on node dev03", hint: "first run: ctl service scale db=0", prepare: func(w *restoreWorld) {
			w.Create(plainService("data", 1))
			w.Settle(nil)
		}},
		{ref: "dev02/restored", want: "a service mounts volume restored", prepare: func(w *restoreWorld) { w.Create(plainService("restored", 0)) }},
		{ref: "dev02/old", want: "a service mounts volume old", prepare: func(w *restoreWorld) { w.Create(plainService("old", 0)) }},
		{ref: "dev03/data", want: "has its own data with this name", prepare: func(w *restoreWorld) {
			w.Task(80, w.Create(plainService("data", 1)), 1, 1, taskstate.Complete)
		}},
		{ref: "dev02/old", want: "volume old is in use by a task", prepare: func(w *restoreWorld) {
			w.Task(80, w.Create(swarmtest.Web()), 1, 2, taskstate.Running)
			w.copyOn(2, "old").Tasks = [][]byte{num(80).Bytes()}
		}},
		{ref: "dev02/old", want: "node dev03 does not answer", hint: "--host-is-off dev03", prepare: func(w *restoreWorld) {
			w.Create(plainService("data", 1))
			w.loseHost()
		}},
		{ref: "dev02/old", want: "service db has its own data", hint: "use the copy under another name", prepare: func(w *restoreWorld) {
			w.Task(80, w.Create(plainService("data", 1)), 1, 1, taskstate.Complete)
		}},
		{ref: "dev02/restored", want: "choose the copy of volume data: node dev02: it has lost its data", hint: "choose another copy", prepare: (*restoreWorld).loseFiles},
		{ref: "dev03/data", want: "node dev03: it has lost its data", prepare: (*restoreWorld).loseFiles},
	} {
		t.Run(c.want, func(t *testing.T) {
			inRestoreWorld(t, func(w *restoreWorld) {
				w.addCopy(0, "old", 2)
				if c.prepare != nil {
					c.prepare(w)
				}
				if c.is == nil {
					c.is = errdefs.IsFailedPrecondition
				}
				before := w.allVolumes()
				_, err := w.use(c.ref, "data")
				w.WantRefusal(err, c.is, c.want, c.hint)
				if after := w.allVolumes(); after != before {
					w.Errorf("the request has changed\n%s\nto\n%s", before, after)
				}
			})
		})
	}
}

// loseFiles lets the nodes refuse each rename.
func (w *restoreWorld) loseFiles() {
	w.step = func() error { return rpc.Errorf(errdefs.ErrAborted, "it has lost its data") }
}

func TestAChoiceWaitsForAStoppingTaskAndForItsNode(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		wantWait := func(want string) {
			w.Helper()
			if resp, err := w.use("dev02/restored", "data"); err != nil || !strings.Contains(resp.GetAwaited(), want) || resp.GetVolume() != nil {
				w.Errorf("got %v, %v; want a wait for %q", resp, err, want)
			}
			w.wantData(90, 3)
		}
		w.Create(plainService("data", 1))
		w.Settle(nil)
		w.IgnoresStops = true
		w.scale(0)
		wantWait("of service db to stop")
		w.IgnoresStops = false
		w.Settle(nil)
		copies := w.nodes[2]
		delete(w.nodes, 2)
		wantWait("an answer")
		w.nodes[2] = copies
		w.mustUse("dev02/restored", "data")
		w.wantData(91, 2)
	})
}

func TestATaskThatIsPlacedJustBeforeTheEntryRefusesAChoice(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.addCopy(92, "data", 2)
		w.Create(plainService("data", 1))
		w.Raft.Before = func([]byte) error { w.Raft.Before = nil; w.Settle(nil); return nil }
		_, err := w.use("dev02/data", "data")
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "in use by task", "ctl service scale db=0")
		w.wantData(90, 3)
	})
}

func TestALaterCopyWithTheNameOfAnEarlierSourceIsNoRepeat(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		for _, x := range []byte{92, 93} {
			w.addCopy(x, "import", 3)
			w.mustUse("dev03/import", "data")
			w.wantData(x, 3)
		}
	})
}

func TestReplacementsInOneSecondKeepEachCopy(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.add(92, "beside", 3)
		kept := w.mustReplace(func(r *replaceRequest) { r.Node, r.Sources["data"] = "dev03", "beside" }).GetKept()
		for _, x := range []byte{90, 92, 90} {
			kept = w.mustUse(kept[0], "data").GetKept()
			w.wantData(x, 3)
		}
		for _, x := range []byte{93, 94, 95} {
			w.addCopy(x, "import", 3)
			w.mustUse("dev03/import", "data")
			w.wantData(x, 3)
		}
		if got := w.Snapshot().Node(num(3)).GetDescription().GetVolumes(); len(got) != 5 {
			w.Errorf("the node has %v, want five names", got)
		}
	})
}

func TestAChoiceSurvivesTheLossOfTheLeaderAtEachStep(t *testing.T) {
	t.Parallel()
	const steps, entry = 6, 2 // before and after two calls, and two entries
	for _, source := range []string{"data", "old"} {
		for i := range 2 * steps {
			inRestoreWorld(t, func(w *restoreWorld) {
				w.Create(plainService("data", 1))
				w.loseHost()
				chosen := w.addCopy(92, source, 2)
				lostAt, callerStays, taken := i/2, i%2 == 0, -1
				w.step = func() error {
					if taken++; taken == lostAt {
						return context.Canceled
					}
					return nil
				}
				w.Raft.Before = func([]byte) error { return w.step() }
				req := useRequest("dev02/"+source, "data", "dev03")
				if _, err := w.UseVolume(w.Ctx(), req); err == nil {
					w.Fatalf("step %d does not exist", lostAt)
				}
				w.Raft.Before = nil
				w.wantPlaces(placesAfterEntry(lostAt > entry))
				if !callerStays {
					if err := w.KeepVolumes(w.Context()); err != nil {
						w.Fatal(err)
					}
				} else if resp, err := w.UseVolume(w.Ctx(), req); err != nil || !slices.Equal(resp.GetKept(), []string{"dev03/data"}) {
					w.Errorf("%s, step %d: got %v, %v; want the former data", source, lostAt, resp, err)
				}
				if callerStays || lostAt > entry {
					w.wantData(92, 2)
					w.wantPlaces("dev02*")
				} else if w.wantData(90, 3); chosen.GetName() != source {
					w.Errorf("%s, step %d: a request without its entry has renamed the copy", source, lostAt)
				}
			})
		}
	}
}

func TestASourceThatAwaitsItsNameIsNeitherRemovedNorReplaced(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.addCopy(92, "old", 2)
		w.step = func() error {
			if store.AwaitsRename(w.Snapshot().VolumeByName("data")) {
				return context.Canceled
			}
			return nil
		}
		if _, err := w.use("dev02/old", "data"); err == nil {
			w.Fatal("the request was not interrupted")
		}
		w.WantRefusal(w.removeVolume("dev02/old"), errdefs.IsFailedPrecondition, "was not deleted", "ctl volume ls")
		_, err := w.use("dev02/restored", "data")
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "has not finished an earlier replacement", "")
		_, err = w.use("dev02/old", "other")
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "pinned as another volume", "")
		w.step = func() error { return nil }
		w.mustUse("dev02/old", "data")
		w.wantData(92, 2)
	})
}

func TestAChoiceWarnsOfTheOtherVolumesOfItsTask(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		wantWarning := func(ref, name, want string) {
			w.Helper()
			got := strings.Join(w.mustUse(ref, name).GetWarnings(), "\n")
			if strings.Contains(got, "that volume too") != (want != "") || !strings.Contains(got, want) {
				w.Errorf("use %s: warnings %q, want %q", ref, got, want)
			}
		}
		w.add(92, "wal", 3)
		w.createWithWAL(plainService("data", 0))
		w.addCopy(93, "data", 2).Origin = w.origin("a", 0)
		w.addCopy(94, "wal", 2).Origin = w.origin("b", 0)
		w.addCopy(95, "matching", 2).Origin = w.origin("a", 0)
		wantWarning("dev02/data", "data", "service db cannot start while its volume wal is on node dev03")
		wantWarning("dev02/wal", "wal", "volume data, which does not come from the same backup")
		wantWarning("dev02/matching", "wal", "")
	})
}

func TestTheCopyOfAReturnedHostGetsAnotherNameWhileProductionRuns(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.Create(plainService("data", 1))
		w.wantPlaces("dev03*")
		w.addCopy(92, "data", 2)
		w.mustUse("dev02/data", "former")
		w.wantData(90, 3)
	})
}

func TestAChoiceThatAnotherOneOvertakesFails(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		w.addCopy(92, "data", 2)
		first := useRequest("dev02/data", "data")
		if _, err := w.UseVolume(w.Ctx(), first); err != nil {
			w.Fatal(err)
		}
		w.mustUse("dev03/data", "data")
		_, err := w.UseVolume(w.Ctx(), first) // its answer was lost
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "another command has changed it", "ctl volume ls")
		w.wantData(90, 3)
	})
}

func TestTheKeptCopyOfAnAnonymousVolumeCanBeChosen(t *testing.T) {
	t.Parallel()
	inRestoreWorld(t, func(w *restoreWorld) {
		kept := w.addCopy(0, "db.1-kept-0a", 2)
		kept.Anonymous, kept.Kept = true, &modelv1.KeptCopy{Service: "db"}
		if got := w.mustUse("dev02/db.1-kept-0a", "data").GetVolume(); got.GetNodeName() != "dev02" || w.copyOn(2, "data") == nil {
			w.Errorf("got %v, want the copy as the volume data on dev02", got)
		}
	})
}
