package logs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/id"
)

// pipeSize is the size of a container's pipe. The kernel allows 1 MiB by default.
const pipeSize = 1 << 20

// closeInterval is how often Pipes looks for ended containers.
const closeInterval = 10 * time.Second

// streams are the names of a container's pipes, and of its streams in the log.
var streams = [2]string{"stdout", "stderr"}

// Pipes creates the pipes for the output of containers. It keeps them open, because the kernel
// would drop their content if a container ended while no writer runs.
type Pipes struct {
	cfg PipesConfig
	// removing has the lane of FinishRemovals while no call uses it.
	removing chan *lane

	mu   sync.Mutex // guards open
	open map[id.ID][]int
}

// PipesConfig configures Pipes. Every field except JournalSocket is required.
type PipesConfig struct {
	// RunDir is the directory of the pipes, and LogDir that of the logs.
	RunDir, LogDir string
	// JournalSocket is the address of systemd's journal, for tasks with Journal.
	JournalSocket string
	// Reload makes the writer read RunDir again.
	Reload func() error
	Log    *slog.Logger
}

// NewPipes returns Pipes. Run keeps them open.
func NewPipes(cfg PipesConfig) *Pipes {
	p := &Pipes{cfg: cfg, removing: make(chan *lane, 1), open: make(map[id.ID][]int)}
	p.removing <- &lane{disk: newDisk(hangTime)}
	return p
}

// Create creates the pipes of a task's container and returns their paths. It can be repeated.
func (p *Pipes) Create(t Task) (stdout, stderr string, err error) {
	if err := checkJournal(t, p.cfg.JournalSocket); err != nil {
		return "", "", err
	}
	dir := p.dir(t.ID)
	t.Format = taskFormat
	text, err := json.Marshal(t)
	if err != nil {
		return "", "", err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", "", err
	}
	for _, name := range streams {
		if err := unix.Mkfifo(filepath.Join(dir, name), 0o600); err != nil && !errors.Is(err, unix.EEXIST) {
			return "", "", fmt.Errorf("create pipe: %w", err)
		}
	}
	// The file comes last: the writer ignores a directory without it.
	if err := writeFile(dir, taskFile, text); err != nil {
		return "", "", err
	}
	if err := p.hold(t.ID); err != nil {
		return "", "", err
	}
	return filepath.Join(dir, streams[0]), filepath.Join(dir, streams[1]), p.cfg.Reload()
}

func writeFile(dir, name string, text []byte) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // the file is closed and synced
	return durable.WriteFile(root, name, text)
}

// endedMode is the mode of a pipe whose container has ended. A further file could keep the writer from removing the directory.
const endedMode = 0o400

// End marks the pipes of an ended container, so that the writer also completes an empty log. It is idempotent.
func (p *Pipes) End(task id.ID) (err error) {
	for _, name := range streams {
		pipe, failed := os.OpenFile(filepath.Join(p.dir(task), name), os.O_RDWR|unix.O_NOFOLLOW, 0)
		if failed == nil {
			failed = errors.Join(pipe.Chmod(endedMode), pipe.Close()) // closing wakes the writer
		}
		err = errors.Join(err, ignoreMissing(failed))
	}
	return err
}

// hasEnded reports whether [Pipes.End] was called for a pipe.
func hasEnded(pipe int) bool {
	var info unix.Stat_t
	return unix.Fstat(pipe, &info) == nil && info.Mode&0o777 == endedMode
}

// Remove removes the pipes of a task, and asks the writer to remove the log. The task's container must have ended.
func (p *Pipes) Remove(task id.ID) error {
	p.release(task)
	return errors.Join(os.RemoveAll(p.dir(task)), markLog(p.cfg.RunDir, task), p.cfg.Reload())
}

// Run keeps the pipes of all containers open until ctx ends, also those that an earlier agent has
// created. It closes the pipes of ended containers.
func (p *Pipes) Run(ctx context.Context) {
	defer p.close()
	p.openExisting(ctx)
	tick := time.NewTicker(closeInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			p.closeEnded()
		}
	}
}

// openExisting opens the pipes of the containers that run.
func (p *Pipes) openExisting(ctx context.Context) {
	dirs, err := os.ReadDir(p.cfg.RunDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		p.cfg.Log.WarnContext(ctx, "looking for the output of containers failed", slog.Any("err", err))
	}
	for _, d := range dirs {
		if !d.IsDir() { // see faultFile and removalSuffix
			continue
		}
		task, err := id.Parse(d.Name())
		if err == nil {
			err = p.hold(task)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // the container may have ended
			p.cfg.Log.WarnContext(ctx, "opening the pipes of a container failed", slog.String("task", d.Name()), slog.Any("err", err))
		}
	}
}

// close closes all pipes. Their content stays while a writer or a container has them open.
func (p *Pipes) close() {
	for _, task := range p.held() {
		p.release(task)
	}
}

// closeEnded closes the pipes whose directory the writer has removed.
func (p *Pipes) closeEnded() {
	for _, task := range p.held() {
		if _, err := os.Stat(p.dir(task)); errors.Is(err, fs.ErrNotExist) {
			p.release(task)
		}
	}
}

func (p *Pipes) held() (tasks []id.ID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for task := range p.open {
		tasks = append(tasks, task)
	}
	return tasks
}

func (p *Pipes) dir(task id.ID) string { return filepath.Join(p.cfg.RunDir, task.String()) }

// hold opens the pipes of a task, in place of those that are open.
func (p *Pipes) hold(task id.ID) error {
	var pipes []int
	for _, name := range streams {
		fd, err := openPipe(filepath.Join(p.dir(task), name))
		if err != nil {
			closeAll(pipes)
			return err
		}
		pipes = append(pipes, fd)
	}
	p.mu.Lock()
	old := p.open[task]
	p.open[task] = pipes
	p.mu.Unlock()
	closeAll(old)
	return nil
}

func (p *Pipes) release(task id.ID) {
	p.mu.Lock()
	pipes := p.open[task]
	delete(p.open, task)
	p.mu.Unlock()
	closeAll(pipes)
}

func closeAll(pipes []int) {
	for _, fd := range pipes {
		_ = unix.Close(fd) // nothing was written
	}
}

// openPipe opens a named pipe for reading, without waiting for a writer.
func openPipe(path string) (fd int, err error) {
	fd, err = unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return 0, fmt.Errorf("open %s: %w", path, err)
	}
	_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETPIPE_SZ, pipeSize) // a smaller pipe works too
	return fd, nil
}
