package cli_test

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/mattn/go-shellwords"
	"google.golang.org/protobuf/proto"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var rewrite = flag.Bool("update", false, "rewrite the golden files")

// commandLine matches a command in a test file. A number after "$" is the width of the
// terminal.
var commandLine = regexp.MustCompile(`^\$(\d*) ctl (.*)`)

// TestGoldenFiles runs the commands of each file under testdata and compares their
// output. Lines on standard error begin with "! ". The exit code follows if it is not 0.
func TestGoldenFiles(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("golden files: %v, %d found", err, len(files))
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			old, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			got := runCommands(t, filepath.Base(file), string(old))
			if *rewrite {
				if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			if diff := cmp.Diff(string(old), got); diff != "" && !*rewrite {
				t.Errorf("answers differ (-want +got), -update rewrites them:\n%s", diff)
			}
		})
	}
}

// runCommands keeps the comments and commands of text and replaces the output of each
// command.
func runCommands(t *testing.T, name, text string) string {
	t.Helper()
	var b strings.Builder
	swarm := swarmFor(name)
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, "\n")
		if strings.HasPrefix(line, "# ") {
			b.WriteString(line + "\n")
		}
		command := commandLine.FindStringSubmatch(line)
		if command == nil {
			continue
		}
		width, _ := strconv.Atoi(command[1]) // no number means no terminal
		args, err := shellwords.Parse(command[2])
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		r := clitest.RunIn(t, t.Context(), swarm, iostreams.Streams{Width: func() int { return width }}, args...)
		b.WriteString(line + "\n----\n" + r.Out)
		for stderr := range strings.Lines(r.Err) {
			b.WriteString("! " + stderr)
		}
		if r.Code != 0 {
			fmt.Fprintf(&b, "exit %d\n", r.Code)
		}
		b.WriteString("\n")
	}
	return b.String()
}

// swarmFor returns the swarm for a file's commands.
func swarmFor(name string) *clitest.Swarm {
	switch name {
	case "nodaemon.txt":
		return nil
	case "worker.txt":
		s := clitest.ThreeManagers()
		s.Worker = true
		s.Daemon.Role, s.Daemon.Leader = 1, false
		return s
	case "fresh.txt":
		s := clitest.ThreeManagers()
		s.Daemon.Reset()
		s.Daemon.State, s.Daemon.Hostname = 1, "dev01"
		return s
	}
	s := clitest.ThreeManagers().AddPing()
	if name == "token.txt" {
		s.AddTokens()
	}
	if slices.Contains([]string{"network.txt", "port.txt", "limited_ports.txt", "dns.txt", "health.txt", "limits.txt", "devices.txt", "stack.txt"}, name) {
		s.AddNetworks()
	}
	if name == "narrow.txt" {
		addLongNames(s)
	}
	if name == "node.txt" {
		addFaultyNodes(s)
	}
	return s
}

// addFaultyNodes adds a worker that is down, one with an expired certificate, and a
// manager whose state differs from the others'.
func addFaultyNodes(s *clitest.Swarm) {
	s.Nodes[2].Manager.StateDiffersSince = clitest.Ago(time.Hour)
	for _, name := range []string{"dev11", "dev12"} {
		n := proto.CloneOf(s.Nodes[3])
		n.Node.Id, n.Node.Description.Hostname, n.Node.Previous = clitest.ID(name), name, nil
		s.Nodes = append(s.Nodes, n)
	}
	s.Nodes[4].Node.Status.State = modelv1.NodeState_NODE_STATE_DOWN
	s.Nodes[5].Node.Current.NotAfter = clitest.Ago(time.Minute)
}

// addLongNames adds long names and errors, as in real swarms.
func addLongNames(s *clitest.Swarm) {
	s.Nodes[1].Node.Description.Hostname = "manager-eu-west-1b.prod.example.net"
	s.Nodes[1].Manager.Reachability = controlv1.ManagerStatus_REACHABILITY_UNREACHABLE
	s.Nodes[1].Node.Status.State = modelv1.NodeState_NODE_STATE_DOWN
	s.Nodes[3].Node.Spec.Availability = modelv1.Availability_AVAILABILITY_DRAIN
	s.Nodes[0].Node.Description.Version = "v0.1.0-37-g1a2b3c4-dirty"
	s.Add(&modelv1.ServiceSpec{Name: "checkout-frontend-canary", Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 3}}},
		&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "registry.example.net/shop/checkout-frontend:2026.3.1"}})
}
