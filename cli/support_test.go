package cli_test

import (
	"compress/gzip"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// supportFile returns the unpacked archive that "ctl support -" prints.
func supportFile(t *testing.T, s *clitest.Swarm) string {
	t.Helper()
	r := clitest.Run(t, s, "support", "-")
	check(t, r, 0, "", "ctl: Saved ")
	plain, err := gzip.NewReader(strings.NewReader(r.Out))
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(plain)
	if err != nil {
		t.Fatal(err)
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
		{name: "a sysctl", create: []string{"--sysctl", "net.core.somaxconn=Planted", "busybox"}, quoted: "Planted", shown: true},
		{name: "a setting of a forgotten revision", create: []string{"--workdir", "/Planted", "busybox"}, updates: 2, quoted: "/Planted"},
		{name: "without the services", create: []string{"--workdir", "/Planted", "busybox"}, fails: "ListServices", quoted: "/Planted"},
		{name: "without the nodes", create: []string{"busybox"}, fails: "ListNodes", quoted: "Planted label"},
	} {
		s := clitest.ThreeManagers()
		check(t, clitest.Run(t, s, append(strings.Fields("service create -d --no-resolve-image --name web"), tt.create...)...), 0, "")
		for i := range tt.updates {
			check(t, clitest.Run(t, s, "service", "update", "-d", "--workdir", strings.Repeat("/a", i+1), "web"), 0, "")
		}
		text := "no such file: " + tt.quoted
		s.Tasks[0].Task.Status.Error = text
		s.Explanation = &controlv1.ExplainResponse{Findings: []*controlv1.Finding{{Cause: "web.1: " + text}}}
		s.EventMessages = []*controlv1.WatchEventsResponse{{Events: []*controlv1.Event{{Type: "task", Reason: text}}}}
		s.Fail[tt.fails] = []error{rpc.Errorf(errdefs.ErrInternal, "too late")}
		got := supportFile(t, s)
		if strings.Contains(got, "Planted") || strings.Contains(got, key[:16]) {
			t.Errorf("%s: the file has the value", tt.name)
		}
		if shown := strings.Contains(got, "no such file: "); shown != tt.shown {
			t.Errorf("%s: the file has the rest of the error: %t, want %t", tt.name, shown, tt.shown)
		}
		if told := strings.Contains(got, "messages: left out"); told != (tt.fails != "") {
			t.Errorf("%s: missing.txt names the messages: %t", tt.name, told)
		}
	}
	if _, err := os.Lstat("-"); err == nil {
		t.Error(`the command has saved a file named "-"`)
	}
}

func TestTheSupportFileIsNotPrintedOnATerminal(t *testing.T) {
	t.Parallel()
	terminal := iostreams.Streams{Width: func() int { return 80 }}
	check(t, clitest.RunIn(t, t.Context(), nil, terminal, "support", "-"), 2, "", "standard output is a terminal")
}

func TestTheSupportFileHasTheFaultOfAClusterVolumeWithoutItsOptions(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	s := clitest.ThreeManagers()
	v := s.AddClusterVolume("data").GetVolume()
	v.Spec.Options, v.Fault = map[string]string{"share": "/Planted"}, "no such share: /Planted"
	if got := supportFile(t, s); strings.Contains(got, "Planted") || !strings.Contains(got, "no such share: ") {
		t.Errorf("got %q, want the fault without the share", got)
	}
}
