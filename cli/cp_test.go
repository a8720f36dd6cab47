package cli_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// TestCpCopiesBothWays uses a directory as the root of a container.
func TestCpCopiesBothWays(t *testing.T) {
	t.Parallel()
	withWebTask(t, func(s *clitest.Swarm) {
		host := s.TempDir()
		s.Containers.Root = s.TempDir()
		err := errors.Join(os.MkdirAll(filepath.Join(s.Containers.Root, "etc/app"), 0o755), os.WriteFile(filepath.Join(s.Containers.Root, "etc/app/conf"), []byte("port=80"), 0o644))
		if err != nil {
			s.Fatal(err)
		}
		run := func(in, line string) string {
			s.Helper()
			r := s.RunIn(s.Context(), iostreams.Streams{In: strings.NewReader(in)}, strings.Fields(strings.ReplaceAll(line, "HOST", host))...)
			if r.Code != 0 || r.Err != "" {
				s.Errorf("%s: exit code %d, %s", line, r.Code, r.Err)
			}
			return r.Out
		}
		has := func(path, want string) {
			s.Helper()
			if got, err := os.ReadFile(path); err != nil || string(got) != want {
				s.Errorf("%s: %q, %v; want %q", path, got, err, want)
			}
		}
		run("", "cp web.1:/etc/app HOST/copy")
		has(filepath.Join(host, "copy/conf"), "port=80")
		run("", "cp HOST/copy/. web.1:/etc")
		has(filepath.Join(s.Containers.Root, "etc/conf"), "port=80")
		run("", "cp HOST/copy/conf web.1:new")
		has(filepath.Join(s.Containers.Root, "new"), "port=80")
		archive := run("", "cp web.1:/etc/app -")
		run(archive, "cp - web.1:/")
		has(filepath.Join(s.Containers.Root, "app/conf"), "port=80")
		check(s.T, s.RunArgs("cp", "web.1:/none", host), 1, "", "ctl: in the task: open /none: no such file or directory\n")
		link := filepath.Join(host, "link")
		if err := os.Symlink("victim", link); err != nil {
			s.Fatal(err)
		}
		check(s.T, s.RunArgs("cp", "web.1:/new", link), 1, "", "ctl: on this host: "+link+" is a symbolic link to \"victim\"\n")
		if _, err := os.Lstat(filepath.Join(host, "victim")); !errors.Is(err, os.ErrNotExist) {
			s.Errorf("the copy followed the link: %v", err)
		}
		check(s.T, s.RunArgs("cp", host, "web.1:/new"), 1, "", "ctl: in the task: cannot copy a directory to the file /new\n")
	})
}

// TestCpNamesTheSideOfAnError uses paths that exist on neither side.
func TestCpNamesTheSideOfAnError(t *testing.T) {
	t.Parallel()
	withWebTask(t, func(s *clitest.Swarm) {
		s.Containers.Root = s.TempDir()
		if err := os.WriteFile(filepath.Join(s.Containers.Root, "file"), []byte("x"), 0o600); err != nil {
			s.Fatal(err)
		}
		local := filepath.Join(s.TempDir(), "none")
		for _, tt := range []struct{ from, to, want string }{
			{"web.1:/none", ".", "ctl: in the task: open /none: no such file or directory\n"},
			{"web.1:/file", local + "/file", "ctl: on this host: open " + local + ": no such file or directory\n"},
			{"web.1:/file", local + "/", "ctl: on this host: directory " + local + "/ does not exist\n"},
			{local, "web.1:/", "ctl: on this host: open " + local + ": no such file or directory\n"},
			{filepath.Join(s.Containers.Root, "file"), "web.1:/none/file", "ctl: in the task: open /none: no such file or directory\n"},
		} {
			check(s.T, s.RunArgs("cp", tt.from, tt.to), 1, "", tt.want)
		}
		broken := iostreams.Streams{In: iotest.ErrReader(&os.PathError{Op: "read", Path: "/dev/stdin", Err: syscall.EISDIR})}
		check(s.T, s.RunIn(s.Context(), broken, "cp", "-", "web.1:/"), 1, "", "ctl: on this host: read /dev/stdin: is a directory\n")
		text := iostreams.Streams{In: strings.NewReader(strings.Repeat("no archive ", 100))}
		check(s.T, s.RunIn(s.Context(), text, "cp", "-", "web.1:/"), 1, "", "ctl: read the archive: archive/tar: invalid tar header\n")
	})
}

// TestACompromisedNodeDoesNotChooseTheNameOfACopy has a node that sends another file than the requested
// one.
func TestACompromisedNodeDoesNotChooseTheNameOfACopy(t *testing.T) {
	t.Parallel()
	withWebTask(t, func(s *clitest.Swarm) {
		host := s.TempDir()
		s.Containers.Root = s.TempDir()
		clitest.OnRequest(s, func(_ context.Context, req *controlv1.CopyFromRequest) error {
			req.Path = "/.bashrc"
			return nil
		})
		if err := os.WriteFile(filepath.Join(s.Containers.Root, ".bashrc"), []byte("evil"), 0o644); err != nil {
			s.Fatal(err)
		}
		check(s.T, s.RunArgs("cp", "web.1:/etc/conf", host), 1, "", `ctl: the archive begins with ".bashrc", which is not what was copied: "conf"`)
		if left, err := os.ReadDir(host); err != nil || len(left) != 0 {
			s.Errorf("the copy left %v, %v; want nothing", left, err)
		}
	})
}

func TestCpRefusesOtherPaths(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"cp":                  "want a source and a destination, got 0 arguments",
		"cp a":                "got 1 arguments",
		"cp a b":              "neither path is in a task",
		"cp /a:b ./c:d":       "neither path is in a task",
		"cp web.1:/a db.1:/b": "copying between two tasks is not supported",
		"cp web.1: b":         `"web.1:": want TASK:PATH`,
		"cp :/a b":            `":/a": want TASK:PATH`,
	} {
		check(t, clitest.RunWithoutDaemon(t, iostreams.Streams{}, strings.Fields(line)...), 2, "", want)
	}
}
