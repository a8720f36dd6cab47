// Package backup implements "ctl volume backup" and "ctl volume restore". The commands create ordinary jobs with the image of
// package backupspec, and read the results from their output. So the rights, limits and network rules of services apply.
//
// Package backuptask runs restic in those jobs. The managers replace the volumes at the end of a restore.
//
// Invariants:
//   - The key file never leaves the client. The swarm gets only the password of one repository.
//   - The password goes only to nodes within the constraints of the scheduled job, and to the target of a restore.
//   - The commands delete no backup and no volume.
package backup

import (
	"errors"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/volumespec"
)

const (
	// transferTimeout is the default of --timeout: a large volume takes hours.
	transferTimeout = 24 * time.Hour
	// maxVolumes limits the volumes of one command. More are refused.
	maxVolumes = 16
)

// Command returns "ctl volume backup".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "backup",
		Usage:       "back up pinned volumes on a schedule",
		Subcommands: []*cli.Command{create(s), ls(s)},
	}
}

// requireVolumes refuses a command line whose arguments are not the names of different volumes.
func requireVolumes(c *cli.Context) error {
	command, names := iostreams.CommandPath(c.Command.HelpName), c.Args().Slice()
	if len(names) == 0 || len(names) > maxVolumes {
		return iostreams.WithHint(iostreams.UsageError("%s: want 1 to %d volumes, got %d", command, maxVolumes, len(names)), `"ctl volume ls" lists them`)
	}
	for i, name := range names {
		err := volumespec.ValidateName(name)
		if slices.Contains(names[:i], name) {
			err = errors.New("volume " + name + " is given twice")
		}
		if err != nil {
			return iostreams.WithHint(iostreams.UsageError("%s: %v", command, err), "name each volume once, without its node")
		}
	}
	return nil
}
