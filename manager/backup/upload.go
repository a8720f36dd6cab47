package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/manager/backup/s3"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxNames limits the names that one upload tries. Then it fails.
const maxNames = 10

// An Upload stores scheduled backups in the bucket that their schedule names. Every field is required.
type Upload struct {
	// Timeout limits one upload.
	Timeout time.Duration
	Listed  *Listed
	Log     *slog.Logger
}

// Listed remembers the settings with which a daemon has last found its upload in the list of the bucket. The zero value is ready for use.
type Listed struct{ last atomic.Value }

// bucketSettings changes whenever an admin gives the schedule or the login again.
type bucketSettings struct {
	repository, login string
	scheduledAt       int64
}

// Save encrypts a backup of snap for the recipients of its schedule, and uploads it. It returns the size of the file.
func (u Upload) Save(ctx context.Context, snap *store.Snapshot, about About) (size uint64, err error) {
	client, err := openBucket(snap)
	if err != nil {
		return 0, err
	}
	name, file, err := encrypt(snap, about)
	if err != nil {
		return 0, err
	}
	limited, stop := context.WithTimeout(ctx, u.Timeout)
	defer stop()
	if name, err = putUnderFreeName(limited, client, name, file); err == nil {
		err = u.checkFirst(limited, snap, client, name)
	}
	if err != nil {
		if ctx.Err() != nil {
			return 0, ctx.Err()
		}
		if limited.Err() != nil {
			err = fmt.Errorf("it has not ended within %v", u.Timeout)
		}
		u.Log.LogAttrs(ctx, slog.LevelError, "the upload of the backup failed; the leader tries again", slog.Any("err", err))
		return 0, fmt.Errorf("upload: %w", err)
	}
	u.Log.LogAttrs(ctx, slog.LevelInfo, "scheduled backup uploaded", slog.String("name", name.String()), slog.Int("bytes", len(file)))
	return uint64(len(file)), nil
}

// putUnderFreeName uploads a file, and returns the name that it got. Two backups can begin in one second, so a file whose name is
// taken gets that of the next second.
func putUnderFreeName(ctx context.Context, client *s3.Client, name Name, file []byte) (Name, error) {
	for range maxNames {
		if err := client.Put(ctx, name.String(), file); !errors.Is(err, s3.ErrExists) {
			return name, err
		}
		name.At = name.At.Add(time.Second)
	}
	return name, fmt.Errorf("the bucket already has the backups of the next %d seconds; check the clock of this host, and who else writes to the bucket", maxNames)
}

// checkFirst returns an error if a restore would not find the uploaded file. It asks the store until one upload with these settings
// has passed the check.
func (u Upload) checkFirst(ctx context.Context, snap *store.Snapshot, client *s3.Client, name Name) error {
	c := snap.Cluster()
	settings := bucketSettings{c.GetSpec().GetBackup().GetRepository(), string(loginSecret(snap).GetId()), c.GetBackups().GetScheduledAt()}
	if u.Listed.last.Load() == settings {
		return nil
	}
	if err := client.CheckListed(ctx, NamePrefix, name.String()); err != nil {
		return fmt.Errorf("a restore would not find the backup: %w", err)
	}
	u.Listed.last.Store(settings)
	return nil
}

// openBucket returns a client for the bucket of the schedule, or the reason why no manager may upload.
func openBucket(snap *store.Snapshot) (*s3.Client, error) {
	schedule := snap.Cluster().GetSpec().GetBackup()
	name := schedule.GetLogin()
	if schedule.GetUploadsPaused() {
		return nil, fmt.Errorf("upload: %s", PausedText(schedule))
	}
	bucket, err := backupspec.ParseBucket(schedule.GetRepository())
	if err != nil {
		return nil, fmt.Errorf("upload: repository: %w", err)
	}
	secret := loginSecret(snap)
	if secret == nil || snap.TeamOf(name) != nil { // the control API prevents both, except in the settings of a new swarm
		return nil, fmt.Errorf("upload: secret %s does not exist, or belongs to a team; name another one with: ctl swarm update --backup-login SECRET", name)
	}
	login, err := backupspec.ParseS3Login(secret.GetData())
	if err != nil {
		return nil, fmt.Errorf("upload: secret %s: %w", name, err)
	}
	return s3.New(bucket, login), nil
}

// loginSecret returns the current version of the secret with the credentials of the bucket, or nil.
func loginSecret(snap *store.Snapshot) *modelv1.File {
	x, _ := snap.Holder(store.ClaimSecretName, snap.Cluster().GetSpec().GetBackup().GetLogin())
	return snap.File(x)
}

// PauseUploads keeps the restored cluster c from uploading. The backup contains the credentials of the bucket, so a recovery drill
// would otherwise add the newest file there. A backup becomes due at the log time now, and its failure shows the pause.
func PauseUploads(c *modelv1.Cluster, now time.Time) {
	if schedule := c.GetSpec().GetBackup(); schedule.GetRepository() != "" {
		schedule.UploadsPaused = true
		if c.Backups != nil {
			c.Backups.ScheduledAt = now.UnixNano()
		}
	}
}

// PausedText explains the effect of [PauseUploads], and how to end it.
func PausedText(schedule *modelv1.BackupSchedule) string {
	return "a restored swarm does not upload its backups; unless this is a drill, resume the uploads with: ctl swarm update --backup-login " + schedule.GetLogin()
}
