package clustervolumes_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/manager/clustervolume"
	"github.com/skep-project/skep/manager/control/events"
	"github.com/skep-project/skep/manager/control/teams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

func TestATeamRunsNoDriverAndMountsOnlyItsOwnVolumes(t *testing.T) {
	inWorld(t, func(w *world) {
		for name, settings := range map[string]string{"bank": "", "shop-data": "", "shop-share": multi} {
			w.must(w.volume(name, settings))
		}
		w.asTeam()
		w.must(w.service("shop-db", writes("shop-data")))
		w.refused(w.service("shop-a", writes("shop-none")), "not found", "an admin can create it")
		for _, w.API = range []controlv1.ControlServer{w.API, w.Server} {
			for want, part := range map[string]string{
				"the setting csi node": global + container(`csi_node: "a"`), "the setting csi controller": container(`csi_controller: "a"`),
				"the volume bank": reads("bank"), "the users of the host": writes("shop-share"),
			} {
				if got := fmt.Sprint(w.service("shop-a", part)); !strings.Contains(got, "team shop may not use") || !strings.Contains(got, want) {
					w.Errorf("%s: got %s, want %q", part, got, want)
				}
			}
		}
	})
}

func TestATeamSeesItsVolumeWithoutOptionsDriversAndOtherUsers(t *testing.T) {
	inWorld(t, func(w *world) {
		w.must(w.volume("bank", ""))
		w.must(w.volume("shop-data", `options {key: "server" value: "nas/"} access {mount_options: "addr=nas/"}`))
		w.must(w.service("copier", reads("shop-data"), onWorker))
		w.asTeam()
		w.must(w.service("shop-db", writes("shop-data")))
		w.edit = busyMounts
		for _, w.failing = range []clustervolume.Action{clustervolume.Publish, 0} {
			w.run()
			got := fmt.Sprint(get(w, w.API.ListClusterVolumes), get(w, w.API.ListTasks), get(w, w.API.ListNodes), w.FormatAnswer("shop-data"), w.FormatAnswer("shop-db"))
			for _, hidden := range []string{"bank", "nas/", "copier", "disks", "no controller", "no pool", "is busy"} {
				if strings.Contains(got, hidden) {
					w.Errorf("got %s, want no %q", got, hidden)
				}
			}
		}
		w.wantView("shop-data", "attached on dev02 [shop-db.1]")
		w.WantRefusal(try(w, w.API.Explain, ref("bank")), errdefs.IsNotFound, "found", "")
	})
}

func TestATeamReadsNoTextOfADriverInTheAnswerOfANode(t *testing.T) {
	inWorld(t, func(w *world) {
		w.database()
		task := slices.Collect(w.Snapshot().TasksWithClusterVolumes())[0]
		answer := &dispatchv1.ListPullsResponse{Retries: []*dispatchv1.Retry{{Task: task.ID.Bytes(), Reason: "waiting for volume data: mount nas/: denied"}}}
		teams.NodeScope{Snapshot: w.Snapshot()}.Filter(answer)
		if got := answer.GetRetries()[0].GetReason(); got != "waiting for volume data" {
			w.Errorf("got %q, want only the volume", got)
		}
	})
}

func TestNoTeamOwnsTheSecretOfAVolume(t *testing.T) {
	inWorld(t, func(w *world) {
		w.asTeam()
		get(w, w.CreateSecret, `spec {name: "shop-key"} data: "a"`)
		get(w, w.CreateSecret, `spec {name: "bank-key"} data: "a"`)
		w.refused(w.volume("shop-data", `secrets {key: "a" name: "shop-key"}`), "team shop could change secret shop-key", "ctl secret create")
		w.must(w.volume("data", `secrets {key: "a" name: "bank-key"}`))
		w.refused(try(w, w.CreateTeam, `spec {name: "bank"}`), "volume data gives secret bank-key to its driver", "")
	})
}

func TestNoDriverGetsTheLoginForTheBackupsOfTheSwarm(t *testing.T) {
	inWorld(t, func(w *world) {
		const login, bucket = `data: "AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b"`, `spec {backup {repository: "s3:host/swarm" login: %q}}`
		get(w, w.CreateSecret, `spec {name: "driver"}`, login)
		get(w, w.CreateSecret, `spec {name: "swarm"}`, login)
		w.must(w.volume("data", `secrets {key: "a" name: "driver"}`))
		w.refused(try(w, w.UpdateCluster, fmt.Sprintf(bucket, "driver")), "is in use by volume data", "--backup-login-file")
		get(w, w.UpdateCluster, fmt.Sprintf(bucket, "swarm"))
		w.refused(w.volume("more", `secrets {key: "a" name: "swarm"}`), "no driver can use it", "ctl secret create")
	})
}

func TestTheEventsOfATeamLackTheTextOfADriver(t *testing.T) {
	inWorld(t, func(w *world) {
		w.Store.Observe(w.Events)
		first := w.Snapshot().Index()
		w.failing = clustervolume.Create
		w.must(w.volume("data", ""))
		w.run()
		hasText := func(e events.Entry) bool { return strings.Contains(e.Event.String(), "no pool") }
		if slices.ContainsFunc(events.Scoped{Reader: w.Events, Snapshot: w.Snapshot}.After(first).Entries, hasText) {
			w.Error("a team reads the text")
		}
		if !slices.ContainsFunc(w.Events.After(first).Entries, hasText) {
			w.Error("an operator does not read the text")
		}
	})
}
