package walkthrough

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
)

// checkLostQuorum checks the remaining manager after a lost quorum. It must refuse requests within
// the limit and name the unreachable manager. It must show the last known state on
// request, and its container must continue.
func (s *Stage) checkLostQuorum(ctx context.Context, survivor, dead string) error {
	r, err := s.refused(ctx, survivor, "ctl node ls", noLeaderError, dead)
	if err != nil {
		return err
	}
	s.reporter.Timed("the error without a quorum", r.Took, refusalLimit)
	s.recordFailure(checkLimit("the error without a quorum", r.Took, refusalLimit))
	r, err = s.must(ctx, survivor, "ctl node ls --stale", "stale", "dev01", "dev02")
	if err != nil {
		return err
	}
	if _, err := parseTable(r.Stdout).one("HOSTNAME", dead); err != nil {
		return err
	}
	if _, err := s.must(ctx, survivor, "ctl explain ping", "the swarm has no leader, because too few managers respond", dead+" ("); err != nil {
		return err
	}
	s.recordFailure(s.checkProcesses(ctx, survivor, "ping"))
	return nil
}

// bootAndAwait boots a host and waits until both nodes are ready, whichever leads.
func (s *Stage) bootAndAwait(ctx context.Context, host, ask string) error {
	began := time.Now()
	if err := s.boot(ctx, host); err != nil {
		return err
	}
	return s.until(ctx, ask, "ctl node ls", "both nodes are ready", began, returnLimit, func(r lab.Result) error {
		if err := nodes([]string{"dev01", "STATUS", "Ready"}, []string{"dev02", "STATUS", "Ready"})(r); err != nil {
			return err
		}
		got := parseTable(r.Stdout)
		leaders := got.where("MANAGER STATUS", "Leader")
		if len(leaders) != 1 || len(got.where("MANAGER STATUS", "Reachable")) != 1 {
			return errors.New("want one leader and one reachable manager")
		}
		s.leader = leaders[0]["HOSTNAME"]
		return nil
	})
}

// recordTasksAndKill cuts a host's power, after storing its tasks as another host reports them.
func (s *Stage) recordTasksAndKill(ctx context.Context, host, witness string) error {
	r, err := s.run(ctx, witness, "ctl service ps ping")
	if err != nil {
		return err
	}
	got, err := rows(r)
	if err != nil {
		return err
	}
	s.lostTasks = nil
	for _, row := range current(got, "ping").where("NODE", host) {
		s.lostTasks = append(s.lostTasks, row["ID"])
	}
	return s.kill(ctx, host)
}

func killLeader(ctx context.Context, s *Stage) error {
	if err := s.recordTasksAndKill(ctx, "dev01", "dev02"); err != nil {
		return err
	}
	return s.checkLostQuorum(ctx, "dev02", "dev01")
}

func restartLeader(ctx context.Context, s *Stage) error {
	if err := s.bootAndAwait(ctx, "dev01", "dev02"); err != nil {
		return err
	}
	s.recordFailure(s.checkProcesses(ctx, "dev02", "ping"))
	return s.awaitReplacement(ctx, "dev02")
}

// awaitReplacement waits until both replicas run again, and the history shows the end of every
// task that was lost with its host.
func (s *Stage) awaitReplacement(ctx context.Context, ask string) error {
	return s.until(ctx, ask, "ctl service ps ping", "the lost task is replaced and in the history", time.Now(), refillLimit, func(r lab.Result) error {
		got, err := rows(r)
		if err != nil {
			return err
		}
		for _, id := range s.lostTasks {
			row, err := got.one("ID", id)
			if err != nil {
				return err
			}
			if state := row["CURRENT STATE"]; !strings.HasPrefix(row["NAME"], `\_ `) || row["DESIRED STATE"] != "Shutdown" ||
				row["ERROR"] == "" || strings.HasPrefix(state, "Running") || strings.HasPrefix(state, "Unknown") {
				return fmt.Errorf("the lost task %s is %s, desired %s, error %q", id, state, row["DESIRED STATE"], row["ERROR"])
			}
		}
		if n := len(current(got, "ping")); n != 2 {
			return fmt.Errorf("%d tasks run, want 2", n)
		}
		return nil
	})
}

// current returns the rows of running tasks whose desired state is running.
func current(t table, service string) (some table) {
	for _, row := range t.where("CURRENT STATE", "Running") {
		if row["DESIRED STATE"] == "Running" && strings.HasPrefix(row["NAME"], service+".") {
			some = append(some, row)
		}
	}
	return some
}

func killFollower(ctx context.Context, s *Stage) error {
	dead := map[string]string{"dev01": "dev02", "dev02": "dev01"}[s.leader]
	if err := s.recordProcesses(ctx, s.leader, "ping"); err != nil {
		return err
	}
	survivor := s.leader
	if err := s.recordTasksAndKill(ctx, dead, survivor); err != nil {
		return err
	}
	if err := s.checkLostQuorum(ctx, survivor, dead); err != nil {
		return err
	}
	if err := s.bootAndAwait(ctx, dead, survivor); err != nil {
		return err
	}
	s.recordFailure(s.checkProcesses(ctx, survivor, "ping"))
	return s.awaitReplacement(ctx, survivor)
}

func forceNewCluster(ctx context.Context, s *Stage) error {
	const survivor, dead = "dev02", "dev01"
	if err := s.kill(ctx, dead); err != nil {
		return err
	}
	before, err := s.processes(ctx, survivor, "ping")
	if err != nil {
		return err
	}
	if _, err := s.must(ctx, survivor, "ctl explain "+dead, "the swarm has no leader, because too few managers respond", "ctl swarm init --force-new-cluster"); err != nil {
		return err
	}
	began := time.Now()
	if _, err := s.must(ctx, survivor, "ctl swarm init --force-new-cluster"); err != nil {
		return err
	}
	if err := s.until(ctx, survivor, "ctl node ls", "the forced cluster has a leader", began, returnLimit, func(r lab.Result) error {
		got, err := rows(r)
		if err != nil {
			return err
		}
		row, err := got.one("HOSTNAME", survivor)
		if err != nil {
			return err
		}
		return cells(row, "STATUS", "Ready", "MANAGER STATUS", "Leader")
	}); err != nil {
		return err
	}
	if err := s.checkKeptState(ctx, survivor); err != nil {
		return err
	}
	if err := s.until(ctx, survivor, "ctl service ps ping", "both tasks run on the remaining host", began, refillLimit, func(r lab.Result) error {
		got, err := rows(r)
		if err == nil && len(current(got, "ping").where("NODE", survivor)) != 2 {
			err = fmt.Errorf("%d tasks run on %s, want 2", len(current(got, "ping").where("NODE", survivor)), survivor)
		}
		return err
	}); err != nil {
		return err
	}
	after, err := s.processes(ctx, survivor, "ping")
	if err == nil && !strings.Contains(" "+after+" ", " "+strings.Fields(before + " ?")[0]+" ") {
		err = fmt.Errorf("the container from before has ended: processes were %s, now %s", before, after)
	}
	return err
}

// checkKeptState checks that a forced new cluster has the same ids, tokens and services as before.
func (s *Stage) checkKeptState(ctx context.Context, host string) error {
	err := s.until(ctx, host, "ctl info", "the forced cluster is active", time.Now(), returnLimit, func(r lab.Result) error {
		if got := clusterID(r); got != s.cluster || got == "" {
			return fmt.Errorf("the cluster id is %q, want %q", got, s.cluster)
		}
		return checkOutput(host, "ctl info", r, []string{"Swarm: active", "Is Manager: true", "Managers: 1"})
	})
	if err != nil {
		return err
	}
	for _, role := range []string{"worker", "manager"} {
		r, err := s.must(ctx, host, "ctl swarm join-token -q "+role)
		if err != nil {
			return err
		}
		if strings.TrimSpace(r.Stdout) != s.tokens[role] {
			s.recordFailure(fmt.Errorf("the %s token has changed", role))
		}
	}
	_, err = s.must(ctx, host, "ctl service ls", "ping")
	return err
}
