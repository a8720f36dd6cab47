package cli_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/testenv"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// clientsOf returns each published port of a service with its limit.
func (s stackSwarm) clientsOf(service string) (all []string) {
	for _, p := range s.View(service).GetService().GetSpec().GetPorts() {
		all = append(all, fmt.Sprint(p.GetPublished(), p.GetFrom()))
	}
	return all
}

func TestARollbackDoesNotStartASecondWriterOfAVolume(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		f := func(n string) string {
			return s.file("services: {"+n+": {image: app, volumes: ['data:/d'], deploy: {placement: {constraints: [node.hostname==dev02]}}}}\nvolumes: {data: {}}", "--prune -q")
		}
		s.Ctl(f("db"))
		s.Ctl(f("postgres"))
		s.Want("stack rollback s", 1, "the data of service s_postgres, which a rollback does not remove")
		s.Ctl("service rm s_postgres")
		s.Ctl("stack rollback s")
	})
}

func TestARollbackReturnsToAPromotedReleaseWithDependents(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		f := func(v string, canary string) string {
			return s.Deploy("api: {image: app, environment: [V="+v+"], deploy: {replicas: 2, update_config: {monitor: 1ms}}"+canary+"}", "proxy: {image: app, depends_on: {api: {condition: service_healthy}}}") + " -q"
		}
		const c = ", x-skep: {canary: 1}"
		s.Ctl(f("1", c))
		for _, v := range []string{"2", "3", "4"} {
			s.Ctl(f(v, c))
			s.Ctl("service promote s_api")
			time.Sleep(time.Minute)
		}
		s.Ctl("stack rollback -q s")
		s.wantRelease("s_api", "3")
	})
}

func TestARollbackKeepsTheLimitOfAPortThatHasMoved(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.Deploy("web: {image: app, ports: ['8080:80']}", "proxy: {image: app}"))
		s.Ctl(s.Deploy("web: {image: app}", "proxy: {image: app, ports: [{published: 8080, target: 80, x-skep: {from: 10.1.0.0/16}}]}"))
		s.Ctl("stack rollback -q s")
		if got := s.clientsOf("s_web"); !slices.Contains(got, "8080 [10.1.0.0/16]") {
			t.Errorf("got the ports %q, want 8080 with the limit 10.1.0.0/16", got)
		}
	})
}

func TestAStepKeepsALimitThatWasNarrowedAfterThePlan(t *testing.T) {
	for _, rollback := range []bool{true, false} {
		t.Run(fmt.Sprint("rollback=", rollback), func(t *testing.T) {
			inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
				f := func(v, port string) string {
					return s.Deploy("db: {image: app, environment: [V="+v+"], deploy: {update_config: {monitor: 20s}}}", "web: {image: app, environment: [V="+v+"], ports: ["+port+"], depends_on: {db: {condition: service_healthy}}}") + " -q --timeout 5m"
				}
				s.Ctl(f("1", "{published: 8080, target: 80, x-skep: {from: 10.0.0.0/8}}"))
				if rollback {
					s.Ctl(f("2", "{published: 8080, target: 80, x-skep: {from: 10.0.0.0/8}}"))
					s.Ctl("stack rollback -d s")
				} else {
					s.Ctl(f("2", "'8080:80'") + " -d")
				}
				s.Ctl("service update -d --publish-add published=8080,target=80,from=10.1.0.0/16 s_web")
				time.Sleep(3 * time.Minute)
				if got := s.clientsOf("s_web"); !slices.Contains(got, "8080 [10.1.0.0/16]") {
					t.Errorf("got the ports %q, want 8080 with the limit 10.1.0.0/16", got)
				}
			})
		})
	}
}

func TestTheNextTeamOfAStackDoesNotGetItsHistory(t *testing.T) {
	inStackSwarm(t, clitest.Config{CA: true}, func(s stackSwarm) {
		s.Ctl("team create --stack s --stack other shop")
		s.Ctl("team create blog")
		ann, bob := s.member("ann", "shop", modelv1.UserRole_USER_ROLE_OPERATOR), s.member("bob", "blog", modelv1.UserRole_USER_ROLE_OPERATOR)
		check(t, runAs(ann, s.Deploy("web: {image: app, environment: [KEY=hush-of-shop]}")), 0, "")
		check(t, runAs(ann, "service rm s_web"), 0, "")
		time.Sleep(time.Minute)
		s.Ctl("network rm s_default")
		s.Ctl("team update --stack-rm s shop")
		s.Ctl("team update --stack s blog")
		check(t, runAs(bob, "stack rollback -q s 1"), 1, "", "nothing found in stack")
		if r := runAs(bob, "service inspect s_web"); strings.Contains(r.Out, "hush-of-shop") {
			t.Error("bob reads the variable of the former team")
		}
	})
}

func TestPruneKeepsAServiceThatHasMovedToAnotherStack(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.Deploy("old: {image: app}"))
		s.Ctl(s.heldRelease("1", "-d --prune"))
		s.Ctl("service update -d --label-add com.docker.stack.namespace=other s_old")
		s.letMigrate()
		time.Sleep(time.Minute)
		if s.Snapshot().ServiceByName("s_old") == nil {
			t.Error("the service was removed")
		}
	})
}

func TestTheHistoryOfAnotherStackDoesNotPushOutTheLastSuccess(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl("team create --stack s --stack big shop")
		s.Ctl(s.Deploy("web: {image: app, environment: [V=1]}"))
		for range 9 {
			s.Ctl(s.withConfigs("big", (4<<20)/filespec.MaxConfigBytes))
		}
		s.Want(s.Deploy("web: {image: app, command: [missing], environment: [V=2]}"), 1)
		s.Want("stack rollback s", 0, "returns to deployment 1")
	})
}

func TestADependencyThatIsDownDoesNotDelayARollback(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl("node update --label-add db=yes dev02")
		f := func(v string) string {
			return s.Deploy("db: {image: app, deploy: {placement: {constraints: [node.labels.db==yes]}}}", "web: {image: app, environment: [V="+v+"], depends_on: {db: {condition: service_healthy}}}")
		}
		s.Ctl(f("1"))
		s.Ctl(f("2"))
		s.PowerOff(2)
		time.Sleep(2 * time.Minute)
		s.Want("stack rollback --timeout 1m s", 1, "s_db: ")
		s.wantRelease("s_web", "1")
	})
}

func TestPruneRemovesWhatTheOlderDeploymentCreatesDuringThePlan(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Registry.Push("slow:1", clitest.Image{Digest: digestOf("1")})
		s.Ctl(s.Deploy("a: {image: 'slow:1'}"))
		s.Ctl(s.heldRelease("1", "-d"))
		s.Registry.Push("slow:1", clitest.Image{Silent: true})
		end := s.background(s.Deploy("a: {image: 'slow:1'}") + " --prune -q")
		s.letMigrate()
		check(t, end(), 4, "Removing service s_web")
		time.Sleep(time.Minute)
		s.wantRelease("s_web", "")
	})
}

func TestAPartialDeploymentStaysPartialAfterItsPromotion(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Registry.Push("slow:1", clitest.Image{Digest: digestOf("1")})
		f := func(v string) string {
			return s.Deploy("a: {image: 'slow:1'}", "api: {image: app, environment: [V="+v+"], deploy: {replicas: 2}, x-skep: {canary: 1}}") + " -q"
		}
		s.Ctl(f("1"))
		s.Registry.Push("slow:1", clitest.Image{Unreachable: true})
		s.Want(f("2"), 4)
		s.Ctl("service promote s_api")
		time.Sleep(time.Minute)
		s.wantStates("succeeded", "partial")
	})
}

func TestARollbackDoesNotStartASecondWriterOfAHostPath(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		f := func(n string) string {
			return s.file("services: {"+n+": {image: app, volumes: ['/srv/pg:/d'], deploy: {placement: {constraints: [node.hostname==dev02]}}}}", "--prune -q")
		}
		s.Ctl(f("db"))
		s.Ctl(f("postgres"))
		s.Want("stack rollback s", 1, "the data of service s_postgres, which a rollback does not remove")
		s.Ctl("service rm s_postgres")
		s.Ctl("stack rollback s")
	})
}

func TestAMigrationSurvivesAShortSilenceOfItsNode(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl("node update --label-add m=yes dev02")
		s.Ctl(s.file(releaseText("1", "serve", "node.labels.m==yes"), "-d"))
		time.Sleep(10 * time.Second)
		s.Ctl(s.file(releaseText("2", "complete", ""), "-d"))
		s.Silence(2)
		time.Sleep(5 * time.Second)
		s.PowerOn(2)
		time.Sleep(20 * time.Second)
		s.wantRuns("s_migrate", 1)
	})
}

func TestARollbackKeepsTheLimitOfAPrunedService(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.Deploy("web: {image: app, ports: ['8080:80']}", "a: {image: app}"))
		s.Ctl("service update --publish-add published=8080,target=80,from=10.1.0.0/16 s_web")
		s.Ctl(s.Deploy("a: {image: app}") + " --prune")
		s.Ctl("stack rollback -q s")
		if got := s.clientsOf("s_web"); !slices.Contains(got, "8080 [10.1.0.0/16]") {
			t.Errorf("got the ports %q, want 8080 with the limit 10.1.0.0/16", got)
		}
	})
}

func TestARollbackOpensOnlyThePortsThatADeploymentHasClosed(t *testing.T) {
	t.Parallel()
	const limit, closePort = "service update --publish-add published=8080,target=80,from=10.1.0.0/16 s_web", "service update --publish-rm 80 s_web"
	for name, tt := range map[string]struct {
		steps []string // commands, or the ports of a deployment
		want  []string
	}{
		"closed by hand":                    {[]string{limit, closePort}, nil},
		"removed by hand":                   {[]string{limit, "service rm s_web"}, nil},
		"closed by hand, then in the file":  {[]string{limit, closePort, "[]"}, nil},
		"opened again, then closed by hand": {[]string{"[]", "['8080:80']", limit, closePort}, nil},
		"closed in the file":                {[]string{"[]"}, []string{"8080 []"}},
		"another number, then target":       {[]string{"['9090:80']", "['9090:81']"}, []string{"8080 []"}},
	} {
		t.Run(name, func(t *testing.T) {
			inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
				for _, step := range append([]string{"['8080:80']"}, tt.steps...) {
					if strings.HasPrefix(step, "[") {
						step = s.Deploy("web: {image: app, ports: " + step + "}")
					}
					s.Ctl(step)
				}
				r := s.Want("stack rollback s 1", 0)
				if got := s.clientsOf("s_web"); !slices.Equal(got, tt.want) || strings.Contains(r.Err, "does not publish port 8080 again") != (tt.want == nil) {
					t.Errorf("got the ports %q, want %q: %v", got, tt.want, r)
				}
			})
		})
	}
}

func TestARepeatedRollbackOfAFailureDoesNotGoFurtherBack(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.release("1"))
		s.Ctl(s.release("2"))
		s.Want(s.file(releaseText("3", "crash", "")), 1, `"ctl stack rollback s" returns to the last success`)
		s.Want("stack rollback s", 0, "returns to deployment 2")
		s.Want("stack rollback s", 1, "rolled back to deployment 2 already")
		s.wantRelease("s_web", "2")
		if r := s.Want("stack rollback s 4", 0); strings.Contains(r.Err, "service rm") {
			t.Errorf("the rollback to a rollback takes the job for a new service: %v", r)
		}
		s.Want("stack rollback shpo", 1, "nothing found in stack: shpo")
	})
}

// putUnstoredConfig leaves the record of a deployment as a leader does that fails before it has stored the config s_page.
func (s stackSwarm) putUnstoredConfig(id []byte) {
	file := &modelv1.StackFile{Kind: modelv1.FileKind_FILE_KIND_CONFIG, Spec: &modelv1.FileSpec{Name: "s_page"}}
	s.Do(&logv1.Operation{Op: &logv1.Operation_PutDeployment{PutDeployment: &modelv1.Deployment{
		Id: id, Stack: "s", Number: 1, State: modelv1.DeploymentState_DEPLOYMENT_STATE_RUNNING, Deployer: &modelv1.Deployer{Name: "uid:0"},
		Steps: []*modelv1.DeploymentStep{{Name: "s_page", Wanted: &modelv1.DeploymentStep_File{File: file}, Status: &modelv1.StepStatus{Action: modelv1.StepAction_STEP_ACTION_CREATE}}},
	}}})
}

func TestARepeatedRequestStoresTheDataThatALostLeaderHasNot(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		clitest.OnRequest(s.Swarm, func(_ context.Context, req *controlv1.DeployStackRequest) error {
			id := sha256.Sum256(fmt.Appendf(slices.Clone(req.GetRequestId()), "user:uid:%d", os.Getuid()))
			s.putUnstoredConfig(id[:16])
			return nil
		})
		s.Ctl(webWithPage(s.Swarm, "1", ""))
		s.wantStates("succeeded")
		if data := s.Snapshot().NamedFile(modelv1.FileKind_FILE_KIND_CONFIG, "s_page").GetData(); string(data) != "1" {
			t.Errorf("got the config %q, want the data of the request", data)
		}
	})
}

func TestADeploymentWithoutItsDataFailsAndLeavesTheHistoryAfterADay(t *testing.T) {
	testenv.Slow(t)
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.putUnstoredConfig([]byte("the first record"))
		time.Sleep(6 * time.Minute)
		s.wantStates("failed")
		s.Ctl(s.Deploy("web: {image: app, deploy: {replicas: 0}}") + "hop")
		time.Sleep(26 * time.Hour)
		s.Want("stack history s", 1, "nothing found in stack: s")
		s.Ctl("stack history shop 1")
	})
}

func TestEachAuditRecordOfADeploymentNamesAnObject(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(webWithPage(s.Swarm, "1", ""))
		s.Ctl(webWithPage(s.Swarm, "2", ""))
		s.Ctl("stack rollback s")
		s.Ctl("stack rm s")
		for action, want := range map[string]int{"DeployStack": 4, "RollBackStack": 2, "CancelDeployment": 1} {
			records := strings.Split(strings.TrimSpace(s.Ctl("audit ls --format json --action "+action)), "\n")
			if len(records) != want || slices.ContainsFunc(records, func(r string) bool { return !strings.Contains(r, "number ") }) {
				t.Errorf("%s: got the records %q, want %d with a number", action, records, want)
			}
		}
	})
}

func TestExplainDoesNotAdviseADeploymentWhileOneRuns(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(webWithPage(s.Swarm, "1", ""))
		s.Ctl(s.file(`configs: {page: {content: "2"}}
services: {db: {image: app, command: [hang]}, web: {image: app, configs: [page], depends_on: {db: {condition: service_healthy}}}}`, "-d"))
		if out := s.RunLine("explain s_web").Out; strings.Contains(out, "ctl stack deploy") || !strings.Contains(out, "deployment 2") {
			t.Errorf("got %s\nwant only that deployment 2 waits", out)
		}
	})
}
