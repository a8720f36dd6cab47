package cli_test

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/rollout"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// web returns the command line that deploys the service web with some keys.
func (s stackSwarm) web(keys string) string {
	return s.file("services: {web: {image: app, " + keys + "}}\nvolumes: {data: {}}")
}

// wantDiff checks the changed settings that the diff of a deployment shows for services.
func (s stackSwarm) wantDiff(deploy string, want ...string) {
	s.Helper()
	var got []string
	for line := range strings.Lines(s.Ctl(asDiff(deploy))) {
		if strings.HasPrefix(line, " ") {
			got = append(got, strings.TrimSpace(line))
		}
	}
	if strings.Join(got, "\n") != strings.Join(want, "\n") {
		s.Errorf("got the changes %q, want %q", got, want)
	}
}

func TestAnUnchangedStackWithEveryKeyChangesNoService(t *testing.T) {
	text, err := os.ReadFile("stack/testdata/every_key.yml")
	if err != nil {
		t.Fatal(err)
	}
	inStackSwarm(t, clitest.Config{CA: true}, func(s stackSwarm) {
		s.StartDriver("other.example.com")
		s.Ctl("volume create --driver other.example.com disk")
		s.Ctl("secret create key - <data")
		s.Ctl("config create page - <data")
		deploy := s.file(string(text), "-d")
		s.Ctl(deploy)
		before := s.Snapshot()
		if diff := s.Ctl(asDiff(s.file(string(text)))); diff != "" {
			t.Errorf("got the diff\n%swant none", diff)
		}
		s.Want(deploy, 0, "nothing has changed")
		for svc := range s.Snapshot().Services() {
			if old := before.ServiceByName(svc.GetSpec().GetName()); !proto.Equal(svc.GetSpec(), old.GetSpec()) || svc.GetTarget() != old.GetTarget() {
				t.Errorf("got %v, want %v", svc, old)
			}
		}
	})
}

func TestADeploymentReplacesTasksOnlyForASettingOfTheContainers(t *testing.T) {
	t.Parallel()
	port := func(more string) string { return "ports: [{published: 80, target: 80, mode: host" + more + "}]" }
	const local, all, forbid = `, x-skep: {from: ["::1"]}`, ", x-skep: {from: all}", "security_opt: [no-new-privileges]"
	for name, tt := range map[string]struct {
		// defaults is the version of the container defaults, if not the newest.
		defaults, before, after string
		want                    []string
		replaces                bool
	}{
		"a limit that the file lacks": {before: port(local), after: port("")},
		"all clients, as before":      {before: port(""), after: port(all)},
		"a removed limit": {before: port(local), after: port(all), replaces: true,
			want: []string{`~ ports.host.80:80/tcp: from=["::1"], protocol=tcp, published=80, target=80 -> protocol=tcp, published=80, target=80`}},
		"a chosen port":                         {before: "ports: [80]", after: "ports: [80]"},
		"replicas":                              {before: "deploy: {replicas: 2}", after: "deploy: {replicas: 0}", want: []string{"~ deploy.replicas: 2 -> 0"}},
		"order of capabilities":                 {before: "cap_add: [NET_ADMIN, SYS_TIME]", after: "cap_add: [SYS_TIME, NET_ADMIN]"},
		"order of aliases":                      {before: "networks: {default: {aliases: [a, b]}}", after: "networks: {default: {aliases: [b, a]}}"},
		"order of domains":                      {before: "dns_search: [a, b]", after: "dns_search: [b, a]", want: []string{`~ dns.search: ["a" "b"] -> ["b" "a"]`}, replaces: true},
		"variable":                              {before: "environment: [KEY=a]", after: "environment: [KEY=b]", want: []string{"~ environment.KEY"}, replaces: true},
		"empty variable removed from the image": {before: "environment: [KEY=]", after: "environment: [KEY]", want: []string{"~ environment.KEY"}, replaces: true},
		"empty values removed":                  {before: "environment: [EMPTY=], deploy: {labels: {empty: ''}}", want: []string{"- deploy.labels.empty:", "- environment.EMPTY"}, replaces: true},
		"no new privileges, which the defaults forbid": {defaults: "1", after: forbid},
		"no new privileges with another change": {defaults: "1", after: forbid + ", tty: true",
			want: []string{"+ security_opt.no-new-privileges: true", "+ tty: true"}, replaces: true},
		"no new privileges":              {defaults: "2", after: forbid, want: []string{"+ security_opt.no-new-privileges: true"}, replaces: true},
		"new privileges again":           {defaults: "2", before: forbid, want: []string{"- security_opt.no-new-privileges: true"}, replaces: true},
		"minimum removed":                {before: "x-skep: {min-available: 1}, deploy: {replicas: 2}", want: []string{"- x-skep.min-available: 1"}},
		"minimum of 0":                   {after: "x-skep: {min-available: 0}", want: []string{"+ x-skep.min-available: 0"}},
		"minimum of 0 removed":           {before: "x-skep: {min-available: 0}", want: []string{"- x-skep.min-available: 0"}},
		"no number of replicas":          {before: "deploy: {replicas: 3}"},
		"scale":                          {before: "deploy: {replicas: 3}", after: "scale: 1", want: []string{"~ deploy.replicas: 3 -> 1"}},
		"no number of replicas of a job": {before: "command: [complete], deploy: {mode: replicated-job, replicas: 3}", after: "command: [complete], deploy: {mode: replicated-job}"},
		"exclusive without the key":      {before: "x-skep: {exclusive: true}", after: "deploy: {labels: {a: b}}", want: []string{"+ deploy.labels.a: b"}},
	} {
		t.Run(name, func(t *testing.T) {
			inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
				if tt.defaults != "" {
					s.Ctl("swarm update --container-defaults " + tt.defaults)
				}
				s.Ctl(s.web(tt.before))
				s.wantDiff(s.web(tt.after), tt.want...)
				s.Ctl(s.web(tt.after))
				if got := s.View("s_web").GetService().GetTarget() > 1; got != tt.replaces {
					t.Errorf("the deployment has replaced the tasks: %t, want %t", got, tt.replaces)
				}
				s.wantDiff(s.web(tt.after))
			})
		})
	}
}

func TestADeploymentNoticesANewPasswordOfAVolumeAndTheModeOfASecret(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.confidential("1", "serve"))
		s.wantDiff(s.confidential("1", "serve"))
		shows(s.Swarm, asDiff(s.confidential("2", "serve")), "~ volumes./data.password: the stored one -> a new one")
		shows(s.Swarm, asDiff(s.file("services: {web: {image: app, secrets: [{source: s_key, mode: 0o440}]}}\nsecrets: {s_key: {external: true}}")), "mode=0440")
	})
}

func TestADeploymentContinuesAPausedUpdate(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.web("deploy: {update_config: {failure_action: pause}}"))
		broken := s.web("command: [crash], deploy: {update_config: {failure_action: pause}}")
		s.Want(broken, 1)
		s.wantDiff(broken, "~ update: paused -> continued")
		s.Want(broken, 1)
	})
}

func TestADeploymentKeepsTheSettingsThatAFileCannotHave(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		const policy = "deploy: {restart_policy: {delay: 5s}}"
		s.Ctl(s.web(policy))
		if err := s.Update("s_web", func(q *controlv1.UpdateServiceRequest) {
			q.Spec.Update.NoPrepare, q.Spec.Rollback.NoPrepare, q.Spec.Restart.MaxDelay = true, true, int64(time.Minute)
		}); err != nil {
			t.Fatal(err)
		}
		s.Ctl("service update --force s_web")
		s.wantDiff(s.web(policy))
		s.wantDiff(s.web("deploy: {restart_policy: {delay: 1h}}"), "~ deploy.restart_policy.delay: 5s -> 1h0m0s", "~ deploy.restart_policy.max_delay: 1m0s -> 1h0m0s")
		s.Ctl(s.web("tty: true, deploy: {labels: {a: b}, restart_policy: {delay: 5s}}"))
		v := s.View("s_web")
		if spec := v.GetService().GetSpec(); !spec.GetUpdate().GetNoPrepare() || !spec.GetRollback().GetNoPrepare() || spec.GetRestart().GetMaxDelay() != int64(time.Minute) || v.GetTemplate().GetForce() != 1 {
			t.Errorf("got %v, want the settings of the update", v)
		}
	})
}

func TestADeploymentKeepsTheSnapshotOfAMount(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		const job = "command: [complete], volumes: ['data:/data:ro'], deploy: {mode: replicated-job}"
		s.Ctl(s.web(job))
		if err := s.Update("s_web", func(q *controlv1.UpdateServiceRequest) {
			q.Template.Container.Mounts[0].VolumeSnapshot = &modelv1.VolumeSnapshot{Method: modelv1.VolumeSnapshot_METHOD_FREEZE}
		}); err != nil {
			t.Fatal(err)
		}
		s.wantDiff(s.web("tty: true, "+job), "+ tty: true")
	})
}

func TestAFileCannotChangeTheModeOrWhetherAServiceIsExclusive(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ before, after, want string }{
		{"", "x-skep: {exclusive: true}", "cannot become exclusive or cease"},
		{"x-skep: {exclusive: true}", "x-skep: {exclusive: false}", "cannot become exclusive or cease"},
		{"deploy: {mode: global}", "", "service mode change is not allowed"},
	} {
		t.Run(tt.after, func(t *testing.T) {
			inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
				s.Ctl(s.web(tt.before))
				s.Want(s.web(tt.after), 1, tt.want)
				s.wantStates("succeeded")
			})
		})
	}
}

func TestADeploymentReportsAllFaultsOfAnObject(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Want(s.web("working_dir: relative, stop_signal: NOPE"), 1, "NOPE", "working directory")
		s.Want(s.DeployFiles(map[string]string{"empty": "", "stack.yml": `services: {web: {image: app, networks: [net], secrets: [key]}}
networks: {net: {name: a b, ipam: {config: [{subnet: x}]}, driver_opts: {encrypted: "", mtu: "1"}}}
secrets: {key: {file: ./empty}}`}), 1, "a b", `subnet "x"`, "mtu", "empty")
	})
}

func TestAnImageThatIsNotResolvedKeepsItsDigestOnlyForTheSameTag(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		push(s.Swarm, "1")
		push(s.Swarm, "2")
		deploy := s.Deploy("web: {image: 'app:1'}")
		s.Ctl(deploy)
		s.wantDiff(deploy + " --resolve-image never")
		s.Ctl("service update --image app:2 s_web")
		s.Ctl(deploy + " --resolve-image never")
		if got := imageOf(s.Swarm, "s_web"); got != "docker.io/library/app:1" {
			t.Errorf("got %s, want the tag of the file", got)
		}
	})
}

func TestPruneKeepsAServiceWhoseProfileIsNotActive(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.Deploy("web: {image: app}", "debug: {image: app, environment: [V=1], ports: ['80:80']}"))
		const debug = "debug: {image: app, profiles: [debug]}"
		s.Ctl(s.Deploy("web: {image: app}", debug) + " --prune")
		s.Want(s.Deploy("web: {image: app, ports: ['80:80']}", debug)+" --prune", 1, "s_debug")
		s.wantRelease("s_debug", "1")
	})
}

func TestOnlyADeploymentWithNewContainersAsksForCanaries(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		web := func(v string, canaries, replicas int) string {
			return s.web(fmt.Sprintf("environment: [V=%s], x-skep: {canary: %d}, deploy: {replicas: %d}", v, canaries, replicas))
		}
		want := func(canaries uint64) {
			t.Helper()
			if got := rollout.Of(s.View("s_web").GetService()).Canaries; got != canaries {
				t.Errorf("got %d canaries, want %d", got, canaries)
			}
		}
		s.Ctl(web("1", 1, 5))
		want(0)
		s.wantDiff(web("2", 1, 5), "~ environment.V", "~ update: all tasks -> 1 until the promotion")
		s.Ctl(web("2", 1, 5))
		s.wantDiff(web("2", 3, 6), "~ deploy.replicas: 5 -> 6")
		s.Ctl(web("2", 3, 6))
		want(1)
		s.Ctl(web("3", 3, 6))
		s.Ctl(web("4", 2, 6)) // a deployment never narrows the canaries
		want(3)
		s.wantDiff(web("1", 2, 6), "~ environment.V")
		s.Ctl(web("1", 2, 6))
		want(0)
	})
}

func TestAnUnchangedDeploymentWaitsForARestartOnlyIfItIsBlocked(t *testing.T) {
	t.Parallel()
	for keys, code := range map[string]int{
		"deploy: {replicas: 3, update_config: {delay: 1h}}":                                                                            0,
		"x-skep: {min-available: 2}, deploy: {replicas: 3, placement: {max_replicas_per_node: 1}, update_config: {order: stop-first}}": 1,
	} {
		t.Run(fmt.Sprint(code), func(t *testing.T) {
			inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
				s.Ctl(s.web(keys))
				if code == 1 {
					s.Ctl("node update --availability drain --detach dev03")
					s.PowerOff(3)
					time.Sleep(time.Minute)
				}
				s.Ctl("service update -d --force s_web")
				time.Sleep(30 * time.Second)
				s.Want(s.web(keys), code)
			})
		})
	}
}

func TestADeploymentRunsAScheduledJobUntilARunWithItsSettingsHasCompleted(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		job := func(program, cron string, onDeploy bool, replicas int) string {
			return s.web(fmt.Sprintf("command: [%s], x-skep: {schedule: '%s', run-on-deploy: %t}, deploy: {mode: replicated-job, replicas: %d, restart_policy: {condition: none}}",
				program, cron, onDeploy, replicas))
		}
		for _, step := range []struct {
			what, line string
			code       int
			runs       uint64
		}{
			{"without the key", job("complete", "@daily", false, 1), 0, 0},
			{"new key", job("complete", "@daily", true, 1) + " -d", 0, 1},
			{"in progress", job("complete", "@daily", true, 1), 0, 1},
			{"completed", job("complete", "@daily", true, 1), 0, 1},
			{"new times", job("complete", "@weekly", true, 1), 0, 1},
			{"more replicas", job("complete", "@weekly", true, 2), 0, 2},
			{"new containers", job("crash", "@weekly", true, 2), 1, 3},
			{"failed", job("crash", "@weekly", true, 2), 1, 4},
		} {
			t.Log(step.what)
			s.Want(step.line, step.code)
			s.wantRuns("s_web", step.runs)
			if runs := s.View("s_web").GetService().GetJob().GetRuns(); step.what == "in progress" && runs[0].GetEndedAt() == 0 {
				t.Error("the deployment has not waited for the run")
			}
		}
	})
}

func TestOneCompletedRunOfAScheduledJobCountsWhateverTheOthersDid(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		deploy := s.web("command: [complete, rejected-on-3], x-skep: {schedule: '*/5 * * * *', run-on-deploy: true}, deploy: {mode: replicated-job, restart_policy: {condition: none}}")
		runOn := func(active, paused string) {
			s.Ctl("node update --availability active " + active)
			s.Ctl("node update --availability pause " + paused)
		}
		s.Ctl("node update --availability pause dev01")
		runOn("dev03", "dev02")
		s.Want(deploy, 1)
		for i, nodes := range [][2]string{{"dev02", "dev03"}, {"dev03", "dev02"}} { // the second run completes, and the third fails
			runOn(nodes[0], nodes[1])
			time.Sleep(5*time.Minute + 10*time.Second)
			s.Want(deploy, 0, "nothing has changed")
			s.wantRuns("s_web", uint64(i+2))
		}
	})
}
