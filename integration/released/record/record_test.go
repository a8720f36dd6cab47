//go:build lab

package record

import (
	"errors"
	"fmt"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/guide"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/imagetrust/imagetrusttest"
	"github.com/skep-project/skep/internal/testenv"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

// Most commands run on leader. The host faulty does not pass its checks.
const leader, faulty = "dev01", "dev06"

// daemonFlags has the flags that only one daemon gets.
var daemonFlags = map[string][]string{
	// These commands never run. Autolock stays off, because turning it on deletes the log that the tests replay.
	leader: {"--unlock-save-command", "cat >/tmp/unlock.key", "--unlock-command", "cat /tmp/unlock.key"},
	// The limit leaves no room for a spare image.
	faulty: {"--image-cleanup-above", "1"},
}

// A recorder writes the files of a swarm into dir.
type recorder struct {
	*fixture.Stage
	dir string
	// exports sets the variables of each command.
	exports string
	// verbs has further commands of the transcripts, besides "await". Each gets the host and the rest of its line.
	verbs map[string]func(host, argument string)
}

func TestRecordARelease(t *testing.T) {
	dir := os.Getenv("SKEP_RECORD")
	if dir == "" {
		testenv.Long(t) // a rehearsal, so that "make release-record" works on the day of a release
		dir = filepath.Join(t.TempDir(), "release")
	}
	if _, err := os.Stat(dir); err == nil {
		t.Fatalf("%s exists: the files of a release never change", dir)
	}
	r := recorder{Stage: fixture.NewHostsWithoutPower(t, leader, "dev02", "dev03", "dev04", "dev05", faulty), dir: t.TempDir()}
	r.Ctx, r.Patience = t.Context(), 3*time.Minute // it takes longer than a test
	r.boot()
	r.exports = r.exportsFor(r.serveStorage())
	r.serveSignedImages()
	r.must(os.CopyFS(r.onLeader("/tmp"), os.DirFS("testdata/stack")))
	r.must(os.CopyFS(filepath.Join(r.dir, "stack"), os.DirFS("testdata/stack")))
	r.follow("swarm.txt")

	r.recordFlags()
	r.recordDockerAPI()
	r.follow("before-output.txt")
	r.recordOutput()
	r.recordOutputWithoutDaemon()
	r.recordMetrics()
	r.recordState()
	r.must(os.CopyFS(dir, os.DirFS(r.dir)))
}

func (r recorder) boot() {
	r.must(r.Hosts["dev04"].CreateDisk(4 << 30)) // a backup needs a tenth of the disk free
	r.must(r.Hosts[faulty].CreateLogDisk(16 << 20))
	var all errgroup.Group
	for name, h := range r.Hosts {
		flags := append([]string{"--offer-device", "/dev/null", "--node-generic-resource", "scanner=2",
			"--backup-command", "cat >/dev/null", "--metrics-addr", "unix:" + metricsSocket}, daemonFlags[name]...)
		all.Go(func() error { return errors.Join(h.Boot(r.Ctx), h.StartDaemon(r.Ctx, flags...)) })
	}
	r.must(all.Wait())
	for name := range r.Hosts {
		r.Until(name, "ctl info", "Swarm: inactive")
	}
}

// serveStorage starts the storage system of the CSI driver, and a store for backups.
func (r recorder) serveStorage() *lab.Store {
	_, err := r.Lab.StartStorage(r.Ctx)
	r.must(err)
	store, err := r.Lab.StartStore(r.Ctx)
	r.must(err)
	return store
}

// exportsFor returns the shell commands that set the variables of the files in testdata.
func (r recorder) exportsFor(store *lab.Store) string {
	var out strings.Builder
	for name, value := range map[string]string{
		"XDG_CONFIG_HOME": "/tmp/config", // for contexts, because the hosts share the home of this machine
		"QUICKLY":         "-q --init --update-monitor 100ms",
		"DISTANT":         fixture.DistantSchedule(),
		"FLOATING":        r.Lab.SpareAddresses(0)[0].String(),
		"STORE":           store.REST,
		"STORE_LOGIN":     lab.StoreLogin,
		"BUCKET":          store.S3 + "/swarm",
		"BUCKET_LOGIN":    lab.S3Login,
	} {
		fmt.Fprintf(&out, "export %s='%s'; ", name, value)
	}
	return out.String()
}

// serveSignedImages gives the leader the registry signed.example.com, and in /tmp what verifies its images.
func (r recorder) serveSignedImages() {
	server := httptest.NewUnstartedServer(imagetrusttest.NewRegistry(r.T, true))
	listener, err := net.Listen("tcp", r.Lab.Gateway().String()+":0")
	r.must(errors.Join(err, server.Listener.Close()))
	server.Listener = listener
	server.Start()
	r.Cleanup(server.Close)
	r.shell(leader, fmt.Sprintf(`cd /etc/containerd/certs.d && mkdir signed.example.com && echo 'server = %q' >signed.example.com/hosts.toml`, server.URL))
	r.must(os.WriteFile(r.onLeader("/tmp/cosign.pub"), imagetrusttest.Key(r.T, "p256"), 0o644))
	r.must(os.WriteFile(r.onLeader("/tmp/sigstore.json"), []byte(imagetrusttest.ReadKeyless(r.T).Root), 0o644))
}

// follow runs the commands of a transcript in testdata. In each, $PREVIOUS is the output of the one before.
func (r recorder) follow(transcript string) {
	previous := ""
	for _, c := range guide.Commands(string(r.read("testdata/" + transcript))) {
		line := strings.ReplaceAll(c.Line, "$PREVIOUS", strings.TrimSpace(previous))
		switch verb, argument, _ := strings.Cut(line, " "); {
		case verb == "await":
			r.await(c.Host, argument)
		case r.verbs[verb] != nil:
			r.verbs[verb](c.Host, argument)
		default:
			previous = r.shell(c.Host, "set -e; cd /tmp; "+line)
		}
	}
}

// await repeats a command until it succeeds.
func (r recorder) await(host, line string) {
	r.Helper()
	r.Until(host, r.exports+line+" && echo succeeded", "succeeded")
}

// shell returns the output of a command that must succeed.
func (r recorder) shell(host, line string) string {
	r.Helper()
	result, err := r.Hosts[host].Shell(r.Ctx, r.exports+line)
	if err != nil || result.Code != 0 {
		r.Fatalf("%s$ %s: exit code %d, %v\n%s%s", host, line, result.Code, err, result.Stdout, result.Stderr)
	}
	return result.Stdout
}

// expand replaces each $(COMMAND) in text by its output on the leader.
func (r recorder) expand(text string) string {
	r.Helper()
	return r.shell(leader, `printf %s "`+text+`"`)
}

// onLeader returns where this machine has a file of the leader.
func (r recorder) onLeader(path string) string { return r.Hosts[leader].MachinePath(path) }

func (r recorder) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r recorder) read(path string) []byte {
	r.Helper()
	data, err := os.ReadFile(path)
	r.must(err)
	return data
}

// write adds a file to the release's directory.
func (r recorder) write(name string, data []byte) {
	r.Helper()
	path := filepath.Join(r.dir, name)
	r.must(errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, data, 0o644)))
}

// A table has the rows of a file with tab-separated values.
type table [][]string

// readTable reads a file in testdata. Empty columns at the end of a row may be missing there.
func (r recorder) readTable(name string, columns int) (rows table) {
	r.Helper()
	for line := range strings.Lines(string(r.read("testdata/" + name))) {
		row := make([]string, columns)
		copy(row, strings.Split(strings.TrimSuffix(line, "\n"), "\t"))
		rows = append(rows, row)
	}
	return rows
}

func (r recorder) writeTable(name string, rows table) {
	r.Helper()
	var text []byte
	for _, row := range rows {
		text = fmt.Appendln(text, strings.Join(row, "\t"))
	}
	r.write(name, text)
}
