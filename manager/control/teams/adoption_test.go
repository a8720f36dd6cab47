package teams_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestATeamAdoptsItsObjectsWithoutARestart(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.must(w.service(w.Server, "shop_web", onWorkers))
		w.must(w.service(w.Server, "shopping", bindsRoot))
		w.must(w.secret(w.Server, "Blog-key", 1))
		w.volumes[2] = []*modelv1.NodeVolume{{Name: "shop_data"}, {Name: "data"}}
		w.run()
		tasks := slices.Collect(w.Snapshot().Tasks())
		for _, dry := range []bool{true, false} {
			resp, err := w.CreateTeam(w.Ctx(), parse(w.T, &controlv1.CreateTeamRequest{}, fmt.Sprint(`spec {name: "shop" stacks: "blog"} dry_run: `, dry)))
			w.must(resp, err)
			var got []string
			for _, o := range resp.GetChange().GetAdopted() {
				got = append(got, o.GetKind()+" "+o.GetName())
			}
			if want := []string{"secret Blog-key", "service shop_web", "volume shop_data"}; !slices.Equal(got, want) || dry != (w.Snapshot().TeamByName("shop") == nil) {
				w.Errorf("dry run %v: got %q and the team %v, want %q", dry, got, w.Snapshot().TeamByName("shop"), want)
			}
		}
		w.must(nil, w.Update("shop_web", func(*controlv1.UpdateServiceRequest) {}))
		if w.run(); !slices.Equal(tasks, slices.Collect(w.Snapshot().Tasks())) {
			w.Error("the adoption has changed tasks")
		}
	})
}

func TestAnAdoptionIsRefusedWhileAnObjectBreaksARule(t *testing.T) {
	t.Parallel()
	const onNode2 = `networks {ref: "isolated"} template {limits {memory_bytes: 536870912} placement {constraints: "node.hostname==dev02"} container {userns: USERNS_PRIVATE mounts {type: MOUNT_TYPE_VOLUME source: "shop_data" target: "/data"}}}`
	for want, tt := range map[string]struct {
		settings string
		then     func(*world)
	}{
		"service shop_web uses a bind mount of /": {bindsRoot, func(*world) {}},
		"an older revision of service shop_web uses a bind mount": {bindsRoot, func(w *world) {
			w.must(nil, w.Update("shop_web", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Mounts = nil }))
		}},
		"a stopping task of service shop_web uses a bind mount": {bindsRoot, func(w *world) {
			w.must(w.RemoveService(w.Ctx(), parse(w.T, &controlv1.RemoveServiceRequest{}, `ref: "shop_web"`)))
		}},
		"node dev01, which does not satisfy node.role==worker": {strings.ReplaceAll(onWorkers, "worker", "manager"), func(*world) {}},
		"node dev02, which runs an older version":              {onNode2, func(w *world) { w.describe(2, 3, nil) }},
		"node dev02, which does not answer":                    {onNode2, func(w *world) { delete(w.volumes, 2) }},
		"on node dev02, volume shop_data uses the volume options": {onNode2, func(w *world) {
			w.volumes[2] = []*modelv1.NodeVolume{{Name: "shop_data", Options: map[string]string{"type": "none", "o": "bind", "device": "/"}}}
		}},
		"service shop_web uses memory without a limit": {`networks {ref: "isolated"}`, func(*world) {}},
		"service shop_web shares port 30000 in mode host with service proxy": {strings.Replace(onWorkers, "template {", "template {host_ports {published: 30000 target: 80} ", 1), func(w *world) {
			w.must(w.service(w.Server, "proxy", "template {host_ports {published: 30000 target: 80}}"))
		}},
		"network shop_back uses the setting subnets": {onWorkers, func(w *world) { w.Network("shop_back", "192.168.7.0/24") }},
		"service proxy has no team and uses network shop_back": {onWorkers, func(w *world) {
			w.Network("shop_back")
			w.must(w.service(w.Server, "proxy", `networks {ref: "shop_back"}`))
		}},
	} {
		inWorld(t, func(w *world) {
			w.must(w.service(w.Server, "shop_web", tt.settings))
			w.run()
			tt.then(w)
			before := w.Snapshot().Index()
			_, err := w.team("shop", "")
			if w.WantRefusal(err, errdefs.IsFailedPrecondition, want, "change or remove"); w.Snapshot().Index() != before {
				w.Errorf("%s: the refused request has changed the state", want)
			}
		})
	}
}

func TestOfAnAdoptionAndAForbiddenDeploymentOnlyTheFirstIsCommitted(t *testing.T) {
	t.Parallel()
	for name, settings := range map[string]string{"shop_web": bindsRoot, "proxy": `template {secrets {name: "shop_key"}}`} {
		for _, teamFirst := range []bool{true, false} {
			w := newWorld(t)
			w.must(w.secret(w.Server, "shop_key", 1))
			first, second := func() (any, error) { return w.service(w.Server, name, settings) }, func() (any, error) { return w.team("shop", "") }
			if teamFirst {
				first, second = second, first
			}
			w.beforeNextCommit(func() { w.must(first()) })
			if _, err := second(); !errdefs.IsPermissionDenied(err) && !errdefs.IsFailedPrecondition(err) {
				t.Errorf("%s, team first %v: the second request got %v, want a refusal", name, teamFirst, err)
			}
		}
	}
}

func TestAnAllowanceEndsOnlyUnusedAndTakesTheRollbackWithIt(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		change, err := w.team("shop", `allow: "bind=/"`)
		if w.must(change, err); !strings.Contains(strings.Join(change.GetWarnings(), "\n"), "become root") {
			w.Errorf("got the warnings %q, want one about root", change.GetWarnings())
		}
		w.must(w.service(w.as("shop"), "shop_web", bindsRoot))
		w.run()
		_, err = w.updateTeam("shop", "")
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "service shop_web uses a bind mount of /", "")
		w.must(nil, w.Update("shop_web", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Mounts = nil }))
		w.run()
		w.must(w.updateTeam("shop", ""))
		w.WantRefusal(w.Update("shop_web", func(r *controlv1.UpdateServiceRequest) { r.Rollback = true }), errdefs.IsFailedPrecondition, "does not have a previous revision", "")
		if _, none := reconcile.NewPreview(w.Snapshot()).Refusals(swarmtest.ID(w.View("shop_web").GetService().GetId()), 1, 1); !none {
			w.Error("a node would get a task of the forbidden revision")
		}
	})
}

func TestAnEndedAllowanceAlsoTakesThePreviousRelease(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.must(w.team("shop", `allow: "bind=/"`))
		w.must(w.service(w.as("shop"), "shop_web", bindsRoot))
		w.run()
		w.must(nil, w.Update("shop_web", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Mounts = nil }))
		w.run()
		w.must(nil, w.Update("shop_web", func(r *controlv1.UpdateServiceRequest) { r.Template.Force++ }))
		w.run()
		change, err := w.updateTeam("shop", "")
		if w.must(change, err); !strings.Contains(strings.Join(change.GetWarnings(), "\n"), "shop_web cannot return to its previous release") {
			w.Errorf("got the warnings %q, want one about the previous release", change.GetWarnings())
		}
		w.WantRefusal(w.Update("shop_web", rollBack), errdefs.IsFailedPrecondition, "does not have a previous revision", "")
	})
}

func TestAWithdrawnPortIsFreeWithTheRollbackThatHadIt(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		const port = "template {host_ports {published: 80 target: 80}}"
		w.must(w.team("shop", `allow: "port=80"`))
		w.must(w.service(w.as("shop"), "shop_a", port))
		w.must(nil, w.Update("shop_a", func(r *controlv1.UpdateServiceRequest) { r.Template.HostPorts = nil }))
		w.run()
		w.must(w.updateTeam("shop", ""))
		w.must(w.service(w.Server, "proxy", port))
	})
}

func TestAnUpdateWithoutLimitsKeepsThoseOfTheService(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.service(w.Server, "shop_db", `networks {ref: "isolated"} template {limits {memory_bytes: 6442450944}}`, privateUserns))
	w.must(w.team("shop", ""))
	w.must(nil, w.Update("shop_db", func(r *controlv1.UpdateServiceRequest) { r.Template.Limits = nil }))
	if got := w.View("shop_db").GetTemplate().GetLimits(); got.GetMemoryBytes() != 6<<30 || got.GetPids() != 4096 {
		t.Errorf("got %v, want 6 GiB and the default for processes", got)
	}
}

func TestAnAdoptionNamesTheIdleObjectsThatLoseTheirNodes(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	const nightly = `spec {replicated_job {completions: 1} schedule {cron: "0 3 * * *"}} `
	w.must(w.service(w.Server, "shop_backup", nightly+strings.ReplaceAll(onWorkers, "worker", "manager")))
	w.must(w.service(w.Server, "shop_report", nightly+onWorkers))
	w.PutVolume(1, "shop_data", 1, false)
	change, err := w.team("shop", "")
	w.must(change, err)
	if want := "with node.role==worker, no task can run for: service shop_backup, volume shop_data on dev01"; !slices.Contains(change.GetWarnings(), want) {
		t.Errorf("got the warnings %q, want %q", change.GetWarnings(), want)
	}
}

func TestATeamIsRemovedOnlyWithoutUsersAndLeavesItsObjects(t *testing.T) {
	t.Parallel()
	w, user := newWorld(t), swarmtest.Num(9).Bytes()
	w.must(w.team("shop", ""))
	w.must(w.service(w.Server, "shop_web", ""))
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutUser{PutUser: &modelv1.User{Id: user, Name: "ci", Grants: []*modelv1.Grant{{Team: "shop"}}}}})
	_, err := w.RemoveTeam(w.Ctx(), parse(t, &controlv1.RemoveTeamRequest{}, `ref: "shop"`))
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "team shop still has users", "ctl user rm ci")
	w.Do(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindUser, Key: user}}})
	w.must(w.RemoveTeam(w.Ctx(), parse(t, &controlv1.RemoveTeamRequest{}, `ref: "shop"`)))
	w.must(nil, w.Update("shop_web", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.CapAdd = []string{"SYS_ADMIN"} }))
}
