package walkthrough

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
)

// StepsOfThree returns the steps for three machines, which need their own stage.
func StepsOfThree() []Step {
	return []Step{
		{"10. A third host joins directly as a manager", createSwarmOfThree},
		{"11. The leader of three is killed: another manager leads, and the lost task runs on another host", killLeaderOfThree},
		{"12. The lost task is shown as Unknown", checkUnknownTask},
		{"13. The killed host starts again: it becomes ready and reachable, and the final state of its task is shown", restartKilledHost},
		{"14. Tasks do not move back; a new service uses all hosts; service balance moves one task", balanceTasks},
		{"15. The host of a web server is killed: clients still get answers at the published port", killWebHost},
	}
}

// takeoverLimit is the time from the loss of a leader's host to the first response of the
// next leader.
const takeoverLimit = 3 * time.Second

var three = []string{"dev01", "dev02", "dev03"}

func createSwarmOfThree(ctx context.Context, s *Stage) error {
	if err := s.StartHosts(ctx, three...); err != nil {
		return err
	}
	if _, err := s.must(ctx, "dev01", "ctl swarm init"); err != nil {
		return err
	}
	if err := s.readTokens(ctx, "dev01"); err != nil {
		return err
	}
	if err := s.Join(ctx, "dev02", "worker"); err != nil {
		return err
	}
	if _, err := s.must(ctx, "dev01", "ctl node promote dev02"); err != nil {
		return err
	}
	if err := s.Join(ctx, "dev03", "manager"); err != nil {
		return err
	}
	return s.until(ctx, "dev01", "ctl node ls", "three managers", time.Now(), settleLimit, nodes(
		[]string{"dev01", "STATUS", "Ready", "MANAGER STATUS", "Leader"},
		[]string{"dev02", "STATUS", "Ready", "MANAGER STATUS", "Reachable"},
		[]string{"dev03", "STATUS", "Ready", "MANAGER STATUS", "Reachable"},
	))
}

// tasksOn checks that count tasks of a service run, at least one on each host.
func tasksOn(hosts []string, service string, count int) func(lab.Result) error {
	return func(r lab.Result) error {
		got, err := rows(r)
		if err != nil {
			return err
		}
		run := current(got, service)
		if len(run) != count {
			return fmt.Errorf("%d tasks run, want %d", len(run), count)
		}
		for _, h := range hosts {
			if len(run.where("NODE", h)) == 0 {
				return fmt.Errorf("no task runs on %s", h)
			}
		}
		return nil
	}
}

func killLeaderOfThree(ctx context.Context, s *Stage) error {
	if _, err := s.must(ctx, "dev01", "ctl service create --name ping --replicas 3 "+s.pingGateway(), "converged"); err != nil {
		return err
	}
	if err := s.until(ctx, "dev01", "ctl service ps ping", "one task runs on each host", time.Now(), settleLimit, tasksOn(three, "ping", 3)); err != nil {
		return err
	}
	if err := s.kill(ctx, "dev01"); err != nil {
		return err
	}
	began := time.Now()
	if err := s.until(ctx, "dev02", "ctl node ls", "another manager leads", began, takeoverLimit, func(r lab.Result) error {
		got, err := rows(r)
		if err != nil {
			return err
		}
		leaders := got.where("MANAGER STATUS", "Leader")
		if len(leaders) != 1 || leaders[0]["HOSTNAME"] == "dev01" {
			return errors.New("no new leader")
		}
		return nil
	}); err != nil {
		return err
	}
	if err := s.until(ctx, "dev02", "ctl node ls", "the killed host is shown as unreachable", began, refillLimit, func(r lab.Result) error {
		got, err := rows(r)
		if err != nil {
			return err
		}
		row, err := got.one("HOSTNAME", "dev01")
		if err == nil && (row["STATUS"] == "Ready" || row["MANAGER STATUS"] != "Unreachable") {
			err = fmt.Errorf("dev01 is %s and %s, want not ready and unreachable", row["STATUS"], row["MANAGER STATUS"])
		}
		return err
	}); err != nil {
		return err
	}
	return s.until(ctx, "dev02", "ctl service ps ping", "the lost task runs on another host", began, refillLimit, tasksOn([]string{"dev02", "dev03"}, "ping", 3))
}

func checkUnknownTask(ctx context.Context, s *Stage) error {
	r, err := s.must(ctx, "dev02", "ctl service ps ping", "Unknown")
	if err != nil {
		return err
	}
	if _, err := s.must(ctx, "dev02", "ctl explain dev01", "dev01: it is down for "); err != nil {
		return err
	}
	row, err := parseTable(r.Stdout).one("NODE", "dev01")
	if err != nil {
		return err
	}
	if !strings.HasPrefix(row["CURRENT STATE"], "Unknown") || row["DESIRED STATE"] != "Shutdown" {
		return fmt.Errorf("the lost task is %s, desired %s; want Unknown, Shutdown", row["CURRENT STATE"], row["DESIRED STATE"])
	}
	return nil
}

func restartKilledHost(ctx context.Context, s *Stage) error {
	began := time.Now()
	if err := s.boot(ctx, "dev01"); err != nil {
		return err
	}
	if err := s.until(ctx, "dev02", "ctl node ls", "dev01 is ready and reachable", began, returnLimit, func(r lab.Result) error {
		got, err := rows(r)
		if err != nil {
			return err
		}
		row, err := got.one("HOSTNAME", "dev01")
		if err != nil {
			return err
		}
		return cells(row, "STATUS", "Ready", "MANAGER STATUS", "Reachable")
	}); err != nil {
		return err
	}
	var end map[string]string
	if err := s.until(ctx, "dev02", "ctl service ps ping", "the final state of the lost task is shown", began, returnLimit, func(r lab.Result) error {
		got, err := rows(r)
		if err != nil {
			return err
		}
		row, err := got.one("NODE", "dev01")
		if err != nil {
			return err
		}
		if strings.HasPrefix(row["CURRENT STATE"], "Unknown") || strings.HasPrefix(row["CURRENT STATE"], "Running") {
			return fmt.Errorf("the lost task is %s, want a final state", row["CURRENT STATE"])
		}
		end = row
		return nil
	}); err != nil {
		return err
	}
	if !strings.HasPrefix(end["CURRENT STATE"], "Failed") || end["ERROR"] == "" {
		s.recordFailure(fmt.Errorf("the task of the killed host is %q, error %q; want Failed and a reason", end["CURRENT STATE"], end["ERROR"]))
	}
	return nil
}

// balanceTasks moves one task to the host that has returned. The others must continue.
func balanceTasks(ctx context.Context, s *Stage) error {
	r, err := s.must(ctx, "dev02", "ctl service ps ping")
	if err != nil {
		return err
	}
	before := current(parseTable(r.Stdout), "ping")
	if n := len(before.where("NODE", "dev01")); n != 0 {
		return fmt.Errorf("%d tasks moved back to dev01, want 0", n)
	}
	if _, err := s.must(ctx, "dev02", "ctl service create --name fresh --replicas 3 "+s.pingGateway(), "converged"); err != nil {
		return err
	}
	if err := s.until(ctx, "dev02", "ctl service ps fresh", "a new service uses all hosts", time.Now(), settleLimit, tasksOn(three, "fresh", 3)); err != nil {
		return err
	}
	if _, err := s.must(ctx, "dev02", "ctl service balance", "1 of 6 tasks restart", "converged"); err != nil {
		return err
	}
	return s.until(ctx, "dev02", "ctl service ps ping", "one task has moved to dev01", time.Now(), settleLimit, func(r lab.Result) error {
		if err := tasksOn(three, "ping", 3)(r); err != nil {
			return err
		}
		kept := 0
		for _, row := range before {
			kept += len(current(parseTable(r.Stdout), "ping").where("ID", row["ID"]))
		}
		if kept != 2 {
			return fmt.Errorf("%d of 3 tasks continue, want 2", kept)
		}
		return nil
	})
}
