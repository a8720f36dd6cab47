package cli_test

import (
	"compress/gzip"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/taskstate"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// supportFile returns the unpacked archive that "ctl support -" prints.
func supportFile(s *clitest.Swarm) string {
	s.Helper()
	r := s.Want("support -", 0, "ctl: Saved ")
	plain, err := gzip.NewReader(strings.NewReader(r.Out))
	if err != nil {
		s.Fatal(err)
	}
	text, err := io.ReadAll(plain)
	if err != nil {
		s.Fatal(err)
	}
	return string(text)
}

// The test sets PATH, so that the command runs no programs of this machine.
func TestTheSupportFileHasNoSettingThatAnErrorQuotes(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	key := strings.Repeat("0123456789abcdef", 80)
	for _, tt := range []struct {
		name, quoted string
		create       []string
		updates      int
		fails        string
		shown        bool
	}{
		{name: "an argument", create: []string{"busybox", "serve --login Planted"}, quoted: "serve --login Planted", shown: true},
		{name: "a cut argument", create: []string{"busybox", "serve --key-hex " + key}, quoted: "serve --key-hex " + key[:900] + " …", shown: true},
		{name: "a directory", create: []string{"--workdir", "/proc/Planted", "busybox"}, quoted: "/proc/Planted", shown: true},
		{name: "a sysctl", create: []string{"--network", "front", "--sysctl", "net.core.somaxconn=Planted", "busybox"}, quoted: "Planted", shown: true},
		{name: "a setting of a forgotten revision", create: []string{"--workdir", "/Planted", "busybox"}, updates: 2, quoted: "/Planted"},
		{name: "without the services", create: []string{"--workdir", "/Planted", "busybox"}, fails: "ListServices", quoted: "/Planted"},
		{name: "without the nodes", create: []string{"busybox"}, fails: "ListNodes", quoted: "Planted label"},
	} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			s.Network("front")
			check(s.T, s.RunArgs(append(strings.Fields("service create -d --restart-condition none --name web"), tt.create...)...), 0, "")
			time.Sleep(time.Second)
			for task := range s.Snapshot().Tasks() {
				status := &modelv1.TaskStatus{State: taskstate.Failed, Error: "no such file: " + tt.quoted}
				s.Do(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{Task: task.ID.Bytes(), Node: task.Node.Bytes(), Status: status}}})
			}
			for i := range tt.updates {
				s.Ctl("service update --workdir " + strings.Repeat("/a", i+1) + " web")
			}
			s.Fail(tt.fails, rpc.Errorf(errdefs.ErrInternal, "too late"))
			got := supportFile(s)
			if strings.Contains(got, "Planted") || strings.Contains(got, key[:16]) {
				s.Errorf("%s: the file has the value", tt.name)
			}
			if shown := strings.Contains(got, "no such file: "); shown != tt.shown {
				s.Errorf("%s: the file has the rest of the error: %t, want %t", tt.name, shown, tt.shown)
			}
			if told := strings.Contains(got, "messages: left out"); told != (tt.fails != "") {
				s.Errorf("%s: missing.txt names the messages: %t", tt.name, told)
			}
		})
	}
	if _, err := os.Lstat("-"); err == nil {
		t.Error(`the command has saved a file named "-"`)
	}
}

func TestTheSupportFileIsNotPrintedOnATerminal(t *testing.T) {
	t.Parallel()
	terminal := iostreams.Streams{Width: func() int { return 80 }}
	check(t, clitest.RunWithoutDaemon(t, terminal, "support", "-"), 2, "", "standard output is a terminal")
}

func TestTheSupportFileHasTheFaultOfAClusterVolumeWithoutItsOptions(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.StartDriver("d.io").Fail("no such share: /Planted")
		s.Want("volume create -d d.io --opt share=/Planted --timeout 2s data", 1, "no such share")
		if got := supportFile(s); strings.Contains(got, "Planted") || !strings.Contains(got, "no such share: ") {
			s.Errorf("got %q, want the fault without the share", got)
		}
	})
}
