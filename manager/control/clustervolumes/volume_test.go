package clustervolumes_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/clustervolume"
	"github.com/skep-project/skep/manager/control"
	"github.com/skep-project/skep/manager/control/clustervolumes"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestCreateSucceedsAgainOnlyWithTheSameSettings(t *testing.T) {
	inWorld(t, func(w *world) {
		w.must(w.volume("data", ""))
		w.wantView("data", "creating")
		first := w.view("data")
		if w.must(w.volume("data", "access {scope: SCOPE_SINGLE}")); !proto.Equal(w.view("data"), first) {
			w.Errorf("got %v, want %v", w.view("data"), first)
		}
		w.WantRefusal(w.volume("data", multi), errdefs.IsAlreadyExists, "with other settings", "ctl volume inspect data")
	})
}

func TestCreateRefusesAnUnknownDriverAndTakenNamesAndHandles(t *testing.T) {
	inWorld(t, func(w *world) {
		w.database()
		w.PutVolume(90, "pinned", 2, false)
		w.must(w.service("web", two, mount("VOLUME", "local-{{.Task.Slot}}", "")))
		w.must(w.volume("adopted", `handle: "old"`))
		w.refused(w.volume("new", `driver: "csi.tset"`), "no service runs the controller of driver csi.tset", "use csi.test, or start")
		w.must(w.service("half", container(`csi_controller: "csi.half"`)))
		w.refused(w.volume("new", `driver: "csi.half"`), "no service runs the node plugin", "--csi-node csi.half")
		w.WantRefusal(w.volume("a/b", ""), errdefs.IsInvalidArgument, "name", "")
		w.WantRefusal(w.volume("pinned", ""), errdefs.IsAlreadyExists, "pinned to node dev02", "another name")
		w.WantRefusal(w.volume("local-2", ""), errdefs.IsAlreadyExists, "service web mounts", "another name")
		w.WantRefusal(w.volume("new", `handle: "nas/data"`), errdefs.IsAlreadyExists, "volume data already has this handle", "--keep-data data")
		w.WantRefusal(w.volume("new", `handle: "old"`), errdefs.IsAlreadyExists, "volume adopted already has this handle", "")
	})
}

func TestASwarmHasLimitsForVolumesAndDrivers(t *testing.T) {
	inWorld(t, func(w *world) {
		for i := range clustervolumes.MaxVolumes {
			w.must(w.volume(fmt.Sprint("v", i), ""))
		}
		w.WantRefusal(w.volume("more", ""), errdefs.IsResourceExhausted, "1000 cluster volumes", "ctl volume ls")
		for i := 1; i < volumespec.MaxDrivers; i++ {
			w.must(w.service(fmt.Sprint("s", i), container(`csi_controller: "d%d"`, i)))
		}
		w.must(w.service("known", global, container(`csi_node: "d1"`)))
		w.WantRefusal(w.service("more", container(`csi_controller: "more"`)), errdefs.IsResourceExhausted, "16 CSI drivers", "")
	})
}

func TestFailoverWarnsUnlessTheDriverCutsOffTheOldHost(t *testing.T) {
	inWorld(t, func(w *world) {
		w.must(w.service("ebs", global, container(`csi_node: "ebs.csi.aws.com" csi_controller: "ebs.csi.aws.com"`)))
		for driver, want := range map[string]int{"csi.test": 1, "ebs.csi.aws.com": 0} {
			created := get(w, w.CreateClusterVolume, fmt.Sprintf("spec {name: %q driver: %[1]q failover: true}", driver)).GetWarnings()
			if updated := get(w, w.UpdateClusterVolume, ref(driver), "failover: true").GetWarnings(); len(created) != want || len(updated) != want {
				w.Errorf("%s: got %q and %q, want %d warnings each", driver, created, updated, want)
			}
		}
	})
}

func TestAVolumeDoesNotShrinkButAFailedGrowthCanBeTakenBack(t *testing.T) {
	inWorld(t, func(w *world) {
		w.database()
		w.failing = clustervolume.Expand
		get(w, w.UpdateClusterVolume, ref("data"), "required_bytes: 900")
		w.run()
		w.wantView("data", "growing on dev02 [db.1]")
		w.wantExplained("db", "volume data cannot be grown: no pool", "to take the growth back: ctl volume update --required-bytes 100 data")
		w.refused(try(w, w.UpdateClusterVolume, ref("data"), "required_bytes: 99"), "cannot shrink from 100 to 99", "")
		get(w, w.UpdateClusterVolume, ref("data"), "required_bytes: 100")
		w.wantView("data", "attached on dev02 [db.1]")
	})
}

func TestAVolumeIsRemovedOnlyAfterItsServicesAndTasks(t *testing.T) {
	inWorld(t, func(w *world) {
		w.database()
		w.refused(try(w, w.RemoveClusterVolume, ref("data")), "in use by service db", "--mount-rm TARGET db")
		get(w, w.RemoveService, ref("db"))
		w.refused(try(w, w.RemoveClusterVolume, ref("data")), "task db.1, which has not ended", "try again")
		w.Settle(nil)
		w.refused(try(w, w.RemoveClusterVolume, ref("data"), "keep_data: true"), "can still be attached", "")
		get(w, w.RemoveClusterVolume, ref("data"))
		w.wantView("data", "removing on dev02 []")
		w.refused(w.service("db", writes("data")), "is being removed", "")
		w.refused(w.volume("data", "required_bytes: 100"), "is being removed", "")
		w.run()
		w.WantRefusal(try(w, w.GetClusterVolume, ref("data")), errdefs.IsNotFound, "not found", "")
	})
}

func TestARemovalNeverMeansAnotherVolume(t *testing.T) {
	inWorld(t, func(w *world) {
		w.must(w.volume("data", ""))
		x := swarmtest.ID(w.view("data").GetVolume().GetId()).String()
		w.must(w.volume(x, ""))
		w.WantRefusal(try(w, w.RemoveClusterVolume, ref(x[:12])), errdefs.IsNotFound, "not found", "")
		for range 2 {
			get(w, w.RemoveClusterVolume, ref(x), `keep_data: true request_id: "0123456789abcdef"`)
		}
		if left := get(w, w.ListClusterVolumes).GetVolumes(); len(left) != 1 || left[0].GetVolume().GetSpec().GetName() != x {
			w.Errorf("got %v, want only the volume with the name %s", left, x)
		}
	})
}

func TestTheMethodsForOtherVolumesRefuseAClusterVolume(t *testing.T) {
	inWorld(t, func(w *world) {
		w.must(w.volume("data", ""))
		for hint, err := range map[string]error{
			"ctl volume inspect data": try(w, w.GetVolume, ref("data")),
			"ctl volume rm data":      try(w, w.RemoveVolume, ref("data")),
			"ctl volume detach data":  try(w, w.UnpinVolume, ref("data")),
			"follows its task":        try(w, w.MoveVolume, ref("data"), `node: "dev02"`),
			"choose another name":     try(w, w.CreateVolume, `name: "data"`),
			"with --as NAME":          try(w, w.ReplaceVolumes, `sources {key: "data" value: "copy"} node: "dev02"`),
			"type=cluster":            w.service("web", mount("VOLUME", "data", "")),
			"its storage system":      w.service("backup", "spec {replicated_job {}}", mount("VOLUME", "data", "volume_snapshot {method: METHOD_FREEZE}")),
		} {
			w.refused(err, "is a cluster volume", hint)
		}
		if got := get(w, w.ListVolumes).GetVolumes(); len(got) > 0 {
			w.Errorf("got %v, want nothing for a prune", got)
		}
	})
}

func TestAClusterVolumeIsNeitherACopyNorGetsOne(t *testing.T) {
	inWorld(t, func(w *world) {
		w.must(w.volume("data", ""))
		for _, names := range []string{`copy: "data" name: "data"`, `copy: "old" name: "data"`, `copy: "data" name: "new"`} {
			w.refused(try(w, w.UseVolume, names, `node: "dev02"`), "is a cluster volume", "use the copy under another name")
		}
	})
}

func TestTheListHasFiltersAndPages(t *testing.T) {
	inWorld(t, func(w *world) {
		w.database()
		w.must(w.volume("idle", `labels {key: "a"}`))
		for filter, want := range map[string]string{`names: "id"`: "idle", `labels: "a"`: "idle", `nodes: "dev02"`: "data"} {
			if got := get(w, w.ListClusterVolumes, "filter {"+filter+"}").GetVolumes(); len(got) != 1 || !proto.Equal(got[0], w.view(want)) {
				w.Errorf("%s: got %v, want %s", filter, got, want)
			}
		}
		if got := get(w, w.ListClusterVolumes, "page {size: 1}"); len(got.GetVolumes()) != 1 || got.GetNextPage() == nil {
			w.Errorf("got %v, want one volume and a next page", got)
		}
	})
}

func TestAnswersContainNoPasswordsOfClusterVolumes(t *testing.T) {
	inWorld(t, func(w *world) {
		created := get(w, w.CreateClusterVolume, `spec {name: "data" driver: "csi.test" access {mount_options: "password=s3cret"}
			options: [{key: "chapSecret" value: "s3cret"}, {key: "url" value: "redis://a:s3cret@nas/1"}, {key: "o" value: "user=a,pass=s3cret"}]}`)
		w.must(w.service("db", writes("data")))
		w.run()
		for _, answer := range []any{created, w.view("data"), get(w, w.ListClusterVolumes), get(w, w.UpdateClusterVolume, ref("data"))} {
			if got := fmt.Sprint(answer); strings.Contains(got, "s3cret") || !strings.Contains(got, "redis://a:(hidden)@nas/1") {
				w.Errorf("got %s, want the options without passwords", got)
			}
		}
		if got := strings.Count(w.Snapshot().ClusterVolumeByName("data").String(), "s3cret"); got != 10 {
			w.Errorf("the record has the password %d times, want 10", got)
		}
	})
}

func TestTheSecretOfAVolumeIsInUseAndFollowsARotation(t *testing.T) {
	inWorld(t, func(w *world) {
		get(w, w.CreateSecret, `spec {name: "login"} data: "old"`)
		get(w, w.CreateSecret, `spec {name: "other"} data: "other"`)
		names := []string{"one", "two"}
		for _, name := range names {
			w.must(w.volume(name, `secrets {key: "password" name: "login"}`))
		}
		w.WantRefusal(try(w, w.RotateSecret, ref("login"), `data: "\xff"`), errdefs.IsInvalidArgument, "only UTF-8", "")
		next := get(w, w.RotateSecret, ref("login"), `data: "new"`).GetId()
		w.must(control.RotateSecrets(w.Ctx(), w.DB, slog.New(slog.DiscardHandler)))
		for _, name := range names {
			if got := w.view(name).GetVolume().GetSpec().GetSecrets()[0].GetSecret(); !bytes.Equal(got, next) {
				w.Errorf("volume %s: got version %x, want %x", name, got, next)
			}
			w.refused(try(w, w.RemoveSecret, ref("login")), "in use by volume", "ctl volume update --secret")
			get(w, w.UpdateClusterVolume, ref(name), `secrets {key: "password" name: "other"}`)
		}
		get(w, w.RemoveSecret, ref("login"))
	})
}

func TestTheLifeOfAVolumeMakesEvents(t *testing.T) {
	inWorld(t, func(w *world) {
		w.Store.Observe(w.Events)
		start := w.Snapshot().Index()
		w.database()
		w.failing = clustervolume.Expand
		get(w, w.UpdateClusterVolume, ref("data"), "required_bytes: 200")
		w.lose(2)
		get(w, w.RemoveService, ref("db"))
		get(w, w.DetachClusterVolume, ref("data"), `hosts_off: "dev02"`)
		w.run()
		get(w, w.RemoveClusterVolume, ref("data"))
		w.run()
		var got []string
		for _, e := range w.Events.After(start).Entries {
			if e.Event.GetType() == "volume" {
				got = append(got, strings.TrimSpace(e.Event.GetAction()+" "+e.Event.GetAttributes()["node"]+e.Event.GetReason()))
			}
		}
		if want := []string{"create", "attach dev02", "update", "driver-failed no pool", "host-off dev02", "detach dev02", "remove", "destroy"}; !slices.Equal(got, want) {
			w.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestTheSecretsOfAVolumeHaveATotalLimit(t *testing.T) {
	inWorld(t, func(w *world) {
		large := fmt.Sprintf("data: %q", strings.Repeat("x", 4096))
		get(w, w.CreateSecret, `spec {name: "large"}`, large)
		get(w, w.CreateSecret, `spec {name: "small"} data: "x"`)
		w.must(w.volume("data", `secrets: [{key: "a" name: "large"}, {key: "b" name: "small"}, {key: "c" name: "small"}]`))
		w.WantRefusal(try(w, w.UpdateClusterVolume, ref("data"), `secrets {key: "b" name: "large"}`), errdefs.IsInvalidArgument, "8193 bytes: at most 8192", "")
		w.WantRefusal(try(w, w.RotateSecret, ref("small"), large), errdefs.IsInvalidArgument, "at most 8192", "")
	})
}

func (w *world) editVolume(name string, change func(*modelv1.ClusterVolume)) {
	v := proto.CloneOf(w.Snapshot().ClusterVolumeByName(name))
	change(v)
	w.write(func(tx *store.Tx) error { return tx.PutClusterVolume(v) })
}

func TestAWrongHandleHintsAtRemovalUntilTheVolumeChanges(t *testing.T) {
	inWorld(t, func(w *world) {
		w.must(w.volume("data", `handle: "typo"`))
		for _, change := range []func(){
			func() { get(w, w.UpdateClusterVolume, ref("data"), "required_bytes: 5") },
			func() { get(w, w.RemoveClusterVolume, ref("data")) },
		} {
			w.editVolume("data", func(v *modelv1.ClusterVolume) { v.Fault = "ValidateVolumeCapabilities: NotFound: no disk" })
			w.wantExplained("data", "next: if the handle is wrong")
			if change(); w.view("data").GetObstacle() != "" {
				w.Errorf("got %v, want no obstacle", w.view("data"))
			}
		}
	})
}

func TestASizeBelowTheCapacityGetsAWarning(t *testing.T) {
	inWorld(t, func(w *world) {
		w.database()
		w.editVolume("data", func(v *modelv1.ClusterVolume) { v.Info.CapacityBytes = 500 })
		for size, want := range map[string]int{"499": 1, "500": 0} {
			if got := get(w, w.UpdateClusterVolume, ref("data"), "required_bytes: "+size).GetWarnings(); len(got) != want {
				w.Errorf("%s bytes: got %q, want %d warnings", size, got, want)
			}
		}
	})
}

func TestTheHintForATopologyNamesANodeThatReachesTheVolume(t *testing.T) {
	inWorld(t, func(w *world) {
		w.edit = func(d *modelv1.NodeDescription) { d.CsiNodes[0].Topology = map[string]string{"host": d.GetHostname()} }
		w.must(w.volume("data", `handle: "old" required_topology {segments {key: "host" value: "dev03"}}`))
		w.lose(2)
		w.lose(3)
		w.must(w.service("db", writes("data")))
		w.run()
		w.wantExplained("db.1", "next: ctl explain dev03")
	})
}

func TestALostNodeWithTheNameOfALiveOneIsShownWithItsID(t *testing.T) {
	inWorld(t, func(w *world) {
		w.database()
		w.lose(2)
		w.edit = func(d *modelv1.NodeDescription) { d.Hostname = strings.Replace(d.GetHostname(), "dev03", "dev02", 1) }
		w.report()
		if got := w.view("data").GetNext(); !strings.Contains(got, "dev02 (the former node "+swarmtest.Num(2).Short()) {
			w.Errorf("got %q, want the id of the lost node", got)
		}
	})
}

func TestAGoneNodeIsRemovedOnlyAfterItsAttachment(t *testing.T) {
	inWorld(t, func(w *world) {
		w.database()
		n := proto.CloneOf(w.Snapshot().Node(swarmtest.Num(2)))
		n.GoneAfter = int64(time.Minute)
		w.write(func(tx *store.Tx) error { return tx.PutNode(n) })
		w.lose(2)
		stays := func() bool {
			ctx, stop := context.WithTimeout(w.Ctx(), 10*time.Minute)
			defer stop()
			_ = control.RemoveGoneNodes(ctx, w.DB, slog.New(slog.DiscardHandler)) // it runs until the timeout
			return w.Snapshot().Node(swarmtest.Num(2)) != nil
		}
		if !stays() {
			w.Fatal("the node was removed with its attachment")
		}
		get(w, w.DetachClusterVolume, ref("data"), `hosts_off: "dev02"`)
		if w.run(); stays() {
			w.Error("the node stays after the detach")
		}
	})
}
