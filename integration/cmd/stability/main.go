// Command calm tests that a busy disk causes no election. It runs three managers on lab
// hosts while other processes keep their disk busy with fsync.
//
// This confirms the election timeout (random between 0.6 s and 1.2 s): an unnecessary
// election would interrupt writes. Each minute it prints the disk's latency and the
// swarm's writes. It exits with status 1 if an election took place after the first one,
// or a write was refused.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/wait"
)

func main() {
	lab.Init()
	ctl := flag.String("bin", "bin/ctl", "the ctl binary to test; containerd and runc must be in the same directory")
	span := flag.Duration("for", time.Hour, "how long to test")
	writers := flag.Int("writers", 4, "number of writers that call fsync without a pause")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := watch(ctx, filepath.Dir(*ctl), *span, *writers)
	stop()
	if err != nil {
		fmt.Println("FAILED:", err)
		os.Exit(1)
	}
	fmt.Println("passed: no election and no refused write")
}

// watch starts the swarm and the disk load, and observes both for span.
func watch(ctx context.Context, bin string, span time.Duration, writers int) (err error) {
	l, err := lab.New(ctx, lab.Config{Bin: bin})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close()) }()
	s := &swarm{}
	if err := s.raise(ctx, l, "m1", "m2", "m3"); err != nil {
		return err
	}
	ctx, stop := context.WithTimeout(ctx, span)
	var all sync.WaitGroup
	defer all.Wait()
	defer stop()
	disk := &diskLoad{dir: s.hosts[0].Dir()}
	for n := range writers {
		all.Go(func() { disk.write(ctx, n) })
	}
	for n := range s.hosts {
		all.Go(func() { s.write(ctx, n) })
	}
	began := time.Now()
	for minute := time.NewTicker(time.Minute); ; {
		select {
		case <-ctx.Done():
			fmt.Printf("%5v  %s  %s\n", time.Since(began).Round(time.Second), disk.summary(), s.summary())
			stop()
			all.Wait()
			return cmp.Or(disk.failed(), s.verdict())
		case <-minute.C:
			fmt.Printf("%5v  %s  %s\n", time.Since(began).Round(time.Second), disk.summary(), s.summary())
		}
	}
}

// A swarm is three managers and the writes that they received.
type swarm struct {
	hosts            []*lab.Host
	initialElections int // elections while the swarm was created

	mu      sync.Mutex // guards the fields below
	took    sample
	refused []string
}

// raise creates a swarm of managers. The first one initializes it.
func (s *swarm) raise(ctx context.Context, l *lab.Lab, names ...string) error {
	for _, name := range names {
		h, err := l.Host(name)
		if err == nil {
			err = h.Boot(ctx)
		}
		if err == nil {
			err = h.StartDaemon(ctx)
		}
		if err != nil {
			return err
		}
		s.hosts = append(s.hosts, h)
	}
	first := s.hosts[0]
	token, err := run(ctx, first, "until ctl info >/dev/null 2>&1; do sleep 0.1; done; ctl swarm init >/dev/null && ctl swarm join-token -q manager")
	for _, h := range s.hosts[1:] {
		if err == nil {
			_, err = run(ctx, h, "until ctl info >/dev/null 2>&1; do sleep 0.1; done; ctl swarm join --token "+strings.TrimSpace(token)+" "+first.Name()+":2377")
		}
	}
	if err == nil {
		_, err = run(ctx, first, `until [ "$(ctl node ls | grep -cE 'Leader|Reachable')" = 3 ]; do sleep 0.2; done`)
	}
	s.initialElections = s.countElections()
	return err
}

// run runs a command that must succeed.
func run(ctx context.Context, h *lab.Host, line string) (string, error) {
	r, err := h.Shell(ctx, line)
	if err == nil && r.Code != 0 {
		err = fmt.Errorf("%s$ %s: exit code %d: %s", h.Name(), line, r.Code, r.Stderr)
	}
	return r.Stdout, err
}

// write sends one write per second to a manager.
func (s *swarm) write(ctx context.Context, n int) {
	h := s.hosts[n]
	for i := 0; ctx.Err() == nil; i++ {
		began := time.Now()
		r, err := h.Shell(ctx, fmt.Sprintf("ctl node update --label-add calm=%d %s", i, h.Name()))
		if ctx.Err() != nil {
			return
		}
		s.mu.Lock()
		s.took.add(time.Since(began))
		if err != nil || r.Code != 0 {
			s.refused = append(s.refused, fmt.Sprintf("%v at %s: %v %s", time.Now().UTC().Format(time.TimeOnly), h.Name(), err, strings.TrimSpace(r.Stderr)))
		}
		s.mu.Unlock()
		wait.Sleep(ctx, time.Second)
	}
}

// countElections counts the elected leaders in the managers' logs.
func (s *swarm) countElections() (n int) {
	for _, h := range s.hosts {
		n += cluster.ElectionsWon(h)
	}
	return n
}

func (s *swarm) summary() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return fmt.Sprintf("writes %v, refused %d  elections %d  load %s", s.took.reset(), len(s.refused), s.countElections()-s.initialElections, load())
}

func (s *swarm) verdict() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := s.countElections() - s.initialElections; n > 0 || len(s.refused) > 0 {
		return fmt.Errorf("%d elections; %d writes refused: %s", n, len(s.refused), strings.Join(s.refused, "; "))
	}
	return nil
}

func load() string {
	text, _ := os.ReadFile("/proc/loadavg") // a missing file is shown as empty
	one, _, _ := strings.Cut(string(text), " ")
	return one
}
