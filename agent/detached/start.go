package detached

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/skep-project/skep/internal/durable"
)

// A Command is a program that Start starts.
type Command struct {
	// Path is the program, Args are its arguments, Dir is its working directory.
	Path string
	Args []string
	Dir  string
	// SearchPath replaces the daemon's PATH if it is not empty.
	SearchPath string
	// OutputFile receives the output. Start renames a file of more than 8 MiB, and keeps
	// only one such file.
	OutputFile string
	// CgroupPath is the cgroup of the process. Empty means the daemon's. With cgroup v1 the
	// program has to create its cgroup and to move itself.
	CgroupPath string
	// Env is the environment in addition to the daemon's.
	Env []string
	// Files are the files that the program inherits, from descriptor 3 on.
	Files []*os.File
	// Namespaces are the flags of clone(2) for the new namespaces of the program.
	Namespaces uintptr
}

// Start starts the program in its own session, with its output in a file, so that it does
// not depend on this process.
func (c Command) Start() (*Process, error) {
	group, err := makeCgroup(cgroupRoot, c.CgroupPath)
	if err != nil {
		return nil, err
	}
	output, err := openOutput(c.OutputFile)
	if err != nil {
		return nil, err
	}
	defer output.Close()
	cmd := exec.Command(c.Path, c.Args...)
	cmd.Dir = c.Dir
	cmd.Env = append(environment(os.Environ(), c.SearchPath), c.Env...)
	cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = output, output, c.Files
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Cloneflags: c.Namespaces}
	catchIgnoredHangup()
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", c.Path, err)
	}
	p, err := open(cmd.Process.Pid, cmd)
	if err != nil {
		return nil, errors.Join(err, cmd.Process.Kill(), cmd.Wait())
	}
	if err := joinCgroup(group, p.PID); err != nil {
		return nil, errors.Join(err, p.Kill())
	}
	return p, nil
}

// catchIgnoredHangup discards SIGHUP by a handler if this process ignores it, as under nohup. Children inherit an ignored signal,
// but no handler. From containerd it would reach some of the containers, where a shell cannot trap it.
var catchIgnoredHangup = sync.OnceFunc(func() {
	if signal.Ignored(syscall.SIGHUP) {
		signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	}
})

// environment returns env for a detached process, with another search path if path is not
// empty. It omits systemd's variables for this process, and those of this program, which
// can contain secrets.
func environment(env []string, path string) []string {
	var out []string
	if path != "" {
		out = append(out, "PATH="+path)
	}
	for _, kv := range env {
		name, _, _ := strings.Cut(kv, "=")
		switch {
		case name == "PATH" && path != "", name == "NOTIFY_SOCKET", name == "WATCHDOG_PID", name == "WATCHDOG_USEC",
			strings.HasPrefix(name, "LISTEN_"), strings.HasPrefix(name, "SKEP_"):
		default:
			out = append(out, kv)
		}
	}
	return out
}

// maxOutput is the size above which an output file is replaced.
const maxOutput = 8 << 20

// openOutput opens the file for the output of a process. It first renames a file of more
// than maxOutput, and keeps only one such file.
func openOutput(name string) (*os.File, error) {
	if info, err := os.Stat(name); err == nil && info.Size() > maxOutput {
		if err := os.Rename(name, name+".1"); err != nil {
			return nil, err
		}
	}
	return os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
}

// trimOutput moves the end of an output file of more than maxOutput to another file, and
// empties it, while a process writes to it. What the process writes at this moment can be
// lost.
func trimOutput(name string) error {
	info, err := os.Stat(name)
	if err != nil || info.Size() <= maxOutput {
		return err
	}
	return errors.Join(copyEnd(name+".1", name), os.Truncate(name, 0))
}

// copyEnd replaces the file to by the last maxOutput bytes of a file that is longer.
func copyEnd(to, from string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	if _, err := in.Seek(-maxOutput, io.SeekEnd); err != nil {
		return err
	}
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = io.CopyN(out, in, maxOutput)
	return errors.Join(err, out.Close())
}

// WritePIDFile atomically writes a pid file.
func WritePIDFile(path string, pid int) error {
	dir, err := os.OpenRoot(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer dir.Close() //nolint:errcheck // the file is closed and synced
	return durable.WriteFile(dir, filepath.Base(path), []byte(strconv.Itoa(pid)+"\n"))
}

// ReadPIDFile returns the process in a pid file if argument is in its command line, else 0.
// Without the check it could return another process that has the pid now.
func ReadPIDFile(path, argument string) int {
	data, err := os.ReadFile(path)
	if err != nil {
		return 0
	}
	pid, err := strconv.Atoi(string(bytes.TrimSpace(data)))
	if err != nil || pid <= 1 || !slices.Contains(commandLine(pid), argument) {
		return 0
	}
	return pid
}

// commandLine returns the arguments of a process, the first is its program. It returns nil
// if the process has ended.
func commandLine(pid int) []string {
	data, err := os.ReadFile(procFile(pid, "cmdline"))
	if err != nil || len(data) == 0 {
		return nil
	}
	return strings.Split(strings.TrimSuffix(string(data), "\x00"), "\x00")
}

// procFile returns the path of a file of the kernel about a process.
func procFile(pid int, name string) string { return fmt.Sprintf("/proc/%d/%s", pid, name) }

// Lock locks the file name in the directory dir, so that only one daemon supervises a
// process.
func Lock(dir, name string) (unlock func(), err error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	lock, err := durable.Lock(root, name)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("another daemon supervises it: %w", err), root.Close())
	}
	return func() { _ = errors.Join(lock.Close(), root.Close()) }, nil
}
