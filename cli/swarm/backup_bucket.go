package swarm

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/manager/backup"
	"github.com/skep-project/skep/manager/backup/s3"
)

// downloadBackup returns the command that gets a scheduled backup when no swarm is left.
func downloadBackup(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "download",
		Usage:     "download a scheduled backup from its bucket, without contacting a daemon",
		ArgsUsage: "FILE|-",
		Flags: append(bucketFlags(),
			&cli.StringFlag{Name: "name", Usage: "download the backup with this `NAME`, as \"ctl swarm backup ls\" shows it", DefaultText: "the newest"},
			&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "overwrite an existing file"}),
		Action: withBucket(s, func(ctx context.Context, c *cli.Context, bucket *s3.Client) error {
			if c.NArg() != 1 || c.Args().First() == "" {
				return iostreams.UsageError("swarm backup download: want one FILE, or - for standard output")
			}
			out, err := sinkFor(s, c.Args().First(), c.Bool("force"))
			if err != nil {
				return err
			}
			defer out.cleanUp()
			name, err := chooseBackup(ctx, c, bucket)
			if err != nil {
				return err
			}
			file, err := bucket.Get(ctx, name.String(), out)
			if err != nil {
				return fmt.Errorf("download %s: %w", name, err)
			}
			if err := out.commit(); err != nil {
				return err
			}
			text := fmt.Sprintf("downloaded %s (%s), which was saved at %s", name, formatter.Bytes(file.Size), formatTime(name.At.UnixNano()))
			if !file.Written.IsZero() { // anyone who can write to the bucket chooses the name
				text += " and last written to the bucket at " + formatTime(file.Written.UnixNano())
			}
			s.Info("%s", text)
			return nil
		}),
	}
}

func listBackups(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:    "ls",
		Aliases: []string{"list"},
		Usage:   "list the names of the scheduled backups in a bucket, the oldest first, without contacting a daemon",
		Flags:   bucketFlags(),
		Action: withBucket(s, func(ctx context.Context, c *cli.Context, bucket *s3.Client) error {
			if c.Args().Present() {
				return iostreams.UsageError("swarm backup ls: want no argument")
			}
			names, err := backupsIn(ctx, bucket)
			for _, name := range names {
				if err := s.Println("%s", name); err != nil {
					return err
				}
			}
			return err
		}),
	}
}

func bucketFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "repository", Usage: "the backups are in `LOCATION`, as given to --backup-repository: s3:HOST/BUCKET"},
		&cli.StringFlag{Name: "login-file", TakesFile: true, Usage: "the credentials of the bucket are in `FILE`, as lines NAME=VALUE"},
		conn.TimeoutFlag(conn.TaskTimeout),
	}
}

// withBucket returns an action that runs with a client for the bucket of the flags, within --timeout.
func withBucket(s *iostreams.Streams, act func(context.Context, *cli.Context, *s3.Client) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		if c.String("repository") == "" || c.String("login-file") == "" {
			return iostreams.UsageError("%s: want both --repository and --login-file", iostreams.CommandPath(c.Command.HelpName))
		}
		bucket, err := backupspec.ParseBucket(c.String("repository"))
		if err != nil {
			return iostreams.UsageError("--repository: %v", err)
		}
		_, login, err := readLogin(s, c, "login-file")
		if err != nil {
			return err
		}
		limit := c.Duration("timeout")
		if limit <= 0 {
			return iostreams.UsageError("--timeout %v: must be greater than 0", limit)
		}
		ctx, stop := context.WithTimeout(c.Context, limit)
		defer stop()
		err = act(ctx, c, s3.New(bucket, login))
		if err != nil && ctx.Err() != nil && c.Context.Err() == nil {
			return iostreams.WithHint(fmt.Errorf("the store has not finished within %v", limit), "allow more time with --timeout")
		}
		return err
	}
}

// backupsIn returns the scheduled backups of a bucket, the oldest first. It leaves out other files.
func backupsIn(ctx context.Context, bucket *s3.Client) (names []backup.Name, err error) {
	files, err := bucket.List(ctx, backup.NamePrefix)
	if err != nil {
		return nil, fmt.Errorf("list the backups: %w", err)
	}
	for _, f := range files {
		if name, ok := backup.ParseName(f); ok {
			names = append(names, name)
		}
	}
	slices.SortStableFunc(names, func(a, b backup.Name) int { return a.At.Compare(b.At) })
	return names, nil
}

// chooseBackup returns the backup of --name, or else the newest one. It does not choose between swarms.
func chooseBackup(ctx context.Context, c *cli.Context, bucket *s3.Client) (backup.Name, error) {
	if c.IsSet("name") {
		name, ok := backup.ParseName(c.String("name"))
		if !ok {
			return name, iostreams.UsageError("--name %.80q: want skep-SWARM-TIME.backup", c.String("name"))
		}
		return name, nil
	}
	names, err := backupsIn(ctx, bucket)
	if err != nil {
		return backup.Name{}, err
	}
	var newest []string // of each swarm
	seen := map[string]bool{}
	for _, name := range slices.Backward(names) {
		if !seen[name.Swarm] {
			seen[name.Swarm], newest = true, append(newest, name.String())
		}
	}
	switch {
	case len(newest) == 0:
		return backup.Name{}, iostreams.WithHint(fmt.Errorf("%s has no backup of a swarm", c.String("repository")), "check the bucket and the folder in --repository")
	case len(newest) > 1:
		return backup.Name{}, iostreams.WithHint(fmt.Errorf("%s has backups of %d swarms, whose newest are: %s", c.String("repository"), len(newest), strings.Join(newest, ", ")),
			"choose one with --name")
	}
	return names[len(names)-1], nil
}
