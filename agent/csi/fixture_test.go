package csi_test

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/csi"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// fixture is a node with a running plugin, to which the volume "data" is attached.
type fixture struct {
	*csi.Manager
	*storage
	t      *testing.T
	cfg    csi.Config
	host   *exectest.Host
	tasks  map[id.ID]exec.CSITask
	plugin task
	data   *dispatchv1.AssignedAttachment
	halt   func()
}

type task struct {
	exec.Controller
	id id.ID
}

// killing is a runtime whose containers end at a signal.
type killing struct {
	exec.Runtime
	host *exectest.Host
}

func (k killing) Task(s exec.Spec) exec.Controller {
	return killable{task{k.Runtime.Task(s), s.Task}, k.host}
}

type killable struct {
	task
	host *exectest.Host
}

func (k killable) Signal(_ context.Context, sig syscall.Signal) error {
	k.host.Exit(k.id, exec.Exit{Code: 128 + int32(sig)})
	return nil
}

func withFixture(t *testing.T, test func(t *testing.T, f *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{
			t: t, storage: &storage{answers: map[string]answer{}, mounts: map[string]error{}},
			host: exectest.NewHost(), tasks: map[id.ID]exec.CSITask{}, data: attached("data"),
		}
		server, socket := f.server(), bufconn.Listen(1<<16)
		go server.Serve(socket)
		defer server.Stop()
		f.cfg = csi.Config{Cluster: id.New(), Node: id.New(), StateDir: t.TempDir(), Boot: []byte("first"), Mounts: f.storage, Log: slog.New(slog.DiscardHandler)}
		f.cfg.Runtime = killing{f.host.Runtime(f.cfg.Cluster, f.cfg.Node), f.host}
		f.cfg.Dial = func(ctx context.Context, task id.ID) (net.Conn, error) {
			if !slices.Contains(f.host.Running(), task) {
				return nil, errors.New("no socket")
			}
			return socket.DialContext(ctx)
		}
		f.start()
		defer func() { f.halt() }()
		f.startPlugin()
		f.assign(f.data)
		test(t, f)
	})
}

func attached(name string) *dispatchv1.AssignedAttachment {
	return &dispatchv1.AssignedAttachment{
		Id: id.New().Bytes(), Volume: id.New().Bytes(), State: volumespec.Attached, Name: name, Driver: driver,
		Info: &modelv1.ClusterVolumeInfo{Handle: name}, Secrets: map[string][]byte{"key": []byte("s3cret")},
	}
}

// pass advances the time of the bubble.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) open() {
	m, err := csi.New(f.cfg)
	f.must(err)
	f.Manager = m
	m.SetTasks(maps.Clone(f.tasks))
}

// start starts a daemon, which has no manager yet.
func (f *fixture) start() {
	f.open()
	ctx, stop := context.WithCancel(f.t.Context())
	var running sync.WaitGroup
	running.Go(func() { f.Run(ctx) })
	f.halt = func() { stop(); running.Wait() }
	pass(time.Second)
}

func (f *fixture) reboot() {
	f.halt()
	f.host.Reboot()
	f.change(func() { clear(f.mounts) })
	f.cfg.Boot = []byte("second")
	clear(f.tasks)
	f.start()
}

func (f *fixture) assign(list ...*dispatchv1.AssignedAttachment) {
	f.SetAttachments(proto.CloneOf(&dispatchv1.AssignedAttachments{Attachments: list}).GetAttachments())
	pass(time.Second)
}

func (f *fixture) detach() {
	f.data.State = volumespec.Detaching
	f.assign(f.data)
}

// launch assigns a task, and starts it as soon as its controller allows.
func (f *fixture) launch(spec exec.Spec, c *modelv1.ContainerSpec) task {
	c.Image = "image"
	spec.Cluster, spec.Node, spec.Task, spec.CreatedIndex = f.cfg.Cluster, f.cfg.Node, id.New(), uint64(len(f.tasks)+1)
	spec.Template = &modelv1.TaskTemplate{Container: c}
	f.tasks[spec.Task] = exec.CSITask{
		Node: c.GetCsiNode(), Controller: c.GetCsiController(), Volumes: spec.ClusterVolumes, CreatedIndex: spec.CreatedIndex, Desired: taskstate.Running,
	}
	f.SetTasks(maps.Clone(f.tasks))
	controller := f.Task(spec)
	go func() {
		if controller.Prepare(f.t.Context()) == nil {
			controller.Start(f.t.Context())
		}
	}()
	pass(200 * time.Millisecond)
	return task{controller, spec.Task}
}

func (f *fixture) startPlugin() {
	f.plugin = f.launch(exec.Spec{}, &modelv1.ContainerSpec{CsiNode: driver})
}

func (f *fixture) restartPlugin() {
	f.end(f.plugin)
	f.startPlugin()
}

func mounting(list ...*dispatchv1.AssignedAttachment) exec.Spec {
	spec := exec.Spec{ClusterVolumes: map[string]id.ID{}}
	for _, a := range list {
		spec.ClusterVolumes[a.GetName()] = id.ID(a.GetVolume())
	}
	return spec
}

func (f *fixture) use(list ...*dispatchv1.AssignedAttachment) task {
	return f.launch(mounting(list...), &modelv1.ContainerSpec{})
}

// mounted returns the first user of the volume "data".
func (f *fixture) mounted() task {
	f.t.Helper()
	user := f.use(f.data)
	f.wantRunning(user)
	f.wantCalls("Stage Publish")
	return user
}

func (f *fixture) end(x task) {
	f.host.Exit(x.id, exec.Exit{})
	t := f.tasks[x.id]
	t.Ended = true
	f.tasks[x.id] = t
	f.SetTasks(maps.Clone(f.tasks))
	pass(time.Second)
}

func (f *fixture) description() *modelv1.NodeDescription {
	d := &modelv1.NodeDescription{}
	f.Describe(d)
	return d
}

func (f *fixture) report() *modelv1.ClusterVolumeReport {
	return volumespec.NodeReport(f.description(), f.data.GetVolume())
}

func (f *fixture) wantReport(attachment []byte, state modelv1.VolumeAttachmentState, mounted bool) {
	f.t.Helper()
	got := f.report()
	if !slices.Equal(got.GetAttachment(), attachment) || got.GetState() != state || got.GetMounted() != mounted {
		f.t.Errorf("reported %v, want attachment %q in state %v, mounted: %t", got, attachment, state, mounted)
	}
	f.change(func() {
		if !mounted && len(f.mounts) > 0 {
			f.t.Errorf("the host still has the mounts %v", f.mounts)
		}
	})
}

// wantCalls compares the calls since its last use.
func (f *fixture) wantCalls(want string) {
	f.t.Helper()
	var got string
	if f.change(func() { got, f.calls = strings.Join(f.calls, " "), nil }); got != want {
		f.t.Errorf("got the calls %q, want %q", got, want)
	}
}

func (f *fixture) wantRunning(x task) {
	f.t.Helper()
	if !x.HasProcesses() {
		f.t.Fatalf("the container does not run (%s)", f.Waiting(x.id))
	}
}

func (f *fixture) wantWaiting(x task, reason string) {
	f.t.Helper()
	if got := f.Waiting(x.id); x.HasProcesses() || !strings.Contains(got, reason) {
		f.t.Errorf("running: %t, %q; want a wait with %q", x.HasProcesses(), got, reason)
	}
}

func (f *fixture) wantKilled(x task, reason string) {
	f.t.Helper()
	if x.HasProcesses() {
		f.t.Fatal("the container still runs")
	}
	if exit, err := x.Wait(f.t.Context()); exit.Code != 137 || !strings.Contains(exit.Hint, reason) {
		f.t.Errorf("ended %+v, %v; want a kill with %q", exit, err, reason)
	}
}
