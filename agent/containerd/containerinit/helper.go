package containerinit

import (
	"bufio"
	"errors"
	"os"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"
)

// The helper stays in a container and starts the command of its health check on request. runc starts the helper once, so the
// command inherits the container's user, limits, cgroup and security profiles. The helper refuses a command that it cannot start
// as runc would. The agent then asks runc, so the errors of a start are always those of runc.
//
// The helper adopts and reaps the orphans of its commands. Otherwise process 1 of the container would get them: most programs
// leave them as zombies, and PostgreSQL takes a killed one for a crash of its own. If an orphan keeps running, the helper exits and
// leaves the orphan to process 1. So all children of a helper belong to its current command.
//
// The helper exits at SIGTERM as any program does, because some init systems wait for the end of all processes.

// HelperPath is the path of the helper in containers, and its whole command line. A health check that searches the list of
// processes must not find the helper, so the path contains no word such as "check" or "launch", and the command is in the requests.
const HelperPath = "/.skep-hc"

// OutputTimeout limits the wait for more output after a command has exited. Its children can keep the output open. It also
// limits the wait for the end of these children.
const OutputTimeout = 2 * time.Second

// HelperSettings returns the command line and the variables of a helper whose commands get the variables env.
func HelperSettings(env []string) (helperArgv, helperEnv []string) {
	return []string{HelperPath}, append(wrapVariables(env), "GOGC=10") // the garbage would otherwise grow to 4 MB
}

// A helper holds what is the same for all commands.
type helper struct {
	env   []string
	users fileVersion // of usersFile, when runc started the helper
}

// usersFile is the file from which runc takes the variable HOME.
const usersFile = "/etc/passwd"

// serveChecks answers requests until its input ends, and returns the exit code of the helper.
func serveChecks() int {
	// Otherwise each process of the container with the same user could open the helper's pipes in /proc.
	if _, _, errno := syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_SET_DUMPABLE, 0, 0); errno != 0 {
		return fail(1, "protect the helper: "+errno.Error())
	}
	const setChildSubreaper = 36 // PR_SET_CHILD_SUBREAPER
	if _, _, errno := syscall.RawSyscall(syscall.SYS_PRCTL, setChildSubreaper, 1, 0); errno != 0 {
		return fail(1, "adopt the orphans of checks: "+errno.Error())
	}
	h := helper{env: unwrapVariables(os.Environ()), users: versionOf(usersFile)}
	for input := bufio.NewReader(os.Stdin); ; {
		text, err := input.ReadString('\n')
		if err != nil {
			return 0
		}
		r, ok := parseRequest(text)
		if !ok {
			return fail(1, "this program runs health checks for Skep, and its input is not a request")
		}
		if !h.serve(r) {
			return 0
		}
	}
}

// serve runs the command of a request to its end, and reports whether the helper can take another one. The agent enforces the
// time limit.
func (h helper) serve(r Request) bool {
	pid, output, err := h.start(r)
	if err != nil {
		r.answer(Refused, err.Error())
		return true
	}
	defer output.Close()
	r.answer(Started, "")
	var exited atomic.Bool
	copied := make(chan struct{})
	go func() {
		defer close(copied)
		r.copyOutput(output, &exited)
	}()
	r.answer(Exited, strconv.Itoa(wait(pid)))
	exited.Store(true)
	deadline := time.Now().Add(OutputTimeout)
	_ = output.SetReadDeadline(deadline) // a pipe supports it
	alone := reapOrphans(deadline)
	<-copied
	if !alone && !reapOrphans(deadline) { // the output can have continued
		r.answer(Leaving, "")
		return false
	}
	r.answer(Done, "")
	return true
}

// reapOrphans reaps children until none is left or the deadline has passed. It reports whether none is left.
func reapOrphans(deadline time.Time) bool {
	for pause := time.Millisecond; ; {
		switch pid, err := syscall.Wait4(-1, nil, syscall.WNOHANG, nil); {
		case errors.Is(err, syscall.ECHILD):
			return true
		case pid > 0:
		case time.Now().After(deadline):
			return false
		default:
			time.Sleep(pause)
			pause = min(2*pause, 100*time.Millisecond)
		}
	}
}

// copyOutput answers with the beginning of the output. It reads the rest too, so that the command can continue to write.
func (r Request) copyOutput(output *os.File, exited *atomic.Bool) {
	buffer := make([]byte, 4<<10)
	for room := maxText; ; {
		n, err := output.Read(buffer)
		if kept := min(n, room); kept > 0 {
			r.answer(Output, string(buffer[:kept]))
			room -= kept
		}
		if err != nil {
			return
		}
		if exited.Load() {
			_ = output.SetReadDeadline(time.Now().Add(OutputTimeout)) // a pipe supports it
		}
	}
}

func (r Request) answer(event Event, text string) {
	_, _ = os.Stdout.WriteString(Answer{ID: r.ID, Event: event, Text: text}.line()) // without a reader, SIGPIPE ends the helper
}

// start starts the command of a request, and returns the pipe with its output. It finds the directory and the program anew each
// time, because the container can replace them.
func (h helper) start(r Request) (pid int, output *os.File, err error) {
	if versionOf(usersFile) != h.users {
		return 0, nil, errors.New(usersFile + " has changed")
	}
	env, err := withSecrets(h.env)
	if err != nil {
		return 0, nil, err
	}
	if err := os.Chdir(r.Dir); err != nil {
		return 0, nil, err
	}
	program, err := LookPath(r.Args[0], os.Getenv("PATH"), checkExecutable)
	if err != nil {
		return 0, nil, err
	}
	if wouldLoseCapabilities(program) {
		return 0, nil, errors.New(program + " has file capabilities")
	}
	return forkCommand(program, r.Args, env)
}

// forkCommand starts a program as runc does: in a new session, without input, and with the original limit of open files.
func forkCommand(program string, argv, env []string) (pid int, output *os.File, err error) {
	null, err := syscall.Open(os.DevNull, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return 0, nil, &os.PathError{Op: "open", Path: os.DevNull, Err: err}
	}
	defer syscall.Close(null) //nolint:errcheck // nothing was written
	output, writer, err := os.Pipe()
	if err != nil {
		return 0, nil, err
	}
	defer writer.Close()
	pid, err = syscall.ForkExec(program, argv, &syscall.ProcAttr{
		Env: env, Files: []uintptr{uintptr(null), writer.Fd(), writer.Fd()}, //nolint:gosec // a descriptor is not negative
		// The agent finds a command only as a child of the helper, so the command must not outlive the helper.
		Sys: &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL},
	})
	if err != nil {
		return 0, nil, errors.Join(&os.PathError{Op: "exec", Path: program, Err: err}, output.Close())
	}
	return pid, output, nil
}

// wouldLoseCapabilities reports whether a program has file capabilities that it gets only from runc. With no_new_privs, a program
// gets only those that its parent has. runc has the container's capabilities, but the helper of a user other than root has none.
func wouldLoseCapabilities(program string) bool {
	const getNoNewPrivs = 39 // PR_GET_NO_NEW_PRIVS
	if noNewPrivs, _, _ := syscall.RawSyscall6(syscall.SYS_PRCTL, getNoNewPrivs, 0, 0, 0, 0, 0); noNewPrivs == 0 || os.Geteuid() == 0 {
		return false
	}
	_, err := syscall.Getxattr(program, "security.capability", nil)
	return err == nil
}

// A fileVersion changes with the content of a file. It is zero for a missing file.
type fileVersion struct {
	inode   uint64
	size    int64
	changed syscall.Timespec
}

func versionOf(file string) fileVersion {
	var s syscall.Stat_t
	if syscall.Stat(file, &s) != nil {
		return fileVersion{}
	}
	return fileVersion{inode: s.Ino, size: s.Size, changed: s.Ctim}
}
