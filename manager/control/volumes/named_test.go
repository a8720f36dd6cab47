package volumes_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/manager/control/volumes"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// wantUsers checks the volumes in the list, each as NODE/NAME[SERVICES].
func (w pinWorld) wantUsers(want ...string) {
	w.Helper()
	resp, err := w.ListVolumes(w.Ctx(), &controlv1.ListVolumesRequest{})
	var got []string
	for _, v := range resp.GetVolumes() {
		got = append(got, fmt.Sprint(v.GetNodeName(), "/", v.GetVolume().GetName(), v.GetServices()))
	}
	if err != nil || !slices.Equal(got, want) {
		w.Errorf("the volumes are %q, %v; want %q", got, err, want)
	}
}

// tasksOn returns the ids of all tasks of a node, as its agent lists them for a volume.
func (w pinWorld) tasksOn(node byte) (ids [][]byte) {
	for t := range w.Snapshot().TasksByNode(num(node)) {
		ids = append(ids, t.ID.Bytes())
	}
	return ids
}

func TestAServiceWithoutTasksIsListedWithTheVolumesThatItNames(t *testing.T) {
	t.Parallel()
	for source, named := range map[string][]string{
		"data":                               {"data"},
		"{{.Service.Name}}-data":             {"db-data"},
		"data{{.Task.Slot}}":                 {"data12", "data2"},
		"data1{{.Task.Slot}}":                {"data12"},
		"d{{.Task.Slot}}0-{{.Task.Slot}}":    {"d30-3"},
		"data {{- .Task.Slot}}":              {"data12", "data2"},
		"{{.Task.Slot}}{{.Task.Slot}}":       nil,
		"data{{.Task.Slot}}{{.Task.ID}}-any": nil,
		"{{.Node.Hostname}}-{{.Task.Slot}}":  {"dev01-3"},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newPinWorld(t)
			w.Create(plainService(source, 0))
			var want []string
			for _, name := range []string{"d30-3", "d30-4", "data", "data12", "data2", "datax", "db-data", "dev01-3", "dev02-3"} {
				w.nodes[1] = append(w.nodes[1], &modelv1.NodeVolume{Name: name})
				want = append(want, "dev01/"+name+map[bool]string{true: "[db]", false: "[]"}[slices.Contains(named, name)])
			}
			w.wantUsers(want...)
			if err := w.removeVolume("data"); err != nil {
				t.Errorf("source %s: remove the volume by its name: %v", source, err)
			}
		})
	}
}

func TestTheOldCopyOfAVolumeThatIsPinnedElsewhereCanBeRemoved(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newPinWorld(t)
		w.Create(pinnedDB())
		w.wantPlaces("dev01*")
		w.nodes[1] = []*modelv1.NodeVolume{{Name: "data", Id: w.Snapshot().VolumeByName("data").GetId(), Tasks: w.tasksOn(1)}}
		w.unpin()
		w.pin("data")
		w.wantUsers("dev01/data[db]", "dev03/data[db]")
		w.restart()
		w.wantPlaces("dev03*")
		w.nodes[2] = []*modelv1.NodeVolume{{Name: "data"}} // from before the pin
		w.wantUsers("dev01/data[]", "dev02/data[db]", "dev03/data[db]")
		if err := errors.Join(w.removeVolume("dev01/data"), w.removeVolume("dev02/data")); err != nil {
			t.Fatal(err)
		}
		w.wantUsers("dev03/data[db]")
	})
}

func TestTheOldCopyOfAnOrdinaryVolumeCanBeRemovedOnceItsSlotRunsElsewhere(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newPinWorld(t)
		w.SetAvailability("dev02", modelv1.Availability_AVAILABILITY_PAUSE)
		w.SetAvailability("dev03", modelv1.Availability_AVAILABILITY_PAUSE)
		w.Create(cacheService("data"))
		w.wantPlaces("dev01")
		w.nodes[1] = []*modelv1.NodeVolume{{Name: "data", Tasks: w.tasksOn(1)}}
		w.WantRefusal(w.removeVolume("dev01/data"), errdefs.IsFailedPrecondition, "in use by service db", "--mount-rm")
		w.SetAvailability("dev01", modelv1.Availability_AVAILABILITY_DRAIN)
		w.wantPlaces("pending")
		w.WantRefusal(w.removeVolume("dev01/data"), errdefs.IsFailedPrecondition, "a later task on node dev01 gets its data", "ctl service ps db")
		w.SetAvailability("dev02", modelv1.Availability_AVAILABILITY_ACTIVE)
		w.wantPlaces("dev02")
		w.wantUsers("dev01/data[db]")
		if err := w.removeVolume("dev01/data"); err != nil {
			t.Fatal(err)
		}
		w.wantUsers()
	})
}

func TestAGlobalServiceIsListedWithTheVolumeOfItsSlotOnEachNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newPinWorld(t)
		req := plainService("data-{{.Task.Slot}}", 0, "node.hostname==none")
		req.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		w.Create(req)
		name := "data-" + num(2).String()
		w.nodes[2] = []*modelv1.NodeVolume{{Name: name}}
		w.wantUsers("dev02/" + name + "[db]")
	})
}

func pinnedDB() *controlv1.CreateServiceRequest {
	req := plainService("data", 1)
	req.Template.Container.Mounts[0].VolumeOptions = map[string]string{"pin": "true"}
	return req
}

func TestAPinAwayFromARunningTaskIsNamed(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(searchWorld){
		"a mount with the option": func(w searchWorld) { w.Create(pinnedDB()) },
		"a mount that has followed a pin": func(w searchWorld) {
			if err := w.createPin("dev01"); err != nil {
				w.Fatal(err)
			}
			w.reportVolumes(1)
			w.Create(plainService("data", 1))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSearchWorld(t, nil)
				start(w)
				w.wantPlaces("dev01*")
				w.unpin()
				const want = "its next task leaves the data of volume data on dev01, and gets the volume that is pinned to dev03"
				if got := strings.Join(w.pin("data"), "\n"); !strings.Contains(got, want) {
					t.Errorf("warnings %q, want %q", got, want)
				}
				w.wantFinding(want, "ctl volume unpin data")
				if got, want := w.unpin(), "keep that data with: ctl volume create --opt pin=true --node dev01 data"; !strings.Contains(got, want) {
					t.Errorf("warnings %q, want %q", got, want)
				}
				if err := w.createPin("dev01"); err != nil {
					t.Fatal(err)
				}
				w.reportVolumes(1)
				if got := volumes.OwnVolumeWarnings(w.Snapshot(), "data"); len(got) > 0 {
					t.Errorf("warnings %q after the hint was followed, want none", got)
				}
				w.restart()
				w.wantPlaces("dev01*")
			})
		})
	}
}

func TestTheHintToRepeatARemovalNamesTheSameCopy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newPinWorld(t)
		w.Create(plainService("data", 1))
		w.wantPlaces("dev01")
		w.nodes[1] = []*modelv1.NodeVolume{{Name: "data", Tasks: w.tasksOn(1)}}
		w.pin("data")
		if err := w.Update("db", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Mounts = nil }); err != nil {
			t.Fatal(err)
		}
		for _, ref := range []string{"dev01/data", num(1).String() + "/data"} {
			w.WantRefusal(w.removeVolume(ref), errdefs.IsFailedPrecondition, "have not ended yet", "ctl volume rm "+ref)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		w := newPinWorld(t)
		w.pin("data")
		w.Create(pinnedDB())
		w.wantPlaces("dev03*")
		if err := w.Update("db", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Mounts = nil }); err != nil {
			t.Fatal(err)
		}
		w.WantRefusal(w.removeVolume("dev03/data"), errdefs.IsFailedPrecondition, "have not ended yet", "ctl volume rm dev03/data")
	})
}
