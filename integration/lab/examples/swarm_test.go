//go:build lab

package examples

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/guide"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
)

// The folder of the examples in the repository, and its copy on each host.
const source, onHost = "../../../examples", "/run/examples"

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

func TestTheExampleStacksWorkAsTheirREADMEsSay(t *testing.T) {
	testenv.Need(t, testenv.Root, "curl", "openssl")
	stacks, err := filepath.Glob(source + "/*/stack.yml")
	stacks = slices.DeleteFunc(stacks, func(path string) bool { return path == source+"/postgresql-ha/stack.yml" }) // package failover runs it
	if err != nil || len(stacks) != len(checks) {
		t.Fatalf("got the stacks %q, %v; want one for each of the %d checks", stacks, err, len(checks))
	}
	s := newSwarm(t)
	var all sync.WaitGroup // the checks mostly wait, and t.Parallel would run only one for each CPU
	for name, check := range checks {
		all.Go(func() { t.Run(name, func(t *testing.T) { check(&example{s.In(t), name}) }) })
	}
	all.Wait()
	s.MustExit("m1", "ctl swarm check --format '{{.Passed}}'", 1, "host-files", "host-network", "host-users", "capabilities")
}

// newSwarm returns the manager m1 and the worker w1.
func newSwarm(t *testing.T) *fixture.Stage {
	t.Helper()
	s := fixture.NewHostsWithoutPower(t, "m1", "w1")
	var images errgroup.Group
	defer images.Wait()
	images.Go(func() error { return s.Lab.PushImages(s.Ctx, "nginx", "postgres") })
	s.Boot()
	s.Must("m1", "ctl swarm init")
	s.Must("w1", "ctl swarm join --token "+strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))+" m1:2377")
	for _, h := range s.Hosts {
		if err := os.CopyFS(h.MachinePath(onHost), os.DirFS(source)); err != nil {
			t.Fatal(err)
		}
	}
	if err := images.Wait(); err != nil {
		t.Fatal(err)
	}
	return s
}

// An example is one folder of the examples, on a swarm.
type example struct {
	*fixture.Stage
	name string
}

func (e *example) read(file string) string {
	e.Helper()
	text, err := os.ReadFile(filepath.Join(source, e.name, file))
	if err != nil {
		e.Fatal(err)
	}
	return string(text)
}

// inFolder returns a script that runs commands in the folder of the example, until one fails. The proxy of lab hosts
// never answers, so the script calls m1, w1 and the issuer directly.
func (e *example) inFolder(commands string) string {
	return fmt.Sprintf("set -e; export XDG_CONFIG_HOME=/tmp NO_PROXY=m1,w1,%s; cd %s/%s; %s", e.Lab.Gateway(), onHost, e.name, commands)
}

// runSlow is Run with only the time limit of the whole stage, for deployments that pull images on a busy machine.
func (e *example) runSlow(host, line string) lab.Result {
	e.Helper()
	r, err := e.Hosts[host].Shell(e.Ctx, line)
	e.Logf("%s$ %s   [%d, %v]\n%s%s", host, line, r.Code, r.Took, r.Stdout, r.Stderr)
	if err != nil {
		e.Fatal(err)
	}
	return r
}

// endOfOutput matches the next prompt, or the end of the code block.
var endOfOutput = regexp.MustCompile("(?m)^(\\w+\\$ |```)")

// follow runs the commands in a part of a README and returns their output. Each must print what the text shows, where
// "…" stands for anything. A command must fail if and only if the text shows an error.
func (e *example) follow(text string) (printed string) {
	e.Helper()
	commands := guide.Commands(text)
	if len(commands) == 0 {
		e.Fatalf("no commands in %q", text)
	}
	for _, c := range commands {
		_, text, _ = strings.Cut(text, "$ "+c.Line+"\n")
		want := endOfOutput.Split(text, 2)[0]
		pattern := regexp.MustCompile(strings.ReplaceAll(regexp.QuoteMeta(want), "…", ".*"))
		r := e.runSlow(c.Host, e.inFolder(c.Line))
		if failed := r.Code != 0; failed != strings.Contains(want, "error:") || !pattern.MatchString(r.Stdout+r.Stderr) {
			e.Fatalf("%s: got the exit code %d and %q, want %q", c.Line, r.Code, r.Stdout+r.Stderr, want)
		}
		printed += r.Stdout
	}
	return printed
}

// checkHardened checks the limits that examples/README.md states for each container.
func (e *example) checkHardened(tasks ...string) {
	e.Helper()
	for _, task := range tasks {
		got := e.Must("m1", "ctl exec "+task+" grep -hE '^(Uid|CapBnd|NoNewPrivs)| / overlay' /proc/1/status /proc/mounts",
			"CapBnd:\t0000000000000000", "NoNewPrivs:\t1", " / overlay ro,")
		if strings.Contains(got, "Uid:\t0\t") {
			e.Errorf("%s runs as root", task)
		}
	}
}
