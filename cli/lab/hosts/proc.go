package hosts

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// ErrOff means that the host is off.
var ErrOff = errors.New("the host is off")

// A Proc is a running or ended process on a host.
type Proc struct {
	host *Host
	m    *machine
	argv []string
	pid  int
	done chan struct{}
	code int // set before done is closed
}

// Pid returns the process id in the host's PID namespace.
func (p *Proc) Pid() int { return p.pid }

// Program returns the first word of the command line of the process.
func (p *Proc) Program() string { return p.argv[0] }

// Done returns a channel that is closed when the process has ended, also because its host
// was killed.
func (p *Proc) Done() <-chan struct{} { return p.done }

// Code returns the exit code, 128 + n if signal n ended the process. It is valid after
// Done is closed.
func (p *Proc) Code() int { return p.code }

// Signal sends a signal to the process, not to its children.
func (p *Proc) Signal(ctx context.Context, s syscall.Signal) error {
	_, err := p.m.call(ctx, request{Op: opSignal, Pid: p.pid, Signal: int(s)}, nil)
	if err != nil {
		return fmt.Errorf("lab: signal %s on %s: %w", p.argv[0], p.host.name, err)
	}
	return nil
}

// Signal sends a signal to a process, by its id in the host's PID namespace.
func (h *Host) Signal(ctx context.Context, pid int, s syscall.Signal) error {
	if h.machine == nil {
		return ErrOff
	}
	_, err := h.machine.call(ctx, request{Op: opSignal, Pid: pid, Signal: int(s)}, nil)
	return err
}

// Wait waits for the end of the process.
func (p *Proc) Wait(ctx context.Context) (code int, err error) {
	select {
	case <-p.done:
		return p.code, nil
	case <-ctx.Done():
		return 0, fmt.Errorf("lab: wait for %s on %s: %w", p.argv[0], p.host.name, context.Cause(ctx))
	}
}

// Spawn starts a command in the background. out gets its standard output and error.
func (h *Host) Spawn(ctx context.Context, out *os.File, argv ...string) (*Proc, error) {
	return h.spawn(ctx, nil, out, out, argv)
}

func (h *Host) spawn(ctx context.Context, in, out, errs *os.File, argv []string) (*Proc, error) {
	return h.start(ctx, request{Op: opSpawn, Argv: argv}, in, out, errs)
}

// start sends a request to start a process.
func (h *Host) start(ctx context.Context, r request, in, out, errs *os.File) (*Proc, error) {
	m, argv := h.machine, r.Argv
	if m == nil {
		return nil, fmt.Errorf("lab: run %s on %s: %w", argv[0], h.name, ErrOff)
	}
	if in == nil {
		null, err := os.Open(os.DevNull)
		if err != nil {
			return nil, err
		}
		defer null.Close()
		in = null
	}
	p := &Proc{host: h, m: m, argv: argv, done: make(chan struct{})}
	r.Env = h.environment()
	started, err := m.call(ctx, r, p, in, out, errs)
	if err != nil {
		return nil, fmt.Errorf("lab: run %s on %s: %w", argv[0], h.name, err)
	}
	p.pid = started.Pid
	return p, nil
}

// environment returns the environment of a command on a host. It contains no variables of
// the lab's owner.
func (h *Host) environment() []string {
	return append([]string{"PATH=" + searchPath, "HOME=/root", "LANG=C.UTF-8", "TERM=dumb", "SKEP_BOOT_ID_FILE=" + BootIDFile}, h.lab.config.Env...)
}

// A Result is the output and exit code of a finished command.
type Result struct {
	Stdout, Stderr string
	Code           int
	Took           time.Duration
}

// Shell runs a shell command line on the host.
func (h *Host) Shell(ctx context.Context, line string) (Result, error) {
	return h.Exec(ctx, "sh", "-c", line)
}

// Exec runs a command on the host and waits for its end. A non-zero exit code is part of
// the Result, not an error. If ctx ends first, Exec kills the command and its children,
// and returns an error with the output so far.
func (h *Host) Exec(ctx context.Context, argv ...string) (Result, error) {
	return h.ExecWithInput(ctx, nil, argv...)
}

// ExecWithInput is like Exec. in is the standard input of the command; nil means an empty one.
func (h *Host) ExecWithInput(ctx context.Context, in *os.File, argv ...string) (Result, error) {
	began := time.Now()
	var out, errs collector
	if err := errors.Join(out.open(), errs.open()); err != nil {
		return Result{}, fmt.Errorf("lab: run %s on %s: %w", argv[0], h.name, err)
	}
	p, err := h.spawn(ctx, in, out.write, errs.write, argv)
	_, _ = out.write.Close(), errs.write.Close()
	if err != nil {
		_, _ = out.finish(), errs.finish()
		return Result{}, err
	}
	select {
	case <-p.done:
	case <-ctx.Done():
		err = fmt.Errorf("lab: %q on %s: %w", strings.Join(argv, " "), h.name, context.Cause(ctx))
		_, _ = p.m.call(context.WithoutCancel(ctx), request{Op: opSignal, Pid: -p.pid, Signal: int(syscall.SIGKILL)}, nil)
		<-p.done
	}
	return Result{Stdout: out.finish(), Stderr: errs.finish(), Code: p.code, Took: time.Since(began)}, err
}

// A collector collects one output stream of a command.
type collector struct {
	read, write *os.File
	text        bytes.Buffer
	done        chan struct{}
}

func (c *collector) open() (err error) {
	if c.read, c.write, err = os.Pipe(); err != nil {
		return err
	}
	c.done = make(chan struct{})
	go func() {
		defer close(c.done)
		_, _ = io.Copy(&c.text, c.read)
	}()
	return nil
}

// finish returns the collected output. It does not wait for background processes that
// still hold the stream open.
func (c *collector) finish() string {
	_ = c.read.SetReadDeadline(time.Now().Add(500 * time.Millisecond))
	<-c.done
	_ = c.read.Close()
	return c.text.String()
}

// call sends a request and waits for its answer. If the request starts a process, p
// receives its end.
func (m *machine) call(ctx context.Context, r request, p *Proc, streams ...*os.File) (reply, error) {
	answer := make(chan reply, 1)
	m.mu.Lock()
	m.seq++
	r.Seq = m.seq
	m.calls[r.Seq] = answer
	if p != nil {
		m.procs[r.Seq] = p
	}
	m.mu.Unlock()
	got, err := m.exchange(ctx, r, answer, streams)
	if err != nil {
		m.mu.Lock()
		delete(m.calls, r.Seq)
		delete(m.procs, r.Seq)
		m.mu.Unlock()
	}
	return got, err
}

func (m *machine) exchange(ctx context.Context, r request, answer chan reply, streams []*os.File) (reply, error) {
	data, err := json.Marshal(r)
	if err != nil {
		return reply{}, err
	}
	if len(data) > maxPacket {
		return reply{}, fmt.Errorf("the command line has %d bytes, want at most %d", len(data), maxPacket)
	}
	var rights []byte
	if len(streams) > 0 {
		fds := make([]int, len(streams))
		for i, s := range streams {
			fds[i] = int(s.Fd())
		}
		rights = unix.UnixRights(fds...)
	}
	if _, _, err := m.control.WriteMsgUnix(data, rights, nil); err != nil {
		return reply{}, fmt.Errorf("%w (%w)", ErrOff, err)
	}
	select {
	case got := <-answer:
		if got.Err != "" {
			return got, errors.New(got.Err)
		}
		return got, nil
	case <-m.down:
		return reply{}, ErrOff
	case <-ctx.Done():
		return reply{}, context.Cause(ctx)
	}
}

// listen passes the init's answers to their callers until the host is off, and then marks
// every remaining process as ended. It runs in its own goroutine for each boot; powerOff
// waits for it.
func (m *machine) listen() {
	defer close(m.down)
	buf := make([]byte, maxPacket)
	for {
		n, err := m.control.Read(buf)
		if err != nil || n == 0 {
			break
		}
		var r reply
		if err := json.Unmarshal(buf[:n], &r); err == nil {
			m.deliver(r)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for seq, p := range m.procs {
		delete(m.procs, seq)
		p.end(128 + int(syscall.SIGKILL))
	}
}

func (m *machine) deliver(r reply) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r.Ended {
		if p := m.procs[r.Seq]; p != nil {
			delete(m.procs, r.Seq)
			p.end(r.Code)
		}
		return
	}
	if answer := m.calls[r.Seq]; answer != nil {
		delete(m.calls, r.Seq)
		answer <- r // capacity 1 for the only answer
	}
}

func (p *Proc) end(code int) {
	p.code = code
	close(p.done)
}
