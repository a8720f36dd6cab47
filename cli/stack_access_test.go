package cli_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// runAs runs a command line of Swarm.Deploy on the machine of a user.
func runAs(c *clitest.Client, line string) clitest.Result {
	return c.Run("--context far " + strings.ReplaceAll(line, "'", ""))
}

// member returns the machine of a new user with a role in one team.
func (s stackSwarm) member(name, team string, role modelv1.UserRole) *clitest.Client {
	s.Helper()
	teamRole := modelv1.UserRole_USER_ROLE_TEAM_VIEWER
	if role == modelv1.UserRole_USER_ROLE_OPERATOR {
		teamRole = modelv1.UserRole_USER_ROLE_TEAM_OPERATOR
	}
	return s.Client(name, teamRole, func(q *controlv1.CreateUserRequest) { q.Grants = []*modelv1.Grant{{Team: team, Role: role}} })
}

// Package virtualtime has the same test for logins.
func TestOnlyARevocationEndsTheDeploymentOfAUser(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		event      func(stackSwarm, *clitest.Client)
		state, web string
	}{
		"removed":             {func(s stackSwarm, _ *clitest.Client) { s.Ctl("user rm ann") }, "cancelled", ""},
		"renewed by an admin": {func(s stackSwarm, _ *clitest.Client) { s.Ctl("user renew ann") }, "cancelled", ""},
		"another one removed": {func(s stackSwarm, _ *clitest.Client) { s.Ctl("user rm bob") }, "succeeded", "1"},
		"renewed by the user": {func(s stackSwarm, ann *clitest.Client) {
			time.Sleep(9 * time.Minute)
			check(s.T, runAs(ann, "user renew"), 0, "")
		}, "succeeded", "1"},
		"expired": {func(s stackSwarm, ann *clitest.Client) {
			time.Sleep(11 * time.Minute)
			check(s.T, runAs(ann, "stack ls"), 1, "", "expired")
		}, "succeeded", "1"},
	} {
		t.Run(name, func(t *testing.T) {
			inStackSwarm(t, clitest.Config{CA: true}, func(s stackSwarm) {
				s.Client("bob", modelv1.UserRole_USER_ROLE_OPERATOR)
				ann := s.Client("ann", modelv1.UserRole_USER_ROLE_OPERATOR, func(q *controlv1.CreateUserRequest) { q.Ttl = int64(10 * time.Minute) })
				check(t, runAs(ann, s.heldRelease("1", "-d")), 0, "")
				tt.event(s, ann)
				s.letMigrate()
				time.Sleep(time.Minute)
				s.wantStates(tt.state)
				s.wantRelease("s_web", tt.web)
			})
		})
	}
}

func TestADeploymentEndsWhenItsTeamLosesTheStack(t *testing.T) {
	inStackSwarm(t, clitest.Config{CA: true}, func(s stackSwarm) {
		s.Ctl("team create --stack s --stack other shop")
		check(t, runAs(s.member("ann", "shop", modelv1.UserRole_USER_ROLE_OPERATOR), s.heldRelease("1", "-d")), 0, "")
		s.Ctl("team update --stack-rm s shop")
		s.letMigrate()
		time.Sleep(time.Minute)
		s.wantStates()
		s.wantRelease("s_web", "")
	})
}

func TestAStepThatWaitsPassesTheAdmissionOfItsOwnTime(t *testing.T) {
	inStackSwarm(t, clitest.Config{CA: true}, func(s stackSwarm) {
		s.Ctl("team create --stack s --allow cap=NET_ADMIN shop")
		file := strings.Replace(releaseText("1", "complete", "node.labels.migrate==yes"), "web: {", "web: {cap_add: [NET_ADMIN], ", 1)
		check(t, runAs(s.member("ann", "shop", modelv1.UserRole_USER_ROLE_OPERATOR), s.file(file, "-d")), 0, "")
		s.Ctl("team update --allow-rm cap=NET_ADMIN shop")
		s.letMigrate()
		s.wantStates("failed")
		s.wantRelease("s_web", "")
	})
}

func TestATeamSeesAndChangesOnlyItsOwnDeployments(t *testing.T) {
	inStackSwarm(t, clitest.Config{CA: true}, func(s stackSwarm) {
		s.Ctl("team create --stack s shop")
		s.Ctl("team create blog")
		ann, bob := s.member("ann", "shop", modelv1.UserRole_USER_ROLE_OPERATOR), s.member("bob", "blog", modelv1.UserRole_USER_ROLE_OPERATOR)
		check(t, runAs(ann, s.release("1", "-m private")), 0, "")
		check(t, runAs(ann, s.heldRelease("2", "-d -m private")), 0, "")
		check(t, runAs(ann, "stack history s"), 0, "private")
		for _, line := range []string{"stack history s", "stack history s 1", "stack rollback s", "stack rollback s 1", "stack cancel s", s.release("3"), asDiff(s.release("3"))} {
			check(t, runAs(bob, line), 1, "", "the user's teams have only the stacks blog")
		}
		check(t, runAs(bob, "stack rm s"), 0, "", "nothing found")

		ctx := rpc.WithTeams(s.Ctx(), []string{"blog"})
		scoped, err := s.Server.ForTeams(ctx, []string{"blog"}, false)
		if err != nil {
			t.Fatal(err)
		}
		api := scoped.(controlv1.ControlServer)
		if resp, err := api.ListDeployments(ctx, &controlv1.ListDeploymentsRequest{}); err != nil || len(resp.GetDeployments()) > 0 {
			t.Errorf("another team lists %v, %v; want nothing", resp, err)
		}
		for d := range s.Snapshot().Deployments() {
			if resp, err := api.AwaitDeployment(ctx, &controlv1.AwaitDeploymentRequest{Deployment: d.GetId()}); !errdefs.IsNotFound(err) {
				t.Errorf("another team follows deployment %d: got %v, %v; want that it is not found", d.GetNumber(), resp, err)
			}
		}
		s.letMigrate()
		s.wantStates("succeeded", "succeeded")
	})
}

func TestAViewerReadsTheHistoryAndChangesNothing(t *testing.T) {
	inStackSwarm(t, clitest.Config{CA: true}, func(s stackSwarm) {
		s.Ctl("team create --stack s shop")
		s.Ctl(s.release("1"))
		s.Ctl(s.heldRelease("2", "-d"))
		for _, viewer := range []*clitest.Client{s.Client("ann", modelv1.UserRole_USER_ROLE_VIEWER), s.member("bob", "shop", modelv1.UserRole_USER_ROLE_VIEWER), s.viewerOfShop()} {
			check(t, runAs(viewer, "stack history s 2"), 0, "~ environment.V\n")
			for _, line := range []string{"stack rollback s", "stack cancel s", s.release("3")} {
				check(t, runAs(viewer, line), 1, "")
			}
			runAs(viewer, "stack rm s")
		}
		s.letMigrate()
		s.wantStates("succeeded", "succeeded")
	})
}

// viewerOfShop returns the machine of a viewer of the team shop, who is an operator of another team.
func (s stackSwarm) viewerOfShop() *clitest.Client {
	s.Ctl("team create blog")
	return s.Client("eve", modelv1.UserRole_USER_ROLE_TEAM_OPERATOR, func(q *controlv1.CreateUserRequest) {
		q.Grants = []*modelv1.Grant{{Team: "blog", Role: modelv1.UserRole_USER_ROLE_OPERATOR}, {Team: "shop", Role: modelv1.UserRole_USER_ROLE_VIEWER}}
	})
}

func TestTheDiffOfAViewerDoesNotConfirmAGuess(t *testing.T) {
	inStackSwarm(t, clitest.Config{CA: true}, func(s stackSwarm) {
		s.Ctl("team create --stack s --allow userns=host --allow 'volume=type=cifs device=//files/data o=username=a,password=any' shop")
		s.Ctl(s.confidential("1", "serve"))
		var answers []string
		clitest.OnAnswer(s.Swarm, func(resp *controlv1.DiffStackResponse) error { answers = append(answers, resp.String()); return nil })
		confirms := func(c *clitest.Client, program string) bool {
			answers = nil
			for _, guess := range []string{"1", "2"} {
				runAs(c, asDiff(s.confidential(guess, program)))
			}
			if len(answers) != 2 {
				t.Fatalf("got the answers %q, want two", answers)
			}
			return answers[0] != answers[1]
		}
		if !confirms(s.Client("op", modelv1.UserRole_USER_ROLE_OPERATOR), "serve") {
			t.Error("an operator gets the same diff for other values")
		}
		for name, viewer := range map[string]*clitest.Client{
			"of the swarm": s.Client("ann", modelv1.UserRole_USER_ROLE_VIEWER), "of the team": s.member("bob", "shop", modelv1.UserRole_USER_ROLE_VIEWER),
			"who operates another team": s.viewerOfShop(),
		} {
			for _, program := range []string{"serve", "changed"} {
				if confirms(viewer, program) {
					t.Errorf("a viewer %s can tell a right guess from a wrong one:\n%s", name, strings.Join(answers, "\n"))
				}
			}
		}
	})
}

func TestAViewerWhoFollowsADeploymentGetsNoVariable(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.confidential("1", "hang", "-d"))
		d := slices.Collect(s.Snapshot().Deployments())[0]
		viewer := rpc.WithCaller(s.Context(), rpc.Caller{Kind: rpc.User, User: "ann", UserRole: modelv1.UserRole_USER_ROLE_VIEWER})
		resp, err := s.AwaitDeployment(viewer, &controlv1.AwaitDeploymentRequest{Deployment: d.GetId()})
		if err != nil || len(resp.GetServices()) != 1 || strings.Contains(resp.String(), "hush-") {
			t.Errorf("got %v, %v; want the status of web without a value", resp, err)
		}
	})
}

func TestTheAuditTrailNamesTheDeployerForEachChange(t *testing.T) {
	inStackSwarm(t, clitest.Config{CA: true}, func(s stackSwarm) {
		ann, bob := s.Client("ann", modelv1.UserRole_USER_ROLE_OPERATOR), s.Client("bob", modelv1.UserRole_USER_ROLE_OPERATOR)
		check(t, runAs(ann, s.confidential("1", "serve")), 0, "")
		check(t, runAs(ann, s.withPage("1")), 0, "")
		check(t, runAs(ann, s.withPage("2")), 0, "")
		check(t, runAs(bob, "stack rollback s"), 0, "")
		check(t, runAs(bob, s.file("services:\n  migrate: {image: app, command: [complete], deploy: {mode: replicated-job}}", "-d --prune")), 0, "")
		s.RestartDeployments(time.Second)
		s.wantStates(slices.Repeat([]string{"succeeded"}, 5)...)
		for user, actions := range map[string]string{
			"ann": "DeployStack CreateNetwork CreateSecret CreateConfig DeployFile CreateService UpdateService",
			"bob": "RollBackStack DeployStack DeployFile UpdateService CreateService RemoveService",
		} {
			for action := range strings.FieldsSeq(actions) {
				if s.Ctl(fmt.Sprintf("audit ls --user %s --action %s --format {{.Did}}", user, action)) == "" {
					t.Errorf("the audit trail does not have %s by %s:\n%s", action, user, s.Ctl("audit ls"))
				}
			}
		}
	})
}
