package volumes_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

type stack = []*controlv1.CreateServiceRequest

const (
	onSecond = "node.hostname==dev02"
	onThird  = "node.hostname==dev03"
	bind     = ",type=none,o=bind,device=/srv"
	nfs      = ",type=nfs,device=:/export"
)

func TestADeploymentPinsTheSameVolumesInEachOrder(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		services func() stack
		want     string
	}{
		"one replica":            {func() stack { return stack{service("db", 1, "data")} }, "data:1"},
		"a volume for each slot": {func() stack { return stack{service("db", 2, "d-{{.Task.Slot}}")} }, "d-1:1 d-2:2"},
		"replicas that share it": {func() stack { return stack{service("db", 2, "data,sharing=all")} }, "data:1"},
		"a job with one task":    {func() stack { return stack{service("app", 1, "data"), service("cron", 1, "data", "job", onThird)} }, "data:3"},
		"a reader":               {func() stack { return stack{service("app", 1, "data"), service("web", 1, "data,ro", onThird)} }, "data:3"},
		"a chain of volumes": {func() stack {
			return stack{service("a", 1, "left"), service("b", 1, "right", onThird), service("c", 1, "left", "right")}
		}, "left:3 right:3"},
		"a private volume beside a shared one": {func() stack {
			return stack{service("a", 1, "own", "data", onSecond), service("b", 1, "data", onThird)}
		}, "own:2"},
		"a cache":                     {func() stack { return stack{service("db", 1, "data,pin=false")} }, ""},
		"no writer":                   {func() stack { return stack{service("db", 1, "data,ro")} }, ""},
		"driver options":              {func() stack { return stack{service("db", 1, "data"+bind)} }, ""},
		"a name with the node":        {func() stack { return stack{service("db", 1, "d-{{.Node.Hostname}}")} }, ""},
		"a name with the task":        {func() stack { return stack{service("db", 1, "d-{{.Task.ID}}")} }, ""},
		"replicas with one name":      {func() stack { return stack{service("app", 1, "data"), service("web", 2, "data,ro")} }, ""},
		"a global service":            {func() stack { return stack{service("app", 1, "data"), service("agent", 1, "data", "global")} }, ""},
		"a job with two tasks":        {func() stack { return stack{service("app", 1, "data"), service("cron", 2, "data", "job")} }, ""},
		"constraints for other nodes": {func() stack { return stack{service("db1", 1, "data", onSecond), service("db2", 1, "data", onThird)} }, ""},
		"one port of the host":        {func() stack { return stack{service("a", 1, "data", "port"), service("b", 1, "data", "port")} }, ""},
	} {
		for _, reversed := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", reversed ", reversed), func(t *testing.T) {
				t.Parallel()
				inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
					services := tt.services()
					if reversed {
						slices.Reverse(services)
					}
					w.deploy(services...)
					w.wantPins(tt.want)
					for _, req := range services {
						if w.places(req.GetSpec().GetName()) == "" {
							w.Errorf("service %s does not run", req.GetSpec().GetName())
						}
					}
				})
			})
		}
	}
}

func TestALaterServiceJoinsADefaultPinIfItCan(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		later *controlv1.CreateServiceRequest
		want  string
	}{
		"another program":  {service("cron", 1, "data"), "3"},
		"several readers":  {service("web", 2, "data,ro"), "33"},
		"a global service": {service("agent", 1, "data", "global"), "123"},
		"on another node":  {service("db2", 1, "data", onSecond), "2"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
				w.deploy(service("db", 1, "data", onThird))
				w.Create(tt.later)
				w.run()
				if got := []byte(w.places(tt.later.GetSpec().GetName())); string(slices.Sorted(slices.Values(got))) != tt.want {
					w.Errorf("the service runs on %s, want %s", got, tt.want)
				}
				w.wantPins("data:3")
			})
		})
	}
}

func TestADatabaseFindsItsDataAfterItsRemoval(t *testing.T) {
	t.Parallel()
	for _, volume := range []string{"data", "data" + bind, "d-{{.Node.Hostname}}"} {
		t.Run(volume, func(t *testing.T) {
			t.Parallel()
			inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
				w.createOn(3, service("db", 1, volume))
				w.IgnoresStops = true
				w.remove("db")
				w.Create(service("db", 1, volume))
				w.wantPlaces("db", "") // the previous task still writes
				w.IgnoresStops = false
				w.wantPlaces("db", "3")
			})
		})
	}
}

func TestTheCopiesOfOtherServicesDoNotAttractADatabase(t *testing.T) {
	t.Parallel()
	for _, other := range []*controlv1.CreateServiceRequest{service("web", 3, "data,ro"), service("agent", 1, "data", "global")} {
		inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
			w.deploy(other)
			w.createOn(3, service("db", 1, "data"))
			w.wantPins("")
			w.edit("db", scaleTo(0))
			w.edit("db", scaleTo(1))
			w.wantPlaces("db", "3")
		})
	}
}

func TestAServiceThatTakesOverFromAStoppedOneWaitsForItsData(t *testing.T) {
	t.Parallel()
	inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
		w.deploy(service("db", 1, "data", onSecond))
		w.edit("db", scaleTo(0))
		w.Create(service("db2", 1, "data", onThird))
		w.wantPlaces("db2", "")
	})
}

func TestAJobOrAReaderDoesNotLetADatabaseStartWithoutItsData(t *testing.T) {
	t.Parallel()
	for _, other := range [][]string{{"data,ro", "job", onSecond}, {"data", "job", onSecond}, {"data,ro", onSecond}} {
		inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
			w.deploy(service("db", 1, "data", onSecond), service("dump", 1, other...))
			w.remove("db")
			w.run()
			w.deploy(service("db", 1, "data", onThird))
			w.wantPlaces("db", "")
		})
	}
}

func TestAServiceLearnsThatItGetsNoPinnedVolume(t *testing.T) {
	t.Parallel()
	inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
		w.deploy(service("db", 1, "data", onSecond))
		resp, err := w.CreateService(w.Ctx(), service("backup", 1, "data,ro", onThird))
		const want = "service backup does not get the volume data that is pinned to node dev02, but a separate one on each node"
		if err != nil || !slices.Contains(resp.GetWarnings(), want) {
			w.Errorf("got %v, %v; want the warning %q", resp, err, want)
		}
	})
}

func TestAnUpdateSaysWhereTheDataOfAReplacedVolumeStays(t *testing.T) {
	t.Parallel()
	inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
		w.deploy(service("db", 1, "data"))
		old := w.View("db").GetService()
		resp, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{
			RequestId: newRequestID(), Ref: "db", Version: old.GetMeta().GetVersion(), Spec: old.GetSpec(), Template: service("db", 1, "renamed").GetTemplate(),
		})
		const want = "service db gets another volume at /data0; its data stays in volume data on node dev01"
		if err != nil || !slices.Contains(resp.GetWarnings(), want) {
			w.Errorf("got %v, %v; want the warning %q", resp, err, want)
		}
	})
}

func TestEachUnusedCopyGetsOneNewReplica(t *testing.T) {
	t.Parallel()
	inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
		w.deploy(service("web", 2, "data", "node.role==worker"))
		w.remove("web")
		w.run()
		w.Create(service("web", 3, "data"))
		w.wantPlaces("web", "231")
	})
}

func TestAReplicaWaitsForTheNodeWithItsData(t *testing.T) {
	t.Parallel()
	for volume, want := range map[string]string{
		"data": "", "data" + bind: "", "d-{{.Node.Hostname}}": "",
		"data,pin=false": "1", "data,ro": "1", "data" + nfs: "1", "data,type=tmpfs,device=tmpfs": "1", "d-{{.Task.ID}}": "1",
	} {
		for _, level := range []uint32{featurelevel.Floor, featurelevel.Seventh} {
			t.Run(fmt.Sprint(volume, " at level ", level), func(t *testing.T) {
				t.Parallel()
				inDiskWorld(t, level, func(w *diskWorld) {
					w.createOn(3, service("db", 1, volume))
					w.powerOff(3)
					w.wantPlaces("db", want)
					if w.powerOn(3); want == "" {
						w.wantPlaces("db", "3")
					}
				})
			})
		}
	}
}

func TestAVolumeThatTheNodesHaveAsANetworkFileSystemMovesFreely(t *testing.T) {
	t.Parallel()
	inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
		for n := range w.disks {
			w.open(n, "data", nil, map[string]string{"type": "nfs", "device": ":/export"})
		}
		w.createOn(3, service("db", 1, "data"))
		w.wantPins("")
		w.powerOff(3)
		w.wantPlaces("db", "1")
	})
}

func TestOnlyAForcedRemovalOfItsNodeLetsAReplicaStartEmpty(t *testing.T) {
	t.Parallel()
	inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
		w.createOn(3, service("db", 1, "data"+bind))
		w.powerOff(3)
		w.run()
		removal := &controlv1.RemoveNodeRequest{RequestId: newRequestID(), Ref: "dev03"}
		_, err := w.RemoveNode(w.Ctx(), removal)
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "node dev03 has the data of replicas in volume data", "ctl node rm --force dev03")
		removal.Force = true
		if _, err := w.RemoveNode(w.Ctx(), removal); err != nil {
			w.Fatal(err)
		}
		w.wantPlaces("db", "1")
	})
}

func TestANewVolumeDoesNotLeadAReplicaAwayFromItsData(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		prepare func(*diskWorld)
		pins    string
	}{
		"a new one":              {func(*diskWorld) {}, "more:3"},
		"one of another service": {func(w *diskWorld) { w.createOn(1, service("other", 1, "more")) }, "more:1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
				tt.prepare(w)
				w.createOn(3, service("db", 1, "data"+bind))
				w.edit("db", func(req *controlv1.UpdateServiceRequest) {
					req.Template.Container.Mounts = append(req.Template.Container.Mounts, mountOf("more", 1))
				})
				w.wantPlaces("db", "3")
				w.wantPins(tt.pins)
			})
		})
	}
}

func TestAServiceWithCopiesCanBeScaledDownAndUp(t *testing.T) {
	t.Parallel()
	for _, first := range []uint64{0, 3} {
		inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
			w.deploy(service("web", first, "data"))
			for _, replicas := range []uint64{3, 1, 3} {
				w.edit("web", scaleTo(replicas))
			}
			w.wantPlaces("web", "123")
			w.wantPins("")
		})
	}
}

func TestANewServiceDoesNotChooseBetweenTwoCopies(t *testing.T) {
	t.Parallel()
	inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
		w.open(2, "data", nil, nil)
		w.open(3, "data", nil, nil)
		w.WantRefusal(w.try(service("db", 1, "data")), errdefs.IsFailedPrecondition, "2 nodes have data with this name: dev02, dev03", "ctl volume use NODE/data")
	})
}

func TestANewServiceDoesNotStartEmptyWhileTheNodeWithItsDataIsDown(t *testing.T) {
	t.Parallel()
	inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
		w.open(3, "data", nil, nil)
		w.powerOff(3)
		w.WantRefusal(w.try(service("db", 1, "data")), errdefs.IsFailedPrecondition, "may be on a node that does not answer", "try again")
		w.powerOn(3)
		w.Create(service("db", 1, "data"))
		w.wantPlaces("db", "3")
	})
}

func TestMarkingAVolumeAsACacheEndsItsPinUnlessAnotherServiceNeedsIt(t *testing.T) {
	t.Parallel()
	inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
		w.deploy(service("app", 1, "data"), service("cron", 1, "data"))
		w.edit("cron", remount("data,pin=false"))
		w.wantPins("data:1")
		w.edit("app", remount("data,pin=false"))
		w.wantPins("")
		w.edit("app", scaleTo(2))
		w.wantPlaces("app", "12")
	})
}

func TestTheRiseOfTheLevelPinsAVolumeWhereItsTaskRuns(t *testing.T) {
	t.Parallel()
	inDiskWorld(t, featurelevel.Floor, func(w *diskWorld) {
		w.open(1, "data", nil, nil) // from an earlier move
		w.createOn(3, service("db", 1, "data"))
		w.createOn(2, service("late", 1, "away"))
		w.createOn(1, service("app", 1, "apart"))
		w.createOn(3, service("cron", 1, "apart"))
		w.Create(service("web", 2, "copies"))
		w.open(1, "share", nil, map[string]string{"type": "nfs", "device": ":/export"})
		w.createOn(1, service("files", 1, "share"))
		w.wantPins("")
		w.powerOff(2)
		w.onStart = func(t *store.Task, _ string) { w.Errorf("task %s has started", t.ID) }
		w.raise(featurelevel.Seventh)
		w.run()
		w.wantPins("data:3")
		if v := w.Snapshot().VolumeByName("data"); !v.GetUsed() || len(w.disks[3]["data"].GetId()) == 0 || w.disks[1]["data"] == nil {
			w.Errorf("got the pin %v with the disks %v, want its id on dev03 and the other copy", v, w.disks)
		}
		w.onStart = nil
		w.powerOn(2)
		w.run()
		w.wantPins("away:2 data:3")
		w.SetAvailability("dev03", modelv1.Availability_AVAILABILITY_DRAIN)
		w.wantPlaces("db", "")
		w.wantPlaces("cron", "")
	})
}
