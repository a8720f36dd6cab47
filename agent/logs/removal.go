package logs

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/skep-project/skep/internal/id"
)

// removalSuffix follows the id of a task in the name of an empty file in the directory of the pipes. The file asks the writer
// to remove the task's log. The daemon does not remove logs itself, because it could not exit while that hangs.
const removalSuffix = ".remove"

// markLog asks the writer to remove the log of a task.
func markLog(runDir string, task id.ID) error {
	if err := os.MkdirAll(runDir, 0o700); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(runDir, task.String()+removalSuffix), nil, 0o600)
}

// removeMarkedLogs removes the marked logs and their marks. It calls before for each task first. Only a hang keeps a mark for
// another attempt.
func removeMarkedLogs(l *lane, runDir, logDir string, before func(id.ID)) error {
	entries, err := os.ReadDir(runDir)
	errs := []error{ignoreMissing(err)}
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
		errs = append(errs, err, ignoreMissing(os.Remove(filepath.Join(runDir, e.Name()))))
	}
	return errors.Join(errs...)
}

// removeLog removes all files of a task's log.
func removeLog(dir string, task id.ID) error {
	files, err := filepath.Glob(filepath.Join(dir, "*."+task.String()+".log*"))
	errs := []error{err}
	for _, f := range files {
		errs = append(errs, ignoreMissing(os.Remove(f)))
	}
	return errors.Join(errs...)
}

// FinishRemovals removes the logs that [Pipes.Remove] has left to the writer, for a daemon that runs no writer, as when its node
// leaves the swarm. It returns an error if the disk hangs.
func (p *Pipes) FinishRemovals() error {
	if Fault(p.cfg.RunDir) == hungDisk {
		return errHung
	}
	l := <-p.removing
	defer func() { p.removing <- l }()
	return removeMarkedLogs(l, p.cfg.RunDir, p.cfg.LogDir, func(id.ID) {})
}
