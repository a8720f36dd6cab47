package dockerapi_test

import (
	"archive/tar"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/cli/clitest"
)

// withFiles returns a client of a swarm whose containers have some files, and their root directory.
func withFiles(s *clitest.Swarm) (client, string) {
	s.Helper()
	s.AddPing("")
	s.Containers.Root = s.TempDir()
	at := func(name string) string { return filepath.Join(s.Containers.Root, name) }
	err := errors.Join(os.MkdirAll(at("etc/app"), 0o755), os.WriteFile(at("etc/app/a.conf"), []byte("port=80"), 0o640),
		os.Symlink("second", at("etc/first")), os.Symlink("/etc/app", at("etc/second")), os.Symlink("missing", at("etc/dangling")))
	if err != nil {
		s.Fatal(err)
	}
	return newClient(s), s.Containers.Root
}

// TestCopiesHaveTheNamesThatClientsReplace checks the names in archives. The docker command replaces the last part of
// the path by that of the copy.
func TestCopiesHaveTheNamesThatClientsReplace(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c, _ := withFiles(s)
		for path, want := range map[string]string{
			"/etc/app/a.conf": "a.conf",
			"/etc/app":        "app/ app/a.conf",
			"etc/app/":        "app/ app/a.conf",
			"/etc/app/.":      "./ ./a.conf",
			"/etc/first":      "first",
			"/":               "/ /etc/ /etc/app/ /etc/app/a.conf /etc/dangling /etc/first /etc/second",
		} {
			w := c.send("GET", "/v1.50/containers/ping.1/archive?path="+escape(path), "", nil)
			var names []string
			for archive := tar.NewReader(w.Body); ; {
				h, err := archive.Next()
				if errors.Is(err, io.EOF) {
					break
				}
				if err != nil {
					s.Fatalf("%s: %v", path, err)
				}
				names = append(names, h.Name)
				if text, err := io.ReadAll(archive); err != nil || strings.HasSuffix(h.Name, "a.conf") && string(text) != "port=80" {
					s.Errorf("%s: %s has %q, %v", path, h.Name, text, err)
				}
			}
			if got := strings.Join(names, " "); w.Code != 200 || got != want {
				s.Errorf("%s: %d with %s, want %s", path, w.Code, got, want)
			}
		}
		c.refused(c.send("GET", "/containers/ping.1/archive?path=/none", "", nil), 404, "no such file or directory")
		c.refused(c.send("GET", "/containers/pong.1/archive?path=/etc", "", nil), 404, "No such container: pong.1")
	})
}

func TestAFileIsDescribedWithoutItsContent(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c, _ := withFiles(s)
		for path, want := range map[string]container.PathStat{
			"/etc/app/a.conf": {Name: "a.conf", Size: 7, Mode: 0o640},
			"/etc/app":        {Name: "app", Mode: fs.ModeDir | 0o755},
			"/etc/first":      {Name: "first", Mode: fs.ModeSymlink | 0o777, LinkTarget: "/etc/app"},
			"/etc/dangling":   {Name: "dangling", Mode: fs.ModeSymlink | 0o777, LinkTarget: "/etc/missing"},
		} {
			w := c.send("HEAD", "/containers/ping.1/archive?path="+path, "", nil)
			text, err := base64.StdEncoding.DecodeString(w.Header().Get("X-Docker-Container-Path-Stat"))
			var got container.PathStat
			if err == nil {
				err = json.Unmarshal(text, &got)
			}
			if got.Mtime.IsZero() || w.Body.Len() != 0 {
				s.Errorf("%s: changed at %s, with %d bytes of content", path, got.Mtime, w.Body.Len())
			}
			if got.Mtime = (time.Time{}); err != nil || got != want {
				s.Errorf("%s: %+v (%v), want %+v", path, got, err, want)
			}
		}
	})
}

func TestFilesAreCopiedToAContainer(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c, root := withFiles(s)
		var archive bytes.Buffer
		content := strings.Repeat("0123456789abcdef", 300_000) // more than other requests may have
		w := tar.NewWriter(&archive)
		err := w.WriteHeader(&tar.Header{Name: "big", Mode: 0o600, Size: int64(len(content)), Typeflag: tar.TypeReg})
		_, writeErr := io.WriteString(w, content)
		if err := errors.Join(err, writeErr, w.Close()); err != nil {
			s.Fatal(err)
		}
		if w := c.send("PUT", "/containers/ping.1/archive?path=/etc/app&noOverwriteDirNonDir=true", archive.String(), nil); w.Code != 200 {
			s.Fatalf("%d %s", w.Code, w.Body)
		}
		if got, err := os.ReadFile(filepath.Join(root, "etc/app/big")); err != nil || string(got) != content {
			s.Errorf("the copy has %d bytes (%v), want %d", len(got), err, len(content))
		}
		c.refused(c.send("PUT", "/containers/ping.1/archive?path=/none", archive.String(), nil), 404, "no such file or directory")
		c.refused(c.send("PUT", "/containers/ping.1/archive?path=/etc", strings.Repeat("no archive", 100), nil), 400, "read the archive")
	})
}

func TestTheProcessesOfAContainer(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.AddPing("")
		s.Containers.Processes = []exec.ProcessInfo{{PID: 70, Parent: 7, UID: 33, StartedAt: time.Now(), CPU: 75 * time.Second, Command: "nginx: worker"}}
		c := newClient(s)
		var got container.TopResponse
		for _, query := range []string{"", "?ps_args=-ef"} {
			c.send("GET", "/containers/ping.1/top"+query, "", &got)
			if len(got.Processes) != 1 || len(got.Processes[0]) != len(got.Titles) || got.Titles[1] != "PID" || got.Processes[0][1] != "70" || got.Processes[0][7] != "nginx: worker" {
				s.Errorf("%q: got %+v", query, got)
			}
		}
		c.refused(c.send("GET", "/containers/ping.1/top?ps_args=aux", "", nil), 501, "top: options of ps: not served by this version\nhint: ctl top --format")
	})
}
