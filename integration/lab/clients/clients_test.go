//go:build lab

package clients

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/testenv"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

// newHosts creates the hosts m1 and w1, which belong to no swarm. m1 has the packages, and the files of testdata in /tmp/testdata.
func newHosts(t *testing.T, packages ...string) *fixture.Stage {
	t.Helper()
	testenv.Long(t)
	s := fixture.NewHosts(t, "m1", "w1")
	if len(packages) > 0 {
		install(s, "m1", packages...)
	}
	if err := os.CopyFS(s.Hosts["m1"].MachinePath("/tmp/testdata"), os.DirFS("testdata")); err != nil {
		t.Fatal(err)
	}
	return s
}

func install(s *fixture.Stage, host string, packages ...string) {
	s.Helper()
	if err := s.Hosts[host].Install(s.Ctx, packages...); err != nil {
		s.Fatal(err)
	}
}

// newSwarm is newHosts with a swarm, whose manager is m1.
func newSwarm(t *testing.T, packages ...string) *fixture.Stage {
	t.Helper()
	s := newHosts(t, packages...)
	s.Must("m1", "ctl swarm init")
	s.Must("w1", "ctl swarm join --token "+strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))+" m1:2377")
	s.Until("m1", "ctl node ls --filter name=w1", "Ready")
	return s
}

// defaultSocket is where the programs expect Docker. Each lab host has its own /run.
const defaultSocket = "/run/docker.sock"

// serve serves Docker's API on a host, with the permissions of its root.
func serve(s *fixture.Stage, host, socket string) {
	s.Helper()
	s.Must(host, "nohup ctl context serve --docker unix://"+socket+" >/tmp/serve 2>&1 </dev/null &")
	s.Until(host, "test -S "+socket+" && echo listening", "listening")
}

// run runs a program in /tmp/testdata of m1, and returns its output. It must succeed, and may take as long as the test.
func run(s *fixture.Stage, line string) string {
	s.Helper()
	r, err := s.Hosts["m1"].Shell(s.Ctx, "cd /tmp/testdata && "+line)
	s.Logf("m1$ %s   [%d, %v]\n%s%s", line, r.Code, r.Took.Round(time.Millisecond), r.Stdout, r.Stderr)
	if err != nil || r.Code != 0 {
		s.Fatalf("%s: exit code %d, %v", line, r.Code, err)
	}
	return r.Stdout
}

// checkEmpty checks that a program has removed all that it has created.
func checkEmpty(s *fixture.Stage) {
	s.Helper()
	s.Until("m1", "ctl service ls -q; ctl secret ls -q; ctl config ls -q; ctl volume ls -q; ctl network ls --format '{{.Name}}' | grep -vx isolated", "")
}

func TestDockerodeManagesAService(t *testing.T) {
	s := newSwarm(t)
	modules := s.Share("m1", testenv.Built(t, "SKEP_DOCKERODE", "node_modules"))
	serve(s, "m1", defaultSocket)
	run(s, "NODE_PATH="+modules+" node panel.js")
	checkEmpty(s)
}

func TestTheLibraryForPythonManagesAService(t *testing.T) {
	s := newSwarm(t, "python3-docker")
	serve(s, "m1", defaultSocket)
	run(s, "/usr/bin/python3 deploy.py")
	checkEmpty(s)
}
