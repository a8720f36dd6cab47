package teams_test

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// wantWeaknesses compares the result of a check, each weakness with its commands.
func (w *world) wantWeaknesses(check, want string) {
	w.Helper()
	resp, err := w.CheckSwarm(w.Ctx(), &controlv1.CheckSwarmRequest{})
	w.must(resp, err)
	var got []string
	for _, c := range resp.GetChecks() {
		for _, x := range c.GetWeaknesses() {
			if c.GetName() == check {
				got = append(got, fmt.Sprintf("%s: %s %v", x.GetObject(), x.GetDetail(), x.GetCommands()))
			}
		}
	}
	if fmt.Sprint(got) != "["+want+"]" {
		w.Errorf("%s: got %v, want [%s]", check, got, want)
	}
}

func TestAFindingLastsUntilItsUpdateHasCompletedAndProposesNoOlderSetting(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.useRegistries(&registries{})
		w.must(w.service(w.Server, "web", bindsRoot, replicas(3), withImage("example.com/web:1")))
		w.run()
		w.must(w.changeTrust(`add {pattern: "example.com/*"}`))
		w.wantWeaknesses("host-files", "web: / [ctl service update --mount-rm /host web]")
		w.must(nil, w.Update("web", func(r *controlv1.UpdateServiceRequest) {
			r.Template.Container.Mounts, r.Template.Container.Image = nil, pinned("example.com/web:2")
		}))
		w.failTasks(2, 100)
		w.wantWeaknesses("host-files", "web: /, until its update has completed []")
		w.wantWeaknesses("untrusted-images", "web: example.com/web:1: it has no digest, so a push or a load can replace it, until its update has completed []")
	})
}

func TestNoCommandOfACheckRunsAJob(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	const admin = `template {container {cap_add: "NET_ADMIN"}}`
	w.must(w.service(w.Server, "migrate", admin, "spec {replicated_job {completions: 1}}"))
	w.must(w.service(w.Server, "nightly", admin, `spec {replicated_job {completions: 1} schedule {cron: "0 3 * * *"}}`))
	w.wantWeaknesses("capabilities", "migrate: NET_ADMIN; change it with its next run, because each update starts one [] nightly: NET_ADMIN [ctl service update --cap-add RESET nightly]")
}

func TestRulesThatTrustEverythingOrOneDigestHaveFindings(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.service(w.Server, "web", withImage("example.com/web:2")))
	w.must(w.changeTrust("add {pattern: %q}", pinned("example.com/web:1")))
	w.must(w.changeTrust("enforce: true force: true"))
	w.wantWeaknesses("untrusted-images",
		"web: example.com/web:2: it has no digest, so a push or a load can replace it [ctl service update --image example.com/web:2@DIGEST web]")
	w.must(w.changeTrust(`add {pattern: "*"}`))
	w.wantWeaknesses("image-trust", "swarm: the rule * has no signer; sign the running images first [ctl image trust add --key FILE '*']")
}

func TestACommandKeepsAScheduleAndProposesNothingThatNoNodeCanRun(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.service(w.Server, "web", `networks {ref: "front"}`,
		`template {container {mounts {type: MOUNT_TYPE_VOLUME source: "share" target: "/share" volume_options [{key: "type" value: "nfs"}, {key: "o" value: "addr=bind"}, {key: "device" value: ":/"}]}}}`))
	w.must(w.DB.Update(w.Ctx(), nil, func(tx *store.Tx) error {
		c := proto.CloneOf(tx.Cluster())
		proto.Merge(c, parse(t, &modelv1.Cluster{}, `spec {backup {recipients: "age1x" every: 3600000000000}}`))
		return tx.PutCluster(c)
	}))
	for n := range w.Snapshot().Nodes() {
		old := &logv1.NodeObservation{Node: n.GetId(), Description: &modelv1.NodeDescription{UsernsFault: "runc is old"}}
		w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: old}})
	}
	w.wantWeaknesses("backup", "swarm: no scheduled backup was saved; the daemon of a manager needs --backup-command [ctl swarm update --backup-every 1h0m0s]")
	w.wantWeaknesses("default-userns", "swarm: the default is --userns host; no node can run private users: runc is old []")
	w.wantWeaknesses("host-files", "")
}
