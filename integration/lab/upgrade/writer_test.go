//go:build lab

package upgrade

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"strings"
	"sync"

	"github.com/skep-project/skep/cli"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/internal/featurelevel"
)

// writtenServices is how many services of the writer exist at a time.
const writtenServices = 5

// A writer creates, updates and removes services and sets labels of a node, one command
// after another, and records what was acknowledged. Its commands may use any manager.
type writer struct {
	hosts string
	// run runs ctl with the arguments, and returns its exit code.
	run   func(ctx context.Context, args []string, errs io.Writer) int
	stop  context.CancelFunc
	ended chan struct{}

	mu       sync.Mutex        // held during each command, so that the holder knows that no write is in progress
	services map[string]string // name → value of its label "round"
	label    string            // label of node w1
	writes   int
	err      error // why the writer ended early
}

// startWriter starts the writer. The test ends it.
func (s *swarm) startWriter() {
	var hosts []string
	for _, m := range s.Managers() {
		hosts = append(hosts, "unix://"+m.MachinePath("/run/skep/ctl.sock"))
	}
	ctx, stop := context.WithCancel(s.Context())
	s.writer = &writer{hosts: strings.Join(hosts, ","), stop: stop, ended: make(chan struct{}), services: map[string]string{}, run: runToday}
	if s.from.level < featurelevel.Floor { // today's ctl does not change the services of such a swarm
		programs := s.from.programs(s.T)
		s.writer.run = func(ctx context.Context, args []string, errs io.Writer) int {
			cmd := exec.CommandContext(ctx, programs[len(programs)-1], args[1:]...)
			cmd.Stderr = errs
			_ = cmd.Run() // the exit code is -1 if it has not run
			return cmd.ProcessState.ExitCode()
		}
	}
	go func() {
		defer close(s.writer.ended)
		for round := 1; ctx.Err() == nil && s.writer.round(round); round++ {
		}
	}()
	s.Cleanup(func() {
		stop()
		<-s.writer.ended
	})
}

func runToday(ctx context.Context, args []string, errs io.Writer) int {
	return cli.Main(ctx, args, iostreams.Streams{In: strings.NewReader(""), Out: io.Discard, Err: errs})
}

// round creates a service, changes it and a node's label, and removes an old service. It
// returns false after a failed command.
func (w *writer) round(n int) bool {
	name, round, old := fmt.Sprintf("written%d", n), fmt.Sprint(n), fmt.Sprintf("written%d", n-writtenServices)
	return w.ctl("service create --detach --quiet --replicas 0 --label round=new --name "+name+" alpine", func() { w.services[name] = "new" }) &&
		w.ctl("service update --detach --quiet --label-add round="+round+" "+name, func() { w.services[name] = round }) &&
		w.ctl("node update --label-add round="+round+" w1", func() { w.label = round }) &&
		(n <= writtenServices || w.ctl("service rm "+old, func() { delete(w.services, old) }))
}

// ctl runs one command to its end and records its effect. A command that was refused
// because the managers had no leader had no effect, and is repeated.
func (w *writer) ctl(line string, record func()) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	// The end of the test does not cancel the command, because its outcome would be
	// unknown.
	ctx, stop := context.WithTimeout(context.Background(), waitLimit)
	defer stop()
	args := append([]string{"ctl", "--host", w.hosts}, strings.Fields(line)...)
	for {
		var errs bytes.Buffer
		code := w.run(ctx, args, &errs)
		switch {
		case code == 0:
			record()
			w.writes++
			return true
		case ctx.Err() != nil || !strings.Contains(errs.String(), "The swarm does not have a leader."):
			w.err = fmt.Errorf("ctl %s: exit code %d: %s", line, code, errs.String())
			return false
		}
	}
}

// acknowledged returns the number of acknowledged writes, or why the writer ended.
func (w *writer) acknowledged() (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.writes, w.err
}

// awaitWrites waits until the swarm has acknowledged more writes of the writer.
func (s *swarm) awaitWrites() {
	s.Helper()
	enough, err := s.writer.acknowledged()
	s.must(err)
	enough += 3
	s.must(cluster.Until(s.Context(), waitLimit, func(context.Context) error {
		n, err := s.writer.acknowledged()
		if err == nil && n < enough {
			err = fmt.Errorf("%d of %d writes were acknowledged", n, enough)
		}
		return err
	}))
}

// withoutWriter runs f while the writer pauses between two commands.
func (s *swarm) withoutWriter(f func()) {
	s.writer.mu.Lock()
	defer s.writer.mu.Unlock()
	f()
}

// checkWrites writes through each manager and waits for more writes of the writer. It then
// checks that every manager has exactly the acknowledged values.
func (s *swarm) checkWrites(step string) {
	s.Helper()
	for _, m := range s.Managers() {
		s.mustRun(m, fmt.Sprintf("ctl node update --label-add %s=%s w2", m.Name(), step))
	}
	s.awaitWrites()
	s.writer.mu.Lock()
	defer s.writer.mu.Unlock()
	// "service rm" returns when the service is marked, and the leader deletes it a moment later.
	const kept = "$(ctl service ls --format '{{.Name}} {{.Replicas}}' | awk '/^written/ && !/removing/ { print $1 }')"
	for _, m := range s.Managers() {
		if now := s.labels(m, "service", kept); !maps.Equal(now["round"], s.writer.services) {
			s.Errorf("%s: %s has the services %v, want the acknowledged %v", step, m.Name(), now["round"], s.writer.services)
		}
		if now := s.labels(m, "node", "w1")["round"]["w1"]; now != s.writer.label {
			s.Errorf("%s: %s has the label %q of w1, want the acknowledged %q", step, m.Name(), now, s.writer.label)
		}
		for _, through := range s.Managers() {
			if now := s.labels(m, "node", "w2")[through.Name()]["w2"]; now != step {
				s.Errorf("%s: %s has the label %q for the write through %s, want the name of the step", step, m.Name(), now, through.Name())
			}
		}
	}
	s.Logf("== %s: every manager has all %d writes", step, s.writer.writes)
}

// mustRun runs a command on a host, which must succeed.
func (s *swarm) mustRun(m *cluster.Member, line string) string {
	s.Helper()
	out, err := m.Run(s.Context(), line)
	s.must(err)
	return out
}

// labels returns the labels of services or nodes, as a manager reports them: by label and
// then by the object's name.
func (s *swarm) labels(m *cluster.Member, kind, objects string) map[string]map[string]string {
	s.Helper()
	var found []struct {
		Spec struct {
			Name   string
			Labels map[string]string
		}
		Description struct{ Hostname string }
	}
	if text := s.mustRun(m, "ctl "+kind+" inspect "+objects); json.Unmarshal([]byte(text), &found) != nil {
		s.Fatalf("%s: ctl %s inspect %s: %s", m.Name(), kind, objects, text)
	}
	out := map[string]map[string]string{}
	for _, o := range found {
		for label, value := range o.Spec.Labels {
			if out[label] == nil {
				out[label] = map[string]string{}
			}
			out[label][cmp.Or(o.Description.Hostname, o.Spec.Name)] = value
		}
	}
	return out
}
