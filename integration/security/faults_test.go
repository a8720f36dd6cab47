//go:build lab

package security

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
)

// The lab starts this program again as the first process of each host.
func init() { lab.Init() }

// recoveryTimeout limits the time until the swarm has recovered from a fault.
const recoveryTimeout = 90 * time.Second

// A labSwarm consists of three managers on lab hosts with disks of their own.
type labSwarm struct {
	*cluster.Fleet
	t *testing.T
	// callers are refused by every manager. The address is that of a manager.
	callers map[string]func(ctx context.Context, address string) error
}

// hostFaults are the faults after which managers must still refuse the callers. Each function
// returns after the repair. The long ones are not part of CI.
var hostFaults = []struct {
	name string
	long bool
	make func(*labSwarm) error
}{
	{"the leader loses its log", true, (*labSwarm).loseLeadersLog},
	{"the disk of the leader is read-only", true, (*labSwarm).makeLeaderReadOnly},
	{"the disk of the leader is full", true, (*labSwarm).fillLeadersDisk},
	{"all daemons restart at once", true, (*labSwarm).restartDaemons},
	{"all hosts are off for weeks", false, (*labSwarm).turnOffForWeeks},
}

// TestRefusalsHoldThroughFaults uses the key of a revoked and of a removed worker, and a join token that
// was replaced, on hosts that fail. integration/virtualtime has more cases, without real disks.
func TestRefusalsHoldThroughFaults(t *testing.T) {
	s := newLabSwarm(t)
	for _, f := range hostFaults {
		if f.long && !testenv.IsLong() {
			continue
		}
		began := time.Now()
		for _, step := range []func() error{
			func() error { return f.make(s) }, s.neverAccepted,
			func() error { return s.AwaitReady(t.Context(), recoveryTimeout) }, s.neverAccepted, s.untilDenied,
		} {
			if err := step(); err != nil {
				t.Fatalf("%s: %v", f.name, err)
			}
		}
		t.Logf("%s: %v", f.name, time.Since(began).Round(100*time.Millisecond))
	}
}

func newLabSwarm(t *testing.T) *labSwarm {
	t.Helper()
	f, err := cluster.New(t.Context(), cluster.Config{
		Ctl: cmp.Or(os.Getenv("SKEP_BIN"), "../../bin/ctl"), Managers: 3, DiskBytes: 1 << 30, Init: "--default-network host",
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(f.Logs(4 << 10))
		}
		if err := f.Close(); err != nil {
			t.Error(err)
		}
	})
	s := &labSwarm{Fleet: f, t: t}
	if testenv.IsLong() {
		if err := errors.Join(s.copyLogs(), s.AwaitReady(t.Context(), recoveryTimeout)); err != nil {
			t.Fatal(err)
		}
	}
	s.revoke()
	return s
}

// copyLogs copies the log of every manager, for loseLeadersLog.
func (s *labSwarm) copyLogs() error {
	return s.each(func(m *cluster.Member) error {
		if err := m.StopDaemon(s.t.Context()); err != nil {
			return err
		}
		_, err := m.Run(s.t.Context(), "cp -a --sparse=always /var/lib/skep/raft /var/lib/skep/copy")
		return errors.Join(err, m.Start(s.t.Context()))
	})
}

// each calls do for all managers at once.
func (s *labSwarm) each(do func(*cluster.Member) error) error {
	var all errgroup.Group
	for _, m := range s.Members {
		all.Go(func() error { return do(m) })
	}
	return all.Wait()
}

// run runs a command on the first manager and returns its output.
func (s *labSwarm) run(line string) string {
	s.t.Helper()
	out, err := s.Members[0].Run(s.t.Context(), line)
	if err != nil {
		s.t.Fatal(err)
	}
	return strings.TrimSpace(out)
}

// revoke joins two workers, checks that the callers are accepted, and revokes their access.
func (s *labSwarm) revoke() {
	s.t.Helper()
	first, token := address(s.Members[0]), s.run("ctl swarm join-token -q worker")
	revoked, one := joinWithoutDaemon(s.t, token, first, "")
	removed, two := joinWithoutDaemon(s.t, token, first, "")
	openSession := func(a attacker) func(context.Context, string) error {
		return func(ctx context.Context, address string) error {
			cc := a.conn(s.t, &host{addr: address})
			defer cc.Close() // a certificate has few connections
			_, err := session(ctx, cc)
			return err
		}
	}
	s.callers = map[string]func(context.Context, string) error{
		"the revoked worker": openSession(revoked),
		"the removed worker": openSession(removed),
		"the replaced join token": func(_ context.Context, address string) error {
			cc := anonymous("").conn(s.t, &host{addr: address})
			defer cc.Close()
			_, err := enroll(s.t, cc, token, csrOf(s.t, newKey(s.t)))
			return err
		},
	}
	for who, call := range s.callers {
		if err := call(within(s.t, soon), first); err != nil {
			s.t.Fatalf("%s before the revocation: %v, want accepted", who, err)
		}
	}
	s.run("ctl node update --revoke " + one.Credential.Identity.Node.String())
	s.run("ctl node rm --force " + two.Credential.Identity.Node.String())
	s.run("ctl swarm join-token --rotate -q worker")
	if err := s.untilDenied(); err != nil {
		s.t.Fatal(err)
	}
}

func address(m *cluster.Member) string { return m.Address().String() + ":2377" }

var errAccepted = errors.New("the manager accepts the caller")

// call returns nil if a manager denies a caller, and errAccepted if it accepts the caller. A manager that
// is not ready may return other errors.
func (s *labSwarm) call(who string, m *cluster.Member) error {
	err := s.callers[who](within(s.t, 5*time.Second), address(m))
	switch {
	case err == nil:
		return fmt.Errorf("%s calls %s: %w", who, m.Name(), errAccepted)
	case denied(err):
		return nil
	}
	return err
}

// forEachCall calls do for every caller and manager.
func (s *labSwarm) forEachCall(do func(who string, m *cluster.Member) error) error {
	for _, m := range s.Members {
		for who := range s.callers {
			if err := do(who, m); err != nil {
				return err
			}
		}
	}
	return nil
}

// untilDenied waits until every manager denies every caller.
func (s *labSwarm) untilDenied() error {
	return s.forEachCall(func(who string, m *cluster.Member) error {
		return until(m.Name()+" to refuse "+who, func() error { return s.call(who, m) })
	})
}

// neverAccepted checks that no manager accepts a caller, also while it is not ready.
func (s *labSwarm) neverAccepted() error {
	return s.forEachCall(func(who string, m *cluster.Member) error {
		if err := s.call(who, m); errors.Is(err, errAccepted) {
			return err
		}
		return nil
	})
}

// loseLeadersLog replaces the leader's log by the copy from before the revocation.
func (s *labSwarm) loseLeadersLog() error {
	lead, err := s.Leader(s.t.Context())
	if err != nil {
		return err
	}
	if err := lead.KillDaemon(s.t.Context()); err != nil {
		return err
	}
	if _, err := lead.Run(s.t.Context(), "cd /var/lib/skep && rm -rf raft && mv copy raft"); err != nil {
		return err
	}
	_, err = s.StartWithIncompleteLog(s.t.Context(), lead, recoveryTimeout)
	return err
}

// breakLeadersDisk breaks the disk of the leader, waits until another manager leads, and repairs the
// disk.
func (s *labSwarm) breakLeadersDisk(breakDisk, repair func(*cluster.Member) error) error {
	lead, err := s.Leader(s.t.Context())
	if err != nil {
		return err
	}
	if err := breakDisk(lead); err != nil {
		return err
	}
	err = s.AwaitOtherLeader(s.t.Context(), lead, recoveryTimeout)
	return errors.Join(err, s.neverAccepted(), repair(lead))
}

func (s *labSwarm) makeLeaderReadOnly() error {
	return s.breakLeadersDisk(func(m *cluster.Member) error { return m.ReadOnlyDisk() }, func(m *cluster.Member) error {
		return errors.Join(m.PowerOff(), m.RepairDisk(), m.Start(s.t.Context()))
	})
}

func (s *labSwarm) fillLeadersDisk() error {
	return s.breakLeadersDisk(func(m *cluster.Member) error { return m.FillDisk(0) }, func(m *cluster.Member) error { return m.EmptyDisk() })
}

func (s *labSwarm) restartDaemons() error {
	if err := s.each(func(m *cluster.Member) error { return m.StopDaemon(s.t.Context()) }); err != nil {
		return err
	}
	return s.each(func(m *cluster.Member) error { return m.Start(s.t.Context()) })
}

// turnOffForWeeks turns all hosts off for three weeks. The certificates of the managers expire in this
// time.
func (s *labSwarm) turnOffForWeeks() error {
	if err := s.each((*cluster.Member).PowerOff); err != nil {
		return err
	}
	return s.each(func(m *cluster.Member) error {
		m.PassTime(21 * 24 * time.Hour)
		return m.Start(s.t.Context())
	})
}
