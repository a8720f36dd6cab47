package tarcopy

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/idmap"
)

// A Child copies as its Tree does, but in a child process in the cgroups of a container. So the container's limits cover the memory
// and time of the copy, and the files that it writes to a tmpfs. The child is this program, and stays in the namespaces of the host.
type Child struct {
	Tree *Tree
	// Cgroups contains the directories of the cgroups.
	Cgroups []string
	// Container is a pidfd of the container's first process. The child exits when that process does, because runc
	// cannot remove the container's cgroup while the child is in it.
	Container *os.File
}

// ErrKilled means that a signal has ended a [Child], which is how the kernel enforces a limit for memory.
var ErrKilled = errors.New("the copy was killed, probably at the memory limit of the task, for which files in a tmpfs count: " +
	`"ctl service update --force SERVICE" replaces its tasks, which empties the tmpfs; then copy to a volume or raise --limit-memory`)

const (
	// childName is the first argument of the child, and requestVariable the variable with its childRequest.
	childName       = "skep-copy"
	requestVariable = "SKEP_COPY"
	// The child has these descriptors.
	childTree, childContainer = 3, 4
	// childExitTime is the time in which the child must exit after its copy has failed.
	childExitTime = 2 * time.Second
	// maxChildError limits the message of the child, in characters. The rest is cut off.
	maxChildError = 2 * unix.PathMax
	// spareThreads is how many threads the child starts before it joins the cgroups, whose limit can refuse later ones.
	spareThreads = 5
)

// The exit codes of the child keep the kind of its error. Go's runtime uses 2.
const (
	exitFailed = iota + 3
	exitNotExist
	exitBadArchive
)

// A childRequest has the arguments of [Tree.Extract] or [Tree.Archive].
type childRequest struct {
	Cgroups []string  `json:"cgroups"`
	IDs     idmap.Map `json:"ids"`
	Path    string    `json:"path"`
	Extract bool      `json:"extract"`
	Source  *Source   `json:"source"`
	Owner   bool      `json:"owner"`
	Follow  bool      `json:"follow"`
}

// Extract is [Tree.Extract]. It can read past the end of the archive.
func (c Child) Extract(ctx context.Context, from io.Reader, to string, source *Source, owner bool) error {
	return c.run(ctx, childRequest{Extract: true, Path: to, Source: source, Owner: owner}, func(in io.Writer, _ io.Reader) error {
		if _, err := io.Copy(in, from); err != nil && !errors.Is(err, syscall.EPIPE) { // the child reports why it has ended
			return &archiveError{fmt.Errorf("read the archive: %w", err)}
		}
		return nil
	})
}

// Archive is [Tree.Archive].
func (c Child) Archive(ctx context.Context, to io.Writer, name string, follow bool, begin func(Source) error) error {
	return c.run(ctx, childRequest{Path: name, Follow: follow}, func(_ io.Writer, out io.Reader) error {
		var source Source
		head := json.NewDecoder(out)
		if err := head.Decode(&source); errors.Is(err, io.EOF) { // the child reports why
			return nil
		} else if err != nil {
			return err
		}
		if err := begin(source); err != nil {
			return err
		}
		_, err := io.Copy(to, io.MultiReader(head.Buffered(), out))
		return err
	})
}

// run starts the child, calls transfer with its input and output, and waits for its end.
func (c Child) run(ctx context.Context, req childRequest, transfer func(in io.Writer, out io.Reader) error) error {
	req.Cgroups, req.IDs = c.Cgroups, c.Tree.IDs
	text, err := json.Marshal(req)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var message bytes.Buffer
	cmd := exec.CommandContext(ctx, "/proc/self/exe") // the same version, also after an upgrade has replaced the file
	cmd.Args, cmd.Env = []string{childName}, []string{requestVariable + "=" + string(text), "GOMAXPROCS=1", "GOGC=25", "GOTRACEBACK=none"}
	cmd.ExtraFiles, cmd.Stderr = []*os.File{c.Tree.dir, c.Container}, &message
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	// Without its pipes, the child removes the file that it has begun and exits. It is killed only if it hangs.
	cmd.Cancel, cmd.WaitDelay = func() error { return errors.Join(in.Close(), out.Close()) }, childExitTime
	if err = errors.Join(inErr, outErr); err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return fmt.Errorf("start the copy: %w", err)
	}
	if err := errors.Join(transfer(in, out), in.Close()); err != nil {
		stop(err)
	}
	if err := cmd.Wait(); err == nil || ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return childError(cmd.ProcessState.ExitCode(), message.String())
}

// childError restores the error of the child.
func childError(code int, message string) error {
	switch err := errors.New(message); code {
	case -1:
		return ErrKilled
	case exitNotExist:
		return notExistError{err}
	case exitBadArchive:
		return &archiveError{err}
	default:
		return err
	}
}

type notExistError struct{ error }

func (notExistError) Unwrap() error { return fs.ErrNotExist }

// init makes each program with this package the child, so also a test.
func init() {
	if len(os.Args) == 1 && os.Args[0] == childName {
		exitChild(runChild())
	}
}

func exitChild(err error) {
	code := exitFailed
	switch {
	case err == nil:
		os.Exit(0)
	case errors.As(err, new(*archiveError)):
		code = exitBadArchive
	case errors.Is(err, fs.ErrNotExist):
		code = exitNotExist
	}
	fmt.Fprintf(os.Stderr, "%.*s", maxChildError, err.Error())
	os.Exit(code)
}

// runChild is the main function of the child. Its output is the Source in JSON, then the archive.
func runChild() error {
	var req childRequest
	if err := json.Unmarshal([]byte(os.Getenv(requestVariable)), &req); err != nil {
		return fmt.Errorf("read the request for the copy: %w", err)
	}
	go exitWithContainer() // ends the process
	if err := joinCgroups(req.Cgroups); err != nil {
		return fmt.Errorf("put the copy under the limits of the task: %w", err)
	}
	t := &Tree{IDs: req.IDs, dir: os.NewFile(childTree, "/"), resolve: unix.RESOLVE_IN_ROOT}
	if req.Extract {
		return t.Extract(os.Stdin, req.Path, req.Source, req.Owner)
	}
	return t.Archive(os.Stdout, req.Path, req.Follow, func(s Source) error {
		head, err := json.Marshal(s)
		if err == nil {
			_, err = os.Stdout.Write(head)
		}
		return err
	})
}

func exitWithContainer() {
	for {
		if _, err := unix.Poll([]unix.PollFd{{Fd: childContainer, Events: unix.POLLIN}}, -1); !errors.Is(err, unix.EINTR) {
			exitChild(errors.New("the container has ended during the copy"))
		}
	}
}

// joinCgroups moves this process into cgroups, and makes it the first one that the kernel kills there. The memory of its start stays
// with the former cgroup, so a copy also fits into a small task.
func joinCgroups(dirs []string) error {
	startThreads()
	err := os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0)
	for _, dir := range dirs {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte("0"), 0))
	}
	return err
}

// startThreads leaves spareThreads idle threads to Go's runtime.
func startThreads() {
	var started, ended sync.WaitGroup
	started.Add(spareThreads)
	for range spareThreads {
		ended.Go(func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			started.Done()
			started.Wait()
		})
	}
	ended.Wait()
}
