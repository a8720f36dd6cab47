//go:build lab

package sick

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/internal/wait"
)

const (
	// recoveryLimit is the time after which a swarm without a fault must be well.
	recoveryLimit = time.Minute
	// pollPause is the time between two checks of a condition, and requestPause that between two requests through a host.
	pollPause    = 500 * time.Millisecond
	requestPause = 200 * time.Millisecond
)

// A setup describes a swarm before its fault.
type setup struct {
	leader   bool   // all hosts are managers, and the leader gets the fault; otherwise one of two workers does
	follower bool   // as leader, but another manager gets the fault
	replicas int    // of the service web
	flags    string // of that service
}

// A swarm is three hosts with their own disks, and the service web.
type swarm struct {
	*testing.T
	*cluster.Fleet
	setup
	sick    *cluster.Member // the host that gets the fault
	manager *cluster.Member // another host, which runs the commands
	program cluster.Process // the replica on the sick host
}

// starting lets one swarm start at a time, so that the others have enough CPU for their time limits.
var starting = make(chan struct{}, 1)

func newSwarm(t *testing.T, c setup) *swarm {
	t.Helper()
	config := cluster.Config{Ctl: fixture.Ctl(t), Managers: 1, Workers: 2, DiskBytes: 1 << 30}
	if c.leader || c.follower {
		config.Managers, config.Workers = 3, 0
	}
	starting <- struct{}{}
	defer func() { <-starting }()
	f, err := cluster.New(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	s := &swarm{T: t, Fleet: f, setup: c, sick: f.Members[1]}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(f.Logs(8 << 10))
		}
		s.must(f.Close()) // also thaws the disks
	})
	if c.leader || c.follower {
		s.sick, err = f.Leader(t.Context())
		s.must(err)
	}
	if c.follower {
		s.sick = f.Others(s.sick)[0]
	}
	s.manager = f.Others(s.sick)[0]
	s.createWeb()
	return s
}

// createWeb creates the service with one replica on the sick host. No constraint keeps it there.
func (s *swarm) createWeb() {
	s.Helper()
	unused := s.Others(s.sick)[s.replicas-1:]
	for _, m := range unused {
		s.ctl("node update --availability pause " + m.Name())
	}
	s.must(s.CreateWeb(s.Context(), "web", fmt.Sprintf("--update-monitor 1s --replicas %d %s", s.replicas, s.flags)))
	for _, m := range unused {
		s.ctl("node update --availability active " + m.Name())
	}
	s.within("the service serves", time.Now(), recoveryLimit, func() error { return s.serves(s.Members) })
	all := s.ProcessesOf("web")
	i := slices.IndexFunc(all, s.sick.Runs)
	if i < 0 {
		s.Fatalf("the programs are %v, want one on %s", all, s.sick.Name())
	}
	s.program = all[i]
}

// must ends the test if one of the steps has failed.
func (s *swarm) must(steps ...error) {
	s.Helper()
	if err := errors.Join(steps...); err != nil {
		s.Fatal(err)
	}
}

// ctl runs a command that must succeed.
func (s *swarm) ctl(args string) {
	s.Helper()
	_, err := s.manager.Run(s.Context(), "ctl "+args)
	s.must(err)
}

// logState logs what an operator sees.
func (s *swarm) logState() {
	s.Helper()
	out, err := s.manager.Run(s.Context(), "exec 2>&1; set -x; ctl node ls; ctl service ps web; ctl explain; ctl explain web; ctl explain "+s.sick.Name())
	s.Log("\n" + out)
	if err != nil {
		s.Log(err)
	}
}

// within waits until check passes. If that takes longer than limit from since, the test fails and continues.
func (s *swarm) within(what string, since time.Time, limit time.Duration, check func() error) {
	s.Helper()
	for err := check(); err != nil; err = check() {
		if !wait.Sleep(s.Context(), pollPause) || time.Since(since) > limit {
			s.Errorf("%s: not within %v: %v", what, limit, err)
			return
		}
	}
	s.Logf("%s: %v after %s", what, time.Since(since).Round(time.Second), since.Format(time.TimeOnly))
}

// holds fails the test unless check passes during the whole span.
func (s *swarm) holds(what string, span time.Duration, check func() error) {
	s.Helper()
	for began := time.Now(); time.Since(began) < span && wait.Sleep(s.Context(), pollPause); {
		if err := check(); err != nil {
			s.Errorf("%s: only for %v, want %v: %v", what, time.Since(began).Round(time.Second), span, err)
			return
		}
	}
}

// sendRequests sends requests through each host, after a delay. The function that it returns ends them, and fails the
// test if one has failed. It first waits until requests have been sent for withdrawLimit.
func (s *swarm) sendRequests(delay time.Duration) (check func()) {
	began := time.Now()
	ctx, stop := context.WithCancel(s.Context())
	var clients sync.WaitGroup
	s.Cleanup(clients.Wait)
	for _, m := range s.Members {
		clients.Go(func() {
			wait.Sleep(ctx, delay)
			s.requestThrough(ctx, m, began)
		})
	}
	return func() {
		wait.Sleep(ctx, delay+withdrawLimit-time.Since(began))
		stop()
		clients.Wait()
	}
}

func (s *swarm) requestThrough(ctx context.Context, m *cluster.Member, began time.Time) {
	var failed []error
	sent := 0
	for ; ctx.Err() == nil; sent++ {
		at := time.Since(began).Round(100 * time.Millisecond)
		if err := m.Request(context.WithoutCancel(ctx)); err != nil {
			failed = append(failed, fmt.Errorf("at %v: %w", at, err))
		}
		wait.Sleep(ctx, requestPause)
	}
	if n := len(failed); n > 0 {
		s.Errorf("%d of %d requests through %s failed, want none; the first %v; the last %v", n, sent, m.Name(), failed[0], failed[n-1])
	}
}
