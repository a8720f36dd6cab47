package containerd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/containerd/containerd/api/types/runc/options"
	"github.com/containerd/containerd/v2/client"
	containerdlabels "github.com/containerd/containerd/v2/pkg/labels"
	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/containerd/errdefs"
	"github.com/moby/sys/signal"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Task returns the controller of a task's container.
func (r *Runtime) Task(s exec.Spec) exec.Controller { return &controller{Runtime: r, spec: s} }

// controller controls one task's container. It has no state of its own: containerd stores
// it.
type controller struct {
	*Runtime
	spec exec.Spec
	// seenLabels are those that containerd has returned last, for a stop without it.
	seenLabels atomic.Pointer[map[string]string]
	// signalledAt is when the program got its stop signal. Many programs abort their shutdown at a second one.
	signalledAt atomic.Pointer[time.Time]
	// firstPID is the first process, once Dial has seen it run. To ask containerd costs more than the rest of a probe.
	firstPID atomic.Uint32
}

// ContainerID returns the task's id. The container's snapshot, cgroup and directory have
// the same name.
func (c *controller) ContainerID() string { return c.spec.Task.String() }

// load returns the container with its labels, or exec.ErrGone.
func (c *controller) load(ctx context.Context) (client.Container, map[string]string, error) {
	found, err := c.client.LoadContainer(ctx, c.ContainerID())
	if err != nil {
		return nil, nil, c.wrapError("container "+c.ContainerID(), err)
	}
	labels, err := found.Labels(ctx)
	if err != nil {
		return nil, nil, c.wrapError("container "+c.ContainerID(), err)
	}
	c.seenLabels.Store(&labels)
	return found, labels, nil
}

// Prepare fetches the image and creates the container.
func (c *controller) Prepare(ctx context.Context) error { return c.prepare(ctx, c.create) }

// An imageStep is the part of a preparation that needs the image.
type imageStep func(ctx context.Context, tmpl *modelv1.TaskTemplate, img client.Image) error

// prepare checks the template, fetches the image and executes step, unless the container exists.
func (c *controller) prepare(ctx context.Context, step imageStep) error {
	ctx = c.withNamespace(ctx)
	leave, err := c.locks.Lock(ctx, c.ContainerID())
	if err != nil {
		return err
	}
	defer leave()
	if _, _, err := c.load(ctx); !errors.Is(err, exec.ErrGone) {
		return err
	}
	tmpl, err := placeholder.Expand(c.spec.Placeholders())
	if err != nil {
		return err
	}
	if err := errors.Join(checkSupported(tmpl.GetContainer()), completePlugin(c.spec, tmpl)); err != nil {
		return taskstate.Reject(err)
	}
	if len(tmpl.GetNetworks()) > 0 && c.cfg.Network == nil {
		return errNoNetwork
	}
	if c.spec.Exclusive && c.cfg.Guards == nil {
		return errNoGuards
	}
	if tmpl.GetIdentity() != nil && c.cfg.Identities == nil {
		return errNoIdentities
	}
	release, err := c.LockImage(ctx, tmpl.GetContainer().GetImage())
	if err != nil {
		return err
	}
	defer release()
	err = c.withImage(ctx, tmpl, step)
	if errors.Is(err, taskstate.ErrRejected) {
		// Return the rejection in any case; Remove deletes the remains later.
		if err := c.discard(ctx); err != nil {
			c.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "removing the remains of a rejected task failed",
				slog.String("task", c.ContainerID()), slog.Any("err", err))
		}
	}
	return err
}

// withImage executes step with the task's image. If another program removes the
// image meanwhile, it pulls the image again.
func (c *controller) withImage(ctx context.Context, tmpl *modelv1.TaskTemplate, step imageStep) error {
	if c.spec.HasTeam() {
		ctx = rpc.WithTeams(ctx, []string{c.spec.Team().GetName()})
	}
	ctx = exec.WithEarlyUnpack(ctx, c.spec.UnpacksEarly)
	for try := 1; ; try++ {
		img, err := c.keptImage(ctx)
		if errdefs.IsNotFound(err) {
			img, err = c.ImageFor(ctx, tmpl.GetContainer().GetImage(), c.spec.Service, c.spec.RegistryAuth)
		}
		if err == nil {
			err = c.withLockedImage(ctx, tmpl, img, step)
		}
		// The client returns some errors of the content store as plain gRPC errors.
		if try == createTries || !errdefs.IsNotFound(err) && grpcstatus.Code(err) != codes.NotFound {
			return err
		}
	}
}

// withLockedImage keeps an image from being removed during step. The image can have another name than that
// of the template.
func (c *controller) withLockedImage(ctx context.Context, tmpl *modelv1.TaskTemplate, img client.Image, step imageStep) error {
	release, err := c.LockImage(ctx, img.Name())
	if err != nil {
		return err
	}
	defer release()
	return step(ctx, tmpl, img)
}

// createTries limits how often a creation is retried because the image disappeared.
const createTries = 3

// discard removes the remains of a failed creation.
func (c *controller) discard(ctx context.Context) error {
	if err := c.removeSnapshot(ctx); err != nil {
		return err
	}
	return c.removeTaskFiles(ctx)
}

// removeSnapshot removes the snapshot of a container that does not exist.
func (c *controller) removeSnapshot(ctx context.Context) error {
	snapshotter, err := c.snapshotter(ctx)
	if err != nil {
		return err
	}
	return ignoreNotFound(c.client.SnapshotService(snapshotter).Remove(ctx, c.ContainerID()))
}

// checkSupported returns an error for settings that this version does not support, instead of
// ignoring them.
func checkSupported(c *modelv1.ContainerSpec) error {
	if c.GetStopSignal() != "" {
		if _, err := signal.ParseSignal(c.GetStopSignal()); err != nil {
			return fmt.Errorf("stop signal %q: %w", c.GetStopSignal(), err)
		}
	}
	return nil
}

// create creates the network namespace, the snapshot and the container's record. It creates
// the task's directory first, because List finds the remains of an interrupted creation by
// it.
func (c *controller) create(ctx context.Context, tmpl *modelv1.TaskTemplate, img client.Image) error {
	about, err := img.Spec(ctx)
	if err != nil {
		return c.createError(err)
	}
	if err := os.MkdirAll(c.taskDir(c.ContainerID()), 0o700); err != nil {
		return c.createError(err)
	}
	report, err := c.snapshotVolumes(ctx, tmpl)
	if err != nil {
		return err
	}
	ids, err := c.allocateIDs(ctx, tmpl, append(namedIDs(tmpl, about.Config), report.HighIDs...))
	if err != nil {
		return c.createError(err)
	}
	ns, err := c.attach(ctx, tmpl)
	if err != nil {
		return err
	}
	files, err := c.writeFiles(c.spec, tmpl.GetContainer(), ns)
	if err != nil {
		return c.createError(err)
	}
	volumes, err := c.attachVolumes(ctx, tmpl, false)
	if err != nil {
		return err
	}
	clusterVolumes, err := c.locateClusterVolumes(tmpl)
	if err != nil {
		return err
	}
	declared, mounts, err := c.attachImageVolumes(ctx, tmpl, about.Config, volumes)
	if err != nil {
		return err
	}
	spec, err := c.specOpts(c.spec, tmpl, about.Config, ns, append(mounts, files...))
	if err != nil {
		return taskstate.Reject(c.createError(err))
	}
	devices, err := c.devices.SpecOpts(tmpl.GetContainer().GetDevices())
	if err != nil {
		return taskstate.Reject(err)
	}
	spec = append(spec, withSnapshotReport(report), c.withPluginSocket())
	// Last, because a service can have a mount above its secrets, and devices can add mounts.
	spec = append(spec, oci.WithMounts(c.fileMounts(tmpl)), devices, c.withGuard(), c.withIdentity(), c.withLauncher(), c.withCheckHelper(tmpl, img))
	spec = append(spec, c.withUserNamespace(ids, volumes, c.ownMounts(tmpl, mounts, files)))
	snapshotter, err := c.snapshotter(ctx)
	if err != nil {
		return err
	}
	id := c.ContainerID()
	// Remove the remains of an interrupted creation.
	if err := ignoreNotFound(c.client.SnapshotService(snapshotter).Remove(ctx, id)); err != nil {
		return c.createError(err)
	}
	_, err = c.client.NewContainer(ctx, id,
		client.WithSnapshotter(snapshotter),
		client.WithNewSnapshot(id, img, mappedSnapshot(ids)...),
		c.fillVolumes(append(declared, volumes...)),
		c.ownClusterVolumes(clusterVolumes),
		client.WithImage(img),
		client.WithRuntime(runcRuntime, &options.Options{IoUid: ids.Root(), IoGid: ids.Root()}), // programs open their output again as /dev/stdout
		client.WithNewSpec(spec...),
		withHealthCheck(tmpl, img),
		client.WithAdditionalContainerLabels(c.labels(tmpl.GetContainer(), about.Config)))
	if err != nil && !errdefs.IsAlreadyExists(err) {
		return c.createError(err)
	}
	c.releaseImage(ctx)
	return nil
}

// createError classifies an error of a creation. If containerd does not answer, the caller
// may retry, and the error names the operation. Any other error rejects the task. It then
// consists of the cause alone, because lists of tasks show only its beginning.
func (c *controller) createError(err error) error {
	if exec.Unavailable(err) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return c.wrapError("create container "+c.ContainerID(), err)
	}
	return taskstate.Reject(err)
}

// labels returns the container's labels: those of the service, and the agent's own. It
// drops service labels with a prefix of this program or of containerd, which could make
// containerd restart the container or keep it. It also drops those that are too long for
// containerd: users and log drivers get the labels from the template.
func (c *controller) labels(t *modelv1.ContainerSpec, img imagespec.ImageConfig) map[string]string {
	labels := map[string]string{}
	for k, v := range t.GetLabels() {
		if !strings.HasPrefix(k, "skep.") && !strings.HasPrefix(k, "containerd.io/") && containerdlabels.Validate(k, v) == nil {
			labels[k] = v
		}
	}
	stop, err := signal.ParseSignal(orDefault(t.GetStopSignal(), orDefault(img.StopSignal, "SIGTERM")))
	if err != nil { // the image's signal is invalid; the service's was checked
		stop = syscall.SIGTERM
	}
	maps.Copy(labels, c.spec.Labels())
	labels[labelSignal] = strconv.Itoa(int(stop))
	labels[labelGrace] = c.spec.StopGrace().String()
	if argv, err := arguments(img, t); err == nil {
		if program := c.initSystem(argv); program != "" {
			labels[labelInitSystem] = program
		}
	}
	return labels
}

// Start starts the container's process, at most once.
func (c *controller) Start(ctx context.Context) error {
	ctx = c.withNamespace(ctx)
	leave, err := c.locks.Lock(ctx, c.ContainerID())
	if err != nil {
		return err
	}
	defer leave()
	found, labels, err := c.load(ctx)
	if err != nil {
		return err
	}
	if labels[labelNoStart] != "" {
		if labels[labelStarted] != "" {
			return nil // it was started before; Wait returns its exit
		}
		return fmt.Errorf("start container %s: it is already shut down: %w", found.ID(), exec.ErrGone)
	}
	task, err := c.process(ctx, found, labels[labelStarted] != "")
	if err := errors.Join(err, c.unmountFiles(c.ContainerID())); err != nil || task == nil {
		return err
	}
	if err := c.checkFirstProgram(ctx, found, task); err != nil {
		return err
	}
	if err := c.startProcess(ctx, found, task); err != nil {
		return err
	}
	c.started.broadcast()
	return nil
}

// process returns the container's process, which it creates if necessary. It returns nil
// if the process was started before.
func (c *controller) process(ctx context.Context, found client.Container, started bool) (client.Task, error) {
	task, err := found.Task(ctx, nil)
	switch {
	case noTask(err) && started:
		return nil, nil // it has ended, or the host was rebooted
	case noTask(err):
		return c.newTask(ctx, found)
	case err != nil:
		return nil, c.startError(err)
	}
	status, err := c.status(ctx, task)
	if err != nil {
		return nil, c.startError(err)
	}
	if status.Status != client.Created {
		return nil, nil
	}
	return task, nil
}

// newTask creates the process without starting it.
func (c *controller) newTask(ctx context.Context, found client.Container) (client.Task, error) {
	spec, err := found.Spec(ctx)
	if err != nil {
		return nil, c.startError(err)
	}
	if err := loadProfile(ctx, spec); err != nil {
		return nil, taskstate.Reject(err)
	}
	if err := c.devices.CheckUnchanged(ctx, c.spec.Template.GetContainer().GetDevices(), spec); err != nil {
		return nil, taskstate.Reject(err)
	}
	if err := c.startGuard(ctx); err != nil { // first, because it can wait long for a lease
		return nil, err
	}
	if err := c.restoreNetwork(ctx); err != nil {
		return nil, err
	}
	if err := errors.Join(c.mountFiles(ctx, spec.Process.User), c.mountVolumes(ctx)); err != nil {
		return nil, err
	}
	if err := c.attachIdentity(ctx, spec); err != nil {
		return nil, err
	}
	if err := c.mountProc(ctx); err != nil { // last, because the other steps unmount it
		return nil, err
	}
	output, err := c.output(spec.Process.Terminal)
	if err != nil {
		return nil, c.startError(err)
	}
	task, err := c.createProcess(ctx, func() (client.Task, error) { return found.NewTask(ctx, output) })
	if err != nil {
		return nil, c.guardError(ctx, err)
	}
	return task, nil
}

// startProcess labels the container as started and then starts its process. If the agent dies
// between the two steps, the next agent finds a created process and starts it.
func (c *controller) startProcess(ctx context.Context, found client.Container, task client.Task) error {
	written, _ := writtenVolumes(c.spec)
	leave, err := c.gate.Enter(ctx, volumeKeys(written...)...)
	if err != nil {
		return err
	}
	defer leave()
	if c.spec.HasTeam() {
		if err := c.limitTeams(); err != nil {
			return errors.Join(err, c.deleteProcess(ctx, found, client.WithProcessKill)) // its shim and its secrets take memory
		}
	}
	if err := c.setGuardedProcess(ctx, found, task); err != nil {
		return err
	}
	now := time.Now().UTC().Format(time.RFC3339Nano)
	if _, err := found.SetLabels(ctx, map[string]string{labelStarted: now}); err != nil {
		return c.startError(err)
	}
	if err := task.Start(ctx); err != nil {
		return c.startError(err)
	}
	return nil
}

// startError classifies an error of a start. Of those that reject the task, only the ones of runc are not marked yet.
func (c *controller) startError(err error) error {
	if errors.Is(err, taskstate.ErrRejected) {
		return err
	}
	if !refusedByRunc(err) {
		return c.wrapError("start container "+c.ContainerID(), err)
	}
	return taskstate.Reject(runcError{err})
}

// runcError shortens an error of runc: it omits the prefixes of the layers in between.
type runcError struct{ error }

func (e runcError) Unwrap() error { return e.error }

func (e runcError) Error() string {
	text := e.error.Error()
	for _, before := range []string{"OCI runtime create failed: ", "runc create failed: ", "unable to start container process: ", "error during container init: "} {
		if _, after, ok := strings.Cut(text, before); ok && after != "" {
			text = after
		}
	}
	return text
}
