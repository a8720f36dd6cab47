package backup_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"
	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/backup"
	"github.com/skep-project/skep/manager/backup/s3/s3test"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func change(t *testing.T, db *store.DB, do func(*store.Tx, *modelv1.Cluster) error) {
	t.Helper()
	if _, err := db.Update(t.Context(), nil, func(tx *store.Tx) error {
		c := proto.CloneOf(tx.Cluster())
		return errors.Join(do(tx, c), tx.PutCluster(c))
	}); err != nil {
		t.Fatal(err)
	}
}

// swarmWithBucket is scheduledSwarm with a bucket, whose login is the secret s3.
func swarmWithBucket(t *testing.T, location string, recipients ...string) *store.DB {
	t.Helper()
	db, log := scheduledSwarmWithLog(t, nil, recipients...)
	log.Before = func([]byte) error { // the log time follows the clock
		log.Advance(time.Since(time.Unix(0, db.Snapshot().Cluster().GetMeta().GetUpdatedAt())))
		return nil
	}
	if err := log.Do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: 6}}}); err != nil {
		t.Fatal(err)
	}
	change(t, db, func(_ *store.Tx, c *modelv1.Cluster) error {
		c.Spec.Backup.Repository, c.Spec.Backup.Login = location, "s3"
		return nil
	})
	setLogin(t, db, s3test.Login)
	return db
}

// setLogin moves the name s3 to a new secret, as a rotation does.
func setLogin(t *testing.T, db *store.DB, data string) {
	t.Helper()
	change(t, db, func(tx *store.Tx, _ *modelv1.Cluster) (err error) {
		if old, held := tx.Holder(store.ClaimSecretName, "s3"); held {
			err = tx.Release(store.ClaimSecretName, "s3", old)
		}
		x := id.New()
		return errors.Join(err, tx.Claim(store.ClaimSecretName, "s3", x),
			tx.PutFile(&modelv1.File{Id: x.Bytes(), Kind: modelv1.FileKind_FILE_KIND_SECRET, Spec: &modelv1.FileSpec{Name: "s3"}, Data: []byte(data)}))
	})
}

var upload = backup.Upload{Timeout: time.Minute, Listed: &backup.Listed{}, Log: slog.New(slog.DiscardHandler)}

func TestTheBucketGetsABackupThatOnlyItsRecipientsRead(t *testing.T) {
	t.Parallel()
	key, bucket := newIdentity(t), s3test.Start(t)
	snap := swarmWithBucket(t, bucket.Location, key.Recipient().String()).Snapshot()
	size, err := upload.Save(t.Context(), snap, backup.About{Node: id.ID{1}, At: time.Date(2026, 3, 1, 12, 0, 5, 0, time.UTC)})
	file := bucket.Files()["skep-"+id.ID{9}.Short()+"-20260301T120005Z.backup"]
	if err != nil || size == 0 || uint64(len(file)) != size || bytes.Contains(file, []byte("s3cret")) {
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

func TestAnUploadThatStoresNoBackupFails(t *testing.T) {
	t.Parallel()
	edit := func(do func(*modelv1.Cluster)) func(*store.DB) {
		return func(db *store.DB) {
			change(t, db, func(_ *store.Tx, c *modelv1.Cluster) error { do(c); return nil })
		}
	}
	for want, damage := range map[string]func(*store.DB){
		"upload: the store answers 403 InvalidAccessKeyId": func(db *store.DB) { setLogin(t, db, "AWS_ACCESS_KEY_ID=old\nAWS_SECRET_ACCESS_KEY=old") },
		"upload: secret s3: want both":                     func(db *store.DB) { setLogin(t, db, "#") },
		"upload: secret other does not exist":              edit(func(c *modelv1.Cluster) { c.Spec.Backup.Login = "other" }),
		"ctl swarm update --backup-login s3":               edit(func(c *modelv1.Cluster) { backup.PauseUploads(c, time.Now()) }),
	} {
		bucket := s3test.Start(t)
		db := swarmWithBucket(t, bucket.Location, newIdentity(t).Recipient().String())
		damage(db)
		if _, err := upload.Save(t.Context(), db.Snapshot(), backup.About{}); !strings.Contains(fmt.Sprint(err), want) || len(bucket.Files()) > 0 {
			t.Errorf("got %v and %d files, want %q and none", err, len(bucket.Files()), want)
		}
	}
}

func TestTwoBackupsOfOneSecondAreBothKept(t *testing.T) {
	t.Parallel()
	bucket, at := s3test.Start(t), time.Date(2026, 3, 1, 12, 0, 5, 0, time.UTC)
	snap := swarmWithBucket(t, bucket.Location, newIdentity(t).Recipient().String()).Snapshot()
	first, second := backup.Name{Swarm: id.ID{9}.Short(), At: at}.String(), backup.Name{Swarm: id.ID{9}.Short(), At: at.Add(time.Second)}.String()
	bucket.Put(first, []byte("first"))
	size, err := upload.Save(t.Context(), snap, backup.About{At: at})
	if files := bucket.Files(); err != nil || string(files[first]) != "first" || uint64(len(files[second])) != size {
		t.Errorf("got %v, and files of %d and %d bytes; want 5 and %d", err, len(files[first]), len(files[second]), size)
	}
}

func TestUploadsListTheBucketUntilOneIsFoundThere(t *testing.T) {
	t.Parallel()
	var lists atomic.Int32
	bucket := s3test.StartBehind(t, func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		if r.Method == http.MethodGet && !r.URL.Query().Has("continuation-token") && lists.Add(1) <= 2 {
			s3test.Refuse(w, http.StatusNotFound, "NoSuchKey") // as with the bucket in the host name
			return
		}
		next(w, r)
	})
	db := swarmWithBucket(t, bucket.Location, newIdentity(t).Recipient().String())
	u := backup.Upload{Timeout: time.Minute, Listed: &backup.Listed{}, Log: upload.Log}
	const notFound = "upload: a restore would not find the backup: the store answers 404 NoSuchKey"
	for i, step := range []struct {
		hasNewLogin bool
		want        string
		lists       int32
	}{{false, notFound, 1}, {false, notFound, 2}, {false, "<nil>", 3}, {false, "<nil>", 3}, {true, "<nil>", 4}} {
		if step.hasNewLogin {
			setLogin(t, db, s3test.Login)
		}
		if _, err := u.Save(t.Context(), db.Snapshot(), backup.About{}); fmt.Sprint(err) != step.want || lists.Load() != step.lists {
			t.Fatalf("upload %d: got %v after %d lists, want %s after %d", i, err, lists.Load(), step.want, step.lists)
		}
	}
}

func TestAnUploadToASilentStoreEnds(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	snap := swarmWithBucket(t, "s3:http://"+silent.Addr().String()+"/bucket", newIdentity(t).Recipient().String()).Snapshot()
	_, err = backup.Upload{Timeout: 100 * time.Millisecond, Listed: upload.Listed, Log: upload.Log}.Save(t.Context(), snap, backup.About{})
	if want := "upload: it has not ended within 100ms"; fmt.Sprint(err) != want {
		t.Errorf("got %v, want %q", err, want)
	}
}

// stepWith runs one step of m1's scheduler. uploads and commands have a letter for each manager: it saves, fails, is down, or has no command (-).
// stepWith returns the status, and the managers that were asked, such as "u1 c1".
func stepWith(t *testing.T, db *store.DB, uploads, commands string, meanwhile ...func()) (status *modelv1.BackupStatus, asked string) {
	t.Helper()
	ask := func(_ context.Context, node id.ID, req *dispatchv1.SaveBackupRequest) (*dispatchv1.SaveBackupResponse, error) {
		kind, does := "c", commands[node[0]-1]
		if req.GetUpload() {
			kind, does = "u", uploads[node[0]-1]
		}
		asked = strings.TrimSpace(fmt.Sprint(asked, " ", kind, node[0]))
		for _, do := range meanwhile {
			do()
		}
		switch does {
		case 'f':
			return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "%s failed", kind)
		case 'd':
			return nil, rpc.Errorf(errdefs.ErrUnavailable, "down")
		}
		return &dispatchv1.SaveBackupResponse{Size: 7, NoCommand: does == '-'}, nil
	}
	if err := (&backup.Scheduler{DB: db, Self: id.ID{1}, Ask: ask, Log: upload.Log}).Step(t.Context()); err != nil {
		t.Fatal(err)
	}
	return db.Snapshot().Cluster().GetBackups(), asked
}

func TestBothTheBucketAndACommandGetEachBackup(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ uploads, commands, asked, savedBy, failure string }{
		{"sss", "---", "u1 c1 c2 c3", "m1", ""},
		{"sss", "--d", "u1 c1 c2 c3", "m1", ""},
		{"fds", "s--", "u1 u2 u3 c1", "m3", ""},
		{"ffd", "---", "u1 u2 u3 c1 c2 c3", "", "m1: u failed; m2: u failed; m3: down"},
		{"fff", "-s-", "u1 u2 u3 c1 c2", "m2", "m1: u failed; m2: u failed; m3: u failed"},
		{"sss", "-f-", "u1 c1 c2 c3", "m1", "m2: c failed"},
	} {
		b, asked := stepWith(t, swarmWithBucket(t, "s3:host/bucket"), tt.uploads, tt.commands)
		if asked != tt.asked || b.GetSavedBy() != tt.savedBy || b.GetFailure() != tt.failure || (b.GetFailures() == 1) != (tt.failure != "") {
			t.Errorf("%+v: asked %q, and the status is %v", tt, asked, b)
		}
	}
}

func TestNewCredentialsAreTriedAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := swarmWithBucket(t, "s3:host/bucket")
		for _, uploads := range []string{"sss", "fff", "sss"} {
			if _, asked := stepWith(t, db, uploads, "---"); asked == "" {
				t.Fatal("no manager was asked after the rotation")
			}
			time.Sleep(time.Second)
			if _, asked := stepWith(t, db, uploads, "---"); asked != "" {
				t.Fatalf("asked %q again without a rotation", asked)
			}
			setLogin(t, db, s3test.Login)
		}
	})
}

func TestAFailureWithThePreviousSettingsIsNotBlamedOnTheNewOnes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := swarmWithBucket(t, "s3:host/wrong")
		correct := func() {
			time.Sleep(time.Second)
			change(t, db, func(tx *store.Tx, c *modelv1.Cluster) error {
				c.Spec.Backup.Repository, c.Backups.ScheduledAt = "s3:host/right", tx.Base().Now().UnixNano()
				return nil
			})
		}
		if b, _ := stepWith(t, db, "fff", "---", correct); b.GetFailures() != 0 {
			t.Errorf("got the status %v, want no failure", b)
		}
		if b, _ := stepWith(t, db, "sss", "---"); b.GetSavedBy() != "m1" {
			t.Errorf("got the status %v, want a backup at once", b)
		}
	})
}

func TestARestoredSwarmReportsAtOnceThatItDoesNotUpload(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := swarmWithBucket(t, "s3:host/bucket")
		stepWith(t, db, "sss", "---")
		time.Sleep(time.Second)
		change(t, db, func(tx *store.Tx, c *modelv1.Cluster) error { backup.PauseUploads(c, tx.Base().Now()); return nil })
		if b, asked := stepWith(t, db, "sss", "---"); strings.Contains(asked, "u") || !strings.Contains(b.GetFailure(), "a restored swarm does not upload") {
			t.Errorf("asked %q, and the status is %v; want no upload and the reason", asked, b)
		}
	})
}
