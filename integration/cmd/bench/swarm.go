package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/integration/internal/freeport"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// waitTimeout limits every wait for a manager.
const waitTimeout = 30 * time.Second

// A process is one manager.
type process struct {
	dir     string
	profile string // file for its CPU profile, or ""
	address string // the manager's loopback address
	cmd     *exec.Cmd
	conn    *grpc.ClientConn
}

// A swarm is a set of managers in separate processes. They run no tasks.
type swarm struct {
	dir      string
	managers []*process
	profile  func(manager int) string // file for its CPU profile, or ""
}

// raise starts the scenario's managers on the disk to measure, and joins them to a swarm.
func raise(ctx context.Context, o options, of scenario) (s *swarm, err error) {
	dir, err := os.MkdirTemp(o.dir, "bench")
	if err != nil {
		return nil, err
	}
	s = &swarm{dir: dir, profile: func(i int) string { return o.profileOf(of, i) }}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.logTails(), s.close())
		}
	}()
	for i := range of.managers {
		p, err := s.start(ctx, i)
		if err != nil {
			return s, err
		}
		s.managers = append(s.managers, p)
	}
	if err := s.initialize(ctx); err != nil {
		return s, err
	}
	return s, s.waitReady(ctx)
}

// start starts the daemon of one manager.
func (s *swarm) start(ctx context.Context, i int) (*process, error) {
	address, err := freeport.Address("127.0.0.1")
	if err != nil {
		return nil, err
	}
	p := &process{profile: s.profile(i), dir: filepath.Join(s.dir, fmt.Sprintf("m%d", i+1)), address: address}
	if err := os.Mkdir(p.dir, 0o700); err != nil {
		return nil, err
	}
	return p, s.run(ctx, p)
}

// run starts the process, for the first time or again.
func (s *swarm) run(ctx context.Context, p *process) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	log, err := os.OpenFile(filepath.Join(p.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	p.cmd = withoutNetAdmin(self, "daemon", "--state-dir", filepath.Join(p.dir, "state"), "--run-dir", filepath.Join(p.dir, "run"),
		"--hostname", filepath.Base(p.dir), "--containerd", filepath.Join(p.dir, "none.sock"))
	p.cmd.Stdout, p.cmd.Stderr = log, log
	p.cmd.Env = append(os.Environ(), envHeap+"="+filepath.Join(p.dir, "heap"))
	p.cmd.Env = append(p.cmd.Env, envProfile+"="+p.profile)
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := p.cmd.Start(); err != nil {
		return err
	}
	if p.conn == nil {
		if p.conn, err = rpc.DialUnix(filepath.Join(p.dir, "run", "ctl.sock")); err != nil {
			return err
		}
	}
	return eventually(ctx, "the daemon to respond", func(ctx context.Context) (bool, error) {
		_, err := localv1.NewLocalClient(p.conn).Info(ctx, &localv1.InfoRequest{})
		return err == nil, nil
	})
}

// withoutNetAdmin returns a command that cannot change the links and the firewall of this machine, also if root runs it. The
// managers share the machine's network, and would otherwise create routers there to probe their neighbors.
func withoutNetAdmin(program string, args ...string) *exec.Cmd {
	if os.Geteuid() != 0 {
		return exec.Command(program, args...)
	}
	return exec.Command("setpriv", append([]string{"--bounding-set=-net_admin", "--inh-caps=-net_admin", program}, args...)...)
}

// initialize initializes the swarm at the first manager and joins the others.
func (s *swarm) initialize(ctx context.Context) error {
	first := s.managers[0]
	_, err := localv1.NewLocalClient(first.conn).Init(ctx, &localv1.InitRequest{
		AdvertiseAddr: first.address, ListenAddr: first.address, Availability: modelv1.Availability_AVAILABILITY_DRAIN,
	})
	if err != nil {
		return err
	}
	token, err := s.token(ctx, modelv1.Role_ROLE_MANAGER)
	if err != nil {
		return err
	}
	for _, p := range s.managers[1:] {
		if err := s.join(ctx, p, token); err != nil {
			return err
		}
	}
	return nil
}

// join joins a daemon as a manager.
func (s *swarm) join(ctx context.Context, p *process, token string) error {
	_, err := localv1.NewLocalClient(p.conn).Join(ctx, &localv1.JoinRequest{
		Token: token, Remotes: []string{s.managers[0].address}, AdvertiseAddr: p.address, ListenAddr: p.address,
		Availability: modelv1.Availability_AVAILABILITY_DRAIN,
	})
	return err
}

// add starts one more manager, and returns the time from the request of its join until it votes. The
// join answers later, because its check of the host waits for the containerd that these managers lack.
func (s *swarm) add(ctx context.Context) (*process, time.Duration, error) {
	p, err := s.start(ctx, len(s.managers))
	if err != nil {
		return nil, 0, err
	}
	s.managers = append(s.managers, p)
	token, err := s.token(ctx, modelv1.Role_ROLE_MANAGER)
	if err != nil {
		return nil, 0, err
	}
	began := time.Now()
	joining, ctx := errgroup.WithContext(ctx)
	joining.Go(func() error { return s.join(ctx, p, token) })
	err = s.waitReady(ctx)
	took := time.Since(began)
	return p, took, errors.Join(joining.Wait(), err)
}

// waitReady waits until every manager is a reachable voter.
func (s *swarm) waitReady(ctx context.Context) error {
	return eventually(ctx, "every manager to be a reachable voter", func(ctx context.Context) (bool, error) {
		resp, err := s.control().ListNodes(ctx, &controlv1.ListNodesRequest{})
		if err != nil {
			return false, nil
		}
		voters := 0
		for _, n := range resp.GetNodes() {
			m := n.GetManager()
			if m.GetVoter() && m.GetReachability() == controlv1.ManagerStatus_REACHABILITY_REACHABLE &&
				n.GetNode().GetStatus().GetState() == modelv1.NodeState_NODE_STATE_READY {
				voters++
			}
		}
		return voters == len(s.managers), nil
	})
}

// control returns the public API of the first manager.
func (s *swarm) control() controlv1.ControlClient {
	return controlv1.NewControlClient(s.managers[0].conn)
}

func (s *swarm) token(ctx context.Context, role modelv1.Role) (string, error) {
	var token string
	err := eventually(ctx, "a join token", func(ctx context.Context) (bool, error) {
		resp, err := s.control().GetJoinToken(ctx, &controlv1.GetJoinTokenRequest{Role: role})
		token = resp.GetToken()
		return err == nil, nil
	})
	return token, err
}

// joinToken returns the join token for agents.
func (s *swarm) joinToken(ctx context.Context) (ca.Token, error) {
	text, err := s.token(ctx, modelv1.Role_ROLE_WORKER)
	if err != nil {
		return ca.Token{}, err
	}
	return ca.ParseToken(text)
}

// addresses returns the addresses of all managers.
func (s *swarm) addresses() (all []string) {
	for _, p := range s.managers {
		all = append(all, p.address)
	}
	return all
}

// mark begins a timed part. It resets the managers' peak memory and starts new profiles.
// It returns the managers' usage so far.
func (s *swarm) mark() ([]usage, error) {
	for _, p := range s.managers {
		if err := errors.Join(markPeak(p.cmd.Process.Pid), p.toggleProfile()); err != nil {
			return nil, err
		}
	}
	return s.usages()
}

// toggleProfile starts or ends a manager's profile.
func (p *process) toggleProfile() error {
	if p.profile == "" {
		return nil
	}
	return p.cmd.Process.Signal(syscall.SIGUSR2)
}

// usages returns what each manager has used so far.
func (s *swarm) usages() (all []usage, err error) {
	for _, p := range s.managers {
		u, err := usageOf(p.cmd.Process.Pid)
		if err != nil {
			return nil, err
		}
		all = append(all, u)
	}
	return all, nil
}

// since ends a timed part. It returns what all managers used in it, and the highest peak.
func (s *swarm) since(before []usage) (sum usage, err error) {
	now, err := s.usages()
	for _, p := range s.managers {
		err = errors.Join(err, p.toggleProfile())
	}
	for i, u := range now {
		sum.cpu += u.cpu - before[i].cpu
		sum.system += u.system - before[i].system
		sum.written += u.written - before[i].written
		sum.peak = max(sum.peak, u.peak)
	}
	return sum, err
}

// heap returns a manager's memory use after a garbage collection.
func (p *process) heap(ctx context.Context) (h heap, err error) {
	file := filepath.Join(p.dir, "heap")
	_ = os.Remove(file) // the first time, there is no file
	if err := p.cmd.Process.Signal(syscall.SIGUSR1); err != nil {
		return h, err
	}
	err = eventually(ctx, "a manager's heap size", func(context.Context) (bool, error) {
		data, err := os.ReadFile(file)
		if err != nil {
			return false, nil
		}
		return true, json.Unmarshal(data, &h)
	})
	return h, err
}

// close ends the managers and removes their files.
func (s *swarm) close() error {
	var errs []error
	for _, p := range s.managers {
		if p.conn != nil {
			errs = append(errs, p.conn.Close())
		}
		_ = p.cmd.Process.Signal(syscall.SIGTERM) // the process may have ended
	}
	for _, p := range s.managers {
		kill := time.AfterFunc(waitTimeout, func() { _ = p.cmd.Process.Kill() })
		_ = p.cmd.Wait() // the exit status does not matter here
		kill.Stop()
	}
	return errors.Join(append(errs, os.RemoveAll(s.dir))...)
}

// logTails returns the end of each manager's log, as an error.
func (s *swarm) logTails() error {
	var errs []error
	for _, p := range s.managers {
		text, _ := os.ReadFile(filepath.Join(p.dir, "log")) // a missing log is empty
		errs = append(errs, fmt.Errorf("log of %s: %s", filepath.Base(p.dir), strings.TrimSpace(string(text[max(0, len(text)-2000):]))))
	}
	return errors.Join(errs...)
}

// eventually calls ask until it returns true.
func eventually(ctx context.Context, what string, ask func(context.Context) (bool, error)) error {
	ctx, stop := context.WithTimeoutCause(ctx, waitTimeout, fmt.Errorf("waited %v for %s", waitTimeout, what))
	defer stop()
	for {
		yes, err := ask(ctx)
		if yes || err != nil {
			return err
		}
		if !wait.Sleep(ctx, 5*time.Millisecond) {
			return context.Cause(ctx)
		}
	}
}
