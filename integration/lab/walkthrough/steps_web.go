package walkthrough

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
)

// createWebService creates a service of two web servers, which answer with the name of their host.
const createWebService = "ctl service create --name web --replicas 2 --publish 8080:80 --hostname '{{.Node.Hostname}}' " +
	"--no-resolve-image alpine sh -c 'hostname >/tmp/index.html; httpd -f -h /tmp'"

// requests is the number of requests that must get an answer one after the other.
const requests = 16

// startRequests returns a command that sends requests to the published port of a host without pause, and
// appends each answer to a file.
func startRequests(host string) string {
	return fmt.Sprintf("while sleep 0.05; do timeout 1 busybox wget -qO- http://%s:8080 || echo no answer; done >>/tmp/answers 2>/dev/null &", host)
}

// These commands print the last answers, and the number of answers from each host.
var (
	lastAnswers  = fmt.Sprintf("tail -n %d /tmp/answers", requests)
	countAnswers = "sort /tmp/answers | uniq -c"
)

// killWebHost kills the host of a web server while a client sends requests to the host without one.
func killWebHost(ctx context.Context, s *Stage) error {
	if err := s.startClient(ctx); err != nil {
		return err
	}
	if _, err := s.must(ctx, "dev02", createWebService, "converged"); err != nil {
		return err
	}
	r, err := s.must(ctx, "dev02", "ctl service ps web")
	if err != nil {
		return err
	}
	run := current(parseTable(r.Stdout), "web")
	entry := slices.IndexFunc(three, func(host string) bool { return len(run.where("NODE", host)) == 0 })
	if len(run) != 2 || entry < 0 || run[0]["NODE"] == run[1]["NODE"] {
		return errors.New("the two web servers do not run on two hosts")
	}
	lost, other := run[0]["NODE"], run[1]["NODE"]
	if _, err := s.must(ctx, "client", startRequests(three[entry])); err != nil {
		return err
	}
	if err := s.until(ctx, "client", lastAnswers, "both web servers answer at the port of the third host", time.Now(), settleLimit, answers(lost, other)); err != nil {
		return err
	}
	if err := s.kill(ctx, lost); err != nil {
		return err
	}
	began := time.Now()
	if _, err := s.must(ctx, "client", "echo "+lost+" is killed >>/tmp/answers"); err != nil {
		return err
	}
	if err := s.until(ctx, "client", lastAnswers, "the other web server answers every request", began, refillLimit, answers(other)); err != nil {
		return err
	}
	if _, err := s.must(ctx, "client", countAnswers); err != nil {
		return err
	}
	err = s.until(ctx, three[entry], "ctl service ps web", "the lost web server is replaced", began, refillLimit, func(r lab.Result) error {
		got, err := rows(r)
		if run := current(got, "web"); err == nil && (len(run) != 2 || len(run.where("NODE", lost)) > 0) {
			err = fmt.Errorf("%d web servers run, %d of them on %s; want 2 on other hosts", len(run), len(run.where("NODE", lost)), lost)
		}
		return err
	})
	if err != nil {
		return err
	}
	_, err = s.must(ctx, three[entry], "ctl explain "+lost, lost+": it is down for ")
	return err
}

// startClient boots a host that belongs to no swarm.
func (s *Stage) startClient(ctx context.Context) error {
	s.reporter.Event("client is a host outside the swarm")
	return s.StartHosts(ctx, "client")
}

// answers returns a check that each of the last requests got an answer, some of them from each of the
// hosts.
func answers(hosts ...string) func(lab.Result) error {
	return func(r lab.Result) error {
		got := strings.Split(strings.TrimSpace(r.Stdout), "\n")
		for _, line := range got {
			if len(got) < requests || !slices.Contains(three, line) {
				return fmt.Errorf("%d lines, among them %q; want %d answers", len(got), line, requests)
			}
		}
		for _, h := range hosts {
			if !slices.Contains(got, h) {
				return fmt.Errorf("no answer from %s", h)
			}
		}
		return nil
	}
}
