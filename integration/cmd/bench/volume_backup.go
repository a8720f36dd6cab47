package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/backupspec"
)

// The figures of each backupLoad.
const (
	backupPause, backupTime, restoreTime = ": pause", ": backup", ": restore"
	againstRestic                        = " against plain restic"
	daemonMemory, resticMemory           = ": peak memory of the daemon", ": peak memory of restic"
)

// A backupLoad is a volume on XFS with files of random bytes. Its container keeps writing to one of them.
type backupLoad struct {
	name        string
	files, size int
	// hasTargets is true for the load that is compared with plain restic.
	hasTargets bool
}

var backupLoads = []backupLoad{
	{"1 GB", 10, 100e6, true},
	{"10,000 files", 10_000, 1000, false},
	{"100,000 files", 100_000, 1000, false},
}

func backupRows() map[string]target {
	rows := map[string]target{}
	for _, l := range backupLoads {
		for _, figure := range []string{backupPause, backupTime, restoreTime, daemonMemory, resticMemory} {
			rows[l.name+figure] = none
		}
		if l.hasTargets {
			rows[l.name+backupPause], rows[l.name+backupTime+againstRestic], rows[l.name+restoreTime+againstRestic] = atMost(0.3), atMost(1.5), atMost(1.5)
		}
	}
	return rows
}

func volumeBackups(ctx context.Context, env *environment) (err error) {
	for _, load := range backupLoads {
		l, failed := lab.New(ctx, lab.Config{Bin: filepath.Dir(env.ctl)})
		if failed != nil {
			return errors.Join(err, failed)
		}
		t := backupTrial{backupLoad: load, env: env}
		if t.err = t.boot(ctx, l); t.err == nil {
			t.measure(ctx)
		}
		err = errors.Join(err, t.err, l.Close())
	}
	return err
}

// A backupTrial measures one load on a new host. After an error, its methods do nothing.
type backupTrial struct {
	backupLoad
	env   *environment
	host  *lab.Host
	store *lab.Store
	err   error
}

func (t *backupTrial) boot(ctx context.Context, l *lab.Lab) (err error) {
	if t.store, err = l.StartStore(ctx); err != nil {
		return err
	}
	if t.host, err = l.Host("m1"); err != nil {
		return err
	}
	if err := t.host.CreateXFSDisk(8 << 30); err != nil {
		return err
	}
	if err := errors.Join(t.host.Boot(ctx), t.host.StartDaemon(ctx)); err != nil {
		return err
	}
	t.run(ctx, `until ctl info; do sleep 0.1; done; ctl swarm init; printf '`+lab.StoreLogin+`' | tee login | ctl secret create login -
ctl service create -q --name db --update-monitor 100ms --mount source=db,target=/data,volume-opt=pin=true alpine \
	sh -c 'mkdir /data/0; while sleep 0.1; do date | dd of=/data/0/0 conv=notrunc status=none; done'
openssl rand -hex 32 | ctl volume backup create --key-file - --login login --schedule '0 0 29 2 *' --max-pause 30s --repository `+t.store.REST+` db`)
	if t.err != nil {
		return t.err
	}
	return t.fill(t.host.MachinePath(lab.StateDir + "/volumes/db/_data"))
}

func (l backupLoad) fill(volume string) error {
	const filesPerDir = 1000
	data := make([]byte, l.size)
	for i := range l.files {
		_, _ = rand.Read(data) // never fails
		dir := filepath.Join(volume, strconv.Itoa(i/filesPerDir))
		if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), data, 0o644)); err != nil {
			return err
		}
	}
	return nil
}

// run runs a script in the state directory, after the disks have written what earlier ones have left.
func (t *backupTrial) run(ctx context.Context, script string) (out string, seconds float64) {
	if t.err == nil {
		_, t.err = t.host.Shell(ctx, "sync")
	}
	if t.err != nil {
		return "", 0
	}
	ctx, stop := context.WithTimeout(ctx, 10*time.Minute)
	defer stop()
	r, err := t.host.Shell(ctx, "set -e; cd "+lab.StateDir+"; "+script)
	if t.err = err; r.Code != 0 {
		t.err = fmt.Errorf("%s: %s: exit code %d: %s", t.name, script, r.Code, r.Stderr)
	}
	return r.Stdout, r.Took.Seconds()
}

func (t *backupTrial) record(figure, unit string, v float64) {
	if t.err == nil {
		t.env.record(t.name+figure, unit, plain, v)
	}
}

// recordPeak records the highest VmHWM in a file with the text of /proc/PID/status.
func (t *backupTrial) recordPeak(ctx context.Context, figure, file string) {
	out, _ := t.run(ctx, `awk '/^VmHWM/ { print $2 / 1024 }' `+file+` | sort -n | tail -n 1`)
	var peak float64
	_, err := fmt.Sscan(out, &peak)
	t.err = errors.Join(t.err, err)
	t.record(figure, "MB", peak)
}

func (t *backupTrial) measure(ctx context.Context) {
	t.run(ctx, `setsid sh -c 'while sleep 0.3; do for p in $(pgrep restic); do cat /proc/$p/status; done; done' >/tmp/restic 2>&1 &`)
	_, saved := t.run(ctx, "ctl service update -q --force db-backup")
	t.record(backupTime, "s", saved)
	_, restored := t.run(ctx, "ctl volume restore --as drill db")
	t.record(restoreTime, "s", restored)
	out, _ := t.run(ctx, "ctl service logs --raw db-backup | tail -n 1")
	var result backupspec.Result
	t.err = errors.Join(t.err, json.Unmarshal([]byte(out), &result))
	t.record(backupPause, "s", result.Snapshot.Pause.Seconds())
	t.recordPeak(ctx, resticMemory, "/tmp/restic")
	t.recordPeak(ctx, daemonMemory, fmt.Sprintf("/proc/%d/status", t.host.Daemon().Pid()))
	if !t.hasTargets {
		return
	}
	restic := "set -a; . ./login; RESTIC_PASSWORD=plain skep-restic --cache-dir cache -r " + t.store.REST + "/plain "
	t.run(ctx, restic+"init")
	_, plainSaved := t.run(ctx, restic+"backup --force volumes/db/_data")
	t.record(backupTime+againstRestic, "×", saved/plainSaved)
	_, plainRestored := t.run(ctx, restic+"restore latest --verify --sparse --target plain; sync -f plain")
	t.record(restoreTime+againstRestic, "×", restored/plainRestored)
}
