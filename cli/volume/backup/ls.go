package backup

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/backupspec"
)

var table = formatter.Table{
	Columns: []formatter.Column{
		{Field: "ID", Header: "ID"}, {Field: "Time", Header: "TIME"}, {Field: "Age", Header: "AGE"}, {Field: "Size", Header: "SIZE"}, {Field: "Volumes", Header: "VOLUMES"},
	},
	Default: []formatter.Cell{{Text: "{{.ID}}"}, {Text: "{{.Time}}"}, {Text: "{{.Age}}", DropOrder: 2}, {Text: "{{.Size}}"}, {Text: "{{.Volumes}}", DropOrder: 1}},
	Quiet:   "ID",
}

func ls(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "ls",
		Aliases:     []string{"list"},
		Usage:       "list the backups that contain the volumes, oldest first",
		ArgsUsage:   "VOLUME...",
		Description: "A short job reads the repository, so the command needs the role operator. Without a backup job, give --repository, --login and --key-file.",
		Flags:       append(append(repositoryFlags(), formatter.ListFlags()...), conn.TimeoutFlag(conn.TaskTimeout)),
		Before:      requireVolumes,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			r, err := openRepository(ctx, c, api)
			if err != nil {
				return err
			}
			defer r.close(ctx)
			found, err := r.list(ctx, backupspec.Task{Action: backupspec.List}, nil)
			if err != nil {
				return err
			}
			var rows []formatter.Row
			var mismatched []string
			for _, b := range withVolumes(found.Backups, c.Args().Slice()) {
				if len(mismatchedOf(b, c.Args().Slice())) > 0 {
					mismatched = append(mismatched, shortID(b))
				}
				rows = append(rows, formatter.Row{
					"ID": shortID(b), "Time": b.Time.UTC().Format(time.RFC3339), "Age": formatter.FormatDuration(s.Now().Sub(b.Time)),
					"Size": formatter.Bytes(b.Size), "Volumes": strings.Join(b.Volumes, ","),
				})
			}
			if n := len(mismatched); n > 0 {
				s.Warn(fmt.Sprintf("in %s, the files are not those of the volume; the latest such backup is %s", formatter.Count(uint64(n), "backup"), mismatched[n-1]))
			}
			return table.Print(s.Out, formatter.OptionsFrom(s, c), rows)
		}),
	}
}

// withVolumes returns the backups that contain all volumes.
func withVolumes(backups []backupspec.Backup, volumes []string) []backupspec.Backup {
	return slices.DeleteFunc(slices.Clone(backups), func(b backupspec.Backup) bool {
		return slices.ContainsFunc(volumes, func(name string) bool { return !slices.Contains(b.Volumes, name) })
	})
}

// mismatchedOf returns those of the volumes in whose place a backup has other files.
func mismatchedOf(b backupspec.Backup, volumes []string) []string {
	return slices.DeleteFunc(slices.Clone(volumes), func(name string) bool { return !slices.Contains(b.Mismatched, name) })
}

// shortID returns the id as restic prints it.
func shortID(b backupspec.Backup) string { return fmt.Sprintf("%.8s", b.ID) }

func (r *repository) timeOf(b backupspec.Backup) string {
	return fmt.Sprintf("%s (%s)", b.Time.UTC().Format(time.RFC3339), formatter.Ago(b.Time.UnixNano(), r.api.Streams().Now().UnixNano()))
}
