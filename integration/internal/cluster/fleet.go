package cluster

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
)

// waitLimit limits the waits for a daemon and for the whole swarm. Each takes a few
// seconds on an idle machine.
const waitLimit = 2 * time.Minute

// Config describes the swarm to create.
type Config struct {
	// Ctl is the tested binary. The container runtime is in the same directory.
	Ctl string
	// Managers and Workers are the numbers of hosts; at least one manager.
	Managers, Workers int
	// Witness makes the first worker the witness.
	Witness bool
	// DiskBytes is the size of each host's own disk. With 0, the host uses the machine's
	// disk.
	DiskBytes int64
	// LogDiskBytes is the size of each host's separate disk for the logs of containers. With 0, the host has none.
	LogDiskBytes int64
	// Init contains further flags for "ctl swarm init", such as "--dispatcher-heartbeat
	// 1s".
	Init string
	// Daemon contains further flags for every daemon, and Worker those for the daemons of workers.
	Daemon, Worker []string
}

// A Fleet is a running swarm.
type Fleet struct {
	Lab *lab.Lab
	// Members are the managers, from m1 on, followed by the workers, from w1 on.
	Members []*Member

	witness *Member // nil without one
}

// A Member is one host of the fleet. Only Dial, the queries that use it, and the requests are safe for concurrent use.
type Member struct {
	*lab.Host
	Manager bool

	flags  []string               // flags of its daemon
	socket atomic.Pointer[string] // nil while the host has no power
}

// New creates the hosts and joins them to one swarm. It returns when all are ready. The
// caller must close the fleet.
func New(ctx context.Context, c Config) (*Fleet, error) {
	l, err := lab.New(ctx, lab.Config{Bin: filepath.Dir(c.Ctl)})
	if err != nil {
		return nil, err
	}
	f := &Fleet{Lab: l}
	if err := f.start(ctx, c); err != nil {
		return nil, errors.Join(fmt.Errorf("start the swarm: %w\n%s", err, f.Logs(2<<10)), f.Close())
	}
	return f, nil
}

func (f *Fleet) start(ctx context.Context, c Config) error {
	for i := range c.Managers + c.Workers {
		name := fmt.Sprintf("m%d", i+1)
		if i >= c.Managers {
			name = fmt.Sprintf("w%d", i+1-c.Managers)
		}
		h, err := f.Lab.Host(name)
		if err != nil {
			return err
		}
		m := &Member{Host: h, Manager: i < c.Managers, flags: c.Daemon}
		if !m.Manager {
			m.flags = slices.Concat(c.Daemon, c.Worker)
		}
		f.Members = append(f.Members, m)
		if c.DiskBytes > 0 {
			if err := h.CreateDisk(c.DiskBytes); err != nil {
				return err
			}
		}
		if c.LogDiskBytes > 0 {
			if err := h.CreateLogDisk(c.LogDiskBytes); err != nil {
				return err
			}
		}
		if err := m.Start(ctx); err != nil {
			return err
		}
	}
	if err := f.join(ctx, c.Init); err != nil || !c.Witness {
		return err
	}
	f.witness = f.Members[c.Managers]
	_, err := f.Members[0].Run(ctx, "ctl node promote --witness "+f.witness.Name()) // returns when it votes
	return err
}

// join joins the hosts to one swarm.
func (f *Fleet) join(ctx context.Context, init string) error {
	first := f.Members[0]
	if _, err := first.Run(ctx, "ctl swarm init "+init); err != nil {
		return err
	}
	for _, m := range f.Members[1:] {
		role := "worker"
		if m.Manager {
			role = "manager"
		}
		token, err := first.Run(ctx, "ctl swarm join-token -q "+role)
		if err != nil {
			return err
		}
		if _, err := m.Run(ctx, "ctl swarm join --token "+strings.TrimSpace(token)+" "+first.Name()+":2377"); err != nil {
			return err
		}
	}
	return f.AwaitReady(ctx, waitLimit)
}

// Close kills every host and removes its files.
func (f *Fleet) Close() error { return f.Lab.Close() }

// Logs returns the end of every daemon's log.
func (f *Fleet) Logs(bytes int64) string {
	var b strings.Builder
	for _, m := range f.Members {
		fmt.Fprintf(&b, "--- daemon of %s\n%s\n", m.Name(), m.LogTail(bytes))
	}
	return b.String()
}

// Managers returns the managers, in order.
func (f *Fleet) Managers() []*Member {
	return slices.DeleteFunc(slices.Clone(f.Members), func(m *Member) bool { return !m.Manager })
}

// Others returns the members that have power except one, in order.
func (f *Fleet) Others(than *Member) []*Member {
	return slices.DeleteFunc(slices.Clone(f.Members), func(m *Member) bool { return m == than || !m.Up() })
}

// Start boots a host without power and starts its daemon, or starts only the daemon if
// the host is running. It returns when the daemon responds.
func (m *Member) Start(ctx context.Context) error {
	if !m.Up() {
		if err := m.PowerOn(ctx); err != nil {
			return err
		}
	}
	if err := m.StartDaemon(ctx, m.flags...); err != nil {
		return err
	}
	return Until(ctx, waitLimit, func(ctx context.Context) error {
		if !m.DaemonRuns() {
			return fmt.Errorf("the daemon of %s exited unexpectedly", m.Name())
		}
		r, err := m.Exec(ctx, "ctl", "info")
		if err == nil && r.Code != 0 {
			err = errors.New(strings.TrimSpace(r.Stderr))
		}
		return err
	})
}

// PowerOn boots a host without starting its daemon.
func (m *Member) PowerOn(ctx context.Context) error {
	if err := m.Boot(ctx); err != nil {
		return err
	}
	path := m.MachinePath("/run/skep/ctl.sock")
	m.socket.Store(&path)
	return nil
}

// PowerOff cuts the host's power.
func (m *Member) PowerOff() error {
	m.socket.Store(nil)
	return m.Kill()
}

// Dial connects to the member's daemon, as a command on its host would. The connection
// ends when the host loses power.
func (m *Member) Dial() (*grpc.ClientConn, error) {
	path := m.socket.Load()
	if path == nil {
		return nil, fmt.Errorf("%s is off", m.Name())
	}
	return rpc.DialUnix(*path)
}

// Run runs a command on the host and returns its output. It returns an error if the
// command fails.
func (m *Member) Run(ctx context.Context, line string) (string, error) {
	ctx, stop := context.WithTimeoutCause(ctx, waitLimit, fmt.Errorf("the command did not end within %v", waitLimit))
	defer stop()
	r, err := m.Shell(ctx, line)
	if err == nil && r.Code != 0 {
		err = fmt.Errorf("%s: %s: exit code %d: %s", m.Name(), line, r.Code, strings.TrimSpace(r.Stderr))
	}
	return r.Stdout, err
}

// Until calls ok until it returns nil. After limit it returns the last error.
func Until(ctx context.Context, limit time.Duration, ok func(context.Context) error) error {
	ctx, stop := context.WithTimeout(ctx, limit)
	defer stop()
	var last error
	for {
		err := ok(ctx)
		if err == nil {
			return nil
		}
		if ctx.Err() == nil {
			last = err
		}
		if !wait.Sleep(ctx, 50*time.Millisecond) {
			return fmt.Errorf("not within %v: %w", limit, errors.Join(last, ctx.Err()))
		}
	}
}
