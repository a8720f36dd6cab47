package teams_test

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/identityspec"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// wantWeaknesses compares the result of a check, each weakness with its commands.
func (w *world) wantWeaknesses(check, want string) {
	w.Helper()
	resp, err := w.CheckSwarm(w.Ctx(), &controlv1.CheckSwarmRequest{Advisory: []string{check}})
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
	w.wantWeaknesses("backup", "swarm: no scheduled backup was saved; the swarm needs --backup-repository, or the daemon of a manager needs --backup-command [ctl swarm update --backup-every 1h0m0s]")
	w.wantWeaknesses("default-userns", "swarm: the default is --userns host; no node can run containers with user namespaces: runc is old []")
	w.wantWeaknesses("host-files", "")
}

func TestAFailingBackupIsAFindingAlsoAfterARecentOne(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	for status, want := range map[string]string{
		"":                            "",
		`failures: 1 failure: "full"`: "swarm: the last scheduled backup is 3 hours old; the last attempt has failed: full [ctl swarm update --backup-every 1h0m0s]",
	} {
		c := proto.CloneOf(w.Snapshot().Cluster())
		c.Spec.Backup = &modelv1.BackupSchedule{Recipients: []string{"age1x"}, Every: int64(time.Hour)}
		c.Backups = parse(t, &modelv1.BackupStatus{}, status)
		c.Backups.SavedAt = w.Snapshot().Now().Add(-3 * time.Hour).UnixNano()
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
		w.wantWeaknesses("backup", want)
	}
}

func TestATeamThatCanGetRootOrRunOnAManagerIsAFinding(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("shop", `allow: "port=80"`))
	w.must(w.team("wild", `allow: ["bind=/", "port=81"] constraints: "node.role == manager"`))
	w.must(w.team("tied", `constraints: "node.hostname==dev01"`))
	w.wantWeaknesses("team-root", "wild: it may use bind=/ [ctl team update --allow-rm bind=/ wild]")
	w.wantWeaknesses("team-managers", "tied: its tasks can run on dev01; first add a worker that it may use [] "+
		"wild: its tasks can run on dev01 [ctl team update --constraint node.role==worker --constraint-rm 'node.role == manager' wild]")
}

// addRule stores the issuer corp, and adds a rule to it.
func (w *world) addRule(url, rule string) (*controlv1.AddLoginRuleResponse, error) {
	x := id.New()
	w.must(w.DB.Update(w.Ctx(), nil, func(tx *store.Tx) error {
		return tx.PutIssuer(&modelv1.Issuer{Id: x.Bytes(), Spec: &modelv1.IssuerSpec{Name: "corp", Url: url}})
	}))
	return w.AddLoginRule(w.Ctx(), parse(w.T, &controlv1.AddLoginRuleRequest{}, fmt.Sprintf("ref: %q rule {%s}", x, rule)))
}

func TestALoginRuleThatAmountsToRootCausesAWarningAndAFinding(t *testing.T) {
	t.Parallel()
	const root = " without a team, and so root on every node, to "
	for _, tt := range []struct{ url, role, risk string }{
		{"https://login.example.com", "ADMIN", "admin" + root + "all who get a matching token and to the admins of the issuer"},
		{"", "OPERATOR", "operator" + root + "the operators of team shop, who can read the tokens of its services"},
		{"", "VIEWER", ""},
		{"", `TEAM_OPERATOR grants {team: "shop" role: USER_ROLE_OPERATOR}`, ""},
	} {
		w := newWorld(t)
		w.must(w.team("shop", ""))
		if tt.url == "" {
			tt.url = identityspec.TokenIssuer(w.Snapshot().Cluster())
		}
		resp, err := w.addRule(tt.url, `claims {key: "sub" value: "spiffe://a/service/shop_app"} role: USER_ROLE_`+tt.role)
		if w.must(resp, err); (len(resp.GetWarnings()) > 0) != (tt.risk != "") {
			t.Errorf("%s: got the warnings %q, want %q", tt.role, resp.GetWarnings(), tt.risk)
		}
		want := ""
		if tt.risk != "" {
			want = fmt.Sprintf("corp/%s: it gives the role %s; its logins end with it [ctl issuer disallow corp %[1]s]", swarmtest.ID(resp.GetId()).Short(), tt.risk)
		}
		w.wantWeaknesses("login-rules", want)
	}
}

func TestNoCommandOfACheckReplacesTheCertificateOfARotator(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.DB.Update(w.Ctx(), nil, func(tx *store.Tx) error {
		return tx.PutUser(&modelv1.User{Id: id.New().Bytes(), Name: "nightly", Role: modelv1.UserRole_USER_ROLE_ROTATOR, Ttl: int64(1440 * time.Hour)})
	}))
	w.wantWeaknesses("long-lived-users", "nightly: rotator with certificates for 2 months; a timer needs them from one run to the next, so skip this user, or let the job log in []")
}

func TestAProposedUpdateOfATagWarnsAboutLoadedImages(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.service(w.Server, "db", withImage("example.com/db:1")))
	w.must(w.changeTrust(`add {pattern: "example.com/*"}`))
	const note = `; an update with only a tag takes the registry's image of that name, so add @DIGEST to one from "ctl image load" [ctl service update --image example.com/db:1 db`
	w.wantWeaknesses("image-trust", "swarm: the rules for images only warn"+note+" ctl image trust check ctl image trust enforce]")
	w.wantWeaknesses("untrusted-images", "db: example.com/db:1: it has no digest, so a push or a load can replace it"+note+"]")
}
