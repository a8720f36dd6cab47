//go:build lab

package machine

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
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

const (
	root = "../../.."
	// files is the directory of a host with the files of the test.
	files = "/run/skep-lab/host"
	// password is that of the user admin.
	password = "hunter2"
	// commandLimit limits a command that installs on several hosts.
	commandLimit = 5 * time.Minute
)

// A stage is hosts without Skep that reach each other with ssh as root.
type stage struct {
	*fixture.Stage
	// dir has the one file as ctl, and the key for ssh and for releases.
	dir string
}

// newStage boots hosts. The one with the name withSudo also has the user admin, whose sudo needs no password.
func newStage(t *testing.T, withSudo string, names ...string) stage {
	t.Helper()
	s := stage{fixture.NewHostsWithoutPower(t, names...), t.TempDir()}
	s.Ctx = t.Context()
	s.write(s.dir+"/ctl", s.oneFile(fixture.Ctl(s)))
	s.command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", s.dir+"/key")
	for name, h := range s.Hosts {
		s.command("cp", "-a", "/var/lib/dpkg", "../deb/testdata/host.sh", "testdata/systemctl", "testdata/gate", "testdata/ssh.sh", "testdata/root.sh", s.dir+"/key", s.dir+"/key.pub", h.Dir())
		s.command("cp", "-a", "../deb/testdata/systemctl", h.Dir()+"/replacement")
		s.check(h.Boot(s.Ctx))
		s.Must(name, "sh "+files+"/root.sh")
		if _, err := os.Stat("/usr/sbin/sshd"); err != nil { // on this machine, the package would open a port
			s.check(h.Install(s.Ctx, "openssh-server"))
		}
		if name == withSudo {
			s.check(h.Install(s.Ctx, "sudo"))
			s.Must(name, `useradd -l -M -d / admin && echo admin:`+password+` | chpasswd -c SHA512 && echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin`)
		}
		s.Must(name, "sh "+files+"/host.sh && sh "+files+"/ssh.sh")
	}
	return s
}

func (s stage) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s stage) read(path string) []byte {
	s.Helper()
	data, err := os.ReadFile(path)
	s.check(err)
	return data
}

func (s stage) write(path string, data []byte) {
	s.Helper()
	s.check(os.WriteFile(path, data, 0o700))
}

// oneFile returns a ctl with the runtime.
func (s stage) oneFile(ctl string) []byte {
	s.Helper()
	return slices.Concat(s.read(ctl), s.read(testenv.Built(s, "SKEP_BUNDLE")))
}

// command runs a program on this machine and returns its output.
func (s stage) command(argv ...string) string {
	s.Helper()
	cmd := exec.CommandContext(s.Ctx, argv[0], argv[1:]...)
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		s.Fatalf("%v: %v\n%s", argv, err, errs.String())
	}
	return strings.TrimSpace(string(out))
}

// give copies a file or folder into the files of a host.
func (s stage) give(host, path string) string {
	s.Helper()
	s.command("cp", "-a", path, s.Hosts[host].Dir())
	return files + "/" + filepath.Base(path)
}

// step runs a subtest, and ends the test if that fails.
func (s stage) step(name string, run func(stage)) {
	if !s.Subtest(name, func(t *testing.T) { run(stage{s.In(t), s.dir}) }) {
		s.FailNow()
	}
}

// A running command has a process group of its own, as in a terminal.
type running struct {
	stage
	host, line, log string
	proc            *lab.Proc
	began           time.Time
}

func (s stage) start(host, line string) running {
	s.Helper()
	out, err := os.CreateTemp(s.dir, "output")
	s.check(err)
	defer out.Close()
	p, err := s.Hosts[host].Spawn(s.Ctx, out, "setsid", "-w", "sh", "-c", "echo $$ >/run/command.pid; exec "+line)
	s.check(err)
	return running{s, host, line, out.Name(), p, time.Now()}
}

// signal sends a signal to the process group.
func (r running) signal(name string) {
	r.Must(r.host, "kill -s "+name+" -- -$(cat /run/command.pid)")
}

// wait returns the output of a command that must exit with the code and print every text in want.
func (r running) wait(code int, want ...string) string {
	r.Helper()
	ctx, stop := context.WithTimeout(r.Ctx, commandLimit)
	defer stop()
	got, err := r.proc.Wait(ctx)
	out := string(r.read(r.log))
	r.Logf("%s$ %s   [%d, %v]\n%s", r.host, r.line, got, time.Since(r.began).Round(time.Millisecond), out)
	if err != nil || got != code {
		r.Fatalf("%s: exit code %d, %v; want %d", r.line, got, err, code)
	}
	for _, w := range want {
		if !strings.Contains(out, w) {
			r.Errorf("%s: the output does not contain %q", r.line, w)
		}
	}
	return out
}

// long is MustExit for a command that can take minutes.
func (s stage) long(host, line string, code int, want ...string) string {
	s.Helper()
	return s.start(host, line).wait(code, want...)
}

// fault makes a host run a script in place of the next command that contains when; see testdata/gate.
func (s stage) fault(host, when, script string) {
	s.Helper()
	s.Must(host, "rm -f /run/held /run/go")
	s.write(s.Hosts[host].MachinePath("/run/fault"), []byte(script))
	s.write(s.Hosts[host].MachinePath("/run/when"), []byte(when))
}

// awaitHold waits until the fault of a host holds its command.
func (s stage) awaitHold(host string) {
	s.Helper()
	s.long(host, "sh -c 'until [ -e /run/held ]; do sleep 0.1; done'", 0)
}

// listTraces prints the processes and files of Skep on a host.
const listTraces = `ls -l /proc/*/exe 2>/dev/null | grep -E 'skep[/-]|/ctl' | grep -v lab-init | grep -v '\.test$'
find /etc /var/lib/skep /var/log /usr/local/bin /usr/local/lib /usr/local/share /run/skep -xdev \( -name '*skep*' -o -name 'ctl*' -o -name _ctl \) 2>/dev/null; true`

// wantNothingLeft checks that the host b has no Skep, and that the swarm of a has no other node and no valid token.
func (s stage) wantNothingLeft() {
	s.Helper()
	s.Until("b", listTraces, "")
	s.Until("a", "pgrep -ax ssh; ls -d /tmp/ctl* 2>/dev/null; ctl swarm token ls -q --filter status=active", "")
	if got := s.Must("a", "ctl node ls --format '{{.Hostname}} {{.ManagerStatus}}'"); got != "a Leader\n" {
		s.Errorf("got the nodes %q, want only a", got)
	}
}
