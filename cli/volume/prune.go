package volume

import (
	"context"
	"errors"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/dockerapi/filter"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func prune(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "prune",
		Usage:       "delete the volumes of all nodes that no service uses, with their data",
		Description: `Without --all, it deletes only the copies that nodes have kept of anonymous volumes. It never deletes a cluster volume, or a volume that is or was pinned; "ctl volume rm" does. The filter "label!=KEY" keeps the volumes with a label.`,
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "also delete volumes with a name"},
			&cli.StringSliceFlag{Name: "filter", KeepSpace: true, Usage: "delete only volumes that match `KEY=VALUE`; KEY is label, label!, name or node"},
			&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "do not ask for confirmation"},
			conn.TimeoutFlag(conn.TaskTimeout),
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			selected, err := formatter.PrunedVolumes.Read(c)
			if err != nil {
				return err
			}
			values, err := formatter.PrunedVolumes.Values(c)
			if err != nil {
				return err
			}
			labels, err := filter.NewPrune(values, s.Now()) // of several labels, the managers ask for only one
			if err != nil {
				return iostreams.UsageError("volume prune: %v", err)
			}
			found, err := list(ctx, s, api, selected, true)
			if err != nil {
				return err
			}
			stays := func(v *controlv1.VolumeView) bool {
				return !labels.Matches(v.GetVolume().GetLabels(), 0) || len(v.GetServices()) > 0 || v.GetPinned() || len(v.GetVolume().GetId()) > 0 || !v.GetVolume().GetAnonymous() && !c.Bool("all")
			}
			if found = slices.DeleteFunc(found, stays); len(found) == 0 {
				s.Info("no volume to delete")
				return nil
			}
			if !c.Bool("force") {
				if err := confirm(ctx, s, found); err != nil {
					return err
				}
				now, _, err := conn.ListVolumes(ctx, api, selected, false) // a service can have got one of them meanwhile
				if err != nil {
					return err
				}
				found = stillIn(found, slices.DeleteFunc(now, stays))
			}
			return removeAll(ctx, s, api, found)
		}),
	}
}

// stillIn returns the volumes of earlier that are also in now.
func stillIn(earlier, now []*controlv1.VolumeView) []*controlv1.VolumeView {
	refs := make(map[string]bool)
	for _, v := range now {
		refs[ref(v)] = true
	}
	return slices.DeleteFunc(earlier, func(v *controlv1.VolumeView) bool { return !refs[ref(v)] })
}

// errNotConfirmed is returned if the user did not answer yes.
var errNotConfirmed = errors.New("volume prune: not confirmed, nothing was deleted")

// confirm lists the volumes to delete and asks for confirmation.
func confirm(ctx context.Context, s *iostreams.Streams, found []*controlv1.VolumeView) error {
	if err := table.Print(s.Err, formatter.Options{Format: "table {{.Name}}\t{{.Node}}\t{{.Size}}"}, rows(found, nil, true)); err != nil {
		return err
	}
	var total int64
	for _, v := range found {
		total += v.GetVolume().GetSize()
	}
	s.Info("This deletes %s with %s of data.", formatter.Count(uint64(len(found)), "volume"), formatter.Bytes(total))
	yes, err := s.Confirm(ctx, "delete these volumes?")
	if err == nil && !yes {
		return iostreams.WithHint(errNotConfirmed, `"ctl volume prune --force" does not ask`)
	}
	return err
}

// removeAll deletes the volumes and prints each of them.
func removeAll(ctx context.Context, s *iostreams.Streams, api *conn.Conn, found []*controlv1.VolumeView) error {
	var freed int64
	byRef, refs := make(map[string]*controlv1.VolumeView), []string{}
	for _, v := range found {
		byRef[ref(v)], refs = v, append(refs, ref(v))
	}
	err := conn.Each(ctx, refs, func(ctx context.Context, ref string) error {
		api.Waiting("volume %s to be removed", ref)
		if err := removeLocal(ctx, api, ref); err != nil {
			return err
		}
		freed += byRef[ref].GetVolume().GetSize()
		return s.Println("%s", ref)
	})
	s.Info("Total reclaimed space: %s", formatter.Bytes(freed))
	return err
}
