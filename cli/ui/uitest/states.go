package uitest

import (
	"fmt"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// States has a swarm for each state that the first page knows, for three extremes, for teams, for weaknesses, for cluster volumes, and for deployments.
var States = map[string]func() *Swarm{
	"empty": func() *Swarm { return New(1, 0) }, "healthy": Healthy, "clock": Clock, "failing": Failing, "silent": Silent, "down": Down,
	"no-leader": NoLeader, "no-answer": NoAnswer, "large": Large, "long-names": LongNames, "teams": Teams, "member": Member,
	"weak": Weak, "storage": Storage, "crowded": Crowded, "leaderless": Leaderless, "out-of-contact": OutOfContact, "removed-user": RemovedUser,
	"deploying": Deploying,
}

// Healthy returns a web shop on 12 nodes, after a quiet day.
func Healthy() *Swarm {
	s := New(3, 9)
	for _, name := range []string{"edge", "shop", "monitoring"} {
		s.AddNetwork(name)
	}
	s.AddNetwork("data").Internal = true
	s.AddService("edge_proxy", "3.6.2", 3, "edge").Service.Spec.Ports = []*modelv1.PublishedPort{{Published: 80, Target: 80}, {Published: 443, Target: 443}}
	s.AddService("shop_api", "7.2.0", 16, "shop", "data")
	s.AddService("shop_cache", "8.1", 3, "shop")
	s.AddService("shop_images", "1.4.4", 2, "edge", "shop")
	s.AddService("shop_orders-db", "17.4", 1, "data").Service.Spec.Exclusive = true
	s.AddService("shop_checkout", "2.9.1", 6, "shop", "data")
	s.AddService("shop_search", "1.31.0", 8, "shop")
	web := s.AddService("shop_web", "4.18.2", 12, "edge", "shop").Template
	web.Container.Env, web.Limits = []string{"MODE=production"}, &modelv1.Limits{NanoCpus: 2e9, MemoryBytes: 1 << 30}
	web.Secrets = []*modelv1.FileReference{{Name: "shop_session-key", Target: "/run/secrets/session-key"}}
	web.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: "/etc/shop", Target: "/etc/shop", ReadOnly: true}}
	web.Container.Health = &modelv1.HealthCheck{Test: []string{"CMD", "curl", "-fs", "localhost:8443/healthz"}, Interval: int64(5 * time.Second)}
	report := s.AddService("shop_report", "1.2.0", 0, "data")
	report.Service.Spec.Mode, report.NextRun = &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}, Ago(-12*time.Hour-28*time.Minute-25*time.Second)
	report.Service.Job = &modelv1.JobStatus{Runs: []*modelv1.JobRun{{Number: 212, State: modelv1.JobRunState_JOB_RUN_STATE_COMPLETED}}}
	s.AddService("monitoring_grafana", "12.3", 1, "monitoring").Service.Spec.Ports = []*modelv1.PublishedPort{{Published: 3000, Target: 3000}}
	s.AddService("monitoring_prometheus", "3.8.0", 1, "monitoring")
	s.AddGlobal("monitoring_node-exporter", "1.9.1")
	s.Secrets = []*modelv1.File{{Id: ID("key"), Number: 3, Meta: &modelv1.Meta{CreatedAt: Ago(9 * day)}, Spec: &modelv1.FileSpec{Name: "shop_session-key"}}}
	s.Users = []*controlv1.FileUser{{File: ID("key"), Name: "shop_web"}}
	restored := &modelv1.VolumeOrigin{Backup: strings.Repeat("5e1f0a9c", 8), Time: Ago(2 * day)}
	s.Volumes = []*controlv1.VolumeView{{
		Volume: &modelv1.NodeVolume{Name: "shop_index", Id: ID("index"), Size: 212e9, Origin: restored}, NodeName: "w04", Pinned: true, Services: []string{"shop_search"},
		Backup: &controlv1.VolumeBackup{Age: new(int64(2 * day))},
	}}
	s.addQuietDay()
	return s
}

func (s *Swarm) addQuietDay() {
	s.Event(Ago(21*time.Hour), "node", "update", "w03", "", "availability.new", "drain").By = "user:ops"
	s.Event(Ago(20*time.Hour), "node", "update", "w03", "", "availability.new", "active").By = "user:ops"
	s.Event(Ago(11*time.Hour+25*time.Minute), "service", "run-completed", "shop_report", "", "run", "212")
	s.Event(Ago(5*time.Hour), "service", "update", "monitoring_grafana", "", "replicas.old", "2", "replicas.new", "1").By = "user:ops"
	s.Event(Ago(2*time.Hour), "service", "update", "shop_search", "", "revision.new", "2", "image.new", image("shop_search", "1.31.0")).By = "user:deploy"
	s.Event(Ago(2*time.Hour-48*time.Second), "service", "update-completed", "shop_search", "")
	s.Service("shop_search").Service.Meta.UpdatedAt = Ago(2 * time.Hour)
	for i := range 60 {
		at := Ago(time.Duration(60-i) * 14 * time.Second)
		s.Log(s.Task("shop_web", uint64(1+i*5%12)), at, fmt.Sprintf("GET /p/%d 200 %dms", 10277+i*811, 5+i*7%17))
		if i > 40 && i%2 == 0 {
			s.Log(s.Task("shop_checkout", uint64(1+i/8%6)), at+1, "\x1b[31merror\x1b[0m: payment provider: timeout after 5000ms")
		}
		if i > 40 && i%6 == 0 {
			s.Log(s.Task("shop_api", 4), at+2, `{"status":504,"msg":"upstream timeout","path":"/orders"}`)
		}
	}
}

// Clock returns the shop with a node whose clock is ahead.
func Clock() *Swarm {
	s := Healthy()
	s.Node("w06").Node.Status.ClockAhead = int64(3400 * time.Millisecond)
	return s
}

// Failing returns the shop in an update of shop_web, whose new version fails on w06.
func Failing() *Swarm {
	s := Clock()
	v := s.Service("shop_web")
	v.PreviousTemplate = &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: v.GetTemplate().GetContainer().GetImage()}}
	v.Template.Container.Image, v.Service.Target, v.Service.Meta.UpdatedAt = image("shop_web", "4.19.0"), 2, Ago(58*time.Second)
	v.Service.Update = &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_UPDATING, StartedAt: Ago(58 * time.Second)}
	s.Event(Ago(58*time.Second), "service", "update", "shop_web", "", "revision.new", "2", "image.new", image("shop_web", "4.19.0")).By = "user:deploy"
	for slot := range uint64(4) {
		s.Replace("shop_web", slot+1, fmt.Sprint("w0", slot+1), taskstate.Running, Ago(time.Duration(52-5*slot)*time.Second))
	}
	for _, ago := range []time.Duration{15, 9, 3} {
		t := s.Replace("shop_web", 5, "w06", taskstate.Failed, Ago(ago*time.Second))
		s.Log(t, Ago(ago*time.Second)-1, "shop-web 4.19.0 starting")
		s.Log(t, Ago(ago*time.Second), "fatal: open /etc/shop/tls.key: no such file or directory")
	}
	s.Replace("shop_web", 6, "w09", taskstate.Starting, Ago(time.Second))
	s.Findings["shop_web"] = []*controlv1.Finding{
		{Cause: "shop_web.5: task: non-zero exit (78)", Evidence: []string{"on w06", "the next task starts in 2 seconds"}, Command: "ctl service logs --tail 20 cvazchbcybok"},
		{Cause: "shop_web.6: it started on w09 1 second ago, but is not healthy yet"},
	}
	return s
}

// Canary returns the shop with a canary of shop_web that has waited for an hour.
func Canary() *Swarm {
	s := Healthy()
	v := s.Service("shop_web")
	v.PreviousTemplate = &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: v.GetTemplate().GetContainer().GetImage()}}
	v.Template.Container.Image, v.Service.Target, v.Service.Canaries = image("shop_web", "4.19.0"), 2, 1
	v.Service.Update = &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_UPDATING, StartedAt: Ago(61 * time.Minute), WaitsSince: Ago(time.Hour)}
	s.Replace("shop_web", 1, "w01", taskstate.Running, Ago(61*time.Minute))
	s.Event(Ago(time.Hour), "service", "canary-passed", "shop_web", "")
	return s
}

// Silent returns the shop 2 s after its manager m1 has lost its power.
func Silent() *Swarm {
	s := Healthy()
	s.Lose("m1", 2*time.Second)
	s.Managers[0].Off = true
	return s
}

// Down returns the shop 12 s after that.
func Down() *Swarm {
	s := Healthy()
	s.Lose("m1", 12*time.Second)
	s.Managers[0].Off = true
	s.Replace("edge_proxy", 1, "w04", taskstate.Running, Ago(1200*time.Millisecond))
	s.Replace("shop_api", 10, "w02", taskstate.Running, Ago(time.Second))
	s.Replace("shop_search", 6, "w05", taskstate.Running, Ago(600*time.Millisecond))
	s.Replace("shop_web", 10, "w06", taskstate.Preparing, Ago(2*time.Second)).Pull = &modelv1.PullProgress{Received: 62, Total: 100}
	s.Findings["m1"] = []*controlv1.Finding{{Cause: "m1: it is down for 12 seconds", Evidence: []string{"no heartbeat for 10s", "its last address is 10.20.1.11"}, Command: "journalctl -u skep -n 50"}}
	return s
}

// NoLeader returns the shop of which only the manager m2 is left.
func NoLeader() *Swarm {
	s := Down()
	m3 := s.Node("m3").Manager
	m3.Reachability, m3.UnreachableSince, m3.Leader = controlv1.ManagerStatus_REACHABILITY_UNREACHABLE, Ago(3*time.Second), false
	s.Managers[1].Silence, s.Managers[2].Off = 2*time.Second, true
	return s
}

// NoAnswer returns the shop whose managers all fail.
func NoAnswer() *Swarm {
	s := Healthy()
	for _, m := range s.Managers {
		m.Err = rpc.Errorf(errdefs.ErrUnavailable, "connection refused")
	}
	return s
}

// Large returns 10,000 tasks of 400 services in 40 stacks on 240 nodes. Two services have trouble.
func Large() *Swarm {
	s := New(5, 235)
	for _, n := range s.Nodes {
		n.Node.Description.Resources = &modelv1.Resources{NanoCpus: 32e9, MemoryBytes: 64e9}
	}
	for i := range 400 {
		stack := fmt.Sprint("team", 1+i/10)
		if i%10 == 0 {
			s.AddNetwork(stack)
		}
		name := fmt.Sprintf("%s_%s", stack, strings.Fields("api web worker index cache queue mail images search auth")[i%10])
		v := s.AddService(name, fmt.Sprintf("%d.%d.0", 1+i%7, i%13), []uint64{160, 30, 20, 10, 10, 6, 5, 4, 3, 2}[i%10], stack)
		if i%10 == 1 {
			v.Service.Spec.Ports = []*modelv1.PublishedPort{{Published: uint32(8000 + i), Target: 80}}
		}
		s.Event(Ago(time.Duration(400-i)*3*time.Minute+time.Hour), "service", "update", name, "", "revision.new", "1", "image.new", v.GetTemplate().GetContainer().GetImage()).By = "user:deploy"
	}
	for i := range 2000 {
		s.Log(s.Task("team40_api", uint64(1+i%160)), Ago(time.Duration(2000-i)*400*time.Millisecond), fmt.Sprintf("GET /p/%d 200 %dms request=%x", i*811, i%97, ID(fmt.Sprint(i))))
	}
	s.Replace("team7_worker", 3, "w117", taskstate.Failed, Ago(4*time.Second))
	s.Replace("team12_index", 10, "", taskstate.Pending, Ago(3*time.Minute)).Task.Reason = "no suitable node among 240 (240 lack memory)"
	s.Node("w201").Node.Spec.Availability = modelv1.Availability_AVAILABILITY_DRAIN
	return s
}

// Long is a name with as many characters as a user can choose.
var Long = strings.Repeat("w", 63)

// LongNames returns a swarm whose stack, service, node and network have long names, and whose node is down.
func LongNames() *Swarm {
	s := New(1, 0)
	s.AddNode(Long)
	s.AddNetwork(Long)
	name := Long[:31] + "_" + Long[:31]
	s.AddService(name, Long, 4, Long).Service.Spec.Ports = []*modelv1.PublishedPort{{Published: 80, Target: 80}}
	s.Event(Ago(time.Hour), "service", "create", name, "")
	s.Lose(Long, 12*time.Second)
	s.Log(s.Replace(name, 2, "m1", taskstate.Failed, Ago(time.Second)), Ago(time.Second), Long+Long+Long)
	s.Findings[name] = []*controlv1.Finding{{Cause: name + ": " + Long, Evidence: []string{Long}, Command: "ctl service ps " + name}}
	return s
}
