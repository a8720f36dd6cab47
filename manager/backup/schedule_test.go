package backup_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/backup"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/store/storetest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// scheduledSwarm returns the managers m1 to m3 and the witness m4, with a backup every day. Node n has the id {n}.
func scheduledSwarm(t *testing.T, labels map[string]string, recipients ...string) *store.DB {
	t.Helper()
	db, _ := scheduledSwarmWithLog(t, labels, recipients...)
	return db
}

func scheduledSwarmWithLog(t *testing.T, labels map[string]string, recipients ...string) (*store.DB, *storetest.Log) {
	t.Helper()
	_, db, log := storetest.New()
	log.Advance(-40 * 365 * 24 * time.Hour) // before the clock of synctest
	ops := []*logv1.Operation{{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{
		Id: id.ID{9}.Bytes(), History: id.ID{8}.Bytes(), Backups: &modelv1.BackupStatus{ScheduledAt: time.Now().UnixNano()},
		Spec: &modelv1.ClusterSpec{Labels: labels, Backup: &modelv1.BackupSchedule{Every: int64(24 * time.Hour), Recipients: recipients}},
	}}}}
	for n := range byte(4) {
		node, kind := id.ID{n + 1}.Bytes(), modelv1.MemberKind_MEMBER_KIND_FULL
		if n == 3 {
			kind = modelv1.MemberKind_MEMBER_KIND_WITNESS
		}
		ops = append(ops,
			&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{Id: node, Description: &modelv1.NodeDescription{Hostname: fmt.Sprint("m", n+1)}}}},
			&logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: &modelv1.Member{RaftId: uint64(n + 1), Node: node, Kind: kind, Voter: true}}})
	}
	if err := log.Do(ops...); err != nil {
		t.Fatal(err)
	}
	return db, log
}

// fakeManagers answers the scheduler of m2.
type fakeManagers struct {
	t  *testing.T
	db *store.DB
	// does is "save", "fail" or "hang" for a manager with a command.
	does  map[byte]string
	asked []byte
}

func (f *fakeManagers) ask(ctx context.Context, node id.ID, _ *dispatchv1.SaveBackupRequest) (*dispatchv1.SaveBackupResponse, error) {
	f.asked = append(f.asked, node[0])
	switch f.does[node[0]] {
	case "save":
		return &dispatchv1.SaveBackupResponse{Size: 7}, nil
	case "fail":
		return nil, errors.New("exit status 1")
	case "hang":
		<-ctx.Done()
		return nil, errors.New("no answer")
	}
	return &dispatchv1.SaveBackupResponse{NoCommand: true}, nil
}

// stepAfter lets the time pass and runs one step, which must ask the managers in want.
func (f *fakeManagers) stepAfter(d time.Duration, want ...byte) *modelv1.BackupStatus {
	f.t.Helper()
	time.Sleep(d)
	f.asked = nil
	if err := (&backup.Scheduler{DB: f.db, Self: id.ID{2}, Ask: f.ask, Log: slog.New(slog.DiscardHandler)}).Step(f.t.Context()); err != nil {
		f.t.Fatal(err)
	}
	if !slices.Equal(f.asked, want) {
		f.t.Errorf("after %v, the leader asked the managers %v, want %v", d, f.asked, want)
	}
	return f.db.Snapshot().Cluster().GetBackups()
}

func TestOneManagerSavesOneBackupPerInterval(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := &fakeManagers{t: t, db: scheduledSwarm(t, nil), does: map[byte]string{1: "save", 2: "save", 3: "save"}}
		if b := f.stepAfter(0, 2); b.GetSavedBy() != "m2" || b.GetSize() != 7 || b.GetSavedAt() != time.Now().UnixNano() {
			t.Errorf("got the status %v, want a backup of the leader", b)
		}
		f.stepAfter(24*time.Hour - time.Second)
		f.does = map[byte]string{1: "hang", 3: "save"}
		if b := f.stepAfter(time.Second, 2, 1, 3); b.GetSavedBy() != "m3" || b.GetFailures() != 0 {
			t.Errorf("got the status %v, want a backup of m3", b)
		}
	})
}

func TestABackupIsDueOnceWhenTheKeysWereReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := &fakeManagers{t: t, db: scheduledSwarm(t, nil), does: map[byte]string{2: "save"}}
		f.stepAfter(0, 2)
		for _, end := range []func(*modelv1.Cluster, int64){
			func(c *modelv1.Cluster, at int64) {
				c.Root = &modelv1.RootCA{Last: &modelv1.RootRotationEnd{EndedAt: at}}
			},
			func(c *modelv1.Cluster, at int64) { c.Condemned = &modelv1.CondemnationEnd{EndedAt: at} },
		} {
			f.stepAfter(time.Minute)
			if _, err := f.db.Update(t.Context(), nil, func(tx *store.Tx) error {
				c := proto.CloneOf(tx.Cluster())
				end(c, tx.Base().Now().UnixNano())
				return tx.PutCluster(c)
			}); err != nil {
				t.Fatal(err)
			}
			f.stepAfter(0, 2)
			f.stepAfter(0)
		}
	})
}

func TestAFailedBackupIsRecordedAndRepeated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := &fakeManagers{t: t, db: scheduledSwarm(t, nil)}
		if b := f.stepAfter(0, 2, 1, 3); b.GetFailures() != 1 || !strings.Contains(b.GetFailure(), "no manager has a backup command") {
			t.Errorf("without commands, the status is %v", b)
		}
		f.does = map[byte]string{2: "fail", 3: "hang"}
		for _, pause := range []time.Duration{1, 2, 4, 8, 16, 32, 60, 60} {
			f.stepAfter(pause*time.Minute - time.Second)
			if b := f.stepAfter(time.Second, 2, 1, 3); b.GetFailure() != "m2: exit status 1; m3: no answer" || b.GetSavedAt() != 0 {
				t.Fatalf("with commands that fail, the status is %v", b)
			}
		}
		f.does[2] = "save"
		if b := f.stepAfter(time.Hour, 2); b.GetFailures() != 0 || b.GetFailure() != "" || b.GetSavedBy() != "m2" {
			t.Errorf("after a saved backup, the status is %v", b)
		}
	})
}

func TestALeaderThatCannotWriteKeepsTheIntervalOfBackups(t *testing.T) {
	t.Parallel()
	for does, want := range map[string]int{"save": 2, "fail": 29} { // 29: after 0, 1, 3, 7, 15, 31 and 63 minutes, then each hour
		synctest.Test(t, func(t *testing.T) {
			db, log := scheduledSwarmWithLog(t, nil)
			f := &fakeManagers{t: t, db: db, does: map[byte]string{2: does}}
			s := &backup.Scheduler{DB: db, Self: id.ID{2}, Ask: f.ask, Log: slog.New(slog.DiscardHandler)}
			full := errors.New("less than 128 MiB are free")
			log.Before = func([]byte) error { return full }
			for range 24*60 + 1 {
				if err := s.Step(t.Context()); !errors.Is(err, full) {
					t.Fatalf("%s: a step returns %v, want the error of the log", does, err)
				}
				time.Sleep(time.Minute)
			}
			log.Before = nil
			if err := s.Step(t.Context()); err != nil {
				t.Fatal(err)
			}
			if got := bytes.Count(f.asked, []byte{2}); got != want {
				t.Errorf("%s: the command ran %d times in a day and a minute, want %d", does, got, want)
			}
			if b := db.Snapshot().Cluster().GetBackups(); (b.GetSavedBy() == "m2") == (int(b.GetFailures()) == want) {
				t.Errorf("%s: when the log accepts entries again, the status is %v", does, b)
			}
		})
	}
}

func newIdentity(t *testing.T) *age.X25519Identity {
	t.Helper()
	key, err := age.GenerateX25519Identity() //nolint:staticcheck // users have such keys
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// large makes a backup larger than the buffer of a pipe.
var large = map[string]string{"large": strings.Repeat("x", 300<<10)}

func TestTheCommandGetsABackupThatOnlyItsRecipientsRead(t *testing.T) {
	t.Parallel()
	key, dir := newIdentity(t), t.TempDir()
	snap := scheduledSwarm(t, large, newIdentity(t).Recipient().String(), key.Recipient().String()).Snapshot()
	c := backup.Command{Line: `cat > "$DIR/$SKEP_BACKUP_NAME"`, Env: []string{"DIR=" + dir, "PATH=/usr/bin:/bin"}, Timeout: time.Minute, Log: slog.New(slog.DiscardHandler)}
	size, err := c.Save(t.Context(), snap, backup.About{Node: id.ID{1}, At: time.Date(2026, 3, 1, 12, 0, 5, 0, time.UTC)})
	if err != nil {
		t.Fatal(err)
	}
	file, err := os.ReadFile(filepath.Join(dir, "skep-"+id.ID{9}.Short()+"-20260301T120005Z.backup"))
	if err != nil || uint64(len(file)) != size || bytes.Contains(file, []byte("xxxxxxxx")) {
		t.Fatalf("the file has %d bytes, %v; want %d encrypted ones", len(file), err, size)
	}
	text, err := age.Decrypt(bytes.NewReader(file), key)
	if err != nil {
		t.Fatal(err)
	}
	if im, err := backup.Read(text); err != nil || im.Manifest.GetIndex() != snap.Index() {
		t.Errorf("read the backup: %v, or it has another index than %d", err, snap.Index())
	}
}

func TestACommandThatStoresNoBackupFails(t *testing.T) {
	t.Parallel()
	recipient := newIdentity(t).Recipient().String()
	for _, tt := range []struct {
		line         string
		labels       map[string]string
		timeout      time.Duration
		want, logged string
	}{
		{"cat >/dev/null; echo denied for planted >&2; exit 3", nil, time.Minute, "backup command: exit status 3 (its output is in the log of that daemon)", "denied for planted"},
		{"no-such-program", large, time.Minute, "exit status 127", "not found"},
		{"true", nil, time.Minute, "it has read only 0 of", ""},
		{"head -c 100 >/dev/null", large, time.Minute, "it has read only", ""},
		{"sleep 600", large, 100 * time.Millisecond, "no answer within 100ms", ""},
	} {
		var log bytes.Buffer
		c := backup.Command{Line: tt.line, Env: []string{"PATH=/usr/bin:/bin"}, Timeout: tt.timeout, Log: slog.New(slog.NewTextHandler(&log, nil))}
		_, err := c.Save(t.Context(), scheduledSwarm(t, tt.labels, recipient).Snapshot(), backup.About{})
		if err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "planted") || !strings.Contains(log.String(), tt.logged) {
			t.Errorf("%s: error %v and log %q, want %q without the output, and %q", tt.line, err, &log, tt.want, tt.logged)
		}
	}
}
