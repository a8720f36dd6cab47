package teams_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func (w *world) tryRemoval(team string) (*controlv1.TeamChange, error) {
	resp, err := w.GetTeam(w.Ctx(), &controlv1.GetTeamRequest{Ref: team, TryRemoval: true})
	return resp.GetRemoval(), err
}

func (w *world) removeTeam(team string) (*controlv1.RemoveTeamResponse, error) {
	return w.RemoveTeam(w.Ctx(), parse(w.T, &controlv1.RemoveTeamRequest{}, fmt.Sprintf("ref: %q", team)))
}

func (w *world) wantWarnings(got []string, parts ...string) {
	w.Helper()
	for _, part := range parts {
		if !strings.Contains(strings.Join(got, "\n"), part) {
			w.Errorf("got the warnings %q, want %q in them", got, part)
		}
	}
}

const (
	withBlog    = `stacks: "blog" allow: "network=front"`
	foreignName = `template {identity {}} networks {ref: "front" aliases: ["Pay.example.com", "blog-api"]}`
)

func (w *world) wantForeignName(when string, want bool) {
	w.Helper()
	if got := w.View("blog_web").GetIdentity().GetDnsNames(); slices.Contains(got, "pay.example.com") != want || !slices.Contains(got, "blog-api") {
		w.Errorf("%s: the certificate has %q; want blog-api, and pay.example.com: %v", when, got, want)
	}
}

// releases has the ways in which the stack blog leaves team shop.
var releases = map[string]func(*world){
	"team rm":    func(w *world) { w.must(w.removeTeam("shop")) },
	"--stack-rm": func(w *world) { w.must(w.updateTeam("shop", `allow: "network=front"`)) },
}

func TestAForbiddenAliasStaysWithoutEffectAfterItsTeamUntilAnOperatorAddsIt(t *testing.T) {
	t.Parallel()
	for name, release := range releases {
		inWorld(t, func(w *world) {
			setAliases := func(aliases ...string) {
				w.must(nil, w.Update("blog_web", func(r *controlv1.UpdateServiceRequest) {
					r.NetworksRm, r.NetworksAdd = []string{"front"}, []*controlv1.NetworkRef{{Ref: "front", Aliases: aliases}}
				}))
				w.run()
			}
			w.must(w.team("shop", withBlog))
			w.must(w.service(w.as("shop"), "blog_web", foreignName))
			w.run()
			tasks := slices.Collect(w.Snapshot().Tasks())
			release(w)
			if w.run(); len(tasks) == 0 || !slices.Equal(tasks, slices.Collect(w.Snapshot().Tasks())) {
				w.Errorf("%s has changed the tasks %v", name, tasks)
			}
			w.wantForeignName(name, false)
			w.must(nil, w.Update("blog_web", func(r *controlv1.UpdateServiceRequest) { r.Template.Force++ }))
			w.run()
			w.wantForeignName(name+", update", false)
			setAliases("blog-api")
			w.must(nil, w.Update("blog_web", func(r *controlv1.UpdateServiceRequest) { r.Rollback = true }))
			w.wantForeignName(name+", rollback", false)
			setAliases("blog-api")
			setAliases("blog-api", "pay.example.com")
			w.wantForeignName(name+", added again", true)
		})
	}
}

func TestAServiceThatIsCreatedDuringAReleaseGetsNoForbiddenAlias(t *testing.T) {
	t.Parallel()
	for name, release := range releases {
		w := newWorld(t)
		w.must(w.team("shop", withBlog))
		w.beforeNextCommit(func() { w.must(w.service(w.as("shop"), "blog_web", foreignName)) })
		release(w)
		w.wantForeignName(name, false)
	}
}

func TestAReleaseNamesItsServicesAndWhatTheyGain(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("shop", withBlog))
	w.must(w.service(w.Server, "blog_web", foreignName, `spec {labels {key: "com.docker.stack.namespace" value: "blog"}}`))
	w.must(w.service(w.Server, "shop_all", `spec {global {}} networks {ref: "front"}`))
	before := w.Snapshot().Index()
	change, err := w.tryRemoval("shop")
	if err != nil || len(change.GetReleased()) != 2 || w.Snapshot().Index() != before {
		t.Errorf("got %v (%v), want two services and no change", change, err)
	}
	w.wantWarnings(change.GetWarnings(), "reach other teams", "from processes of the hosts", "ctl stack rm blog; ctl service rm shop_all", "more nodes at once: shop_all")

	w.must(w.addRule("https://login.example.com", `claims {key: "sub" value: "ci"} role: USER_ROLE_TEAM_OPERATOR grants {team: "shop" role: USER_ROLE_OPERATOR}`))
	_, err = w.tryRemoval("shop")
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "still has rules", "ctl stack rm blog; ctl service rm shop_all; then run: ctl issuer disallow")

	change, err = w.updateTeam("shop", `allow: "network=front"`)
	if err != nil || len(change.GetReleased()) != 1 || w.Snapshot().ServiceByName("blog_web").GetWithheldNames() == nil {
		t.Errorf("got %v (%v), want only blog_web, with withheld names", change, err)
	}
}
