//go:build lab

package sick

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/internal/wait"
)

// replaced waits until another host runs the slot of the program, and the service answers through the healthy hosts.
func (s *swarm) replaced(since time.Time, limit time.Duration) {
	s.Helper()
	s.within("the task is replaced", since, limit, func() error {
		if err := s.hasSuccessor(); err != nil {
			return err
		}
		return s.serves(s.Others(s.sick))
	})
}

// reported waits until "ctl node ls" shows the sick node as ready with a condition, and "ctl explain" names the node,
// the cause and a command.
func (s *swarm) reported(since time.Time, condition, cause string) {
	s.Helper()
	name := s.sick.Name()
	s.within("the node is reported", since, replaceLimit, func() error {
		if err := s.prints("ctl node ls | grep -w "+name, "Ready", condition); err != nil {
			return err
		}
		return errors.Join(s.prints("ctl explain "+name, name+": ", cause, "next: "), s.prints("ctl explain", name))
	})
	s.logState()
}

// recovers checks that no trace of a fault is left after its repair, and that the host starts containers again.
func (s *swarm) recovers() {
	s.Helper()
	repaired, name := time.Now(), s.sick.Name()
	s.must(s.AwaitReady(s.Context(), recoveryLimit))
	s.within("the swarm is well", repaired, recoveryLimit, func() error {
		return errors.Join(s.converged(), s.serves(s.Members), s.prints("ctl node ls --format '{{.Hostname}} {{.Conditions}}|'", name+" |"))
	})
	s.must(s.Create(s.Context(), "new", "--detach --constraint node.hostname=="+name))
	s.within("the host runs a new task", time.Now(), recoveryLimit, func() error {
		return errors.Join(s.prints("ctl service ps --format '{{.CurrentState}}' new", "Running"), s.prints("ctl explain", "All services are running"))
	})
	if s.Failed() {
		s.logState()
	}
}

// neverTwice fails the test if the service has two programs at once, from now until the end of the test.
func (s *swarm) neverTwice() {
	var watcher sync.WaitGroup
	s.Cleanup(watcher.Wait)
	watcher.Go(func() {
		for wait.Sleep(s.Context(), requestPause) {
			if all := s.ProcessesOf("web"); len(all) > 1 {
				s.Errorf("the programs are %v, want at most one", all)
				return
			}
		}
	})
}

func (s *swarm) hasSuccessor() error {
	all := s.ProcessesOf("web")
	if !slices.ContainsFunc(all, func(p cluster.Process) bool { return p.Slot == s.program.Slot && !s.sick.Runs(p) }) {
		return fmt.Errorf("the programs are %v, want slot %s on another host than %s", all, s.program.Slot, s.sick.Name())
	}
	return nil
}

func (s *swarm) runsAlone() error {
	if all := s.ProcessesOf("web"); !slices.Equal(all, []cluster.Process{s.program}) {
		return fmt.Errorf("the programs are %v, want only %v", all, s.program)
	}
	return nil
}

// converged returns an error unless the hosts run, and the managers report, exactly the replicas of the service.
func (s *swarm) converged() error {
	if all := s.ProcessesOf("web"); len(all) != s.replicas {
		return fmt.Errorf("the programs are %v, want %d", all, s.replicas)
	}
	return s.prints("ctl service ls", fmt.Sprintf("%d/%[1]d", s.replicas))
}

// serves returns an error unless the service answers through each of the hosts, twice for each replica.
func (s *swarm) serves(through []*cluster.Member) error {
	return cluster.RequestEach(s.Context(), through, 2*s.replicas)
}

// prints returns an error unless a command on the manager prints each text.
func (s *swarm) prints(line string, want ...string) error {
	out, err := s.manager.Run(s.Context(), line)
	if err == nil && slices.ContainsFunc(want, func(text string) bool { return !strings.Contains(out, text) }) {
		err = fmt.Errorf("%s: output %q, want %q", line, out, want)
	}
	return err
}
