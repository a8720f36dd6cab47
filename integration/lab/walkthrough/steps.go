package walkthrough

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
)

// A Step is an action of the operator with its expected result.
type Step struct {
	// Name is the step's number and purpose.
	Name string
	// Do runs the step. It returns an error if a check fails.
	Do func(ctx context.Context, s *Stage) error
}

// Time limits, measured from the cause of each change.
const (
	refusalLimit = 3 * time.Second  // a command reports a lost quorum instead of waiting
	returnLimit  = 15 * time.Second // a restarted host is a member again
	refillLimit  = 30 * time.Second // a lost task is replaced once there is a quorum
	settleLimit  = 30 * time.Second // a role change or a new service is complete
)

// noLeaderError is the error of Docker Swarm that an operator expects.
const noLeaderError = "The swarm does not have a leader. It's possible that too few managers are online. " +
	"Make sure more than half of the managers are online."

// Steps returns the steps for two machines.
func Steps() []Step {
	return []Step{
		{"0. The daemons of two hosts are started", startTwoHosts},
		{"1. A swarm of two nodes is created", initAndJoin},
		{"2. Both nodes are listed, and the one that serves the command is marked", listNodes},
		{"3. A worker refuses manager commands and names its managers", checkWorkerRefusal},
		{"4. The worker is promoted, with a warning that two managers tolerate no failure", promoteWorker},
		{"5. The managers and the cluster settings are inspected", inspectManagers},
		{"6. A service is created and runs on both hosts", createService},
		{"7. The leader is killed: commands fail soon with the reason, and the other container continues", killLeader},
		{"8. The killed host starts again: the swarm recovers without a command", restartLeader},
		{"9. The follower is killed and starts again: its task is replaced", killFollower},
		{"9b. The other host is lost: init --force-new-cluster keeps ids, tokens and services", forceNewCluster},
	}
}

// Play runs steps in order. It stops at an error that makes the remaining steps useless,
// and returns all failed checks.
func (s *Stage) Play(ctx context.Context, steps []Step) error {
	var all []error
	for _, step := range steps {
		s.reporter.Step(step)
		s.failures = nil
		err := step.Do(ctx, s)
		if fault := errors.Join(append(s.failures, err)...); fault != nil {
			all = append(all, fmt.Errorf("step %s: %w", step.Name, fault))
		}
		if err != nil {
			break
		}
	}
	return errors.Join(all...)
}

func startTwoHosts(ctx context.Context, s *Stage) error {
	began := time.Now()
	if err := s.StartHosts(ctx, "dev01", "dev02"); err != nil {
		return err
	}
	s.reporter.Timed("two hosts and their daemons run", time.Since(began), daemonTimeout)
	return nil
}

func initAndJoin(ctx context.Context, s *Stage) error {
	if _, err := s.must(ctx, "dev01", "ctl swarm init", "Swarm initialized: current node (", "is now a manager", "ctl swarm join --token"); err != nil {
		return err
	}
	if err := s.readTokens(ctx, "dev01"); err != nil {
		return err
	}
	return s.Join(ctx, "dev02", "worker")
}

// readTokens reads the join tokens.
func (s *Stage) readTokens(ctx context.Context, host string) error {
	for _, role := range []string{"worker", "manager"} {
		r, err := s.must(ctx, host, "ctl swarm join-token -q "+role)
		if err != nil {
			return err
		}
		s.tokens[role] = strings.TrimSpace(r.Stdout)
	}
	return nil
}

// Join joins a host to the swarm of dev01.
func (s *Stage) Join(ctx context.Context, host, role string) error {
	_, err := s.must(ctx, host, "ctl swarm join --token "+s.tokens[role]+" dev01:2377", "This node joined a swarm as a "+role+".")
	return err
}

// nodes returns a check of the output of "ctl node ls". Each want is a hostname and the
// cells of its row.
func nodes(want ...[]string) func(lab.Result) error {
	return func(r lab.Result) error {
		got, err := rows(r)
		if err != nil {
			return err
		}
		if len(got) != len(want) {
			return fmt.Errorf("%d nodes, want %d", len(got), len(want))
		}
		for _, w := range want {
			row, err := got.one("HOSTNAME", w[0])
			if err != nil {
				return err
			}
			if err := cells(row, w[1:]...); err != nil {
				return err
			}
		}
		return nil
	}
}

func listNodes(ctx context.Context, s *Stage) error {
	return s.until(ctx, "dev01", "ctl node ls", "both nodes are ready", time.Now(), settleLimit, func(r lab.Result) error {
		if err := nodes(
			[]string{"dev01", "STATUS", "Ready", "AVAILABILITY", "Active", "MANAGER STATUS", "Leader"},
			[]string{"dev02", "STATUS", "Ready", "AVAILABILITY", "Active", "MANAGER STATUS", ""},
		)(r); err != nil {
			return err
		}
		lines := regexp.MustCompile(`(?m)^[0-9a-z]{25} \*\s+dev01\s`)
		if !lines.MatchString(r.Stdout) {
			return errors.New("dev01, which served the command, is not marked with *")
		}
		return nil
	})
}

func checkWorkerRefusal(ctx context.Context, s *Stage) error {
	if _, err := s.refused(ctx, "dev02", "ctl node ls", "this node is not a manager", s.hosts["dev01"].address+":2377"); err != nil {
		return err
	}
	r, err := s.must(ctx, "dev02", "ctl info", "Swarm: active", "Is Manager: false", "Manager Addresses:",
		s.hosts["dev01"].address+":2377")
	if strings.Contains(r.Stdout, "ClusterID") {
		s.recordFailure(errors.New("ctl info on a worker shows the cluster id, want managers only"))
	}
	return err
}

func promoteWorker(ctx context.Context, s *Stage) error {
	began := time.Now()
	if _, err := s.must(ctx, "dev01", "ctl node promote dev02", "Node dev02 promoted to a manager in the swarm.", "two"); err != nil {
		return err
	}
	return s.until(ctx, "dev01", "ctl node ls", "dev02 is a manager", began, settleLimit, nodes(
		[]string{"dev01", "STATUS", "Ready", "MANAGER STATUS", "Leader"},
		[]string{"dev02", "STATUS", "Ready", "MANAGER STATUS", "Reachable"},
	))
}

func inspectManagers(ctx context.Context, s *Stage) error {
	for host, leads := range map[string]string{"dev01": "Yes", "dev02": "No"} {
		r, err := s.must(ctx, "dev01", "ctl node inspect --pretty "+host, "Manager Status:", s.hosts[host].address+":2377")
		if err != nil {
			return err
		}
		for _, line := range []string{`Raft Status:\s+Reachable`, `Leader:\s+` + leads} {
			if !regexp.MustCompile(line).MatchString(r.Stdout) {
				s.recordFailure(fmt.Errorf("ctl node inspect %s: no line matches %q", host, line))
			}
		}
	}
	r, err := s.must(ctx, "dev02", "ctl info", "Swarm: active", "NodeID:", "Is Manager: true", "ClusterID:", "Managers: 2", "Nodes: 2",
		"Orchestration:", "Raft:", "Dispatcher:", "CA Configuration:", "Node Address: "+s.hosts["dev02"].address,
		s.hosts["dev01"].address+":2377", s.hosts["dev02"].address+":2377")
	s.cluster = clusterID(r)
	return err
}

func clusterID(r lab.Result) string {
	found := regexp.MustCompile(`ClusterID:\s+(\S+)`).FindStringSubmatch(r.Stdout)
	if found == nil {
		return ""
	}
	return found[1]
}

// pingGateway returns the flags, image and command of a service that pings the gateway of the lab, which always responds.
func (s *Stage) pingGateway() string {
	return "--cap-add NET_RAW --host gateway:" + s.gateway.String() + " alpine ping gateway"
}

func createService(ctx context.Context, s *Stage) error {
	began := time.Now()
	if _, err := s.must(ctx, "dev01", "ctl service create --name ping --replicas 2 "+s.pingGateway(), "verify: Service", "converged"); err != nil {
		return err
	}
	s.reporter.Timed("the service has converged", time.Since(began), settleLimit)
	err := s.until(ctx, "dev01", "ctl service ps ping", "one task runs on each host", began, settleLimit, func(r lab.Result) error {
		got, err := rows(r)
		if err != nil {
			return err
		}
		for _, host := range []string{"dev01", "dev02"} {
			row, err := got.one("NODE", host)
			if err != nil {
				return err
			}
			if !strings.HasPrefix(row["CURRENT STATE"], "Running") || row["DESIRED STATE"] != "Running" {
				return fmt.Errorf("%s is %s, desired %s", row["NAME"], row["CURRENT STATE"], row["DESIRED STATE"])
			}
		}
		return nil
	})
	return errors.Join(err, s.recordProcesses(ctx, "dev01", "ping"), s.recordProcesses(ctx, "dev02", "ping"))
}
