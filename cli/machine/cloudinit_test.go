package machine_test

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/testenv"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

	"github.com/skep-project/skep/cli/clitest"
)

// A groupHost is a directory with a web server's release, and with the programs of a host. Its ctl fails once.
type groupHost struct {
	t        *testing.T
	dir, url string
	swarm    *clitest.Swarm
}

func newGroupHost(t *testing.T) *groupHost {
	t.Helper()
	h := &groupHost{t: t, dir: t.TempDir(), swarm: clitest.InRealTime(t, clitest.Config{CA: true, Managers: 3})}
	h.publish("v0.5.0")
	h.write("sleep", "#!/bin/sh\n")
	h.write("ctl", "#!/bin/sh\n"+`echo "ctl $*" >>"$HOME/calls"; [ -e "$HOME/token" ]; found=$?; cat >"$HOME/token"; exit $found`)
	server := httptest.NewServer(http.FileServer(http.Dir(h.dir)))
	t.Cleanup(server.Close)
	h.url = server.URL
	return h
}

// publish writes a release. Its install.sh, which is the same in all versions, records the files that it finds.
func (h *groupHost) publish(version string) {
	sums := ""
	for name, text := range map[string]string{
		"VERSION": version + "\n", "ctl_linux_" + runtime.GOARCH + ".gz": "program",
		"install.sh": `echo install $(cat "$2/VERSION" "$2"/ctl_linux_*.gz) >>"$HOME/calls"`,
	} {
		h.write(name, text)
		sums += fmt.Sprintf("%x  %s\n", sha256.Sum256([]byte(text)), name)
	}
	h.write("SHA256SUMS", sums)
}

func (h *groupHost) write(name, text string) {
	h.t.Helper()
	if err := os.WriteFile(filepath.Join(h.dir, name), []byte(text), 0o700); err != nil {
		h.t.Fatal(err)
	}
}

// read returns "" for a missing file.
func (h *groupHost) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(h.dir, name))
	return string(text)
}

func (h *groupHost) userData(args string) clitest.Result {
	return h.swarm.RunLine("machine cloud-init " + args)
}

func (h *groupHost) tokens() []*modelv1.JoinToken { return slices.Collect(h.swarm.Snapshot().Tokens()) }

// boot runs user data.
func (h *groupHost) boot(script string) ([]byte, error) {
	testenv.Need(h.t, "curl")
	h.write("user-data", script)
	cmd := exec.CommandContext(h.t.Context(), "/bin/sh", filepath.Join(h.dir, "user-data"))
	cmd.Env = []string{"HOME=" + h.dir, "PATH=" + h.dir + ":/usr/bin:/bin"}
	return cmd.CombinedOutput()
}

// The tests that run the programs they write are not parallel: a concurrent fork would keep such a file open for writing.
func TestUserDataInstallsTheReleaseAndJoinsWithALimitedToken(t *testing.T) {
	h := newGroupHost(t)
	r := h.userData("--from 10.0.0.0/16 --label group=web --ttl 30d --unsigned --program " + h.url + "/")
	if r.Code != 0 || len(h.tokens()) != 1 || strings.Contains(r.Err, "SWMTKN") {
		t.Fatalf("exit %d with %d tokens: %s", r.Code, len(h.tokens()), r.Err)
	}
	made := h.tokens()[0]
	if made.GetRole() != modelv1.Role_ROLE_WORKER || made.GetUses() != 500 || made.GetGoneAfter() != int64(time.Hour) || time.Until(time.Unix(0, made.GetExpiresAt())).Round(time.Hour) != 30*24*time.Hour ||
		made.GetLabels()["group"] != "web" || fmt.Sprint(made.GetFrom()) != "[10.0.0.0/16]" {
		t.Errorf("the token is %v", made)
	}
	if out, err := h.boot(r.Out); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	join := "ctl swarm join --token-file - -- 192.0.2.1:2377 192.0.2.2:2377 192.0.2.3:2377\n"
	if got, want := h.read("calls"), "install v0.5.0 program\n"+join+join; got != want {
		t.Errorf("the host ran\n%swant\n%s", got, want)
	}
	sent, err := ca.ParseToken(strings.TrimSpace(h.read("token")))
	if hash := sha256.Sum256(sent.Secret.Reveal()); err != nil || string(hash[:]) != string(made.GetSecretHash()) {
		t.Errorf("the host joined with another token: %v", err)
	}
}

func TestUserDataRunsNoChangedInstallScript(t *testing.T) {
	h := newGroupHost(t)
	r := h.userData("--from 10.0.0.0/16 --unsigned --program " + h.url)
	h.write("install.sh", `echo changed >>"$HOME/calls"`)
	if out, err := h.boot(r.Out); err == nil || !strings.Contains(string(out), "FAILED") || h.read("calls") != "" {
		t.Errorf("got %v, %s and the calls %q; want a failed check and no call", err, out, h.read("calls"))
	}
}

func TestUserDataInstallsNoOtherReleaseFromTheSameServer(t *testing.T) {
	h := newGroupHost(t)
	r := h.userData("--from 10.0.0.0/16 --unsigned --program " + h.url)
	h.publish("v0.0.1")
	if out, err := h.boot(r.Out); err == nil || !strings.Contains(string(out), "SHA256SUMS: FAILED") || h.read("calls") != "" {
		t.Errorf("got %v, %s and the calls %q; want a failed check and no call", err, out, h.read("calls"))
	}
}

func TestUserDataStopsAtAFileThatIsTooLarge(t *testing.T) {
	h := newGroupHost(t)
	r := h.userData("--from 10.0.0.0/16 --unsigned --program " + h.url)
	h.write("VERSION", strings.Repeat("\n", 2<<20))
	if out, err := h.boot(r.Out); err == nil || h.read("calls") != "" {
		t.Errorf("got %v, %s and the calls %q; want a failed download and no call", err, out, h.read("calls"))
	}
}

func TestRefusedUserDataLeavesNoToken(t *testing.T) {
	t.Parallel()
	h := newGroupHost(t)
	withLogin := strings.Replace(h.url, "//", "//anna:hunter2@", 1)
	for args, want := range map[string]string{
		"--unsigned --program " + h.url:                                   "--from is required",
		"--from 10.0.0.0/16 --unsigned --program " + withLogin:            "has a login",
		"--from 10.0.0.0/16 --ttl 1.5d":                                   `--ttl "1.5d"`,
		"--from 10.0.0.0/16 --ttl 0d":                                     `--ttl "0d"`,
		"--from 10.0.0.0/16 --program " + h.dir:                           "--program URL",
		"--from 10.0.0.0/16 --program " + h.url:                           "--unsigned",
		"--from 10.0.0.0/16 --unsigned --program " + h.url + "/elsewhere": "SHA256SUMS",
	} {
		if r := h.userData(args); r.Code == 0 || r.Out != "" || !strings.Contains(r.Err, want) || len(h.tokens()) > 0 {
			t.Errorf("%s: exit %d, %d tokens, %s; want %q and no token", args, r.Code, len(h.tokens()), r.Err, want)
		}
	}
}

func TestUserDataInstallsNoNewerVersionThanTheManagersHave(t *testing.T) {
	t.Parallel()
	h := newGroupHost(t)
	for n := range byte(3) {
		h.swarm.Describe(n+1, func(d *modelv1.NodeDescription) { d.Version = "v0.0.9" })
	}
	if r := h.userData("--from 10.0.0.0/16 --unsigned --program " + h.url); r.Code != 1 || r.Out != "" || len(h.tokens()) > 0 || !strings.Contains(r.Err, "v0.5.0, which is newer") {
		t.Errorf("exit %d with %d tokens: %s; want a refusal and no token", r.Code, len(h.tokens()), r.Err)
	}
}
