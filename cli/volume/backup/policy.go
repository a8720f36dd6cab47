package backup

import (
	"cmp"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/calendar"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The deadline of a run is the interval of its schedule, within these limits. A run that hangs must not prevent the next ones.
const (
	minDeadline = time.Hour
	maxDeadline = 7 * 24 * time.Hour
)

// A policy states when and how a job saves its volumes. A repeated command changes only what its flags name, so that a
// default never deletes backups.
type policy struct {
	schedule *modelv1.Schedule
	keepDays int
	snapshot *modelv1.VolumeSnapshot
}

func policyFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "schedule", DefaultText: "@hourly", Usage: "back up at the times of a `CRON` expression, in UTC"},
		&cli.StringFlag{Name: "keep", DefaultText: "30d", Usage: "keep all backups of two days, and one of each of the last `DAYS` with a backup; all deletes none"},
		&cli.StringFlag{Name: "snapshot", DefaultText: "freeze", Usage: "get consistent files by `METHOD`: freeze, command, or none for files that never change"},
		&cli.DurationFlag{Name: "max-pause", Value: volumespec.DefaultMaxPause, Usage: "fail a run that would freeze the containers for more than `DURATION`"},
		&cli.StringFlag{Name: "command", Usage: "save the tar archive that the shell `COMMAND` prints in the container with the volume"},
	}
}

func defaultPolicy() policy {
	return policy{&modelv1.Schedule{Cron: "@hourly", Deadline: int64(minDeadline)}, 30, &modelv1.VolumeSnapshot{Method: volumespec.SnapshotFreeze}}
}

// policyOf returns the policy of a job, or the default for nil.
func policyOf(job *controlv1.ServiceView) policy {
	p := defaultPolicy()
	if job != nil {
		p.schedule, p.keepDays = cmp.Or(job.GetService().GetSpec().GetSchedule(), p.schedule), backupspec.TaskOf(job.GetTemplate()).KeepDays
	}
	for _, m := range job.GetTemplate().GetContainer().GetMounts() {
		p.snapshot = cmp.Or(m.GetVolumeSnapshot(), p.snapshot)
	}
	return p
}

// withFlags returns p with the changes of the command line.
func (p policy) withFlags(c *cli.Context, now time.Time) (_ policy, err error) {
	if c.IsSet("keep") {
		if p.keepDays, err = backupspec.ParseKeep(c.String("keep")); err != nil {
			return p, iostreams.UsageError("%v", err)
		}
	}
	if c.IsSet("schedule") {
		p.schedule = proto.CloneOf(p.schedule)
		p.schedule.Cron = c.String("schedule")
		times, err := calendar.Parse(p.schedule)
		if err != nil {
			return p, iostreams.UsageError("--schedule: %v", err)
		}
		next := times.Next(now)
		p.schedule.Deadline = int64(min(max(times.Next(next).Sub(next), minDeadline), maxDeadline))
	}
	if c.IsSet("snapshot") || c.IsSet("command") || c.IsSet("max-pause") {
		p.snapshot, err = snapshotOf(c)
	}
	return p, err
}

func snapshotOf(c *cli.Context) (*modelv1.VolumeSnapshot, error) {
	name, command, pause := cmp.Or(c.String("snapshot"), "freeze"), c.String("command"), c.Duration("max-pause")
	if c.IsSet("command") && !c.IsSet("snapshot") {
		name = "command"
	}
	method, known := volumespec.SnapshotMethods[name]
	snapshot := &modelv1.VolumeSnapshot{Method: method}
	switch {
	case !known:
		return nil, iostreams.UsageError("--snapshot %.30q: want freeze, command or none", name)
	case (method == volumespec.SnapshotCommand) != (command != ""):
		return nil, iostreams.UsageError("--snapshot command needs --command, and no other method has one")
	case method != volumespec.SnapshotFreeze && c.IsSet("max-pause"):
		return nil, iostreams.UsageError("--max-pause applies only to --snapshot freeze")
	case pause <= 0 || pause > volumespec.LongestMaxPause:
		return nil, iostreams.UsageError("--max-pause %v: want more than 0s and at most %v", pause, volumespec.LongestMaxPause)
	case command != "" && c.NArg() > 1:
		return nil, iostreams.UsageError("--command prints the files of one volume, got %d", c.NArg())
	case command != "":
		snapshot.Command = []string{"/bin/sh", "-c", command}
	case method == volumespec.SnapshotFreeze:
		snapshot.MaxPause = int64(pause)
	}
	return snapshot, nil
}
