package clustervolumes_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAServiceMustFitItsVolumes(t *testing.T) {
	inWorld(t, func(w *world) {
		for name, settings := range map[string]string{"disk": "", "disk-1": "", "disk-2": "", "share": multi, "safe": "failover: true"} {
			w.must(w.volume(name, settings))
		}
		perSlot := writes("disk-{{.Task.Slot}}")
		for i, row := range [][]string{
			{"", writes("disk"), private}, {"", perSlot, two}, {"", writes("share"), two, startFirst}, {"", reads("share"), global, private},
			{"", writes("safe"), exclusive}, {"", reads("safe")}, {"", writes("disk"), "spec {replicated_job {completions: 3 max_concurrent: 1}}"},
			{"cluster volume none not found", writes("none")},
			{"cluster volume disk-3 not found", perSlot, "spec {replicated {replicas: 3}}"},
			{"more than 1000 mounts", perSlot, "spec {replicated {replicas: 100000}}"},
			{"replicas cannot share it", reads("disk"), two},
			{"replicas cannot share it", writes("{{if .Task.Slot}}disk{{end}}"), two},
			{"replicas cannot share it", writes("disk"), "spec {replicated_job {completions: 3 max_concurrent: 2}}"},
			{"a task on each node", writes("disk"), global},
			{"start-first", writes("disk"), startFirst},
			{"start-first", writes("disk"), "spec {rollback {order: UPDATE_ORDER_START_FIRST}}"},
			{"only exclusive services", writes("safe")},
			{"scope multi does not work with user namespaces", writes("share"), private},
		} {
			if err := w.service(fmt.Sprint("s", i), row[1:]...); (err == nil) != (row[0] == "") || !strings.Contains(fmt.Sprint(err), row[0]) {
				w.Errorf("%q: got %v, want %q", row[1:], err, row[0])
			}
		}
	})
}

func TestScalingCanariesAndRollbacksKeepTheRules(t *testing.T) {
	inWorld(t, func(w *world) {
		w.database()
		scale := func(r *controlv1.UpdateServiceRequest) { r.Template, r.Spec.GetReplicated().Replicas = nil, 2 }
		w.refused(w.Update("db", scale), "replicas cannot share it", ".Task.Slot")
		w.must(w.Update("db", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Mounts, r.Canaries = nil, 1 }))
		w.run()
		w.refused(w.Update("db", scale), "can run its former revision", "")
		w.refused(try(w, w.RemoveClusterVolume, ref("data")), "in use by service db", "")
		w.refused(try(w, w.UpdateClusterVolume, ref("data"), "failover: true"), "service db is not exclusive", "remove the service, which keeps the data, and create it again with --exclusive")
		get(w, w.PromoteService, ref("db"), "revision: 2")
		w.run()
		get(w, w.UpdateClusterVolume, ref("data"), "failover: true")
		w.refused(w.change("db", "rollback: true"), "only exclusive services", "")
		get(w, w.RemoveClusterVolume, ref("data"), "keep_data: true")
		w.refused(w.change("db", "rollback: true"), "cluster volume data not found", "ctl volume create")
	})
}

func TestALabelCannotRenameTheVolumeOfARevision(t *testing.T) {
	inWorld(t, func(w *world) {
		w.must(w.volume("one", ""))
		w.must(w.volume("two", ""))
		w.must(w.service("db", writes("{{.Service.Labels.disk}}"), `spec {labels {key: "disk" value: "one"}}`))
		w.refused(w.change("db", `spec {labels {key: "disk" value: "two"}}`), "cannot change", "source")
	})
}

func TestFailoverDoesNotBeginWhileAFormerWriterCanRun(t *testing.T) {
	inWorld(t, func(w *world) {
		w.database()
		get(w, w.RemoveService, ref("db"))
		w.refused(try(w, w.UpdateClusterVolume, ref("data"), "failover: true"), "task db.1 is not exclusive, and has not ended yet", "try again when it has stopped")
		w.Settle(nil)
		w.lose(2)
		w.refused(try(w, w.UpdateClusterVolume, ref("data"), "failover: true"), "lost node dev02", "ctl volume detach data")
	})
}

func TestFailoverBeginsWhenTheHostOfAFormerWriterIsConfirmedOff(t *testing.T) {
	inWorld(t, func(w *world) {
		w.database()
		w.lose(2)
		get(w, w.RemoveService, ref("db"))
		w.run()
		w.refused(try(w, w.UpdateClusterVolume, ref("data"), "failover: true"), "task db.1 is not exclusive", whenOff)
		get(w, w.DetachClusterVolume, ref("data"), `hosts_off: "dev02"`)
		w.run()
		get(w, w.UpdateClusterVolume, ref("data"), "failover: true")
	})
}

func TestOfTwoConcurrentRequestsThatBreakARuleTheLaterIsRefused(t *testing.T) {
	type request = func(*world) error
	mounts := func(w *world) error { return w.service("shop-db", writes("shop-data")) }
	removes := func(w *world) error { return try(w, w.RemoveClusterVolume, ref("shop-data")) }
	failsOver := func(w *world) error { return try(w, w.UpdateClusterVolume, ref("shop-data"), "failover: true") }
	adopts := func(w *world) error { return w.volume(id.New().String(), `handle: "old"`) }
	drives := func(w *world) error { return try(w, w.CreateService, container(`image: "a" csi_controller: "other"`)) }
	for want, pair := range map[string][2]request{
		"in use by service": {mounts, removes}, "is being removed": {removes, mounts},
		"is not exclusive": {mounts, failsOver}, "only exclusive services": {failsOver, mounts},
		"already has this handle": {adopts, adopts}, "already runs the controller": {drives, drives},
	} {
		for _, withTeam := range []bool{false, true} {
			inWorld(t, func(w *world) {
				if w.must(w.volume("shop-data", "")); withTeam {
					w.asTeam()
				}
				w.beforeCommit = func() { w.must(pair[0](w)) }
				if err := pair[1](w); !strings.Contains(fmt.Sprint(err), want) {
					w.Errorf("with a team %v: got %v, want %q", withTeam, err, want)
				}
			})
		}
	}
}

func TestTheDefaultsOfTheSwarmGiveWayToNodePluginsAndSharedVolumes(t *testing.T) {
	inWorld(t, func(w *world) {
		w.write(func(tx *store.Tx) error {
			c := proto.CloneOf(tx.Cluster())
			w.merge(c, `spec {default_userns: USERNS_PRIVATE networks {default_network: DEFAULT_NETWORK_ISOLATED}}`)
			return tx.PutCluster(c)
		})
		w.must(w.volume("share", multi))
		w.must(w.service("web", writes("share")))
		w.must(w.service("node", global, container(`csi_node: "a"`)))
		w.must(w.service("api", container(`csi_controller: "a"`)))
		w.must(w.service("later", global))
		w.must(w.change("later", container(`csi_node: "b"`)))
		for name, want := range map[string]string{"web": "1 false", "node": "0 false", "api": "1 true", "later": "0 false"} {
			tpl := w.View(name).GetTemplate()
			if got := fmt.Sprint(len(tpl.GetNetworks()), containerspec.HasUserNamespace(tpl)); got != want {
				w.Errorf("networks and user namespace of %s: got %s, want %s", name, got, want)
			}
		}
		w.WantRefusal(w.service("asks", global, private, container(`csi_node: "c"`)), errdefs.IsInvalidArgument, "users of its host", "")
	})
}

func TestADriverHasOneServiceForEachRoleWhichStaysWithItsAttachments(t *testing.T) {
	inWorld(t, func(w *world) {
		w.database()
		w.refused(w.service("more", global, container(`csi_node: "csi.test"`)), "service disks already runs the node plugin", "")
		w.refused(w.change("disks", container(`csi_controller: "csi.test"`)), "service disks-api already runs the controller", "")
		onlySpec := func(r *controlv1.UpdateServiceRequest) {
			r.Template, r.Spec.Update.Order = nil, modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST
		}
		w.WantRefusal(w.Update("disks", onlySpec), errdefs.IsInvalidArgument, "want stop-first", "")
		drop := func(r *controlv1.UpdateServiceRequest) {
			r.Template.Container.CsiNode, r.Template.Container.CsiController = "", ""
		}
		for _, name := range []string{"disks", "disks-api"} {
			w.refused(try(w, w.RemoveService, ref(name)), "volume data is attached to dev02", "free the volume")
			w.refused(w.Update(name, drop), "volume data is attached to dev02", "")
			w.must(w.change(name, container(`image: "newer"`)))
		}
		get(w, w.RemoveService, ref("db"))
		w.run()
		get(w, w.RemoveService, ref("disks"))
		w.must(w.service("more", global, container(`csi_node: "csi.test"`)))
	})
}

func TestAOneOffJobCopiesNoDriverAndWritesOnlyOnRequest(t *testing.T) {
	inWorld(t, func(w *world) {
		w.database()
		w.refused(try(w, w.RunService, ref("disks-api")), "runs a CSI driver", "ctl exec")
		w.refused(try(w, w.RunService, ref("db")), "a second writer", "--share-volumes")
		job := get(w, w.RunService, ref("db"), "share_volumes: true").GetName()
		w.run()
		w.wantView("data", "attached on dev02 [db.1 "+job+".1]")
	})
}

func TestSwarmCheckListsDriversAndProposesNothingThatWouldBeRefused(t *testing.T) {
	inWorld(t, func(w *world) {
		w.database()
		w.must(w.volume("share", multi))
		w.must(w.service("web", writes("share"), `networks {ref: "isolated"}`))
		found := map[string][]string{}
		for _, c := range get(w, w.CheckSwarm, `advisory: ["volume-backups", "node-loss"]`).GetChecks() {
			for _, weak := range c.GetWeaknesses() {
				found[weak.GetObject()] = append(append(found[weak.GetObject()], c.GetName()), weak.GetCommands()...)
				if strings.Contains(weak.GetDetail(), "pin=true") {
					w.Errorf("got %v, want no advice to pin", weak)
				}
			}
		}
		if got, want := fmt.Sprint(found["disks"], found["disks-api"][:1], found["web"], found["data"]), "[csi-drivers] [csi-drivers] [host-users] []"; got != want {
			w.Errorf("got %s, want %s", got, want)
		}
	})
}
