//go:build lab

package record

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/testenv"
)

// programs has one released program for each feature level.
var programs = []struct{ version, commit string }{
	{"5b875d3", "5b875d3d6151917b179594a5ee92b958edff34cf"},
	{"dafcc25", "dafcc25133d748d9637c52b97c63c47af9e281c9"},
	{"v0.1.0", "83f457756d2f4115badc870522c50fcb07b3a8ee"},
	{"v0.2.0", "e8840b5732944f214ba535acd4e87ef245df55f1"},
	{"v0.3.1-0.20270102150229-b260977a6f38", "b260977a6f38c4f9ff486b07f87b7b9f62ce86c6"},
	{"v0.4.1-0.20270105090053-340b8e46ad2d", "340b8e46ad2d637cebb7a8b41a927b9c9d949cc0"},
}

// installedCtl is a script that runs the program of the level that is installed on the host.
const installedCtl = `#!/bin/sh
unset HTTPS_PROXY # the oldest programs use it between nodes
exec "` + lab.BinDir + `/$(cat /tmp/level)/ctl" "$@"
`

// worker is the second node of the upgraded swarm, and single is a swarm of its own.
const worker, single = "dev02", "dev03"

func TestRecordUpgrades(t *testing.T) {
	dir := os.Getenv("SKEP_RECORD_UPGRADES")
	if dir == "" {
		testenv.Long(t) // a rehearsal
		dir = t.TempDir()
	}
	t.Setenv("SKEP_BIN", releasedPrograms(t))
	r := recorder{Stage: fixture.NewHostsWithoutPower(t, leader, worker, single), dir: t.TempDir()}
	r.Ctx, r.Patience = t.Context(), 3*time.Minute
	r.must(r.Hosts[worker].CreateDisk(4 << 30)) // a backup needs a tenth of the disk free
	r.must(errors.Join(r.Hosts[leader].Boot(r.Ctx), r.Hosts[worker].Boot(r.Ctx), r.Hosts[single].Boot(r.Ctx)))
	store, err := r.Lab.StartStore(r.Ctx)
	r.must(err)
	r.Hosts[store.Name()] = store.Host
	for _, h := range r.Hosts {
		tmp := h.MachinePath("/tmp")
		r.must(errors.Join(os.CopyFS(tmp, os.DirFS("testdata/upgrades")), os.CopyFS(tmp, os.DirFS("testdata/stack"))))
	}
	r.exports = r.exportsFor(store) + fmt.Sprintf("export STATE=%s REPOSITORIES=%s; . /tmp/functions.sh; ", lab.StateDir, lab.StoreDir)
	r.verbs = map[string]func(host, argument string){"install": r.install, "stop": func(host, _ string) { r.stop(host) }}
	r.follow("upgrades.txt")

	for _, h := range r.Hosts {
		r.must(os.CopyFS(r.dir, os.DirFS(h.MachinePath("/tmp/out"))))
	}
	for _, name := range []string{"upgraded", "restored"} {
		swarm := r
		swarm.dir = filepath.Join(r.dir, name)
		swarm.recordJournals(swarm.recordLog(), leader, worker)
	}
	r.must(os.CopyFS(dir, os.DirFS(r.dir))) // it replaces no file
}

// install starts the daemon of a host with the program of a feature level.
func (r recorder) install(host, level string) {
	r.Helper()
	r.stop(host)
	r.must(os.WriteFile(r.Hosts[host].MachinePath("/tmp/level"), []byte(level), 0o644))
	r.must(r.Hosts[host].StartDaemon(r.Ctx))
	r.Until(host, "ctl info", "Swarm: ")
}

// stop stops the daemon of a host if it runs. The containers continue.
func (r recorder) stop(host string) {
	r.Helper()
	if h := r.Hosts[host]; h.DaemonRuns() {
		r.must(h.StopDaemon(r.Ctx))
	}
}

// releasedPrograms returns the path of installedCtl. Beside it, each level has a directory with its ctl, and with today's container
// runtime and restic.
func releasedPrograms(t *testing.T) string {
	t.Helper()
	dir, today := t.TempDir(), filepath.Dir(fixture.Ctl(t))
	for i, p := range programs {
		run(t, today, "install", "-D", "-t", filepath.Join(dir, fmt.Sprint(i+1)), build(t, p.version, p.commit),
			"containerd", "containerd-shim-runc-v2", "runc", backupspec.Restic)
	}
	if err := os.WriteFile(filepath.Join(dir, "ctl"), []byte(installedCtl), 0o755); err != nil {
		t.Fatal(err)
	}
	return filepath.Join(dir, "ctl")
}

// build returns the path of the ctl of a commit. It shares its cache with package integration/lab/upgrade.
func build(t *testing.T, version, commit string) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(cache, "skep", "release-"+commit, "ctl")
	if _, err := os.Stat(program); err == nil {
		return program
	}
	source, partial := t.TempDir(), fmt.Sprintf("%s.%d", program, os.Getpid())
	run(t, "../../..", "git", "archive", "-o", filepath.Join(source, "source.tar"), commit)
	run(t, source, "tar", "xf", "source.tar")
	run(t, source, "env", "GOWORK=off", "CGO_ENABLED=0", "GOFIPS140=certified", "go", "build", "-buildvcs=false", "-trimpath", "-o", partial,
		"-ldflags=-s -w -X github.com/skep-project/skep/internal/version.Version="+version, "./cmd/ctl")
	run(t, source, "mv", partial, program)
	return program
}

func run(t *testing.T, dir, name string, args ...string) {
	t.Helper()
	c := exec.CommandContext(t.Context(), name, args...)
	c.Dir = dir
	if out, err := c.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", c, err, out)
	}
}
