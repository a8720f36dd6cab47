package image

import (
	"context"
	"errors"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/imageref"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

func prune(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "prune",
		Usage: "remove the images of this host that no task needs",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "also remove images that only ended tasks used (a rollback pulls them again), spare images, and images that were not pulled for the swarm"},
			&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "do not ask for confirmation"},
			conn.TimeoutFlag(conn.TaskTimeout),
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			if !c.Bool("force") {
				found, err := conn.CallLocal(ctx, api, localv1.LocalClient.PruneImages, &localv1.PruneImagesRequest{All: c.Bool("all"), DryRun: true})
				if err != nil {
					return err
				}
				if len(found.GetImages()) == 0 {
					s.Info("no image to remove: all images of this host are needed")
					return nil
				}
				if err := confirm(ctx, s, found.GetImages()); err != nil {
					return err
				}
			}
			api.Waiting("the images to be removed")
			removed, err := conn.CallLocal(ctx, api, localv1.LocalClient.PruneImages, &localv1.PruneImagesRequest{All: c.Bool("all")})
			if err != nil {
				return err
			}
			for _, img := range removed.GetImages() {
				if err := s.Println("%s", imageref.Short(img.GetName(), true)); err != nil {
					return err
				}
			}
			s.Info("Total reclaimed space: %s", formatter.Bytes(removed.GetFreed()))
			return nil
		}),
	}
}

// errNotConfirmed is returned if the user did not answer yes.
var errNotConfirmed = errors.New("image prune: not confirmed, nothing was removed")

// confirm lists the images to remove and asks for confirmation.
func confirm(ctx context.Context, s *iostreams.Streams, found []*localv1.Image) error {
	if err := table.Print(s.Err, formatter.Options{}, rows(s, found)); err != nil {
		return err
	}
	yes, err := s.Confirm(ctx, "remove these images?")
	if err == nil && !yes {
		return iostreams.WithHint(errNotConfirmed, `"ctl image prune --force" does not ask`)
	}
	return err
}
