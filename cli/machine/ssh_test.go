package machine

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/testenv"
)

// fakePrograms stand in for ssh, id and sudo. ssh records its arguments and runs its command on this machine, after a greeting.
// sudo reads its password through a buffer, as sudo-rs does.
var fakePrograms = map[string]string{
	"ssh": `echo "$*" >>"$FAKES/log"
case " $* " in
*" -G "*) printf 'user anna\nhostname fd00::7\nport 2222\n'; exit ;;
*" BatchMode=yes -- asks "*) echo 'Permission denied (password).' >&2; exit 255 ;;
*" ControlPath=none -- b "*) [ -p /dev/stdin ] && [ -p /dev/stdout ] || exit 255 ;; # that of Windows can hang with NUL
*" -- gone "*) echo 'ssh: connect to host gone port 22: No route to host' >&2; exit 255 ;;
esac
printf 'Welcome'
for last; do :; done
exec sh -c "$last"`,
	"id": `echo "$FAKE_UID"`,
	"sudo": `[ "$FAKE_PASSWORD" != requiretty ] || { echo 'sudo: sorry, you must have a tty to run sudo' >&2; exit 1; }
if [ -n "$FAKE_PASSWORD" ]; then
	[ "$2" = -S ] || { echo 'sudo: a password is required' >&2; exit 1; }
	typed=$(dd bs=8192 count=1 2>/dev/null | head -n 1)
	[ "$typed" = "$FAKE_PASSWORD" ] || { echo 'sudo: 1 incorrect password attempt' >&2; exit 1; }
fi
while [ "$1" != sh ]; do shift; done
exec "$@"`,
}

// newFakeSSH returns a connector whose user has an id and a password for sudo, and types another one. log returns the arguments of ssh.
func newFakeSSH(t *testing.T, uid, password, typed string) (p *sshProgram, log func() string) {
	t.Helper()
	dir := t.TempDir()
	for name, script := range fakePrograms {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	t.Setenv("FAKES", dir)
	t.Setenv("FAKE_UID", uid)
	t.Setenv("FAKE_PASSWORD", password)
	s := &iostreams.Streams{Err: io.Discard, Ask: func(context.Context, string) (sealed.Secret, error) { return sealed.NewSecret([]byte(typed)), nil }}
	return &sshProgram{s: s, argv: []string{filepath.Join(dir, "ssh")}, askSudo: typed != ""}, func() string {
		text, _ := os.ReadFile(filepath.Join(dir, "log"))
		return string(text)
	}
}

func TestAScriptGetsItsInputButNeverThePasswordOfSudo(t *testing.T) {
	for name, c := range map[string]struct{ uid, password, typed, wantErr string }{
		"root":                    {uid: "0", password: "hunter2"},
		"sudo without a password": {uid: "1000", typed: "hunter2"},
		"sudo with a password":    {uid: "1000", password: "hunter2", typed: "hunter2"},
		"a wrong password":        {uid: "1000", password: "other", typed: "hunter2", wantErr: "become root: sudo: 1 incorrect password attempt"},
		"requiretty":              {uid: "1000", password: "requiretty", typed: "hunter2", wantErr: "!requiretty"},
		"no password":             {uid: "1000", password: "hunter2", wantErr: "become root: sudo: a password is required"},
	} {
		t.Run(name, func(t *testing.T) {
			p, log := newFakeSSH(t, c.uid, c.password, c.typed)
			sh, err := p.connect(t.Context(), address{"anna", "b", 2222})
			if c.wantErr != "" {
				wantError(t, err, c.wantErr)
				return
			} else if err != nil {
				t.Fatal(err)
			}
			defer sh.close()
			if out, err := sh.run(t.Context(), `echo "it's $(cat)"`, strings.NewReader("the token")); out != "it's the token\n" || err != nil {
				t.Errorf("got %q, %v", out, err)
			}
			if got := log(); strings.Contains(got, "hunter2") || !strings.Contains(got, " -l anna -p 2222 -- b ") {
				t.Errorf("ssh got the arguments:\n%s", got)
			}
		})
	}
}

func TestInputThatAScriptDoesNotReadIsNoErrorButInputThatBreaksOffIs(t *testing.T) {
	for _, password := range []sealed.Secret{{}, sealed.NewSecret([]byte("hunter2\n"))} {
		c := &connection{argv: []string{"sh", "-c"}, password: password}
		if _, err := c.run(t.Context(), "true", strings.NewReader(strings.Repeat("x", 1<<20))); err != nil {
			t.Errorf("got %v for input that is left", err)
		}
		_, err := c.run(t.Context(), "cat", iotest.ErrReader(errors.New("it broke")))
		wantError(t, err, "it broke")
		c.sudo = []string{"false"} // it ends before the marker
		_, err = c.run(t.Context(), "cat", strings.NewReader("x"))
		wantError(t, err, "exit code 1")
	}
}

func TestAScriptPassesEveryLoginShellUnchanged(t *testing.T) {
	const text = "two\nlines, it's !1 \\ \\\\ \\' \\0101 \\c %s $HOME"
	for name, argv := range map[string][]string{
		"sh": {"sh", "-c"}, "bash": {"bash", "-c"}, "zsh": {"zsh", "-fc"}, "fish": {"fish", "--no-config", "-c"}, "tcsh": {"tcsh", "-fc"},
		"a shell that refuses what tcsh does": {"sh", "-c", "case $0 in *!* | *'\n'*) exit 1 ;; esac; eval \"$0\""},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.Need(t, testenv.Requirement(argv[0]))
			script := "sh -c " + quote("printf %s "+quote(text))
			if out, err := (&connection{argv: argv}).run(t.Context(), script, nil); out != text || err != nil {
				t.Errorf("got %q, %v; want %q", out, err, text)
			}
		})
	}
}

func TestAStartFileOfBashDoesNotChangeTheCheckOfThePort(t *testing.T) {
	manager, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer manager.Close()
	home := t.TempDir()
	if err := os.WriteFile(home+"/.bashrc", []byte("echo hello; exit 1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	h := &host{shell: &connection{argv: []string{"env", "HOME=" + home, "SSH_CLIENT=192.0.2.1 1 22", "SHLVL=0", "sh", "-c"}}}
	a := &addition{managers: []string{manager.Addr().String()}}
	if err := a.checkPort(t.Context(), h); err != nil {
		t.Errorf("got %v for an open port", err)
	}
	a.managers = []string{"127.0.0.1:0"}
	wantError(t, a.checkPort(t.Context(), h), "it reaches no manager")
}

func TestAHostThatSSHDoesNotReachIsAnErrorWithTheCommandToTry(t *testing.T) {
	p, _ := newFakeSSH(t, "0", "", "")
	_, err := p.connect(t.Context(), address{host: "gone"})
	wantError(t, err, "ssh has opened no shell", `ssh -- gone" has to work first`)
}

func TestWithoutAControlMasterEachScriptLogsInWithoutAPrompt(t *testing.T) {
	p, log := newFakeSSH(t, "1000", "hunter2", "hunter2")
	p.separate = true
	sh, err := p.connect(t.Context(), address{host: "b"})
	if err != nil {
		t.Fatal(err)
	}
	defer sh.close()
	if out, err := sh.run(t.Context(), "cat", strings.NewReader("the token")); out != "the token" || err != nil {
		t.Errorf("got %q, %v; want the input", out, err)
	}
	if got := log(); strings.Contains(got, "ControlMaster") || !strings.Contains(got, "ControlPath=none -- b true") || !strings.Contains(got, "sudo") {
		t.Errorf("ssh got the arguments:\n%s", got)
	}
	_, err = p.connect(t.Context(), address{host: "gone"})
	wantError(t, err, "has to work first")
	_, err = p.connect(t.Context(), address{host: "asks"})
	wantError(t, err, "Permission denied", "ssh-add")
}

func TestSSHResolvesAnAddress(t *testing.T) {
	p, _ := newFakeSSH(t, "0", "", "")
	if got, err := p.resolve(t.Context(), address{host: "b"}); got.String() != "anna@[fd00::7]:2222" || err != nil {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestTheErrorOfAScriptIsWhatItHasPrintedLast(t *testing.T) {
	for stderr, want := range map[string]string{
		"ctl: starting the daemon\nctl: install: it fails\nctl: hint: look\n": "install: it fails (on the host: look)",
		"one\ntwo\nthree\n\nfour\x1b[2J\n":                                    "two; three; four?[2J ()",
		"":                                                                    "exit code 1 ()",
	} {
		if err := scriptError(1, stderr); err.Error()+" ("+hintOf(err)+")" != want || errors.Is(err, errConnection) {
			t.Errorf("%q: got %v (%s), want %s", stderr, err, hintOf(err), want)
		}
	}
	if err := scriptError(sshFailed, ""); !errors.Is(err, errConnection) {
		t.Errorf("got %v for an error of ssh", err)
	}
}

func TestAShellReadsQuotedWordsUnchanged(t *testing.T) {
	words := []string{"", "a b", "it's", `"$(id)"`, "`id`", "a\nb", `\`, "*", "~", "a;b", "plain-1.2"}
	out, err := exec.Command("sh", "-c", `printf '%s|' `+quote(words...)).Output()
	if want := strings.Join(words, "|") + "|"; string(out) != want || err != nil {
		t.Errorf("got %q, %v; want %q", out, err, want)
	}
}

func TestAddressesAreReadOrRefused(t *testing.T) {
	for text, want := range map[string]address{
		"b": {host: "b"}, "root@10.0.0.2:22": {"root", "10.0.0.2", 22}, "anna@corp@b": {"anna@corp", "b", 0},
		"fd00::2": {host: "fd00::2"}, "[fd00::2]": {host: "fd00::2"}, "root@[fd00::2]:2222": {"root", "fd00::2", 2222},
		"": {}, "@b": {}, "root@": {}, "b:0": {}, "b:70000": {}, "-oProxyCommand=x": {}, "-x@b": {}, "root@-x": {}, "a b": {}, "b;x": {}, "$(x)@b": {},
		"[fe80::1%$(x)]:22": {}, "b\n": {}, "ssh://b": {},
	} {
		if got, err := parseAddress(text); got != want || (err == nil) != (want != address{}) {
			t.Errorf("%q: got %+v, %v; want %+v", text, got, err, want)
		}
	}
}

func FuzzAddress(f *testing.F) {
	for _, seed := range []string{"root@b:22", "a@b@[fd00::2]:22", "::1", "-oProxyCommand=x"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		sshArgs(text)
		a, err := parseAddress(text)
		if err != nil {
			return
		}
		if again, err := parseAddress(a.String()); again != a || err != nil {
			t.Errorf("%+v is read back as %+v, %v", a, again, err)
		}
		if parts := a.user + a.host; quote(parts) != parts || strings.Contains(parts, "%") || a.host[0] == '-' || strings.HasPrefix(a.user, "-") {
			t.Errorf("%+v has a meaning for ssh or a shell", a)
		}
	})
}

func FuzzFacts(f *testing.F) {
	f.Add("system=Linux\nformat=deb\nstateSpace=tmpfs 9 1 8 1% /\nbuild={\"Version\":\"v1\"}\ninfo={\"Swarm\":{\"LocalNodeState\":\"active\"}}\n")
	f.Fuzz(func(t *testing.T, text string) {
		got := parseFacts(text)
		if got.stateSpace < -1 || strings.Contains(got.build.Version, "\n") || strings.Contains(scriptError(1, text).Error(), "\n") {
			t.Errorf("got %+v", got)
		}
	})
}

// wantError checks that the message and the hint of an error contain texts.
func wantError(t *testing.T, err error, texts ...string) {
	t.Helper()
	var report strings.Builder
	iostreams.Report(&report, err, hintOf)
	for _, text := range texts {
		if err == nil || !strings.Contains(report.String(), text) {
			t.Errorf("got the error %q, want it to contain %q", report.String(), text)
		}
	}
}
