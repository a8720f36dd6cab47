package volume

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// driverTimeout is the default of --timeout for the commands that can wait for a CSI driver.
	driverTimeout = 2 * time.Minute
	// lastingObstacle is the time after which an obstacle ends a wait with an error, unless --timeout is given.
	lastingObstacle = 30 * time.Second
)

func waitFlags() []cli.Flag {
	return []cli.Flag{&cli.BoolFlag{Name: "detach", Usage: "do not wait for the driver of a cluster volume"}, conn.TimeoutFlag(driverTimeout)}
}

func nameOf(v *controlv1.ClusterVolumeView) string { return v.GetVolume().GetSpec().GetName() }

// idOf returns the reference that cannot mean a later volume with the same name.
func idOf(v *controlv1.ClusterVolumeView) string { return formatter.ID(v.GetVolume().GetId()) }

// requireOneVolume refuses a command line with more or fewer arguments than one.
func requireOneVolume(c *cli.Context) error {
	if n := c.Args().Len(); n != 1 {
		return iostreams.WithHint(iostreams.UsageError("%s: want one volume, got %d", iostreams.CommandPath(c.Command.HelpName), n), objects.Usage(c))
	}
	return nil
}

func getCluster(ctx context.Context, api *conn.Conn, ref string) (*controlv1.ClusterVolumeView, error) {
	resp, err := conn.ReadForChange(ctx, api, controlv1.ControlClient.GetClusterVolume, &controlv1.GetClusterVolumeRequest{Ref: ref})
	return resp.GetVolume(), err
}

// meansLocal reports whether a command continues with local volumes after a read of cluster volumes has failed. A caller
// without the permission then gets the refusal for the command itself.
func meansLocal(err error) bool {
	return errdefs.IsNotFound(err) || errdefs.IsPermissionDenied(err)
}

// askUnlessYes returns refusal unless the command has --yes, or the user agrees on a terminal. Input from a pipe is no answer.
func askUnlessYes(ctx context.Context, c *cli.Context, api *conn.Conn, question string, refusal error) error {
	if c.Bool("yes") {
		return nil
	}
	s := api.Streams()
	if _, seen := s.Terminal(); !seen || s.Console == nil {
		return refusal
	}
	api.Waiting("your answer")
	yes, err := s.Confirm(ctx, question)
	if err == nil && !yes {
		return refusal
	}
	return err
}

// A goal is the state of a cluster volume for which a command waits.
type goal struct {
	// word completes "the volume is …".
	word string
	// reached is nil if the goal is the end of the volume.
	reached func(*modelv1.ClusterVolume) bool
}

var (
	created  = goal{"created", func(v *modelv1.ClusterVolume) bool { return v.GetInfo() != nil }}
	removed  = goal{word: "removed"}
	detached = goal{"detached", func(v *modelv1.ClusterVolume) bool {
		return !v.GetUnverified() && !slices.ContainsFunc(v.GetAttachments(), (*modelv1.VolumeAttachment).GetHostOff)
	}}
	// Without an attachment, the file system grows at the next mount.
	grown = goal{"grown", func(v *modelv1.ClusterVolume) bool {
		awaitsNode := v.GetInfo().GetNodeExpansion() && len(v.GetAttachments()) > 0
		return v.GetInfo().GetFulfilledBytes() >= v.GetSpec().GetRequiredBytes() && !awaitsNode
	}}
)

// wait returns when the volume has reached the goal, or at once with --detach. It prints each new obstacle.
func (g goal) wait(ctx context.Context, c *cli.Context, api *conn.Conn, v *controlv1.ClusterVolumeView) error {
	if c.Bool("detach") {
		return nil
	}
	s, name := api.Streams(), nameOf(v)
	show := "ctl volume inspect --pretty " + name
	api.Waiting("volume %s to be %s", name, g.word)
	api.Background(show)
	for obstacle, unhindered := "", s.Now(); ; {
		now, err := getCluster(ctx, api, idOf(v))
		switch {
		case g.reached == nil && errdefs.IsNotFound(err):
			return nil
		case err != nil:
			return err
		case g.reached != nil && g.reached(now.GetVolume()):
			return nil
		case now.GetObstacle() == "":
			unhindered = s.Now()
		case s.Now().Sub(unhindered) >= lastingObstacle && !c.IsSet("timeout"):
			return iostreams.WithHint(fmt.Errorf("volume %s is not %s yet, and the managers keep trying: %s", name, g.word, now.GetObstacle()), cmp.Or(now.GetNext(), show))
		case now.GetObstacle() != obstacle:
			obstacle = now.GetObstacle()
			s.Info("%s", describeObstacle(now))
		}
		if err := api.Pause(ctx); err != nil {
			return err
		}
	}
}

func describeObstacle(v *controlv1.ClusterVolumeView) string {
	text := "volume " + nameOf(v) + ": " + v.GetObstacle()
	if v.GetNext() != "" {
		text += "; next: " + v.GetNext()
	}
	return text
}
