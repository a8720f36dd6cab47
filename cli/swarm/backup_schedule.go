package swarm

import (
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/manager/backup/seal"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// backupFlags returns the flags for the schedule of backups.
func backupFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "backup-every", Usage: "save a backup every `TIME`, at least 10m, with the --backup-command of a manager's daemon (off: never)"},
		&cli.StringSliceFlag{Name: "backup-recipient", Usage: "encrypt scheduled backups for the age `KEY` (age1…); replaces the previous keys"},
	}
}

// setBackups parses the flags for the schedule into spec and reports whether there are any.
func setBackups(c *cli.Context, spec *modelv1.ClusterSpec) (given bool, err error) {
	if !c.IsSet("backup-every") && !c.IsSet("backup-recipient") {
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
	return true, nil
}

// checkBackups refuses a schedule without a key.
func checkBackups(spec *modelv1.ClusterSpec) error {
	if b := spec.GetBackup(); b.GetEvery() != 0 && len(b.GetRecipients()) == 0 {
		return iostreams.WithHint(iostreams.UsageError("--backup-every: a backup contains the swarm's keys and must be encrypted"),
			"add --backup-recipient age1… (age-keygen creates a key)")
	}
	return nil
}
