package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sync/errgroup"
	limit "golang.org/x/time/rate"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/client"
	"github.com/skep-project/skep/internal/wait"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

const (
	// floodRate is the number of bad joins per second, each on its own connection, from
	// floodHosts addresses. It is ten times the number that managers process.
	floodRate  = 1000
	floodHosts = 4096
	// flooders limits the number of concurrent joins.
	flooders = 64
	// leastBeats is the shortest time for measuring heartbeats. It is long enough for
	// every agent to send one.
	leastBeats = 3 * time.Second
)

// flood sends join requests with an invalid token, and measures their effect on the
// agents' heartbeats. It compares the time from a heartbeat to its acknowledgement by the
// leader before and during the flood, for the same agents.
func flood(ctx context.Context, env *environment) error {
	wait.Sleep(ctx, env.pace.settle)
	quiet, err := env.beats(ctx)
	if err != nil {
		return fmt.Errorf("before the flood: %w", err)
	}
	before, err := env.applied(ctx)
	if err != nil {
		return err
	}
	used, err := env.swarm.mark()
	if err != nil {
		return err
	}
	began := time.Now()
	stop, err := env.attack(ctx)
	if err != nil {
		return err
	}
	flooded, err := env.beats(ctx)
	asked, aerr := stop()
	if err := errors.Join(err, aerr); err != nil {
		return fmt.Errorf("during the flood: %w", err)
	}
	took := time.Since(began)
	u, err := env.since(used)
	if err != nil {
		return err
	}
	after, err := env.applied(ctx)
	if err != nil {
		return err
	}
	env.record("bad joins", "1/s", plain, float64(asked)/took.Seconds())
	env.record("managers' core", "%", cpu, 100*u.cpu.Seconds()/took.Seconds())
	env.record("log entries a 1000 bad joins", "", plain, 1000*float64(after-before)/float64(max(1, asked)))
	for _, p := range []int{50, 99} {
		q, f := percentile(quiet, p), percentile(flooded, p)
		env.record(fmt.Sprintf("beat p%d, quiet", p), "ms", plain, millis(q))
		env.record(fmt.Sprintf("beat p%d, flooded", p), "ms", plain, millis(f))
		env.record(fmt.Sprintf("beat p%d, flooded against quiet", p), "×", plain, float64(f)/float64(q))
	}
	return nil
}

// applied returns the index of the first manager's last entry.
func (env *environment) applied(ctx context.Context) (uint64, error) {
	info, err := localv1.NewLocalClient(env.swarm.managers[0].conn).Info(ctx, &localv1.InfoRequest{})
	return info.GetApplied(), err
}

// attack floods the managers from a separate process. The returned function stops it and
// returns the number of bad joins that got a response.
func (env *environment) attack(ctx context.Context) (stop func() (uint64, error), err error) {
	good, err := env.swarm.joinToken(ctx)
	if err != nil {
		return nil, err
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	bad := ca.Token{Digest: good.Digest, Secret: ca.NewTokenSecret()}
	cmd := exec.CommandContext(ctx, self, append([]string{"flood", bad.Reveal()}, env.swarm.addresses()...)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	cmd.Stderr = os.Stderr
	var out strings.Builder
	cmd.Stdout = &out
	end, err := cmd.StdinPipe() // closing it ends the flood
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	return func() (asked uint64, err error) {
		if err := errors.Join(end.Close(), cmd.Wait()); err != nil {
			return 0, fmt.Errorf("run the flood process: %w", err)
		}
		_, err = fmt.Sscan(out.String(), &asked)
		return asked, err
	}, nil
}

// serveFlood sends join requests with a bad token until standard input ends, and prints
// the number of responses. A real flood comes from other machines, so this process runs
// at a lower priority than the managers.
func serveFlood(token string, managers []string) error {
	bad, err := ca.ParseToken(token)
	if err != nil {
		return err
	}
	if err := syscall.Setpriority(syscall.PRIO_PROCESS, 0, 19); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go func() { // ends with the process
		_, _ = io.Copy(io.Discard, os.Stdin) // blocks until standard input ends
		stop()
	}()
	asked, err := sendBadJoins(ctx, bad, managers)
	if err == nil {
		_, err = fmt.Println(asked)
	}
	return err
}

// sendBadJoins sends requests until ctx ends. It returns an error if a join succeeds, or
// fails for a reason other than the token or the rate limit.
func sendBadJoins(ctx context.Context, bad ca.Token, managers []string) (uint64, error) {
	key, err := ca.NewKey()
	if err != nil {
		return 0, err
	}
	g, ctx := errgroup.WithContext(ctx)
	offer := limit.NewLimiter(floodRate, 1)
	var asked, turn atomic.Uint64
	for range flooders {
		g.Go(func() error {
			for offer.Wait(ctx) == nil {
				n := turn.Add(1)
				_, err := client.Enroll(ctx, client.Join{
					Token: bad, Key: key, Hostname: "flood", Dial: floodFrom(n % floodHosts),
					Remotes: []string{managers[n%uint64(len(managers))]},
				})
				switch {
				case ctx.Err() != nil:
					return nil
				case err == nil:
					return errors.New("a join with an invalid token succeeded")
				case !isRefused(err):
					return fmt.Errorf("a join with an invalid token failed for another reason: %w", err)
				}
				asked.Add(1)
			}
			return nil
		})
	}
	err = g.Wait()
	return asked.Load(), err
}

func isRefused(err error) bool {
	return errdefs.IsPermissionDenied(err) || errdefs.IsResourceExhausted(err) || errdefs.IsUnavailable(err) || errors.Is(err, client.ErrUnreachable)
}

// floodFrom dials from a loopback address that no agent uses.
func floodFrom(host uint64) func(context.Context, string) (net.Conn, error) {
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 200, byte(host>>8), byte(host))}}
	return func(ctx context.Context, address string) (net.Conn, error) { return d.DialContext(ctx, "tcp", address) }
}

// beats returns the time from each heartbeat to its acknowledgement, for the heartbeats
// sent within the scenario's time.
func (env *environment) beats(ctx context.Context) ([]time.Duration, error) {
	for _, m := range env.fleet.members {
		m.beats.enable(true)
	}
	wait.Sleep(ctx, max(env.pace.idle, leastBeats))
	var all []time.Duration
	for _, m := range env.fleet.members {
		all = append(all, m.beats.enable(false)...)
	}
	if len(all) < len(env.fleet.members) {
		return nil, errors.Join(fmt.Errorf("%d agents got only %d heartbeats acknowledged", len(env.fleet.members), len(all)), ctx.Err())
	}
	slices.Sort(all)
	return all, ctx.Err()
}

// percentile returns a percentile of sorted times.
func percentile(sorted []time.Duration, p int) time.Duration {
	return sorted[min(len(sorted)-1, len(sorted)*p/100)]
}

// heartbeatTimes measures the heartbeats of one agent while it is on.
type heartbeatTimes struct {
	on atomic.Bool

	mu    sync.Mutex // guards the fields below
	last  uint64     // the heartbeat without acknowledgement; 0: none
	since time.Time
	took  []time.Duration
}

// enable starts the measurement, or ends it and returns the measured times.
func (t *heartbeatTimes) enable(on bool) []time.Duration {
	t.on.Store(on)
	t.mu.Lock()
	defer t.mu.Unlock()
	took := t.took
	t.took, t.last = nil, 0
	return took
}

// sent records a heartbeat, unless the previous one is not acknowledged yet. A late one
// is thus measured to its end.
func (t *heartbeatTimes) sent(req *dispatchv1.SessionRequest) {
	if req.GetHeartbeat() == 0 || !t.on.Load() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.last == 0 || req.GetOpen() != nil { // each session counts from the start
		t.last, t.since = req.GetHeartbeat(), time.Now()
	}
}

// acknowledged records the acknowledgement of all heartbeats up to a number.
func (t *heartbeatTimes) acknowledged(beat uint64) {
	if !t.on.Load() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.last != 0 && beat >= t.last {
		t.took, t.last = append(t.took, time.Since(t.since)), 0
	}
}
