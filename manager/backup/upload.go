package backup

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/manager/backup/s3"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An Upload stores scheduled backups in the bucket that their schedule names.
type Upload struct {
	// Timeout limits one upload.
	Timeout time.Duration
	Log     *slog.Logger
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
	if err := client.Put(limited, name, file); err != nil {
		if ctx.Err() != nil {
			return 0, ctx.Err()
		}
		if limited.Err() != nil {
			err = fmt.Errorf("it has not ended within %v", u.Timeout)
		}
		u.Log.LogAttrs(ctx, slog.LevelError, "the upload of the backup failed; the leader tries again", slog.Any("err", err))
		return 0, fmt.Errorf("upload: %w", err)
	}
	u.Log.LogAttrs(ctx, slog.LevelInfo, "scheduled backup uploaded", slog.String("name", name), slog.Int("bytes", len(file)))
	return uint64(len(file)), nil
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
