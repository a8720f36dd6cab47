package swarm

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/manager/backup/seal"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// backupFlags returns the flags for the schedule of backups.
func backupFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "backup-every", Usage: "save a backup every `TIME`, at least 10m, to --backup-repository and with the --backup-command of a manager's daemon (off: never)"},
		&cli.StringSliceFlag{Name: "backup-recipient", Usage: "encrypt scheduled backups for the age `KEY` (age1…); replaces the previous keys"},
		&cli.StringFlag{Name: "backup-repository", Usage: "upload scheduled backups to `LOCATION`, a bucket that nothing else uses: s3:HOST/BUCKET (off: no uploads)"},
		&cli.StringFlag{Name: "backup-login", Usage: "the `SECRET` with the credentials of that bucket, as lines NAME=VALUE; also resumes the uploads after a restore"},
		&cli.StringFlag{Name: "backup-login-file", TakesFile: true, Usage: "like --backup-login, but store the credentials in `FILE` as the secret " + backupspec.SwarmLogin},
	}
}

// setBackups parses the flags for the schedule into spec and reports whether there are any.
func setBackups(c *cli.Context, spec *modelv1.ClusterSpec) (given bool, err error) {
	if !setsBackups(c) {
		return false, nil
	}
	if spec.Backup == nil {
		spec.Backup = &modelv1.BackupSchedule{}
	}
	if text := c.String("backup-every"); text == "off" {
		spec.Backup.Every = 0
	} else if c.IsSet("backup-every") {
		if spec.Backup.Every, err = duration(text, clusterspec.MinBackupInterval, clusterspec.MaxBackupInterval); err != nil {
			return true, iostreams.UsageError("--backup-every %q: %v, or off", text, err)
		}
	}
	if c.IsSet("backup-recipient") {
		spec.Backup.Recipients = nil
	}
	for _, text := range c.StringSlice("backup-recipient") {
		key := strings.TrimSpace(text)
		if _, err := seal.ToKeys(key); err != nil { // the error does not quote the text: it can be a private key
			return true, iostreams.WithHint(iostreams.UsageError("--backup-recipient: want a public key of age (age1…)"), `"age-keygen -y FILE" prints that of an identity`)
		}
		spec.Backup.Recipients = append(spec.Backup.Recipients, key)
	}
	return true, setBucket(c, spec.GetBackup())
}

func setsBackups(c *cli.Context) bool {
	return c.IsSet("backup-every") || c.IsSet("backup-recipient") || setsBucket(c)
}

func setsBucket(c *cli.Context) bool { return c.IsSet("backup-repository") || loginFlag(c) != "" }

// loginFlag returns the flag that gives the credentials of the bucket, or "".
func loginFlag(c *cli.Context) string {
	for _, flag := range []string{"backup-login", "backup-login-file"} {
		if c.IsSet(flag) {
			return "--" + flag
		}
	}
	return ""
}

// setBucket parses the flags for the bucket into schedule.
func setBucket(c *cli.Context, schedule *modelv1.BackupSchedule) error {
	if !setsBucket(c) {
		return nil
	}
	schedule.UploadsPaused = false
	switch hasFile := c.IsSet("backup-login-file"); {
	case hasFile && c.IsSet("backup-login"):
		return iostreams.UsageError("--backup-login cannot be used with --backup-login-file")
	case hasFile && c.String("backup-every") == "off":
		return iostreams.UsageError("--backup-login-file cannot be used with --backup-every off, because an upload checks the credentials")
	case hasFile:
		schedule.Login = backupspec.SwarmLogin
	case c.IsSet("backup-login"):
		schedule.Login = c.String("backup-login")
	}
	switch location := c.String("backup-repository"); {
	case location == "off" && loginFlag(c) != "":
		return iostreams.UsageError("%s cannot be used with --backup-repository off", loginFlag(c))
	case location == "off":
		schedule.Repository, schedule.Login = "", ""
	case c.IsSet("backup-repository"):
		if _, err := backupspec.ParseBucket(location); err != nil {
			return iostreams.UsageError("--backup-repository: %v", err)
		}
		schedule.Repository = location
	}
	return nil
}

// checkBucket refuses flags for a bucket that would not lead to an upload.
func checkBucket(c *cli.Context, b *modelv1.BackupSchedule) error {
	switch {
	case !setsBucket(c) || c.String("backup-repository") == "off":
	case b.GetRepository() == "":
		return iostreams.WithHint(iostreams.UsageError("%s: the swarm has no bucket for its backups", loginFlag(c)), "add --backup-repository s3:HOST/BUCKET")
	case b.GetLogin() == "":
		return iostreams.WithHint(iostreams.UsageError("--backup-repository: the managers need credentials for the bucket"), "add --backup-login-file FILE")
	case b.GetEvery() == 0 && !c.IsSet("backup-every"):
		return iostreams.WithHint(iostreams.UsageError("the swarm has no schedule, so it would upload no backup"), "add --backup-every 1h")
	}
	return nil
}

// reportBackup follows an update of the settings. If the update is about backups that go to a bucket, reportBackup waits for the
// result of the backup that has become due.
func reportBackup(ctx context.Context, c *cli.Context, api *conn.Conn, login *loginFile, before, now *modelv1.Cluster) error {
	schedule, dueAt := now.GetSpec().GetBackup(), now.GetBackups().GetScheduledAt()
	if schedule.GetEvery() == 0 {
		return nil
	}
	if !setsBackups(c) || schedule.GetRepository() == "" {
		if dueAt != before.GetBackups().GetScheduledAt() {
			api.Streams().Info(`a manager saves a backup now; "ctl info" shows the result`)
		}
		return nil
	}
	if login != nil {
		return login.settle(ctx, api, before, now)
	}
	status, err := awaitUpload(ctx, api, now)
	return reportUpload(api, schedule, status, err)
}

var errBackupFailed = errors.New("the backup has failed")

// awaitUpload waits for the result of the backup that the schedule of now has made due.
func awaitUpload(ctx context.Context, api *conn.Conn, now *modelv1.Cluster) (*modelv1.BackupStatus, error) {
	api.Waiting("a manager to upload a backup")
	api.Background("ctl info")
	for dueAt := now.GetBackups().GetScheduledAt(); ; {
		switch b := now.GetBackups(); {
		case b.GetFailures() > 0:
			return nil, fmt.Errorf("%w: %s", errBackupFailed, b.GetFailure())
		case b.GetSavedAt() >= dueAt:
			return b, nil
		}
		if err := api.Pause(ctx); err != nil {
			return nil, err
		}
		resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{})
		if err != nil {
			return nil, err
		}
		now = resp.GetCluster()
	}
}

// reportUpload reports the result of [awaitUpload] for a schedule that stays.
func reportUpload(api *conn.Conn, schedule *modelv1.BackupSchedule, status *modelv1.BackupStatus, err error) error {
	if errors.Is(err, errBackupFailed) {
		return iostreams.WithHint(fmt.Errorf("the settings are stored, but %w", err), `the managers keep trying; "ctl info" shows the last result`)
	}
	if err == nil {
		api.Streams().Info("%s has uploaded a backup to %s", status.GetSavedBy(), schedule.GetRepository())
	}
	return err
}

// checkBackups refuses a schedule without a key.
func checkBackups(spec *modelv1.ClusterSpec) error {
	if b := spec.GetBackup(); b.GetEvery() != 0 && len(b.GetRecipients()) == 0 {
		return iostreams.WithHint(iostreams.UsageError("--backup-every: a backup contains the swarm's keys and must be encrypted"),
			"add --backup-recipient age1… (age-keygen creates a key)")
	}
	return nil
}
