package backuptask

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/testenv"
	"github.com/skep-project/skep/internal/volumespec"
)

const day = 24 * time.Hour

var noon = time.Date(2026, 1, 1, 12, 0, 0, 5, time.UTC)

// A fixture is a container with the real restic and the volume db, and a REST server with a repository.
type fixture struct {
	*testing.T
	container
	ctx      context.Context
	keepDays int
	// name is the path of the repository at the server, or "".
	name string
	// mismatched, data and history are those of the report of the agent.
	mismatched []string
	data       map[string]string
	history    string

	server     *httptest.Server
	store      string
	appendOnly atomic.Bool
	// hook sees each request first. A result other than 0 is the status of the answer.
	hook atomic.Pointer[func(*http.Request) int]
}

func newFixture(t *testing.T) *fixture {
	program, _ := filepath.Abs("../../bin/" + backupspec.Restic)
	testenv.Need(t, testenv.Requirement(program)) // of "make runtime"
	t.Parallel()
	dir := t.TempDir()
	f := &fixture{T: t, ctx: t.Context(), store: dir + "/store", container: container{
		program: program, passwordFile: dir + "/password", loginFile: dir + "/login", dataDir: dir + "/data", tempDir: dir, cgroupDir: dir,
		storeTimeout: time.Hour, diskSpace: func(string) (int64, int64, error) { return 1 << 40, 1 << 40, nil },
	}}
	f.must(os.CopyFS(f.store, os.DirFS("testdata/empty"))) // its key has cheap parameters for scrypt
	f.write(f.passwordFile, "right")
	f.write(f.loginFile, "RESTIC_REST_USERNAME=ann\nRESTIC_REST_PASSWORD=s3cret\n")
	f.write(f.dataDir+"/db/rows", "rows")
	f.server = httptest.NewServer(f)
	t.Cleanup(f.server.Close)
	return f
}

func (f *fixture) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if hook := f.hook.Load(); hook != nil {
		if status := (*hook)(r); status != 0 {
			w.WriteHeader(status)
			return
		}
	}
	name := filepath.Join(f.store, r.URL.Path)
	switch _, password, _ := r.BasicAuth(); {
	case err != nil:
	case password != "s3cret":
		w.WriteHeader(http.StatusUnauthorized)
	case strings.HasSuffix(r.URL.Path, "/"):
		names := []string{}
		for _, file := range f.stored(r.URL.Path) {
			names = append(names, filepath.Base(file))
		}
		json.NewEncoder(w).Encode(names)
	case r.Method == http.MethodPost:
		f.write(name, string(body))
	case r.Method != http.MethodDelete:
		http.ServeFile(w, r, name)
	case f.appendOnly.Load() && !strings.HasPrefix(r.URL.Path, "/locks/"):
		w.WriteHeader(http.StatusForbidden)
	default:
		os.Remove(name)
	}
}

// on sets the hook for the requests whose method and path begin with prefix.
func (f *fixture) on(prefix string, answer func(*http.Request) int) {
	f.hook.Store(new(func(r *http.Request) int {
		if strings.HasPrefix(r.Method+" "+r.URL.Path, prefix) {
			return answer(r)
		}
		return 0
	}))
}

func status(code int) func(*http.Request) int { return func(*http.Request) int { return code } }

func hang(r *http.Request) int {
	<-r.Context().Done()
	return http.StatusGatewayTimeout
}

func (f *fixture) stored(kind string) []string {
	files, _ := filepath.Glob(filepath.Join(f.store, kind, "*"))
	return files
}

func (f *fixture) must(err error) {
	if f.Helper(); err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) write(name, text string) {
	f.must(os.MkdirAll(filepath.Dir(name), 0o755))
	f.must(os.WriteFile(name, []byte(text), 0o644))
}

func (f *fixture) read(name string) string {
	text, err := os.ReadFile(name)
	f.must(err)
	return string(text)
}

// chooseKeep changes the retention as "ctl volume backup create --keep" does.
func (f *fixture) chooseKeep(days int) {
	f.keepDays = days
	f.options.KeepRevision++
}

// mountEmpty replaces all volumes by an empty one.
func (f *fixture) mountEmpty(name string) {
	f.must(os.RemoveAll(f.dataDir))
	f.must(os.MkdirAll(f.dataDir+"/"+name, 0o755))
}

// do runs a task, which must end with the failure want. nil stands for success.
func (f *fixture) do(action backupspec.Action, id string, want *failure) (result backupspec.Result) {
	f.Helper()
	var out bytes.Buffer
	err := f.main(f.ctx, backupspec.Task{Action: action, Repository: "rest:" + f.server.URL + f.name, KeepDays: f.keepDays, Backup: id}.Args(), &out, f.Output())
	f.must(json.Unmarshal(out.Bytes(), &result))
	if (err == nil) != (want == nil) || want != nil && (!strings.Contains(result.Error, want.cause) || result.Hint != want.hint) {
		f.Fatalf("%s: got %v and %s, want the failure %v", action, err, &out, want)
	}
	if want != nil {
		f.Log(result.Error)
	}
	return result
}

// save makes a backup at a time after noon, and returns its id if it was stored.
func (f *fixture) save(after time.Duration, want *failure) string {
	f.Helper()
	report, _ := json.Marshal(volumespec.SnapshotReport{Time: noon.Add(after), HighIDs: []uint32{100001, 100002}, Mismatched: f.mismatched, Data: f.data, History: f.history})
	f.report = string(report)
	if saved := f.do(backupspec.Save, "", want).Backups; len(saved) > 0 {
		return saved[0].ID
	}
	return ""
}

func (f *fixture) wantListed(want ...string) {
	f.Helper()
	var got []string
	for _, b := range f.do(backupspec.List, "", nil).Backups {
		got = append(got, b.ID)
	}
	if strings.Join(got, " ") != strings.Join(want, " ") {
		f.Fatalf("got the backups %.8s, want %.8s", got, want)
	}
}

// wrap replaces restic by a script, in which $restic is the real one and $3 the command. It returns the function that undoes this.
func (f *fixture) wrap(script string) (undo func()) {
	restic := f.program
	f.program = f.tempDir + "/wrapper"
	syscall.ForkLock.RLock() // a child of another test would keep the file open, and then it could not run
	defer syscall.ForkLock.RUnlock()
	f.must(os.WriteFile(f.program, []byte("#!/bin/sh\nrestic='"+restic+"'\n"+script+"\nexec \"$restic\" \"$@\"\n"), 0o755))
	return func() { f.program = restic }
}
