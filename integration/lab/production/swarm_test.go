//go:build lab

package production

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/lab/hosts"
	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/hostsetup"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/integration/internal/patroni"
	"github.com/skep-project/skep/internal/wait"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

const (
	// desk is outside the swarm. It has the client, the team's context and the ACME server. spare replaces a lost host,
	// and lastResort all hosts. twin boots from a copy of another host's disk.
	desk, spare, lastResort, twin = "desk", "dev04", "new01", "twin"
	// source is the folder of the example, and folder its copy on a host, which outlasts a power cut.
	source, folder = "../../../examples/production", hosts.HostDir + "/production"
	// prelude keeps files and contexts out of the home directory, which lab hosts share with the machine.
	prelude = "set -e; cd " + folder + "; export HOME=/tmp XDG_CONFIG_HOME=/tmp PATH=/tmp/bin:$PATH; "
)

// A variant is one way to run the database.
type variant int

const (
	pinned        variant = iota // one task on a pinned volume, with backups
	clusterVolume                // one task on a cluster volume with --failover
	replicated                   // three members under Patroni
)

// A swarm is the three managers of the guide, with the machines around them.
type swarm struct {
	*fixture.Stage
	variant  variant
	setups   map[string]hostsetup.Setup // by host
	dataPort int                        // the UDP port of the data path
	nodes    []string                   // the hosts of the swarm
	admin    string                     // the node that runs commands; a fault is on another one
	store    *lab.Store
	values   *strings.Replacer // replaces the example values of the guide and its files
	client   *client
}

func (s *swarm) check(errs ...error) {
	s.Helper()
	if err := errors.Join(errs...); err != nil {
		s.Fatal(err)
	}
}

// on runs commands on a host, which must all succeed.
func (s *swarm) on(host, script string, want ...string) string {
	s.Helper()
	return strings.TrimSpace(s.Must(host, prelude+script, want...))
}

// do runs commands as an admin.
func (s *swarm) do(script string, want ...string) string {
	s.Helper()
	return strings.TrimSpace(s.Must(s.admin, "set -e; "+script, want...))
}

// within waits until check passes. After limit, the test fails; after twice that, it also ends.
func (s *swarm) within(limit time.Duration, check func() error) {
	s.Helper()
	began := time.Now()
	var last error
	for err := check(); err != nil; err = check() {
		if last = err; time.Since(began) > 2*limit || !wait.Sleep(s.Ctx, time.Second) {
			s.Fatalf("not within %v: %v", 2*limit, err)
		}
	}
	if took := time.Since(began); took > limit {
		s.Errorf("after %v, want at most %v: %v", took.Round(time.Second), limit, last)
	}
}

// prints waits until a command of an admin prints each text.
func (s *swarm) prints(limit time.Duration, line string, want ...string) {
	s.Helper()
	s.printsOn(s.admin, limit, line, want...)
}

func (s *swarm) printsOn(host string, limit time.Duration, line string, want ...string) {
	s.Helper()
	var r lab.Result
	s.within(limit, func() (err error) {
		r, err = s.Hosts[host].Exec(s.Ctx, "timeout", "30", "sh", "-c", line)
		if slices.ContainsFunc(want, func(text string) bool { return !strings.Contains(r.Stdout, text) }) {
			return errors.Join(err, fmt.Errorf("%s: got %q, want %q", line, r.Stdout+r.Stderr, want))
		}
		return err
	})
	s.Logf("%s$ %s   [%s]\n%s", host, line, time.Now().Format(time.TimeOnly), r.Stdout)
}

// startDaemon starts a daemon with the flags that systemd would read.
func (s *swarm) startDaemon(host string) {
	s.Helper()
	flags := strings.TrimSpace(s.Must(host, ". /etc/default/skep; "+splitFlags))
	s.check(s.Hosts[host].StartDaemon(s.Ctx, strings.Split(flags, "\n")...))
	s.Until(host, "ctl info | grep Swarm:", "Swarm: ")
}

func (s *swarm) powerOn(host string) {
	s.Helper()
	s.boot(host)
	s.startDaemon(host)
}

// avoid lets another host run the commands.
func (s *swarm) avoid(host string) { s.admin = s.after(host) }

// nodesOf returns a command that prints the node of each running task of a service.
func nodesOf(service string) string {
	return "ctl service ps -f desired-state=running --format '{{.Node}} {{.CurrentState}}' " + service + " | grep ' Running' | cut -d ' ' -f 1"
}

// awaitReplicas waits until all replicas of the proxy and the application run on other hosts.
func (s *swarm) awaitReplicas(limit time.Duration, without string) {
	s.Helper()
	s.prints(limit, nodesOf("proxy_traefik shop_web")+" | grep -vc "+without, "6\n")
}

// makeWhole waits for all managers and services, and gives each host a replica of the proxy and the application.
func (s *swarm) makeWhole() {
	s.Helper()
	s.prints(recoveryLimit, "ctl node ls | grep -cE 'Ready +Active +(Leader|Reachable)'", "3\n")
	s.prints(recoveryLimit, nodesOf("proxy_traefik shop_web")+" | wc -l", "6\n")
	if s.variant == replicated {
		s.awaitMembers()
	} else {
		s.prints(recoveryLimit, nodesOf("shop_db")+" | wc -l", "1\n")
	}
	s.within(recoveryLimit, func() error { // a node that has just booted is ready before its containerd is
		s.do("ctl service balance") // "--balance auto" would wait for ten minutes
		for _, service := range []string{"proxy_traefik", "shop_web"} {
			if nodes := s.do(nodesOf(service)); slices.ContainsFunc(s.nodes, func(n string) bool { return !strings.Contains(nodes, n) }) {
				return fmt.Errorf("%s runs on %q, want %q", service, nodes, s.nodes)
			}
		}
		return nil
	})
	s.prints(recoveryLimit, "ctl explain", "All services are running")
}

// databaseService returns the service that has the data.
func (s *swarm) databaseService() string {
	if s.variant == replicated {
		return "pg_db"
	}
	return "shop_db"
}

// databaseHost returns the host of the database, or of its primary.
func (s *swarm) databaseHost() string {
	s.Helper()
	if s.variant == replicated {
		return s.hostWith(patroni.Primary)
	}
	return s.do(nodesOf("shop_db"))
}

// after returns the node that follows a host in the list of nodes.
func (s *swarm) after(host string) string {
	return s.nodes[(slices.Index(s.nodes, host)+1)%len(s.nodes)]
}

// taskIDs returns the ids of the tasks of the proxy, the application and the database that are meant to run.
func (s *swarm) taskIDs() string {
	s.Helper()
	return s.do("ctl service ps -q -f desired-state=running proxy_traefik shop_web " + s.databaseService() + " | sort")
}

// logOnFailure adds what an operator would look at to the log of a failed test. The caller defers it.
func (s *swarm) logOnFailure() {
	if s.Failed() {
		for _, host := range s.nodes { // "go test -artifacts" keeps these files
			s.check(os.WriteFile(filepath.Join(s.ArtifactDir(), host+".log"), []byte(s.Hosts[host].LogTail(8<<20)), 0o600))
		}
		logs, _ := s.Hosts[s.admin].Shell(s.Ctx, "for s in $(ctl service ls -q); do timeout 5 ctl service logs -t $s 2>&1; done") // of the hosts that answer
		s.check(os.WriteFile(filepath.Join(s.ArtifactDir(), "services.log"), []byte(logs.Stdout), 0o600))
		s.Run(s.admin, "ctl node ls; ctl explain; ctl volume ls; for s in $(ctl service ls -q); do ctl service ps --no-trunc $s; timeout 5 ctl service logs --tail 5 $s; done")
	}
}
