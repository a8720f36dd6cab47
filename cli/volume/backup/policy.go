package backup

import (
	"cmp"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/calendar"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A policy has what the command line of "create" says about a job. The job keeps each setting whose field has the zero value.
type policy struct {
	// volumes are the arguments. Those that the job lacks join it.
	volumes []string
	// snapshot is the method of these volumes, and of no other one.
	snapshot *modelv1.VolumeSnapshot
	// acceptMismatch says whether the commands of these volumes may print other files than those of their volume.
	acceptMismatch *bool
	// maxPause applies to all volumes of the job with the method freeze, because they share one pause.
	maxPause time.Duration
	cron     string
	keepDays *int
	// keepRevision is set if keepDays comes from --keep. It lets the job shorten the retention that the backups record.
	keepRevision uint32
}

func policyFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "schedule", DefaultText: defaultCron, Usage: "back up at the times of a `CRON` expression, in UTC"},
		&cli.StringFlag{
			Name: "keep", DefaultText: "30d in an empty repository, otherwise the value that its latest backup records, or all",
			Usage: "keep all backups of two days, and one of each of the last `DAYS` with a backup; all deletes none",
		},
		&cli.StringFlag{Name: "snapshot", DefaultText: "freeze", Usage: "get consistent files of the named volumes by `METHOD`: freeze, command, or none for files that never change"},
		&cli.DurationFlag{Name: "max-pause", Value: volumespec.DefaultMaxPause, Usage: "fail a run that would freeze the containers for more than `DURATION`"},
		&cli.StringFlag{Name: "command", Usage: "save the tar archive that the shell `COMMAND` prints in the container with the volume"},
		&cli.BoolFlag{Name: "accept-mismatch", Usage: "let runs succeed although the command of the named volumes prints other files, such as a dump"},
	}
}

// parsePolicy returns the policy of a command line, or a usage error.
func parsePolicy(c *cli.Context) (p policy, err error) {
	p.volumes = c.Args().Slice()
	if c.IsSet("keep") {
		days, err := backupspec.ParseKeep(c.String("keep"))
		if err != nil {
			return p, iostreams.UsageError("%v", err)
		}
		p.keepDays = &days
	}
	if c.IsSet("schedule") {
		p.cron = c.String("schedule")
		if _, err := calendar.Parse(&modelv1.Schedule{Cron: p.cron}); err != nil {
			return p, iostreams.UsageError("--schedule: %v", err)
		}
	}
	if c.IsSet("snapshot") || c.IsSet("command") {
		if p.snapshot, err = parseSnapshot(c); err != nil {
			return p, err
		}
	}
	if c.IsSet("accept-mismatch") {
		p.acceptMismatch = new(c.Bool("accept-mismatch"))
	}
	if c.IsSet("max-pause") {
		switch p.maxPause = c.Duration("max-pause"); {
		case p.snapshot != nil && p.snapshot.GetMethod() != volumespec.SnapshotFreeze:
			return p, iostreams.UsageError("--max-pause applies only to --snapshot freeze")
		case p.maxPause <= 0 || p.maxPause > volumespec.LongestMaxPause:
			return p, iostreams.UsageError("--max-pause %v: want more than 0s and at most %v", p.maxPause, volumespec.LongestMaxPause)
		}
	}
	return p, nil
}

func parseSnapshot(c *cli.Context) (*modelv1.VolumeSnapshot, error) {
	name, command := cmp.Or(c.String("snapshot"), "freeze"), c.String("command")
	if !c.IsSet("snapshot") {
		name = "command"
	}
	method, known := volumespec.SnapshotMethods[name]
	snapshot := &modelv1.VolumeSnapshot{Method: method}
	switch {
	case !known:
		return nil, iostreams.UsageError("--snapshot %.30q: want freeze, command or none", name)
	case (method == volumespec.SnapshotCommand) != (command != ""):
		return nil, iostreams.UsageError("--snapshot command needs --command, and no other method has one")
	case command != "" && c.NArg() > 1:
		return nil, iostreams.WithHint(iostreams.UsageError("--command prints the files of one volume, got %d", c.NArg()),
			"name only that volume; the other volumes of its job keep their methods")
	case command != "":
		snapshot.Command = []string{"/bin/sh", "-c", command}
	}
	return snapshot, nil
}
