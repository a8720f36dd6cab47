package cli_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// hostileName clears the screen and changes the title of a terminal.
const hostileName = "x\x1b]0;owned\x07\x1b[2J"

// TestLabelsCannotControlATerminal prints a service and a node whose labels, arguments and environment another user has chosen.
func TestLabelsCannotControlATerminal(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Services = append(s.Services, &controlv1.ServiceView{
		Service: &modelv1.Service{Id: clitest.ID("web"), Meta: &modelv1.Meta{}, Spec: &modelv1.ServiceSpec{
			Name: "web", Labels: map[string]string{"a": hostileName}, Mode: &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}}},
		Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{
			Image: "docker.io/library/x:1", Args: []string{hostileName}, Env: []string{"A=" + hostileName}, Labels: map[string]string{"b": hostileName}}},
	})
	s.Nodes[0].Node.Spec.Labels = map[string]string{"a": hostileName}
	terminal := iostreams.Streams{Width: func() int { return 80 }, Terminal: func() (int, bool) { return 80, true }}
	for name, streams := range map[string]iostreams.Streams{"file": {}, "terminal": terminal} {
		for _, line := range []string{
			"service inspect --pretty web", "service inspect web", "service ls", "service ls --format json",
			"node inspect --pretty dev01", "node inspect dev01", "node ls",
		} {
			r := clitest.RunIn(t, t.Context(), s, streams, strings.Split(line, " ")...)
			if strings.ContainsAny(r.Out+r.Err, "\x1b\x07") {
				t.Errorf("%s: ctl %s prints control characters: %q %q", name, line, r.Out, r.Err)
			}
		}
	}
	line := []string{"node", "inspect", "--format", "{{.Spec.Labels.a}}", "dev01"}
	if r := clitest.RunIn(t, t.Context(), s, terminal, line...); r.Code != 0 || strings.ContainsAny(r.Out, "\x1b\x07") {
		t.Errorf("a template on a terminal prints %q %s", r.Out, r.Err)
	}
	if r := clitest.Run(t, s, line...); r.Out != hostileName+"\n" {
		t.Errorf("a template in a pipe prints %q %s, want the label as it is", r.Out, r.Err)
	}
}

// TestNamesOfFilesCannotControlATerminal copies a directory twice. In between, a program in the container replaces a directory whose
// name has control characters with a file, which causes an error with the name.
func TestNamesOfFilesCannotControlATerminal(t *testing.T) {
	t.Parallel()
	host, s := t.TempDir(), clitest.ThreeManagers()
	s.ContainerRoot = t.TempDir()
	at := filepath.Join(s.ContainerRoot, "data", hostileName)
	if err := os.MkdirAll(at, 0o755); err != nil {
		t.Fatal(err)
	}
	if r := clitest.Run(t, s, "cp", "web.1:/data", host); r.Code != 0 {
		t.Fatal(r.Err)
	}
	if err := errors.Join(os.Remove(at), os.WriteFile(at, nil, 0o644)); err != nil {
		t.Fatal(err)
	}
	r := clitest.Run(t, s, "cp", "web.1:/data", host)
	if r.Code == 0 || strings.ContainsAny(r.Err, "\x1b\x07") || !strings.Contains(r.Err, "owned") {
		t.Errorf("exit code %d, error %q; want the name without control characters", r.Code, r.Err)
	}
}
