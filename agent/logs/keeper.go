package logs

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
)

const (
	// checkInterval is how often the keeper decides whether the disk has a fault.
	checkInterval = 5 * time.Second
	// checksPerProbe is the number of checks after which the keeper writes a file to a disk without a fault. A failed write
	// counts as a fault for as long, so that an almost full disk does not change the state of its node with each line.
	checksPerProbe = 3
	// probeFile is the name of that file, and probeSize its size.
	probeFile, probeSize = ".probe", 4 << 10
	// maxUnfinished limits the logs of ended containers that wait for the disk. Of further ones, only the writer's own log has
	// the number of missing lines.
	maxUnfinished = 256
)

// A keeper does the work on the disk of the logs that belongs to no running container. It removes logs, finishes those
// whose containers have ended during a fault, and reports faults to the daemon.
type keeper struct {
	cfg      WriterConfig
	group    int // of the logs; -1 for the writer's
	disk     *disk
	failures failures
	// removals has capacity 1. It gets a value when the daemon may have requested a removal.
	removals chan struct{}

	lane lane // only run uses it
	// prepared is true when a probe has given the directory of the logs its group.
	prepared bool
	// removalFails is true if the last attempt to remove logs has failed.
	removalFails bool

	mu         sync.Mutex // guards unfinished
	unfinished map[id.ID]*unfinishedLog
}

// An unfinishedLog is the log of an ended container that lacks the number of its missing lines, or whose file is still open.
type unfinishedLog struct {
	log     *taskLog
	dropped int64
	last    int64 // time of the last line
	// finished is set by the operation that has closed the file.
	finished bool
}

func newKeeper(cfg WriterConfig, group int) *keeper {
	d := newDisk(cmp.Or(cfg.hangTime, hangTime))
	return &keeper{cfg: cfg, group: group, disk: d, lane: lane{disk: d}, removals: make(chan struct{}, 1), unfinished: map[id.ID]*unfinishedLog{}}
}

// run works until ctx ends.
func (k *keeper) run(ctx context.Context) {
	tick := time.NewTicker(cmp.Or(k.cfg.checkInterval, checkInterval))
	defer tick.Stop()
	for checks := 0; ; checks++ {
		k.check(ctx, checks%checksPerProbe == 0)
		for waiting := true; waiting; {
			select {
			case <-ctx.Done():
				return
			case <-k.removals:
				k.removeLogs(ctx)
			case <-tick.C:
				waiting = false
			}
		}
	}
}

// check updates the file of the fault. It first probes the disk if that is due, or if the disk has a fault that must end by itself.
func (k *keeper) check(ctx context.Context, probeIsDue bool) {
	stored := Fault(k.cfg.RunDir)
	if probeIsDue || stored != noFault {
		k.failures.record(k.lane.run(k.probe))
	}
	cause := k.failures.within(checksPerProbe * cmp.Or(k.cfg.checkInterval, checkInterval))
	if k.disk.lateOperations() > 0 {
		cause = hungDisk
	}
	if cause != stored {
		if err := storeFault(k.cfg.RunDir, cause); err != nil {
			k.cfg.Log.ErrorContext(ctx, "reporting the state of the disk of the logs failed, will retry", slog.Any("err", err))
		}
	}
	k.finishLogs()
}

// probe writes a file as for a log. It does not sync the file, because the writer does not sync logs either.
func (k *keeper) probe() error {
	if _, err := os.Stat(k.cfg.LogDir); err != nil || !k.prepared {
		if err := createDir(k.cfg.LogDir, k.group); err != nil {
			return err
		}
		k.prepared = true
	}
	path := filepath.Join(k.cfg.LogDir, probeFile)
	return errors.Join(os.WriteFile(path, make([]byte, probeSize), 0o600), ignoreMissing(os.Remove(path)))
}

// removeLogs removes the logs that the daemon has marked. The marks stay while the disk hangs or fails.
func (k *keeper) removeLogs(ctx context.Context) {
	forget := func(task id.ID) {
		k.mu.Lock()
		defer k.mu.Unlock()
		delete(k.unfinished, task) // the garbage collector closes its file
	}
	err := removeMarkedLogs(&k.lane, k.cfg.RunDir, k.cfg.LogDir, forget)
	fails := err != nil && !isHang(err)
	if fails && !k.removalFails { // once, because each scan tries it
		k.cfg.Log.ErrorContext(ctx, "removing a log failed, will retry", slog.Any("err", err))
	}
	k.removalFails = fails
}

// notifyRemovals makes the keeper look for marks.
func (k *keeper) notifyRemovals() { wait.Notify(k.removals) }

// adopt takes over the log of an ended container, unless the daemon has removed the directory dir with its pipes.
func (k *keeper) adopt(task id.ID, dir string, u *unfinishedLog) {
	k.mu.Lock()
	defer k.mu.Unlock()
	// The daemon marks a log after it has removed the directory, so removeLogs will see this entry.
	if _, err := os.Stat(dir); err == nil && len(k.unfinished) < maxUnfinished {
		k.unfinished[task] = u
	}
}

// finishLogs appends the number of missing lines to the logs of ended containers.
func (k *keeper) finishLogs() {
	k.mu.Lock()
	all := maps.Clone(k.unfinished)
	k.mu.Unlock()
	for task, u := range all {
		if k.lane.isBusy() || u.log.lane.isBusy() {
			continue
		}
		u.dropped -= u.log.writtenLate()
		if err := k.lane.run(u.finish); err == nil {
			k.mu.Lock()
			delete(k.unfinished, task)
			k.mu.Unlock()
		}
	}
}

// finish writes the number of missing lines and closes the file. It can be repeated.
func (u *unfinishedLog) finish() error {
	f := &u.log.file
	defer f.close()
	if u.finished || u.dropped == 0 {
		return nil
	}
	f.owner = "" // the pipes are gone, but the task is not
	size, err := f.open()
	if err != nil {
		return err
	}
	line := missingLines(u.dropped)
	line.Time = max(time.Now().UnixNano(), u.last+1)
	err = f.append(new(stamper).appendLine(nil, line), size)
	u.finished = err == nil
	return err
}
