package backuptask

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	// unlockTimeout is the time in which an interrupted restic must remove its lock. Then it is killed, within the default grace period.
	unlockTimeout = 8 * time.Second
	// memoryPerThread has room for the buffers and the compressor of one thread of restic.
	memoryPerThread = 128 << 20
)

// restic runs one command. Each costs about half a second for the derivation of the key.
func (r *run) restic(ctx context.Context, c *call, args ...string) error {
	ctx, c.abort = context.WithCancelCause(ctx)
	defer c.abort(nil)
	c.login, c.warn = r.login, r.progress.warn
	err := watch(ctx, r.storeTimeout, r.checkAnswer, func(ctx context.Context) error {
		cmd := exec.CommandContext(ctx, r.program, append([]string{"--json", "--stuck-request-timeout=1m"}, args...)...)
		cmd.Env, cmd.Stdin = r.environment(), strings.NewReader(c.input)
		cmd.Stdout, cmd.Stderr = &lineWriter{read: c.readOutput, abort: c.abort}, &lineWriter{read: c.readError, abort: c.abort}
		cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(syscall.SIGTERM) }, unlockTimeout
		err := cmd.Run()
		return cmp.Or(context.Cause(ctx), err)
	})
	r.answered = true
	if errors.Is(err, errSilent) {
		if c.lastRetry != "" {
			return c.explain(errStore, c.lastRetry)
		}
		return errUnreachable.with(fmt.Sprintf("no answer within %v", r.storeTimeout))
	}
	exit, ended := errors.AsType[*exec.ExitError](err)
	if !ended {
		return err
	}
	if c.exitCode = exit.ExitCode(); exitCodes[c.exitCode] != nil {
		return exitCodes[c.exitCode]
	}
	return c.explain(errRestic, c.errors...)
}

// locking runs a command that needs a lock. If another lock prevents that, it removes the stale ones and tries once more.
func (r *run) locking(ctx context.Context, c *call, args ...string) error {
	if err := r.restic(ctx, c, args...); !errors.Is(err, errLocked) {
		return err
	}
	if err := r.restic(ctx, &call{}, "unlock"); err != nil {
		return err
	}
	*c = call{input: c.input, onMessage: c.onMessage}
	return r.restic(ctx, c, args...)
}

var errSilent = errors.New("no answer")

// checkAnswer returns errSilent unless the store has answered. restic prints nothing during a long listing, but it creates its cache
// when it has opened the repository.
func (r *run) checkAnswer() error {
	if _, err := os.Stat(r.cacheDir()); err != nil && !r.answered {
		return errSilent
	}
	return nil
}

func (r *run) cacheDir() string { return filepath.Join(r.workDir, "cache") }

// environment has no variable of the container.
func (r *run) environment() []string {
	env := []string{
		"RESTIC_REPOSITORY=" + r.task.Repository, "RESTIC_PASSWORD_FILE=" + r.passwordFile, "RESTIC_CACHE_DIR=" + r.cacheDir(),
		"RESTIC_PROGRESS_FPS=1", "TMPDIR=" + r.workDir, "TZ=UTC", "GODEBUG=fips140=off",
	}
	for name := range r.login {
		env = append(env, name+"="+r.login.value(name))
	}
	return slices.Concat(env, memorySettings(r.cgroupDir, runtime.GOMAXPROCS(0)))
}

// memorySettings returns the variables that fit restic into the memory limit of the container. A third remains for ctl and files.
func memorySettings(cgroupDir string, threads int) []string {
	for _, name := range []string{"memory.max", "memory/memory.limit_in_bytes"} {
		text, _ := os.ReadFile(filepath.Join(cgroupDir, name)) // each version of cgroups has one of them
		if limit, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil {
			return []string{fmt.Sprint("GOMEMLIMIT=", limit/3*2), fmt.Sprint("GOMAXPROCS=", max(1, min(int64(threads), limit/memoryPerThread)))}
		}
	}
	return nil
}
