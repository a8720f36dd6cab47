package logs

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/id"
)

// scanInterval is how often the writer looks for new containers without a signal.
const scanInterval = 5 * time.Second

// gcPercent is the GC percentage of the writer's process. The writer creates little garbage, so a small
// heap costs hardly any time.
const gcPercent = 25

// WriterConfig configures RunWriter. Every field except JournalSocket is required.
type WriterConfig struct {
	// RunDir is the directory of the pipes, and LogDir that of the logs.
	RunDir, LogDir string
	// JournalSocket is the address of systemd's journal, for tasks with Journal.
	JournalSocket string
	Log           *slog.Logger

	quietTime, hangTime, checkInterval time.Duration // 0: the constant
}

// RunWriter writes the output of all containers to their logs until ctx ends. It looks for new
// containers at each signal from reload. It calls ready when it reads the pipes of all that it has
// found. It keeps the memory of its process small, so the process should do nothing else.
func RunWriter(ctx context.Context, cfg WriterConfig, reload <-chan os.Signal, ready func()) error {
	cfg.Log = slog.New(boundedHandler{cfg.Log.Handler(), newDisk(ownLogTime)})
	w := &writer{cfg: cfg, keeper: newKeeper(cfg, logGroup()), ended: make(chan string), tasks: map[string]context.CancelFunc{}}
	ctx, stop := context.WithCancel(ctx)
	defer w.running.Wait()
	defer stop()
	w.running.Go(func() { w.keeper.run(ctx) })
	w.scan(ctx)
	debug.SetGCPercent(gcPercent)
	debug.FreeOSMemory() // what the packages of the program needed to start
	ready()
	tick := time.NewTicker(scanInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case task := <-w.ended:
			w.tasks[task]()
			delete(w.tasks, task)
			continue
		case <-reload:
		case <-tick.C:
		}
		w.scan(ctx)
	}
}

// A writer writes the output of all containers.
type writer struct {
	cfg     WriterConfig
	keeper  *keeper
	running sync.WaitGroup
	ended   chan string
	tasks   map[string]context.CancelFunc // ends the writing, by the name of the directory
}

// scan starts to write the output of new tasks, and ends the writing for removed ones.
func (w *writer) scan(ctx context.Context) {
	dirs, err := os.ReadDir(w.cfg.RunDir)
	if err != nil {
		w.cfg.Log.ErrorContext(ctx, "looking for new containers failed, will retry", slog.Any("err", err))
		return
	}
	found := map[string]bool{}
	for _, d := range dirs {
		name := d.Name()
		if strings.HasSuffix(name, removalSuffix) {
			w.keeper.notifyRemovals()
		}
		if _, err := id.Parse(name); err != nil {
			continue
		}
		if found[name] = true; w.tasks[name] == nil {
			w.start(ctx, name)
		}
	}
	for name, stop := range w.tasks {
		if !found[name] {
			stop()
		}
	}
}

// start writes the output of a task in the background.
func (w *writer) start(ctx context.Context, name string) {
	dir := filepath.Join(w.cfg.RunDir, name)
	t, err := openTask(dir, w.keeper)
	if errors.Is(err, os.ErrNotExist) {
		return // the agent is creating or removing it
	}
	if err != nil {
		w.cfg.Log.ErrorContext(ctx, "opening the output of a container failed, will retry", slog.String("task", name), slog.Any("err", err))
		return
	}
	writing, stop := context.WithCancel(ctx)
	w.tasks[name] = stop
	w.running.Go(func() {
		complete := t.run(writing)
		if complete {
			t.handOver(w.keeper)
		}
		t.close()
		if complete {
			if err := os.RemoveAll(dir); err != nil {
				w.cfg.Log.ErrorContext(ctx, "removing the pipes of an ended container failed", slog.String("task", name), slog.Any("err", err))
			}
		}
		select {
		case w.ended <- name:
		case <-ctx.Done():
		}
	})
}
