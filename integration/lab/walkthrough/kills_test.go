//go:build lab

package walkthrough

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
)

// TestContainersSurviveDaemonAndContainerd kills the daemon, its containerd, and both, on a
// manager and a worker with running containers. No task may move or restart.
func TestContainersSurviveDaemonAndContainerd(t *testing.T) {
	ctx, s := open(t)
	swarm(ctx, t, s, []string{"dev01", "dev02"}, "worker")
	ready(ctx, t, s, 2)
	mustRun(ctx, t, s, "dev01", "ctl service create --name still --replicas 4 alpine sleep 1000000", "converged")
	before := tasks(ctx, t, s, "still")
	for _, host := range []string{"dev01", "dev02"} {
		if err := s.recordProcesses(ctx, host, "sleep"); err != nil {
			t.Fatal(err)
		}
	}
	for _, host := range []string{"dev02", "dev01"} {
		for _, kill := range []struct {
			name string
			do   func(context.Context, *Stage, string) error
		}{{"daemon", killDaemon}, {"containerd", killContainerd}, {"both", killDaemonAndContainerd}} {
			t.Logf("== SIGKILL: %s of %s", kill.name, host)
			if err := kill.do(ctx, s, host); err != nil {
				t.Fatal(err)
			}
			ready(ctx, t, s, 2)
			probe(ctx, t, s, host, "probe-"+kill.name+"-"+host)
			if after := tasks(ctx, t, s, "still"); after != before {
				t.Errorf("tasks after SIGKILL of %s of %s:\n%s\nwant:\n%s", kill.name, host, after, before)
			}
			if err := s.checkProcesses(ctx, host, "sleep"); err != nil {
				t.Error(err)
			}
		}
	}
}

// probe runs a service on a host and removes it. This needs a working daemon and
// containerd, so it shows that both have restarted.
func probe(ctx context.Context, t *testing.T, s *Stage, host, name string) {
	t.Helper()
	mustRun(ctx, t, s, "dev01", "ctl service create --name "+name+" --stop-grace-period 100ms --constraint node.hostname=="+host+
		" alpine tail -f /dev/null", "converged")
	mustRun(ctx, t, s, "dev01", "ctl service rm "+name)
	err := s.until(ctx, host, "busybox pidof tail || true", "the containers of the probe have ended", time.Now(), settleLimit,
		func(r lab.Result) error {
			if pids := strings.TrimSpace(r.Stdout); pids != "" {
				return fmt.Errorf("the probe still runs as process %s", pids)
			}
			return nil
		})
	if err != nil {
		t.Fatal(err)
	}
}

// endDaemon kills the daemon alone, and waits for its end.
func endDaemon(ctx context.Context, s *Stage, host string) error {
	if _, err := s.must(ctx, host, "kill -9 $(cat /var/lib/skep/lock)"); err != nil {
		return err
	}
	const line = "ctl lab ls --format '{{.Name}} {{.Daemon}}'"
	return s.until(ctx, here, line, "the daemon has ended", time.Now(), settleLimit, func(r lab.Result) error {
		return checkOutput(here, line, r, []string{host + " stopped"})
	})
}

func killDaemon(ctx context.Context, s *Stage, host string) error {
	if err := endDaemon(ctx, s, host); err != nil {
		return err
	}
	if host != "dev01" { // the only manager
		if err := s.explains(ctx, "dev01", host, host+": no contact for "); err != nil {
			return err
		}
	}
	return s.boot(ctx, host)
}

func killContainerd(ctx context.Context, s *Stage, host string) error {
	_, err := s.must(ctx, host, "kill -9 $(busybox pidof containerd)")
	return err
}

func killDaemonAndContainerd(ctx context.Context, s *Stage, host string) error {
	if err := endDaemon(ctx, s, host); err != nil {
		return err
	}
	if err := killContainerd(ctx, s, host); err != nil {
		return err
	}
	return s.boot(ctx, host)
}

// revocationLimit is the time within which managers must refuse a demoted node.
const revocationLimit = time.Second

// TestDemotionRevokesWithinASecond demotes a manager and sends it a request at once.
func TestDemotionRevokesWithinASecond(t *testing.T) {
	ctx, s := open(t)
	swarm(ctx, t, s, []string{"dev01", "dev02", "dev03"}, "manager", "manager")
	ready(ctx, t, s, 3)
	err := s.until(ctx, "dev03", "ctl node ls", "all three are voters", time.Now(), settleLimit, func(r lab.Result) error {
		got, err := rows(r)
		if err == nil && len(got.where("MANAGER STATUS", "Reachable")) != 2 {
			err = fmt.Errorf("%d managers other than the leader are reachable, want 2", len(got.where("MANAGER STATUS", "Reachable")))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	mustRun(ctx, t, s, "dev01", "ctl node demote dev03", "dev03")
	demoted := time.Now()
	err = s.until(ctx, "dev03", "ctl node ls", "the demoted manager refuses requests", demoted, revocationLimit, func(r lab.Result) error {
		if r.Code == 0 || !strings.Contains(r.Stdout+r.Stderr, "not a manager") {
			return fmt.Errorf("exit code %d: %s%s", r.Code, r.Stdout, r.Stderr)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
	ready(ctx, t, s, 3) // the node continues as a worker
}
