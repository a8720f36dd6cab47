package teams_test

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/dispatch/netstate"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// oneOff creates a one-off job, and returns its record.
func (w *world) oneOff(s controlv1.ControlServer, request string) *modelv1.Service {
	w.Helper()
	resp, err := s.RunService(w.Ctx(), parse(w.T, &controlv1.RunServiceRequest{}, request))
	w.must(resp, err)
	return w.Snapshot().ServiceByName(resp.GetName())
}

func (w *world) wantNoOneOff(s controlv1.ControlServer, request, want string) {
	w.Helper()
	if _, err := s.RunService(w.Ctx(), parse(w.T, &controlv1.RunServiceRequest{}, request)); err == nil || !strings.Contains(err.Error(), want) {
		w.Errorf("%s: got %v, want %q", request, err, want)
	}
}

func TestAOneOffJobCopiesTheCurrentRevisionWithoutItsTraffic(t *testing.T) {
	inWorld(t, func(w *world) {
		w.must(w.secret(w.Server, "pw", 1))
		w.must(w.service(w.Server, "web", `spec {labels {key: "a" value: "b"} ports {target: 80}} networks {ref: "front" aliases: "www"}
			registry_auth {registry: "docker.io" username: "u" password: "p"}
			template {secrets {name: "pw"} identity {signal: "HUP"} log_driver {name: "none"} host_ports {target: 81 published: 81} limits {pids: 90}
				container {args: "serve" tty: true hostname: "www" labels {key: "a" value: "b"} health {test: ["CMD", "true"]} env: ["A={{.Service.Labels.a}}", "B=1"]
					mounts {type: MOUNT_TYPE_VOLUME source: "{{.Service.Name}}-data" target: "/data"}}}`))
		w.run()
		want, node := proto.CloneOf(w.View("web").GetTemplate()), w.nodesOf("web")
		w.setDefaultUserns(modelv1.Userns_USERNS_PRIVATE)
		w.must(nil, w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Image, r.Canaries = "next", 1 }))
		w.wantNoOneOff(w.Server, `ref: "web"`, "it writes to volume web-data")
		job := w.oneOff(w.Server, `ref: "web" args: "migrate" env: "B=2" user: "7" share_volumes: true`)
		name, c := job.GetSpec().GetName(), want.GetContainer()
		want.HostPorts, want.LogDriver, want.Identity.Signal, want.Networks[0].Aliases = nil, nil, "", nil
		want.Placement = &modelv1.Placement{Constraints: []string{"node.id==" + swarmtest.Num(node[0]).String()}}
		c.Args, c.Env, c.User, c.Mounts[0].Source = []string{"migrate"}, []string{"A=b", "B=2"}, "7", "web-data"
		c.Tty, c.Hostname, c.Labels, c.Health.Test = false, "", nil, []string{"NONE"}
		if got := w.View(name).GetTemplate(); !proto.Equal(got, want) {
			w.Errorf("got  %v\nwant %v", got, want)
		}
		if len(job.GetSpec().GetLabels())+len(job.GetSpec().GetPorts()) > 0 || len(job.GetRegistryAuths()) != 1 || w.Snapshot().IdentityName(job) != "web" {
			w.Errorf("got %v, want the login and the identity of web, without labels and ports", job)
		}
		console := w.oneOff(w.Server, `ref: "web" interactive: true share_volumes: true`).GetSpec().GetName()
		if w.run(); !slices.Equal(w.nodesOf(name), node) || !slices.Equal(w.nodesOf(console), node) {
			w.Errorf("the jobs run on %v and %v, want the node with the data", w.nodesOf(name), w.nodesOf(console))
		}
		for _, change := range []func(*controlv1.UpdateServiceRequest){toImage("other"), rollBack} {
			if err := w.Update(name, change); err == nil || !strings.Contains(err.Error(), "can only be removed") {
				w.Errorf("a change of the job gets %v, want a refusal", err)
			}
		}
	})
}

func TestAOneOffJobHasTheRulesOfItsOwner(t *testing.T) {
	inWorld(t, func(w *world) {
		w.must(w.service(w.Server, "web", `networks {ref: "host"}`))
		w.must(w.team("shop", "limits {tasks: 2}"))
		w.must(w.team("api-run", ""))
		long := "shop_" + strings.Repeat("x", 58)
		w.must(w.service(w.as("shop"), long))
		w.must(w.service(w.Server, "api"))
		w.must(w.service(w.Server, "db", "spec {exclusive: true}"))
		job := w.oneOff(w.as("shop"), fmt.Sprintf("ref: %q", long))
		w.wantNoOneOff(w.as("shop"), fmt.Sprintf("ref: %q", long), "tasks")
		w.wantNoOneOff(w.as("shop"), `ref: "web"`, "not found")
		w.wantNoOneOff(w.Server, `ref: "api"`, "would have another owner")
		w.wantNoOneOff(w.Server, `ref: "db"`, "it is exclusive")
		w.wantNoOneOff(w.Server, `ref: "web" deadline: -1`, "want a positive time")
		w.wantNoOneOff(w.Server, fmt.Sprintf("ref: %q", job.GetSpec().GetName()), "it is a one-off job")
		for range 32 {
			job = w.oneOff(w.Server, `ref: "web"`)
		}
		w.wantNoOneOff(w.Server, `ref: "web"`, "has 32 one-off jobs")
		if got := w.View(job.GetSpec().GetName()).GetTemplate().GetNetworks(); got != nil {
			w.Errorf("got the networks %v, want that of the host", got)
		}
	})
	inWorld(t, func(w *world) {
		w.enforceShop()
		w.must(w.service(w.Server, "web", withImage("example.com/shop/web:1")))
		w.oneOff(w.Server, `ref: "web"`)
		w.oneOff(w.Server, `ref: "web" image: "example.com/shop/web:2"`)
		w.wantNoOneOff(w.Server, `ref: "web" image: "alpine"`, "is not trusted")
	})
}

func TestARotationLeavesAOneOffJobAloneAndItsSourceRemovesIt(t *testing.T) {
	inWorld(t, func(w *world) {
		w.must(w.secret(w.Server, "pw", 1))
		w.must(w.service(w.Server, "web", `template {secrets {name: "pw"}}`))
		job := w.oneOff(w.Server, `ref: "web"`)
		for _, data := range []string{"2", "3"} {
			w.must(w.RotateSecret(w.Ctx(), parse(w.T, &controlv1.RotateSecretRequest{}, `ref: "pw" data: "`+data+`"`)))
			for range 2 {
				w.must(nil, control.RotateSecrets(w.Ctx(), w.DB, slog.New(slog.DiscardHandler)))
				w.run()
			}
		}
		v := w.View(job.GetSpec().GetName())
		if v.GetService().GetLastRevision() != 1 || v.GetRunning() != 1 || w.Snapshot().File(swarmtest.ID(v.GetTemplate().GetSecrets()[0].GetFile())) == nil {
			w.Errorf("got %v, want the first revision running with its secret", v)
		}
		w.oneOff(w.Server, `ref: "web"`)
		w.must(w.RemoveService(w.Ctx(), parse(w.T, &controlv1.RemoveServiceRequest{}, `ref: "web"`)))
		w.must(w.RemoveSecret(w.Ctx(), parse(w.T, &controlv1.RemoveSecretRequest{}, `ref: "pw"`)))
		w.run()
		for left := range w.Snapshot().Services() {
			w.Errorf("%s is left", left.GetSpec().GetName())
		}
	})
}

func TestAOneOffJobGetsNoSecondTaskAndIsRemovedAnHourAfterItsEnd(t *testing.T) {
	for want, happen := range map[string]func(w *world, job string){
		"COMPLETED ":             func(w *world, _ string) { w.Settle(swarmtest.Ends(taskstate.Complete, "")) },
		"its task failed":        func(w *world, _ string) { w.Settle(swarmtest.Ends(taskstate.Rejected, "no")) },
		"lost the container":     func(w *world, _ string) { w.Settle(swarmtest.Ends(taskstate.Orphaned, "")) },
		"the swarm was restored": func(w *world, _ string) { w.Restore() },
		"TIMED_OUT":              func(w *world, _ string) { w.run(); w.Pass(24 * time.Hour) },
		"is down":                func(w *world, job string) { w.run(); w.MarkDown(w.nodesOf(job)[0], w.Snapshot().Now().UnixNano()) },
		"drain": func(w *world, job string) {
			w.run()
			drain := fmt.Sprintf(`ref: "dev%02d" availability: AVAILABILITY_DRAIN deadline: %d`, w.nodesOf(job)[0], time.Hour)
			w.must(w.UpdateNode(w.Ctx(), parse(w.T, &controlv1.UpdateNodeRequest{}, drain)))
			if w.run(); w.nodesOf(job) == nil {
				w.Error("the drain has not waited")
			}
			w.Pass(12 * time.Hour)
		},
	} {
		inWorld(t, func(w *world) {
			w.must(w.service(w.Server, "web", replicas(0)))
			job := w.oneOff(w.Server, `ref: "web"`)
			happen(w, job.GetSpec().GetName())
			w.Network("later") // an entry brings log time up to date
			w.run()
			x := swarmtest.ID(job.GetId())
			run, tasks := servicemode.LastRun(w.Snapshot().Service(x)), slices.Collect(w.Snapshot().TasksByService(x))
			mayRun := slices.ContainsFunc(tasks, func(t *store.Task) bool { return !t.Terminal() && t.Desired <= taskstate.Running })
			if !strings.Contains(fmt.Sprint(run.GetState(), " ", run.GetMessage()), want) || len(tasks) > 1 || mayRun {
				w.Errorf("%s: got %v with %d tasks; one may run: %v", want, run, len(tasks), mayRun)
			}
			for _, removed := range []bool{false, true} {
				w.Pass(40 * time.Minute) // log time is ahead of the clock here, so it advances more slowly
				if w.must(nil, control.RemoveOneOffJobs(w.Ctx(), w.DB)); w.Snapshot().Service(x).GetRemoving() != removed {
					w.Errorf("%s: want the job removed: %v", want, removed)
				}
			}
		})
	}
}

func TestARestoredOneOffTaskStartsNoContainer(t *testing.T) {
	inWorld(t, func(w *world) {
		w.must(w.service(w.Server, "web", replicas(0), `networks {ref: "host"}`))
		w.oneOff(w.Server, `ref: "web"`)
		w.Settle(func(*store.Task) *modelv1.TaskStatus { return nil })
		w.Restore()
		if tasks := slices.Collect(w.Snapshot().Tasks()); len(tasks) != 1 || !w.Snapshot().OnlyContinues(tasks[0]) {
			w.Errorf("got %v, want one task that only continues", tasks)
		}
	})
}

func TestTheLimitOfProcessesHasRoomForTheLauncher(t *testing.T) {
	inWorld(t, func(w *world) {
		w.must(w.secret(w.Server, "pw", 1))
		w.must(w.service(w.Server, "web", `template {secrets {name: "pw"} limits {pids: 2}}`))
		w.wantNoOneOff(w.Server, `ref: "web" env: 'A={{secret "pw"}}'`, "at least 6 with a secret in a variable")
		for request, want := range map[string]int64{`ref: "web"`: 2, `ref: "web" interactive: true`: 32} {
			if got := w.View(w.oneOff(w.Server, request).GetSpec().GetName()).GetTemplate().GetLimits().GetPids(); got != want {
				w.Errorf("%s: got the limit %d, want %d", request, got, want)
			}
		}
	})
}

func TestNoAddressOfItsSourceLeadsToAOneOffJob(t *testing.T) {
	inWorld(t, func(w *world) {
		w.must(w.service(w.Server, "web", `spec {ports {target: 80}} networks {ref: "front" aliases: "www"}
			template {host_ports {target: 81 published: 81} container {hostname: "www"}}`))
		random, networks, seen := rand.New(rand.NewPCG(1, 6)), netstate.New(w.Store), 0
		for step := range 30 {
			switch random.IntN(4) {
			case 0:
				w.must(nil, w.Update("web", toImage(fmt.Sprint("web:", step))))
			case 1:
				w.Pass(13 * time.Hour)
				w.must(nil, control.RemoveOneOffJobs(w.Ctx(), w.DB))
			default:
				w.oneOff(w.Server, `ref: "web"`)
			}
			w.run()
			for n := range w.Snapshot().Nodes() {
				seen += w.checkOneOffAddresses(networks.Open(swarmtest.ID(n.GetId()), nil))
			}
		}
		if seen == 0 {
			w.Error("no node has got the task of a job")
		}
	})
}

// checkOneOffAddresses checks the names and addresses that a node gets for one-off jobs, and returns the number of their tasks.
func (w *world) checkOneOffAddresses(s *netstate.Session) (tasks int) {
	defer s.Close()
	snap := s.Refresh(nil, true)
	state, _ := s.Next(snap, true)
	if state != nil { // its objects are encoded already
		data, err := proto.Marshal(state)
		w.must(nil, errors.Join(err, proto.Unmarshal(data, state)))
	}
	for _, svc := range state.GetServices() {
		serves := svc.GetName() == "web" || len(svc.GetPorts())+len(svc.GetVirtualAddresses()) > 0 ||
			slices.ContainsFunc(svc.GetMemberships(), func(m *modelv1.NetworkMembership) bool { return len(m.GetAliases()) > 0 })
		if serves && snap.Service(swarmtest.ID(svc.GetId())).GetOneOff() != nil {
			w.Errorf("a node gets the job %v", svc)
		}
	}
	for _, t := range state.GetTasks() {
		job := snap.Task(swarmtest.ID(t.GetTask())).Service
		if snap.Service(job).GetOneOff() == nil {
			continue
		}
		if tasks++; swarmtest.ID(t.GetService()) != job || t.GetHostname() != "" || len(t.GetHostPorts()) > 0 {
			w.Errorf("a node gets the task %v", t)
		}
	}
	return tasks
}
