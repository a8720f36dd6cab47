package teams_test

import (
	"fmt"
	"testing"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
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
	w.wantWeaknesses("image-trust", "swarm: the rule * has no signer [ctl image trust add --key FILE '*']")
}
