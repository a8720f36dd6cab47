package keeper

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/lab/hosts"
	"github.com/skep-project/skep/cli/lab/nat"
	"github.com/skep-project/skep/internal/bundle"
	"github.com/skep-project/skep/internal/wait"
)

// The files that the keeper gets from Up.
const (
	readyFD = 3 // for a Reply, when the keeper serves or cannot
	lockFD  = 4
)

const (
	// readTimeout and maxRequest limit a request. Beyond them, the client gets no reply.
	readTimeout = 5 * time.Second
	maxRequest  = 64 << 10
	// natInterval is the time after which the hosts can use a new link of the machine, and pass a reloaded firewall.
	natInterval = 10 * time.Second
)

// inherited lists the variables that the hosts get from the command that starts the lab.
var inherited = []string{"HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy", "SKEP_TUNNEL_ONLY"}

// An Extension gives a lab further parts and verbs. The keeper calls one method at a time.
type Extension interface {
	// Open creates the lab, and Host adds a host to it.
	Open(ctx context.Context, config hosts.Config) (*hosts.Lab, error)
	Host(name string) (*hosts.Host, error)
	// Execute executes a request with a verb that the keeper does not have.
	Execute(ctx context.Context, k *Keeper, request Request) (Reply, error)
	// Faults describes the faults in effect.
	Faults() []string
	// Close closes the lab.
	Close() error
}

// plainLab is the Extension that adds nothing.
type plainLab struct{ *hosts.Lab }

func (p *plainLab) Open(_ context.Context, config hosts.Config) (l *hosts.Lab, err error) {
	p.Lab, err = hosts.New(config)
	return p.Lab, err
}

func (*plainLab) Faults() []string { return nil }

func (*plainLab) Execute(_ context.Context, _ *Keeper, request Request) (Reply, error) {
	return Reply{}, fmt.Errorf("the keeper of this lab has no command %q", request.Verb)
}

// A Keeper owns a lab, and executes the requests of clients one after another.
type Keeper struct {
	dir       Dir
	log       *slog.Logger
	extension Extension
	lab       *hosts.Lab
	runtime   string   // the directory of the runtime from the one file, or ""
	nat       *nat.NAT // nil for an offline lab
	natFault  atomic.Pointer[error]
	warnings  []string

	turn sync.Mutex // held during each request, because hosts are not safe for concurrent use
}

// Keep is the main function of the process that Up starts. It serves until ctx ends or a client calls Down, and then removes
// the lab. extension may be nil.
func (d Dir) Keep(ctx context.Context, extension Extension) error {
	var plan Plan
	if !d.isLock(lockFD) || json.NewDecoder(os.Stdin).Decode(&plan) != nil {
		return iostreams.UsageError(`only "ctl lab up" starts a keeper`)
	}
	unix.Umask(0o022) // containers of any user read files of their host; the directory keeps other users out
	unix.CloseOnExec(readyFD)
	unix.CloseOnExec(lockFD)                                  // a paused host would hold the lock after the end of the keeper
	_, _ = unix.Write(lockFD, fmt.Appendln(nil, os.Getpid())) // only a hint contains it
	if extension == nil {
		extension = &plainLab{}
	}
	k := &Keeper{dir: d, log: slog.New(slog.NewTextHandler(os.Stderr, nil)), extension: extension}
	ready, started := os.NewFile(readyFD, "ready"), Reply{}
	socket, err := k.open(ctx, plan)
	if err != nil {
		started = failed(err)
	}
	if err = errors.Join(err, json.NewEncoder(ready).Encode(started), ready.Close()); err == nil {
		err = k.serve(ctx, socket)
	}
	if k.lab != nil {
		if left := extension.Close(); left != nil {
			return errors.Join(err, left) // Down tries again
		}
	}
	return errors.Join(err, d.remove(context.WithoutCancel(ctx)))
}

// isLock reports whether a file descriptor belongs to the lock of the directory.
func (d Dir) isLock(fd int) bool {
	var have, want unix.Stat_t
	return unix.Fstat(fd, &have) == nil && unix.Stat(d.file(lockFile), &want) == nil && have.Dev == want.Dev && have.Ino == want.Ino
}

// open creates the lab without hosts, and returns the keeper's socket.
func (k *Keeper) open(ctx context.Context, plan Plan) (_ net.Listener, err error) {
	config := k.config(plan)
	if _, err := exec.LookPath("nft"); err != nil {
		return nil, iostreams.WithHint(errors.New("this machine has no program nft, which the networks of a lab need"), "install the package nftables")
	}
	if plan.Bin == "" {
		if config.Bin, err = k.dir.copyProgram(); err != nil {
			return nil, err
		}
	}
	if k.lab, err = k.extension.Open(ctx, config); err != nil {
		return nil, err
	}
	if plan.Bin == "" {
		if k.runtime, err = provideRuntime(k.lab, config.Bin); err != nil {
			return nil, err
		}
	}
	if !plan.Offline {
		k.nat = &nat.NAT{Dir: string(k.dir), Name: k.lab.Name(), Bridge: k.lab.Bridge(), Subnet: k.lab.Subnet()}
		k.applyNAT(ctx)
	}
	return net.Listen("unix", k.dir.socket())
}

func (k *Keeper) config(plan Plan) hosts.Config {
	config := hosts.Config{
		Bin: plan.Bin, Dir: string(k.dir), Log: k.log,
		// With the contexts of the machine's root, a command on a host could reach a real swarm.
		Env: []string{"XDG_CONFIG_HOME=" + hosts.HostDir + "/config"},
		// A daemon deletes runtimes there if no process of its own host uses them.
		Hidden: bundle.Parents(hosts.StateDir)[1:],
	}
	for _, name := range inherited {
		if value, ok := os.LookupEnv(name); ok {
			config.Env = append(config.Env, name+"="+value)
		}
	}
	if plan.Offline {
		return config
	}
	config.Forwarding = true
	if config.Resolver = nat.Resolver(os.DirFS("/")); config.Resolver == "" {
		k.warnings = append(k.warnings, "the hosts cannot resolve names of the outside, because this machine has no name server with an IPv4 address "+
			`that they reach; name one in /etc/resolv.conf of each host ("ctl lab sh HOST")`)
	}
	return config
}

// applyNAT connects the hosts to the outside. A failure becomes a warning, because the swarm works without that.
func (k *Keeper) applyNAT(ctx context.Context) {
	err := k.nat.Apply(ctx)
	k.natFault.Store(&err)
}

// allWarnings returns what does not work in the lab.
func (k *Keeper) allWarnings() (all []string) {
	if err := k.natFault.Load(); err != nil && *err != nil {
		all = append(all, (*err).Error())
	}
	return append(append(all, k.warnings...), k.extension.Faults()...)
}

// serve answers clients until ctx ends or one of them calls Down.
func (k *Keeper) serve(ctx context.Context, socket net.Listener) error {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, end := context.WithCancel(ctx)
	defer end()
	context.AfterFunc(ctx, func() { _ = socket.Close() }) // makes Accept return
	running.Go(func() {
		for k.nat != nil && wait.Sleep(ctx, natInterval) {
			k.applyNAT(ctx)
		}
	})
	for {
		conn, err := socket.Accept()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		running.Go(func() { k.handle(ctx, conn, end) })
	}
}

func (k *Keeper) handle(ctx context.Context, conn net.Conn, end func()) {
	defer conn.Close()
	_ = conn.SetReadDeadline(time.Now().Add(readTimeout)) // a connection without deadlines works too
	var request Request
	if err := json.NewDecoder(io.LimitReader(conn, maxRequest)).Decode(&request); err != nil {
		return
	}
	if request.Verb == verbDown { // also ends the request that has the turn
		end()
		return
	}
	k.turn.Lock()
	r, err := k.execute(ctx, request)
	k.turn.Unlock()
	if err != nil {
		r = failed(err)
	}
	_ = json.NewEncoder(conn).Encode(r) // the client may have disconnected
}
