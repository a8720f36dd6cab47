//go:build unix

package control_test

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/manager/control"
	"github.com/skep-project/skep/manager/control/controltest"
	"github.com/skep-project/skep/manager/control/events"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/store/storetest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A stackShape says what each service of a measured stack has.
type stackShape struct {
	name                                   string
	port, volume, config, dependency, team bool
	// services is the size of the large stack, if it is not 1,000.
	services int
}

var stackShapes = []stackShape{
	{name: "plain"}, {name: "port", port: true}, {name: "volume", volume: true}, {name: "config", config: true},
	{name: "chain", dependency: true}, {name: "team", team: true, services: 100}, {name: "large-team", team: true},
}

// stack returns the stack shop. Another release changes all services and configs.
func (shape stackShape) stack(services int, release string) *controlv1.WantedStack {
	w := &controlv1.WantedStack{Name: "shop", ResolveImage: controlv1.ImageResolution_IMAGE_RESOLUTION_NEVER}
	labels := map[string]string{clusterspec.StackLabel: w.GetName()}
	w.Networks = []*modelv1.StackNetwork{{Spec: &modelv1.NetworkSpec{Name: "shop_default", Labels: labels}}}
	for i := range services {
		name := "shop_s" + strconv.Itoa(i)
		s := &modelv1.StackService{
			Spec:     &modelv1.ServiceSpec{Name: name, Labels: labels, Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 1}}},
			Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine:" + release}},
			Networks: []*modelv1.StackMembership{{Network: "shop_default", Aliases: []string{"s" + strconv.Itoa(i)}}},
		}
		if shape.port {
			s.Spec.Ports = []*modelv1.PublishedPort{{Published: uint32(10_000 + i), Target: 80, Protocol: modelv1.PortProtocol_PORT_PROTOCOL_TCP}}
		}
		if shape.volume {
			s.Template.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: name + "-data", Target: "/data"}}
		}
		if shape.config {
			w.Files = append(w.Files, &modelv1.StackFile{Kind: modelv1.FileKind_FILE_KIND_CONFIG, Spec: &modelv1.FileSpec{Name: name, Labels: labels}, Data: []byte(release)})
			s.Template.Configs = []*modelv1.FileReference{{Name: name, Target: "/settings"}}
		}
		if shape.dependency && i > 0 {
			s.DependsOn = []*modelv1.Dependency{{Service: w.GetServices()[i-1].GetSpec().GetName()}}
		}
		w.Services = append(w.Services, s)
	}
	return w
}

// A deployingLeader has the control API and runs deployments. It has no consensus, and creates no tasks.
type deployingLeader struct {
	testing.TB
	*control.Server
	db *store.DB
}

// newDeployingLeader returns a leader with three nodes, and the function that stops it.
func newDeployingLeader(tb testing.TB, shape stackShape) (l deployingLeader, stop func()) {
	_, db, log := storetest.New()
	ops := []*logv1.Operation{
		{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{Id: id.New().Bytes(), Spec: &modelv1.ClusterSpec{Name: "default"}, FeatureLevel: featurelevel.Seventh}}},
	}
	for n := byte(1); n <= 3; n++ {
		ops = append(ops, &logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{
			Id: swarmtest.Num(n).Bytes(), Role: modelv1.Role_ROLE_WORKER, Membership: modelv1.Membership_MEMBERSHIP_ACCEPTED,
			Spec:        &modelv1.NodeSpec{Role: modelv1.Role_ROLE_WORKER, Availability: modelv1.Availability_AVAILABILITY_ACTIVE},
			Description: &modelv1.NodeDescription{Hostname: fmt.Sprint("dev", n), FeatureLevel: featurelevel.Seventh, WireguardKey: []byte{n}},
			Status:      &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY},
		}}})
	}
	if err := log.Do(ops...); err != nil {
		tb.Fatal(err)
	}
	w := &controltest.World{World: &swarmtest.World{DB: db, Group: &swarmtest.Group{LeaderID: 1}}, Events: &events.Buffer{}}
	s, err := control.New(w.Config(swarmtest.NodeVolumes{1: nil, 2: nil, 3: nil}.Call))
	if err != nil {
		tb.Fatal(err)
	}
	l = deployingLeader{tb, s, db}
	if shape.team {
		limits := teamspec.Use{Tasks: 10_000, MemoryBytes: 1 << 42, Objects: 10_000}.Amounts()
		team := &modelv1.TeamSpec{Name: "shop", Stacks: []string{"shop"}, Limits: limits}
		if _, err := s.CreateTeam(l.asAdmin(), &controlv1.CreateTeamRequest{RequestId: id.New().Bytes(), Spec: team}); err != nil {
			tb.Fatal(err)
		}
	}
	var running sync.WaitGroup
	ctx, cancel := context.WithCancel(tb.Context())
	running.Go(func() { _ = s.RunDeployments(ctx, slog.New(slog.DiscardHandler)) }) // it only ends with ctx
	return l, func() { cancel(); running.Wait() }
}

func (l deployingLeader) asAdmin() context.Context {
	return rpc.WithCaller(l.Context(), rpc.Caller{Kind: rpc.User, User: "uid:0", UserRole: modelv1.UserRole_USER_ROLE_ADMIN})
}

// deploy returns the CPU time of the process from the request until all steps have started.
func (l deployingLeader) deploy(stack *controlv1.WantedStack) time.Duration {
	w := l.db.Watch(store.Key{Kind: store.KindDeployment})
	defer w.Close()
	runtime.GC()
	before := l.cpuTime()
	resp, err := l.DeployStack(l.asAdmin(), &controlv1.DeployStackRequest{RequestId: id.New().Bytes(), Stack: stack})
	if faults := resp.GetPlan().GetFaults(); err != nil || len(faults) > 0 {
		l.Fatalf("got error %v and the faults %.500s", err, fmt.Sprint(faults))
	}
	for started := 0; ; <-w.C() {
		w.Take()
		d := l.db.Snapshot().Deployment(id.Of(resp.GetPlan().GetDeployment().GetId()))
		if d.GetState() != modelv1.DeploymentState_DEPLOYMENT_STATE_RUNNING {
			l.Fatalf("got state %v, %s; want a deployment that waits for its tasks", d.GetState(), d.GetReason())
		}
		for d.GetSteps()[started].GetStatus().GetState() > modelv1.StepState_STEP_STATE_WAITING {
			if started++; started == len(d.GetSteps()) {
				return l.cpuTime() - before
			}
		}
	}
}

func (l deployingLeader) cpuTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		l.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkDeployStack reports the CPU time for a large stack, and its ratio to the time for a tenth of the services. The target for the ratio is 12.
// A team far above the default limits misses the target, because each admission adds up what the team uses.
func BenchmarkDeployStack(b *testing.B) {
	deployments := []struct{ name, release string }{{"new", "1"}, {"unchanged", "1"}, {"changed", "2"}}
	for _, shape := range stackShapes {
		b.Run(shape.name, func(b *testing.B) {
			large := cmp.Or(shape.services, 1000)
			small := large / 10
			used := map[int][]time.Duration{small: make([]time.Duration, len(deployments)), large: make([]time.Duration, len(deployments))}
			for b.Loop() {
				for _, services := range []int{small, large, small} { // the speed of a machine changes
					l, stop := newDeployingLeader(b, shape)
					for i, d := range deployments {
						used[services][i] += l.deploy(shape.stack(services, d.release))
					}
					stop()
				}
			}
			b.ReportMetric(0, "ns/op")
			for i, d := range deployments {
				b.ReportMetric(used[large][i].Seconds()*1000/float64(b.N), d.name+"-cpu-ms")
				b.ReportMetric(2*float64(used[large][i])/float64(used[small][i]), d.name+"-ratio")
			}
		})
	}
}
