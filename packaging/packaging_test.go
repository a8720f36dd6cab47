package packaging

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	must(t, err)
	return string(data)
}

func write(t *testing.T, path, text string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o700))
	must(t, os.WriteFile(path, []byte(text), 0o600))
}

// writeProgram lets another process write a script. A child of a parallel test could inherit this process's open file, and the
// kernel runs no file that is open for writing.
func writeProgram(t *testing.T, path, script string) {
	t.Helper()
	write(t, path+".text", "#!/bin/sh\n"+script+"\n")
	run(t, ".", "install", path+".text", path)
	must(t, os.Remove(path+".text"))
}

// need returns the path of a program that "make packages" installs.
func need(t *testing.T, program string) string {
	t.Helper()
	testenv.Need(t, testenv.Requirement(program))
	path, err := exec.LookPath(program)
	must(t, err)
	return path
}

// try runs a program in a directory, without the user's settings of Git and with no SSH agent.
func try(t *testing.T, dir string, argv ...string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
	cmd.Dir = dir
	for _, v := range cmd.Environ() {
		if !strings.HasPrefix(v, "GIT_") && !strings.HasPrefix(v, "SSH_") {
			cmd.Env = append(cmd.Env, v)
		}
	}
	cmd.Env = append(cmd.Env, "GIT_CONFIG_GLOBAL=/dev/null", "GIT_CONFIG_NOSYSTEM=1", "TZ=Asia/Tokyo")
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func run(t *testing.T, dir string, argv ...string) string {
	t.Helper()
	out, err := try(t, dir, argv...)
	if err != nil {
		t.Fatalf("%s: %v\n%s", strings.Join(argv, " "), err, out)
	}
	return out
}

// newRepository returns a repository with copies of files of this one, and no commit.
func newRepository(t *testing.T, files ...string) string {
	t.Helper()
	dir := t.TempDir()
	run(t, "..", append([]string{"cp", "--parents", "-t", dir}, files...)...)
	run(t, dir, "git", "init", "-q")
	run(t, dir, "git", "config", "user.name", "Test")
	run(t, dir, "git", "config", "user.email", "test@example.com")
	return dir
}

func commit(t *testing.T, dir string) {
	t.Helper()
	run(t, dir, "git", "add", "-A")
	run(t, dir, "git", "commit", "-q", "--allow-empty", "-m", "change")
}
