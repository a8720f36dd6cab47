package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/logs"
	"github.com/skep-project/skep/internal/id"
)

// The programs that store the output of containers. The second one writes as Docker's json-file does, see
// writeJSON.
const (
	logWriter = "log writer"
	jsonFile  = "imitated json-file"
)

const (
	// outputRate is the output of all containers in bytes a second.
	outputRate = 100_000_000
	// outputCPU is the suffix of the figures for the CPU time at this rate.
	outputCPU = ": core at 100 MB/s"
)

// outputChunk is what the containers print at once, as a shim copies it.
var outputChunk = bytes.Repeat([]byte("GET /index.html 200 1234 bytes, Mozilla/5.0 (X11; Linux x86_64), from 192.0.2.17 in 3 ms\n"), 360)

// containerLogs measures the log writer. For comparison, it measures a program that writes as Docker's
// json-file does, and a program that writes the same text to a file without a pipe.
func containerLogs(ctx context.Context, env *environment) error {
	ours, err := measureOutput(ctx, env, logWriter, 1)
	if err != nil {
		return err
	}
	theirs, err := measureOutput(ctx, env, jsonFile, 1)
	if err != nil {
		return err
	}
	many, err := measureOutput(ctx, env, logWriter, env.replicas)
	if err != nil {
		return err
	}
	direct, err := writeDirectly(filepath.Join(env.dir, "file"), ours.written)
	if err != nil {
		return err
	}
	env.record("written", "MB/s", plain, float64(ours.written)/1e6/env.pace.ask.Seconds())
	env.record(logWriter+outputCPU, "%", plain, 100*ours.core())
	env.record(jsonFile+outputCPU, "%", plain, 100*theirs.core())
	env.record("a file"+outputCPU, "%", plain, 100*direct.core())
	env.record(logWriter+" against "+jsonFile, "×", plain, ours.core()/theirs.core())
	env.record(logWriter+" against a file", "×", plain, ours.core()/direct.core())
	env.record("memory of the log writer", "MB", plain, float64(many.memory)/1e6)
	env.record("memory of the log writer, quiet containers", "MB", plain, float64(many.quiet)/1e6)
	return nil
}

// An outputCost is what a program needs to store the output of containers.
type outputCost struct {
	written int // bytes that the containers have printed
	cpu     time.Duration
	memory  uint64 // highest private memory in bytes
	quiet   uint64 // private memory in bytes before the containers print
}

// core returns the share of a CPU core that the program needs at outputRate.
func (c outputCost) core() float64 { return c.cpu.Seconds() * outputRate / float64(c.written) }

// measureOutput runs a program that stores the output of n containers.
func measureOutput(ctx context.Context, env *environment, program string, n int) (cost outputCost, err error) {
	// The pipes are in memory, as on a node.
	run, err := os.MkdirTemp("/dev/shm", "bench")
	if err != nil {
		return cost, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(run), os.RemoveAll(filepath.Join(env.dir, "logs"))) }()
	if err := errors.Join(os.Symlink(env.dir, filepath.Join(run, "disk")), os.Mkdir(filepath.Join(env.dir, "logs"), 0o755)); err != nil {
		return cost, err
	}
	ends, err := openOutputs(run, n)
	defer func() { _ = closeFiles(ends) }() // only after an error
	if err != nil {
		return cost, err
	}
	p, err := startOutput(ctx, program, run)
	if err != nil {
		return cost, err
	}
	cost.quiet, err = privateMemory(p.cmd.Process.Pid)
	err = errors.Join(err, cost.print(ctx, p.cmd.Process.Pid, ends, env.pace.ask), closeFiles(ends))
	ends = nil
	if err == nil {
		err = awaitOutputs(ctx, run)
	}
	err = errors.Join(err, p.in.Close(), p.cmd.Wait())
	cost.cpu = p.cmd.ProcessState.UserTime() + p.cmd.ProcessState.SystemTime() - p.start.cpu
	return cost, err
}

// openOutputs creates the pipes of n containers and opens them for writing.
func openOutputs(run string, n int) (ends []*os.File, err error) {
	pipes := logs.NewPipes(logs.PipesConfig{
		RunDir: filepath.Join(run, "pipes"), LogDir: filepath.Join(run, "disk", "logs"), Reload: func() error { return nil }, Log: slog.New(slog.DiscardHandler),
	})
	for i := range n {
		task := id.New()
		// All programs write one file for each container.
		stdout, stderr, err := pipes.Create(logs.Task{ID: task, Name: fmt.Sprintf("bench.%d.%s", i+1, task), MaxSize: 1 << 40})
		if err != nil {
			return ends, err
		}
		for _, path := range []string{stdout, stderr} {
			end, err := os.OpenFile(path, os.O_WRONLY, 0)
			if err != nil {
				return ends, err
			}
			ends = append(ends, end)
		}
	}
	// Only the program reads the pipes, so that printing fails if it has ended.
	ctx, stop := context.WithCancel(context.Background())
	stop()
	pipes.Run(ctx)
	return ends, nil
}

func closeFiles(files []*os.File) (err error) {
	for _, f := range files {
		err = errors.Join(err, f.Close())
	}
	return err
}

// An outputProcess is a running program that stores the output of containers.
type outputProcess struct {
	cmd   *exec.Cmd
	in    io.Closer // ends the process
	start usage
}

// startOutput starts a program and waits until it reads the pipes.
func startOutput(ctx context.Context, program, run string) (*outputProcess, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, self, "output", program, run)
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	p := &outputProcess{cmd: cmd, in: in}
	if _, err = out.Read(make([]byte, 1)); err == nil {
		p.start, err = usageOf(cmd.Process.Pid)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("the %s does not start: %w", program, err), in.Close(), cmd.Wait())
	}
	return p, nil
}

// print prints lines to the pipes for the given time, and adds the highest memory of the process.
func (c *outputCost) print(ctx context.Context, pid int, ends []*os.File, during time.Duration) error {
	const parts = 10
	for range parts {
		n, err := printLines(ctx, ends, during/parts)
		c.written += n
		if err != nil {
			return err
		}
		private, err := privateMemory(pid)
		if err != nil {
			return err
		}
		c.memory = max(c.memory, private)
	}
	return nil
}

// privateMemory returns the private memory of a process in bytes.
func privateMemory(pid int) (uint64, error) {
	private, err := number(fmt.Sprintf("/proc/%d/smaps_rollup", pid), "Private_Dirty:")
	return private << 10, err
}

// printLines prints lines at outputRate, to one pipe after another. The standard outputs are the pipes with
// even numbers; the others stay empty.
func printLines(ctx context.Context, ends []*os.File, during time.Duration) (written int, err error) {
	turn := time.NewTicker(time.Millisecond)
	defer turn.Stop()
	next := 0
	for began := time.Now(); time.Since(began) < during; {
		select {
		case <-ctx.Done():
			return written, ctx.Err()
		case <-turn.C:
		}
		for due := int(time.Since(began).Seconds() * outputRate); written < due; next += 2 {
			n, err := ends[next%len(ends)].Write(outputChunk)
			written += n
			if err != nil {
				return written, err
			}
		}
	}
	return written, nil
}

// awaitOutputs waits until the output of all containers is stored.
func awaitOutputs(ctx context.Context, run string) error {
	ctx, stop := context.WithTimeout(ctx, waitTimeout)
	defer stop()
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	for {
		left, err := os.ReadDir(filepath.Join(run, "pipes"))
		if err != nil || len(left) == 0 {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("the output of %d containers is not stored: %w", len(left), ctx.Err())
		case <-tick.C:
		}
	}
}

// writeDirectly writes size bytes to a file and returns the CPU time for that.
func writeDirectly(path string, size int) (cost outputCost, err error) {
	f, err := os.Create(path)
	if err != nil {
		return cost, err
	}
	defer func() { err = errors.Join(err, f.Close(), os.Remove(path)) }()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	before, err := threadCPU()
	for err == nil && cost.written < size {
		_, err = f.Write(outputChunk)
		cost.written += len(outputChunk)
	}
	if err != nil {
		return cost, err
	}
	after, err := threadCPU()
	cost.cpu = after - before
	return cost, err
}

// threadCPU returns the CPU time of the calling thread.
func threadCPU() (time.Duration, error) {
	var t unix.Timespec
	err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t)
	return time.Duration(t.Nano()), err
}
