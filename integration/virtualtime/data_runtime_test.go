package virtualtime

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/id"
)

// The containers of a dataHistory have real volumes. Each volume has one file, and the test knows data only by that file, never by the
// ids of Skep. The first line is the lineage, which the first task or a download writes. Each write adds a line.
const dataFile = "rows"

// The images of the three programs.
const (
	databaseImage = "database:1"
	saveImage     = "save:1"
	downloadImage = "download:1"
)

// rows is the content of a dataFile.
type rows string

func (r rows) lineage() string {
	first, _, _ := strings.Cut(string(r), "\n")
	return first
}

// includes reports whether r is earlier, or has come from it by writes.
func (r rows) includes(earlier rows) bool { return strings.HasPrefix(string(r), string(earlier)) }

// rowsIn returns the rows in the directory of a volume. They are empty if the file does not exist.
func rowsIn(dir *os.Root) rows {
	text, _ := dir.ReadFile(dataFile)
	return rows(text)
}

// A mounted is a container with its volumes. Like a mount, each directory follows a rename.
type mounted struct {
	host *host
	spec exec.Spec
	dirs map[string]*os.Root // by the last part of the target
}

// WithVolumes gives the containers of a dataHistory the volumes of their node.
func (r *leftoverRuntime) WithVolumes(volumes exec.Volumes) exec.Runtime {
	if d, ok := r.host.c.observer.(*dataHistory); ok {
		return &volumeRuntime{leftoverRuntime: r, history: d, volumes: volumes}
	}
	return r
}

// A volumeRuntime attaches and detaches volumes at the same moments as package containerd.
type volumeRuntime struct {
	*leftoverRuntime
	history *dataHistory
	volumes exec.Volumes
}

func (r *volumeRuntime) Task(spec exec.Spec) exec.Controller {
	return &volumeController{Controller: r.leftoverRuntime.Task(spec), runtime: r, spec: spec}
}

func (r *volumeRuntime) RemoveLeftover(ctx context.Context, l containerd.Leftover) error {
	return errors.Join(r.leftoverRuntime.RemoveLeftover(ctx, l), r.volumes.Detach(ctx, l.Task))
}

type volumeController struct {
	exec.Controller
	runtime *volumeRuntime
	spec    exec.Spec
}

func (c *volumeController) attach(ctx context.Context, mustExist bool) (paths map[string]string, err error) {
	paths = map[string]string{}
	for _, m := range c.spec.Template.GetContainer().GetMounts() {
		v, err := exec.VolumeOf(m, c.spec.Pins)
		if err != nil {
			return nil, err
		}
		v.MustExist = mustExist
		if paths[filepath.Base(m.GetTarget())], err = c.runtime.volumes.Attach(ctx, c.spec.Task, v); err != nil {
			return nil, err
		}
	}
	return paths, nil
}

func (c *volumeController) Prepare(ctx context.Context) error {
	if _, err := c.attach(ctx, false); err != nil {
		return err
	}
	return c.Controller.Prepare(ctx)
}

func (c *volumeController) Start(ctx context.Context) error {
	h := c.runtime.host
	if _, wasStarted := c.runtime.history.started.Load(c.spec.Task); wasStarted {
		return c.Controller.Start(ctx)
	}
	paths, err := c.attach(ctx, true)
	if err != nil {
		return err
	}
	m := mounted{host: h, spec: c.spec, dirs: map[string]*os.Root{}}
	for name, path := range paths {
		if m.dirs[name], err = os.OpenRoot(path); err != nil {
			return err
		}
		h.c.t.Cleanup(func() { _ = m.dirs[name].Close() })
	}
	if err := c.runtime.history.runProgram(m); err != nil {
		return err
	}
	c.runtime.history.started.Store(c.spec.Task, true)
	return c.Controller.Start(ctx)
}

func (c *volumeController) Wait(ctx context.Context) (exec.Exit, error) {
	exit, err := c.Controller.Wait(ctx)
	if err == nil || errors.Is(err, exec.ErrGone) {
		_ = c.runtime.volumes.Unmount(ctx, c.spec.Task) // Remove repeats it
	}
	return exit, err
}

func (c *volumeController) Shutdown(ctx context.Context) error {
	if err := c.Controller.Shutdown(ctx); err != nil {
		return err
	}
	return c.runtime.volumes.Unmount(ctx, c.spec.Task)
}

func (c *volumeController) Remove(ctx context.Context) error {
	if err := c.Controller.Remove(ctx); err != nil {
		return err
	}
	c.runtime.history.started.Delete(c.spec.Task)
	return c.runtime.volumes.Detach(ctx, c.spec.Task)
}

// runProgram does what the program of a container does at its start.
func (d *dataHistory) runProgram(m mounted) (err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch container := m.spec.Template.GetContainer(); filepath.Base(container.GetImage()) {
	case databaseImage:
		d.databases[m.spec.Task] = m
		for name, dir := range m.dirs {
			if len(d.databases) == 1 {
				err = errors.Join(err, dir.WriteFile(dataFile, []byte("first "+name+"\n"), 0o600))
			}
			d.checkChosen(d.swarmOf(m.host), name, rowsIn(dir), "a task starts on "+m.host.name)
		}
	case saveImage:
		d.snapshots[m.spec.ServiceName] = snapshotOf(m)
	case downloadImage:
		from := d.saved[strings.TrimPrefix(container.GetEnv()[0], "BACKUP=")]
		for name, dir := range m.dirs {
			if rowsIn(dir) == "" { // a repeated restore keeps the files
				d.downloads++
				err = errors.Join(err, dir.WriteFile(dataFile, fmt.Appendf(nil, "download %d\n%s", d.downloads, from.rows[name]), 0o600))
			}
		}
	}
	return err
}

// A savedData is what the test knows of a backup.
type savedData struct {
	rows map[string]rows
	// data and history are the ids that Skep has given the task.
	data    backupspec.Data
	history string
	isDrill bool
}

func snapshotOf(m mounted) savedData {
	s := savedData{rows: map[string]rows{}, data: backupspec.Data{}, history: m.spec.History().String()}
	for name, dir := range m.dirs {
		s.rows[name], s.data[name] = rowsIn(dir), m.spec.Pins[name].ID.String()
	}
	return s
}

// runningOn returns the databases that run on a host.
func (d *dataHistory) runningOn(h *host) (found []mounted) {
	running := h.containers.Running()
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, task := range running {
		if m, ok := d.databases[task]; ok {
			found = append(found, m)
		}
	}
	return found
}

// write lets each database add a row, also on a host that is cut off.
func (d *dataHistory) write() {
	for _, h := range d.c.hosts {
		for _, m := range d.runningOn(h) {
			for _, dir := range m.dirs {
				if err := dir.WriteFile(dataFile, fmt.Appendf(nil, "%s%d on %s\n", rowsIn(dir), d.steps, h.name), 0o600); err != nil {
					d.fail("the database on %s cannot write: %v", h.name, err)
				}
			}
		}
	}
}

// A place is a volume on the disk of a host.
type place struct {
	host *host
	name string
}

func (p place) String() string { return p.host.name + "/" + p.name }

func (p place) dir() string { return filepath.Join(p.host.disk, "state", "volumes", p.name, "_data") }

func (p place) rows() rows {
	text, _ := os.ReadFile(filepath.Join(p.dir(), dataFile))
	return rows(text)
}

// copiesOn returns the volumes with rows on the disks of hosts, in a fixed order.
func copiesOn(hosts ...*host) (found []place) {
	for _, h := range hosts {
		entries, _ := os.ReadDir(filepath.Join(h.disk, "state", "volumes"))
		for _, e := range entries {
			if p := (place{h, e.Name()}); !strings.HasPrefix(p.name, ".") && p.rows() != "" {
				found = append(found, p)
			}
		}
	}
	return found
}

func isNode(h *host, node []byte) bool { return id.ID(node) == h.id }
