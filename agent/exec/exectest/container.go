package exectest

import (
	"context"
	"errors"
	"strings"
	"syscall"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
)

// container is one container of a host. The host's mutex guards it.
type container struct {
	spec    exec.Spec
	network *Network
	started bool
	running bool
	created time.Time
	since   time.Time        // the time of the start
	health  exec.HealthState // as SaveHealth stored it
	lost    bool             // it ran, and its exit is unknown
	exit    *exec.Exit
	files   map[string]string // the secrets and configs with which it was started, by target
	signals []syscall.Signal
	update  chan struct{} // closed and replaced when a field above changes

	processes map[string]*process // the last additional process of each id
}

// changed wakes every goroutine that waits for the container.
func (c *container) changed() {
	close(c.update)
	c.update = make(chan struct{})
}

// end ends the container and disconnects it. It reports whether it was running.
func (c *container) end(exit exec.Exit) bool {
	if !c.running {
		return false
	}
	if exit.At.IsZero() {
		exit.At = time.Now()
	}
	exit.Unhealthy = c.health.Unhealthy
	c.running, c.exit = false, &exit
	_ = c.network.Detach(context.Background(), c.spec.Task) // Remove retries it
	c.changed()
	return true
}

func (c *container) listed() exec.Container {
	l := exec.Container{
		Task: c.spec.Task, Service: c.spec.Service, ID: containerID(c.spec),
		CreatedIndex: c.spec.CreatedIndex, CreatedAt: c.created, Started: c.started, Running: c.running,
		AwaitsHealth: c.check() != nil && !c.health.Healthy,
	}
	if c.exit != nil {
		exit := *c.exit
		l.Exit = &exit
	}
	return l
}

func containerID(s exec.Spec) string { return "fake-" + s.Task.String() }

// controller controls one task's container on a host.
type controller struct {
	host *Host
	spec exec.Spec
}

func (c *controller) ContainerID() string { return containerID(c.spec) }

// find returns the container, which may be nil, with its news channel and script.
func (c *controller) find() (found *container, news <-chan struct{}, script Script, err error) {
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	if c.host.down {
		return nil, nil, Script{}, exec.ErrUnavailable
	}
	if found = c.host.containers[c.spec.Task]; found != nil {
		news = found.update
	}
	return found, news, c.host.script(c.spec), nil
}

func (c *controller) PrepareHeld(ctx context.Context) error {
	if !volumespec.HasNamedVolumes(c.spec.Template) {
		return c.Prepare(ctx)
	}
	found, _, script, err := c.find()
	if err != nil || found != nil {
		return err
	}
	if err := c.fetch(ctx, script); err != nil {
		return err
	}
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	c.host.remnants[c.spec.Task], c.host.fetched[c.spec.Task] = c.spec, true
	return nil
}

// fetch checks the template and fetches the image, unless PrepareHeld has done that.
func (c *controller) fetch(ctx context.Context, script Script) error {
	c.host.mu.Lock()
	fetched := c.host.fetched[c.spec.Task]
	c.host.mu.Unlock()
	if fetched {
		return ctx.Err()
	}
	if c.spec.Template.GetContainer() == nil {
		return taskstate.Reject(errors.New("the task has no container template"))
	}
	if _, err := placeholder.Expand(c.spec.Placeholders()); err != nil {
		return err
	}
	if err := pause(ctx, script.PrepareDelay); err != nil {
		c.recordRemains()
		return err
	}
	return script.PrepareErr
}

func (c *controller) Prepare(ctx context.Context) error {
	found, _, script, err := c.find()
	if err != nil || found != nil {
		return err
	}
	if err := c.fetch(ctx, script); err != nil {
		return err
	}
	if script.VolumeErr != nil && volumespec.HasNamedVolumes(c.spec.Template) {
		return script.VolumeErr
	}
	if err := c.attach(ctx); err != nil {
		return err
	}
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	if c.host.down {
		return exec.ErrUnavailable
	}
	delete(c.host.remnants, c.spec.Task)
	if c.host.containers[c.spec.Task] == nil {
		c.host.containers[c.spec.Task] = &container{
			spec: c.spec, network: c.host.network, created: time.Now(), update: make(chan struct{}), processes: make(map[string]*process),
		}
	}
	return nil
}

// attach connects a task with networks. Its namespace counts as remains until the container
// exists.
func (c *controller) attach(ctx context.Context) error {
	if len(c.spec.Template.GetNetworks()) == 0 {
		return nil
	}
	c.recordRemains()
	_, err := c.host.network.Attach(ctx, c.spec.Task, c.spec.CreatedIndex, nil)
	if errors.Is(err, taskstate.ErrRejected) {
		c.host.mu.Lock()
		defer c.host.mu.Unlock()
		delete(c.host.remnants, c.spec.Task)
	}
	return err
}

// recordRemains records the remains of an interrupted Prepare.
func (c *controller) recordRemains() {
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	if c.host.containers[c.spec.Task] == nil {
		c.host.remnants[c.spec.Task] = c.spec
	}
}

func (c *controller) Start(ctx context.Context) error {
	found, _, script, err := c.find()
	switch {
	case err != nil:
		return err
	case found == nil:
		return exec.ErrGone
	}
	if c.wasStarted(found) {
		return nil
	}
	if err := pause(ctx, script.StartDelay); err != nil {
		return err
	}
	if script.StartErr != nil {
		return script.StartErr
	}
	if len(found.spec.Template.GetNetworks()) > 0 { // the host may have been rebooted
		if _, err := c.host.network.Attach(ctx, c.spec.Task, found.spec.CreatedIndex, nil); err != nil {
			return err
		}
	}
	files, err := c.readFiles(ctx)
	if err != nil {
		return err
	}
	if err := c.attachIdentity(ctx); err != nil {
		return err
	}
	return c.launch(script, files)
}

// readFiles returns the data of the task's secrets and configs by target, and its secret variables as "$NAME".
func (c *controller) readFiles(ctx context.Context) (map[string]string, error) {
	contents, _, err := exec.ReadFiles(ctx, c.spec)
	if err != nil {
		return nil, err
	}
	files := make(map[string]string)
	for i, r := range filespec.References(c.spec.Template) {
		files[r.GetTarget()] = string(contents[i].Reveal())
	}
	variables, err := exec.SecretVariables(c.spec, contents)
	for variable := range strings.SplitSeq(string(variables.Reveal()), "\x00") {
		if name, value, found := strings.Cut(variable, "="); found {
			files["$"+name] = value
		}
	}
	return files, err
}

// wasStarted reports whether the container was ever started.
func (c *controller) wasStarted(found *container) bool {
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	return found.started
}

// launch starts the process, at most once, and schedules its end if the script has one.
func (c *controller) launch(script Script, files map[string]string) error {
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	found := c.host.containers[c.spec.Task]
	switch {
	case c.host.down:
		return exec.ErrUnavailable
	case found == nil:
		return exec.ErrGone
	case found.started:
		return nil
	}
	found.started, found.running, found.files, found.since = true, true, files, time.Now()
	c.host.starts[c.spec.Task]++
	found.changed()
	switch {
	case script.Ends && script.RunFor == 0:
		found.end(script.Exit)
	case script.Ends:
		time.AfterFunc(script.RunFor, func() {
			c.host.mu.Lock()
			defer c.host.mu.Unlock()
			found.end(script.Exit)
		})
	}
	return nil
}

func (c *controller) Wait(ctx context.Context) (exec.Exit, error) {
	for {
		exit, news, err := c.ended()
		if exit != nil {
			_ = c.detachIdentity() // Remove repeats it
		}
		if err != nil || exit != nil {
			return orZero(exit), err
		}
		select {
		case <-ctx.Done():
			return exec.Exit{}, ctx.Err()
		case <-news:
		}
	}
}

// ended returns the container's exit, or a channel to wait for it.
func (c *controller) ended() (*exec.Exit, <-chan struct{}, error) {
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	found := c.host.containers[c.spec.Task]
	switch {
	case c.host.down:
		return nil, nil, exec.ErrUnavailable
	case found == nil || found.lost:
		return nil, nil, exec.ErrGone
	}
	return found.exit, found.update, nil
}

func orZero(e *exec.Exit) exec.Exit {
	if e == nil {
		return exec.Exit{}
	}
	return *e
}

func (c *controller) Shutdown(ctx context.Context) error {
	found, _, script, err := c.find()
	if err != nil || found == nil {
		return err
	}
	defer func() {
		if !c.alive(found) {
			_ = c.detachIdentity() // Remove repeats it
		}
	}()
	grace := c.spec.StopGrace()
	delay, code := script.StopDelay, script.StopCode
	if delay > grace {
		delay, code = grace, 137
	}
	if c.alive(found) {
		if err := c.host.network.Drain(ctx, c.spec.Task); err != nil && ctx.Err() != nil {
			return err
		}
		if err := c.waitForStop(ctx, delay); err != nil {
			return err
		}
	}
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	if c.host.down {
		return exec.ErrUnavailable
	}
	found.end(exec.Exit{Code: code})
	return nil
}

func (c *controller) alive(found *container) bool {
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	return found.running
}

// waitForStop waits for delay, the time that the container takes to stop, or until the
// container ends.
func (c *controller) waitForStop(ctx context.Context, delay time.Duration) error {
	if delay == 0 {
		return ctx.Err()
	}
	ctx, stop := context.WithTimeout(ctx, delay)
	defer stop()
	_, err := c.Wait(ctx)
	switch {
	case err == nil, errors.Is(err, exec.ErrGone), errors.Is(err, context.DeadlineExceeded):
		return nil
	default:
		return err
	}
}

func (c *controller) Remove(ctx context.Context) error {
	if err := c.detachIdentity(); err != nil {
		return err
	}
	c.host.mu.Lock()
	defer c.host.mu.Unlock()
	if c.host.down {
		return exec.ErrUnavailable
	}
	if found := c.host.containers[c.spec.Task]; found != nil {
		c.host.drop(c.spec.Task)
		c.host.remnants[c.spec.Task] = found.spec
	}
	if err := c.host.network.Detach(ctx, c.spec.Task); err != nil {
		return err
	}
	delete(c.host.remnants, c.spec.Task)
	delete(c.host.fetched, c.spec.Task)
	return nil
}

// pause waits for d, or until ctx ends.
func pause(ctx context.Context, d time.Duration) error {
	if d == 0 {
		return ctx.Err()
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-t.C:
		return nil
	}
}
