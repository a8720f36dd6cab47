package keeper

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/lab/hosts"
	"github.com/skep-project/skep/internal/wait"
)

// MaxHosts is the number of hosts above which a lab refuses more. A person can follow that many.
const MaxHosts = 20

// downTimeout limits the wait for the end of the keeper. Then Down names its process.
const downTimeout = 2 * time.Minute

const (
	rootHint = "run the command with sudo"
	downHint = `"ctl lab down" removes it`
)

// ErrNoLab means that a directory contains no lab.
var ErrNoLab = errors.New("there is no lab")

// A Plan describes a new lab.
type Plan struct {
	Hosts []string `json:"hosts"`
	// Managers is the number of managers, which are the first hosts. The others are workers. Zero means no swarm.
	Managers int `json:"managers"`
	// Offline leaves the hosts without a way to the outside, and the firewall of the machine as it is.
	Offline bool `json:"offline"`
	// Bin is the directory of ctl and the container runtime. Empty means those of this program.
	Bin string `json:"bin"`
}

// DefaultNames returns the names dev01 and so on, for a count of hosts. It returns one too many if no lab can have that many.
func DefaultNames(count int) (names []string) {
	for n := range min(count, MaxHosts+1) {
		names = append(names, fmt.Sprintf("dev%02d", n+1))
	}
	return names
}

// Check returns a usage error if no lab can follow the plan.
func (p Plan) Check() error {
	if len(p.Hosts) < 1 || len(p.Hosts) > MaxHosts {
		return iostreams.UsageError("want 1 to %d hosts", MaxHosts)
	}
	if p.Managers < 0 || p.Managers > len(p.Hosts) {
		return iostreams.UsageError("%d managers: want no more managers than hosts, 0 to %d", p.Managers, len(p.Hosts))
	}
	for i, name := range p.Hosts {
		switch err := hosts.CheckName(name); {
		case err != nil:
			return iostreams.UsageError("%v", err)
		case name == "localhost" || name == "gateway":
			return iostreams.UsageError("host name %q: each host uses it for another address", name)
		case slices.Contains(p.Hosts[:i], name):
			return iostreams.UsageError("host name %q: given twice", name)
		}
	}
	return nil
}

// Ask sends a request to the keeper and returns its reply.
func (d Dir) Ask(ctx context.Context, verb string, args ...string) (Reply, error) {
	return d.send(ctx, Request{Verb: verb, Args: args})
}

func (d Dir) send(ctx context.Context, request Request) (Reply, error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", d.socket())
	if err != nil {
		return Reply{}, d.explain(err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	var r Reply
	if err = json.NewEncoder(conn).Encode(request); err == nil {
		err = json.NewDecoder(conn).Decode(&r)
	}
	if err != nil {
		return Reply{}, cmp.Or(ctx.Err(), fmt.Errorf("no reply from the keeper of the lab: %w; see %s", err, d.log()))
	}
	return r, r.err()
}

// explain returns the error for a socket of the keeper that does not answer.
func (d Dir) explain(err error) error {
	switch {
	case errors.Is(err, fs.ErrPermission):
		return iostreams.WithHint(fmt.Errorf("only root can use the lab in %s", d), rootHint)
	case !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("connect to the keeper of the lab: %w", err)
	case d.exists():
		return iostreams.WithHint(fmt.Errorf("the lab in %s does not run: its keeper was killed, or the machine has restarted", d), downHint)
	}
	return iostreams.WithHint(fmt.Errorf("%w in %s", ErrNoLab, d), `"ctl lab up" starts one`)
}

// Add adds hosts to a running lab, and returns when their daemons respond.
func (d Dir) Add(ctx context.Context, names ...string) error {
	_, err := d.Ask(ctx, verbAdd, names...)
	return err
}

// Up starts a lab, and returns when its daemons respond and its swarm is ready. After an error or an interrupt, nothing is left.
// keep contains the arguments with which this program calls Keep.
func (d Dir) Up(ctx context.Context, plan Plan, keep ...string) error {
	if os.Geteuid() != 0 {
		return iostreams.WithHint(errors.New("only root can create the namespaces, links and cgroups of a lab"), rootHint)
	}
	if d.exists() {
		_, err := d.Ask(ctx, VerbList)
		return cmp.Or(err, iostreams.WithHint(fmt.Errorf("a lab is already running in %s", d), `"ctl lab up NAME" adds a host, and `+downHint))
	}
	lock, err := d.create()
	if err != nil {
		return err
	}
	err = d.startKeeper(lock, plan, keep)
	_ = lock.Close() // the keeper has its own copy
	if err == nil {
		_, err = d.send(ctx, Request{Verb: verbAdd, Args: plan.Hosts, Managers: plan.Managers})
	}
	if err != nil {
		_, left := d.Down(context.WithoutCancel(ctx))
		return errors.Join(err, left)
	}
	return nil
}

// startKeeper starts this program as the keeper, and returns when it serves. The keeper has its own session, so it continues
// after the terminal closes.
func (d Dir) startKeeper(lock *os.File, plan Plan, args []string) error {
	input, err := json.Marshal(plan)
	if err != nil {
		return err
	}
	log, err := os.OpenFile(d.log(), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	read, write, err := os.Pipe()
	if err != nil {
		return err
	}
	defer read.Close()
	cmd := &exec.Cmd{
		Path: "/proc/self/exe", Args: append(os.Args[:1:1], args...), Dir: "/", SysProcAttr: &syscall.SysProcAttr{Setsid: true},
		Stdin: bytes.NewReader(input), Stdout: log, Stderr: log, ExtraFiles: []*os.File{write, lock}, // readyFD and lockFD
	}
	err = cmd.Start()
	_ = write.Close() // the keeper has its own copy
	if err != nil {
		return fmt.Errorf("start the keeper of the lab: %w", err)
	}
	var r Reply
	if json.NewDecoder(read).Decode(&r) != nil {
		ended := cmd.Wait()
		output, _ := os.ReadFile(d.log())
		return fmt.Errorf("start the keeper of the lab: %w: %.1000s", ended, output)
	}
	return errors.Join(r.err(), cmd.Process.Release())
}

// Down ends the keeper, if it runs, and removes the lab. It reports whether there was a lab.
func (d Dir) Down(ctx context.Context) (found bool, err error) {
	lock, err := os.Open(d.file(lockFile))
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return false, nil
	case errors.Is(err, fs.ErrPermission):
		return false, d.explain(err)
	case err != nil:
		return false, err
	}
	defer lock.Close()
	if err := d.endKeeper(ctx, lock); err != nil {
		return true, err
	}
	held, err := lock.Stat()
	if now, gone := os.Stat(lock.Name()); err != nil || gone != nil || !os.SameFile(held, now) { // the keeper has removed the lab
		return true, err
	}
	if err := d.remove(ctx); err != nil {
		return true, iostreams.WithHint(fmt.Errorf("remove the lab in %s: %w", d, err), `remove the cause, and repeat "ctl lab down"`)
	}
	return true, nil
}

// endKeeper asks the keeper to end until the caller has the lock.
func (d Dir) endKeeper(ctx context.Context, lock *os.File) error {
	limited, stop := context.WithTimeout(ctx, downTimeout)
	defer stop()
	for unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil {
		_, _ = d.Ask(limited, verbDown) // fails while the keeper starts or ends
		if !wait.Sleep(limited, pollInterval) {
			pid, _ := os.ReadFile(lock.Name())
			return cmp.Or(ctx.Err(), iostreams.WithHint(fmt.Errorf("the keeper of the lab has not ended within %v", downTimeout),
				fmt.Sprintf("kill -9 %s; ctl lab down", bytes.TrimSpace(pid))))
		}
	}
	return nil
}
