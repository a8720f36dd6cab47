package containerd

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"

	"github.com/containerd/containerd/v2/pkg/cio"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/logs"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/taskstate"
)

// output returns where the shim writes the container's output.
func (c *controller) output(terminal bool) (cio.Creator, error) {
	driver := c.spec.Template.GetLogDriver()
	switch {
	case driver.GetName() == "none" && terminal:
		return shimOutput(cio.Config{Terminal: true, Stdout: os.DevNull}), nil
	case driver.GetName() == "none":
		return cio.NullIO, nil
	case c.cfg.Output == nil:
		return c.rawLog(terminal)
	}
	journal, err := journalFields(c.spec)
	if err != nil {
		return nil, taskstate.Reject(err)
	}
	stdout, stderr, err := c.cfg.Output.Create(logs.Task{
		ID: c.spec.Task, Name: c.spec.Name(), MaxSize: driver.GetMaxSize(), MaxFiles: int(driver.GetMaxFiles()), Journal: journal,
	})
	if errors.Is(err, logs.ErrNoJournal) {
		return nil, taskstate.Reject(err)
	}
	if err != nil {
		return nil, err
	}
	if terminal {
		stderr = ""
	}
	return shimOutput(cio.Config{Terminal: terminal, Stdout: stdout, Stderr: stderr}), nil
}

// endOutput completes the log of an ended container.
func (c *controller) endOutput() {
	if c.cfg.Output != nil {
		_ = c.cfg.Output.End(c.spec.Task) // after a failure, only those who follow an empty log keep waiting
	}
}

// journalFields returns the fields with which systemd's journal stores the output of a task: those of Docker,
// and the selected labels. It returns nil if the log driver is not journald.
func journalFields(s exec.Spec) (map[string]string, error) {
	if s.Template.GetLogDriver().GetName() != "journald" {
		return nil, nil
	}
	tag, labels, err := placeholder.LogAttributes(s.Placeholders())
	if err != nil {
		return nil, err
	}
	tag = orDefault(tag, s.ServiceName)
	fields := map[string]string{}
	for name, value := range labels {
		if field := logs.JournalField(name); field != "" {
			fields[field] = value
		}
	}
	maps.Copy(fields, map[string]string{
		"CONTAINER_ID": s.Task.Short(), "CONTAINER_ID_FULL": s.Task.String(), "CONTAINER_NAME": s.Name(), "CONTAINER_TAG": tag,
		"IMAGE_NAME": s.Template.GetContainer().GetImage(), "SYSLOG_IDENTIFIER": tag,
	})
	return fields, nil
}

// rawLog returns the file "log" in the task's directory. Stdout and stderr have different names for it, because the shim
// would open one name once, close it at the end of stdout, and lose the rest of stderr.
func (c *controller) rawLog(terminal bool) (cio.Creator, error) {
	path := c.logFile(c.ContainerID())
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600) // the shim opens only an existing file
	if err != nil {
		return nil, err
	}
	output := cio.Config{Terminal: terminal, Stdout: path}
	if !terminal {
		output.Stderr = filepath.Dir(path) + "/./" + filepath.Base(path)
	}
	return shimOutput(output), f.Close()
}

// shimOutput makes the shim open files or pipes by itself.
func shimOutput(c cio.Config) cio.Creator {
	return func(string) (cio.IO, error) { return shimIO{c}, nil }
}

// shimIO is the output of a process that only the shim reads.
type shimIO struct{ config cio.Config }

func (s shimIO) Config() cio.Config { return s.config }
func (shimIO) Cancel()              {}
func (shimIO) Wait()                {}
func (shimIO) Close() error         { return nil }

// truncateLogs truncates every raw task log that exceeds the limit. The shim keeps the file open
// for appending, so the file is copied and truncated instead of renamed. Output between
// the two steps is lost.
func (r *Runtime) truncateLogs() error {
	dir := filepath.Join(r.cfg.StateDir, "tasks")
	tasks, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	var errs []error
	for _, t := range tasks {
		err := truncateLog(filepath.Join(dir, t.Name(), "log"), r.cfg.LogBytes)
		if !errors.Is(err, fs.ErrNotExist) { // the log was removed meanwhile
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// truncateLog moves the newest bytes of a log that is longer than limit to "<path>.1" and
// truncates the log.
func truncateLog(path string, limit int64) error {
	info, err := os.Stat(path)
	if err != nil || info.Size() <= limit {
		return err
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	old, err := os.OpenFile(path+".1", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer old.Close()
	if _, err := f.Seek(-limit, io.SeekEnd); err != nil {
		return err
	}
	if _, err := io.CopyN(old, f, limit); err != nil {
		return err
	}
	return f.Truncate(0)
}
