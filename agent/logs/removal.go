package logs

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/skep-project/skep/internal/id"
)

// removalSuffix follows the id of a task in the name of an empty file in the directory of the pipes. The file asks the writer
// to remove the task's log. The daemon does not remove logs itself, because it could not exit while that hangs.
const removalSuffix = ".remove"

// maxFailedRemovals limits the marks that stay because their logs cannot be removed.
const maxFailedRemovals = 1024

// markLog asks the writer to remove the log of a task.
func markLog(runDir string, task id.ID) error {
	if err := os.MkdirAll(runDir, 0o700); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(runDir, task.String()+removalSuffix), nil, 0o600)
}

// removeMarkedLogs removes the marked logs and their marks. It calls before for each task first. The mark of a log that
// it cannot remove stays for another attempt. It returns the first error.
func removeMarkedLogs(l *lane, runDir, logDir string, before func(id.ID)) error {
	entries, err := os.ReadDir(runDir)
	first, failed := ignoreMissing(err), 0
	for _, e := range entries {
		name, isMark := strings.CutSuffix(e.Name(), removalSuffix)
		task, err := id.Parse(name)
		if !isMark || err != nil {
			continue
		}
		before(task)
		if err = l.run(func() error { return removeLog(logDir, task) }); isHang(err) {
			return err
		}
		if err != nil {
			first, failed = cmp.Or(first, err), failed+1
		}
		if err == nil || failed > maxFailedRemovals {
			first = cmp.Or(first, ignoreMissing(os.Remove(filepath.Join(runDir, e.Name()))))
		}
	}
	return first
}

// removeLog removes all files of a task's log.
func removeLog(dir string, task id.ID) error {
	files, err := os.ReadDir(dir) // filepath.Glob would hide the errors of the disk
	errs := []error{ignoreMissing(err)}
	for _, f := range files {
		if strings.Contains(f.Name(), "."+task.String()+".log") {
			errs = append(errs, ignoreMissing(os.Remove(filepath.Join(dir, f.Name()))))
		}
	}
	return errors.Join(errs...)
}

// FinishRemovals removes the logs that [Pipes.Remove] has left to the writer, for a daemon that runs no writer, as when its node
// leaves the swarm. It ignores [Fault], because only a running writer keeps that up to date.
func (p *Pipes) FinishRemovals() error {
	l := <-p.removing
	defer func() { p.removing <- l }()
	return removeMarkedLogs(l, p.cfg.RunDir, p.cfg.LogDir, func(id.ID) {})
}
