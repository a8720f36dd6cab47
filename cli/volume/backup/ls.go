package backup

import (
	"cmp"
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
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var table = formatter.Table{
	Columns: []formatter.Column{
		{Field: "ID", Header: "ID"}, {Field: "Time", Header: "TIME"}, {Field: "Age", Header: "AGE"}, {Field: "Size", Header: "SIZE"}, {Field: "Volumes", Header: "VOLUMES"},
		{Field: "Data", Header: "DATA"}, {Field: "InUse", Header: "IN USE"}, {Field: "Swarm", Header: "SWARM"},
	},
	Default: []formatter.Cell{
		{Text: "{{.ID}}"}, {Text: "{{.Time}}"}, {Text: "{{.Age}}", DropOrder: 2}, {Text: "{{.Size}}"}, {Text: "{{.Volumes}}", DropOrder: 1},
		{Text: "{{.Data}}", OnlyWith: "Data"}, {Text: "{{.InUse}}", OnlyWith: "InUse"}, {Text: "{{.Swarm}}", OnlyWith: "Swarm"},
	},
	Quiet: "ID",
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
			node, err := r.listingNode(ctx, c.Args().First())
			if err != nil {
				return err
			}
			found, err := r.list(ctx, backupspec.Task{Action: backupspec.List}, r.withinJob(node))
			if err != nil {
				return err
			}
			inUse, err := r.dataInUse(ctx, c.Args().Slice())
			if err != nil {
				return err
			}
			var rows []formatter.Row
			var mismatched []string
			swarms := swarmsOf(found.Backups)
			for _, b := range withVolumes(found.Backups, c.Args().Slice()) {
				if len(mismatchedOf(b, c.Args().Slice())) > 0 {
					mismatched = append(mismatched, shortID(b))
				}
				rows = append(rows, formatter.Row{
					"ID": shortID(b), "Time": b.Time.UTC().Format(time.RFC3339), "Age": formatter.FormatDuration(s.Now().Sub(b.Time)),
					"Size": formatter.Bytes(b.Size), "Volumes": strings.Join(b.Volumes, ","), "Data": dataOf(b, c.Args().Slice()), "InUse": inUseText(b, inUse),
					"Swarm": swarms[b.ID],
				})
			}
			if n := len(mismatched); n > 0 {
				s.Warn(fmt.Sprintf("in %s, the files are not those of the volume; the latest such backup is %s", formatter.Count(uint64(n), "backup"), mismatched[n-1]))
			}
			return table.Print(s.Out, formatter.OptionsFrom(s, c), rows)
		}),
	}
}

// listingNode returns the node of the pinned volumes, because the scheduled job has given it the password anyway. Without a job, that is
// the node of the named volume. The result is nil if that node cannot run a task, as after the loss of its host.
func (r *repository) listingNode(ctx context.Context, named string) ([]byte, error) {
	volume := append(volumesOf(r.access), named)[0]
	pinned, err := r.pinnedVolumes(ctx, []string{volume})
	if err != nil || pinned[volume] == nil {
		return nil, err
	}
	nodes, _, err := conn.ListNodes(ctx, r.api, nil)
	return availableNodeOf(pinned[volume], nodes), err
}

// inUseText tells whether a backup has the data in use, or that data was restored from the backup. It is empty if the backup or the swarm cannot tell.
func inUseText(b backupspec.Backup, inUse backupspec.InUse) string {
	switch {
	case isOrigin(b, inUse):
		return "restored"
	case len(b.Data) == 0 || len(inUse.Data) == 0:
		return ""
	case inUse.Has(b):
		return "yes"
	}
	return "no"
}

// availableNodeOf returns the node to which a volume is pinned, or nil unless that node answers and accepts new tasks.
func availableNodeOf(v *controlv1.VolumeView, nodes []*controlv1.NodeView) []byte {
	n, _ := readyNode(nodes, formatter.ID(v.GetNode()))
	if n == nil || !v.GetPinned() || v.GetFault() != "" {
		return nil
	}
	if n.GetSpec().GetAvailability() != modelv1.Availability_AVAILABILITY_ACTIVE {
		return nil
	}
	return n.GetId()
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

func shortID(b backupspec.Backup) string { return volumespec.ShortBackupID(b.ID) }

func (r *repository) timeOf(b backupspec.Backup) string {
	return fmt.Sprintf("%s (%s)", b.Time.UTC().Format(time.RFC3339), formatter.Ago(b.Time.UnixNano(), r.api.Streams().Now().UnixNano()))
}

// swarmsOf returns a short name for the swarm of each backup, by the id of the backup. It is empty if one swarm has made all backups.
func swarmsOf(backups []backupspec.Backup) map[string]string {
	groups := backupspec.BySwarm(backups)
	if len(groups) < 2 {
		return nil
	}
	names := map[string]string{}
	for _, group := range groups {
		var history string
		for _, b := range group {
			history = cmp.Or(b.History, history)
		}
		for _, b := range group {
			names[b.ID] = formatter.Short(history)
		}
	}
	return names
}
