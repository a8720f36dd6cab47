// Package containerinit is the first process of the containers of services with --init.
//
// A program that contains this package is also that process: when it runs as [Path], it starts
// the container's command, forwards signals to it, removes ended processes whose parent has
// ended before them, and exits as the command does. So the runtime mounts the daemon's own
// program at Path. At [LauncherPath], the same program adds secret variables to a command, and at
// [HelperPath] it runs the command of a health check.
//
// It runs before most other packages of the program are initialized, so that a container needs
// about 2 MB of memory for it. Therefore this package imports only packages that the Go linker
// initializes early: os/signal, strings and those below them.
package containerinit

import (
	"cmp"
	"errors"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"
)

// Path is the path of the program in containers, as in Docker.
const Path = "/sbin/docker-init"

// Arguments returns the command line that runs argv below the init process.
func Arguments(argv []string) []string { return append([]string{Path, "--"}, argv...) }

func init() {
	if len(os.Args) > 2 && os.Args[0] == Path && os.Args[1] == "--" {
		os.Exit(run(os.Args[2:]))
	}
	if len(os.Args) == 1 && os.Args[0] == HelperPath {
		os.Exit(serveChecks())
	}
	if Awaits(os.Args) {
		os.Exit(awaitCommand())
	}
	if argv, env, wrapped := Unwrap(os.Args, os.Environ()); wrapped {
		os.Exit(launch(argv, env))
	}
}

// The exit codes of a shell for a command that it cannot start.
const (
	exitNotExecutable = 126
	exitNotFound      = 127
	exitSignal        = 128 // plus the number of the signal that ended the command
)

// run runs the command and returns its exit code.
func run(argv []string) int {
	runtime.GOMAXPROCS(1) // fewer threads, which count for the limit of processes
	signals := make(chan os.Signal, 64)
	signal.Notify(signals)
	pid, err := start(argv)
	if err != nil {
		_, _ = os.Stderr.WriteString("docker-init: start " + argv[0] + ": " + err.Error() + "\n")
		if errors.Is(err, syscall.ENOENT) {
			return exitNotFound
		}
		return exitNotExecutable
	}
	go forward(signals, pid)
	return wait(pid)
}

// start starts the command in a process group of its own. If the container has a terminal, it
// becomes that of the group, so that its signals reach the command only once.
func start(argv []string) (pid int, err error) {
	pid, err = search(argv, &syscall.SysProcAttr{Foreground: true})
	if errors.Is(err, syscall.ENOTTY) {
		return search(argv, &syscall.SysProcAttr{Setpgid: true})
	}
	return pid, err
}

// search starts the command from the first directory in PATH that has it.
func search(argv []string, sys *syscall.SysProcAttr) (pid int, err error) {
	attr := &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, 1, 2}, Sys: sys}
	if strings.Contains(argv[0], "/") {
		return syscall.ForkExec(argv[0], argv, attr)
	}
	found := error(syscall.ENOENT)
	for _, dir := range strings.Split(os.Getenv("PATH"), ":") {
		pid, err = syscall.ForkExec(cmp.Or(dir, ".")+"/"+argv[0], argv, attr)
		switch {
		case errors.Is(err, syscall.ENOENT), errors.Is(err, syscall.ENOTDIR):
		case errors.Is(err, syscall.EACCES):
			found = err
		default:
			return pid, err
		}
	}
	return 0, found
}

// forward sends the signals that this process receives to the command.
func forward(signals <-chan os.Signal, pid int) {
	for s := range signals {
		// The Go runtime sends itself SIGURG.
		n, ok := s.(syscall.Signal)
		if ok && n != syscall.SIGCHLD && n != syscall.SIGURG && errors.Is(syscall.Kill(pid, n), syscall.EPERM) {
			_, _ = os.Stderr.WriteString("docker-init: cannot send a signal to the command, which has changed its user: " + signalHint() + "\n")
		}
	}
}

// signalHint returns how this process gets the permission to send signals. Only root has capabilities.
func signalHint() string {
	if os.Geteuid() != 0 {
		return "run the container as root, or without --init"
	}
	return "add the capability KILL"
}

// wait waits for every child until the command has ended, and returns its exit code.
func wait(pid int) int {
	for {
		var status syscall.WaitStatus
		ended, err := syscall.Wait4(-1, &status, 0, nil)
		switch {
		case err != nil || ended != pid: // EINTR, or another process
		case status.Signaled():
			return exitSignal + int(status.Signal())
		default:
			return status.ExitStatus()
		}
	}
}
