package volume

import (
	"context"
	"fmt"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/internal/shell"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func rm(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "rm",
		Aliases:     []string{"remove"},
		Usage:       "delete volumes that no service uses, with their data",
		ArgsUsage:   "VOLUME|NODE/VOLUME...",
		Description: "The command asks before it deletes a cluster volume. Without a terminal, that needs --yes.",
		Flags: append([]cli.Flag{
			&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "ignore names that do not exist"},
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "delete the data of cluster volumes without a question"},
			&cli.BoolFlag{Name: "keep-data", Usage: "remove a cluster volume only from the swarm, and keep it in its storage system"},
		}, waitFlags()...),
		Before: requireVolume,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			return conn.EachOnce(ctx, c.Args().Slice(), func(ctx context.Context, ref string) error {
				api.Waiting("volume %s to be removed", ref)
				switch err := removeNamed(ctx, c, api, ref); {
				case c.Bool("force") && errdefs.IsNotFound(err):
					return nil
				case err != nil:
					return err
				}
				return s.Println("%s", ref)
			})
		}),
	}
}

// removeNamed removes the cluster volume or the local volume that the user has typed.
func removeNamed(ctx context.Context, c *cli.Context, api *conn.Conn, ref string) error {
	v, err := getCluster(ctx, api, ref)
	if err == nil {
		return removeCluster(ctx, c, api, ref, v)
	}
	if !meansLocal(err) {
		return err
	}
	if c.Bool("keep-data") {
		return fmt.Errorf("--keep-data is only for cluster volumes: %w", err)
	}
	if ref, err = confirmNode(ctx, api, ref); err != nil {
		return err
	}
	return removeLocal(ctx, api, ref)
}

// confirmNode confirms the node in NODE/VOLUME. A volume itself is found only by its whole name.
func confirmNode(ctx context.Context, api *conn.Conn, ref string) (string, error) {
	node, name, found := strings.Cut(ref, "/")
	if !found {
		return ref, nil
	}
	node, err := objects.ConfirmPrefix(objects.Node, "delete volume "+name+" from")(ctx, api, node)
	return node + "/" + name, err
}

func removeLocal(ctx context.Context, api *conn.Conn, ref string) error {
	_, err := conn.Change(ctx, api, controlv1.ControlClient.RemoveVolume, &controlv1.RemoveVolumeRequest{RequestId: conn.RequestID(), Ref: ref})
	return err
}

func removeCluster(ctx context.Context, c *cli.Context, api *conn.Conn, typed string, v *controlv1.ClusterVolumeView) error {
	keep := c.Bool("keep-data")
	if !keep {
		if err := confirmDeletion(ctx, c, api, typed, v); err != nil {
			return err
		}
	}
	if err := awaitRelease(ctx, c, api, v); err != nil {
		return err
	}
	api.Waiting("volume %s to be removed", typed)
	req := &controlv1.RemoveClusterVolumeRequest{RequestId: conn.RequestID(), Ref: idOf(v), KeepData: keep}
	if _, err := conn.Change(ctx, api, controlv1.ControlClient.RemoveClusterVolume, req); err != nil {
		return err
	}
	switch {
	case !keep || v.GetVolume().GetInfo() == nil:
	case v.GetVolume().GetRemoving():
		api.Streams().Warn(fmt.Sprintf("volume %s: its deletion has begun, and the driver can still complete it; if the storage system keeps the data, to adopt it again: %s",
			nameOf(v), adoptCommand(v.GetVolume())))
	default:
		api.Streams().Info("volume %s: its data stays in the storage system; to adopt it again: %s", nameOf(v), adoptCommand(v.GetVolume()))
	}
	return removed.wait(ctx, c, api, v)
}

// awaitRelease waits until the last tasks of removed services have given up the volume, unless the command has --detach. The
// managers would refuse the removal until then.
func awaitRelease(ctx context.Context, c *cli.Context, api *conn.Conn, v *controlv1.ClusterVolumeView) (err error) {
	api.Waiting("the last tasks with volume %s to end", nameOf(v))
	for err == nil && !c.Bool("detach") && isBeingReleased(v) {
		if err = api.Pause(ctx); err == nil {
			v, err = getCluster(ctx, api, idOf(v))
		}
	}
	return err
}

func isBeingReleased(v *controlv1.ClusterVolumeView) bool {
	return len(v.GetHolders()) > 0 && len(v.GetServices()) == 0 && v.GetObstacle() == ""
}

// confirmDeletion returns an error if the typed name can also mean a local volume, or if the user does not agree.
func confirmDeletion(ctx context.Context, c *cli.Context, api *conn.Conn, typed string, v *controlv1.ClusterVolumeView) error {
	local, _, err := conn.ListVolumes(ctx, api, &controlv1.Filter{Names: []string{typed}}, false)
	if err != nil {
		return err
	}
	for _, other := range local {
		if other.GetVolume().GetName() == typed {
			return iostreams.WithHint(fmt.Errorf("remove volume %s: a cluster volume and a volume of node %s have this name", typed, other.GetNodeName()),
				fmt.Sprintf(`"ctl volume rm %s" deletes that of the node, and "ctl volume rm %s" the cluster volume`, ref(other), idOf(v)))
		}
	}
	return askUnlessYes(ctx, c, api, "delete cluster volume "+nameOf(v)+" with all its data from the storage system?",
		iostreams.WithHint(fmt.Errorf("remove cluster volume %s: not confirmed, its data stays", nameOf(v)), "to delete its data: ctl volume rm --yes "+typed))
}

// adoptCommand returns the command that creates the record of a volume again, with all its settings.
func adoptCommand(v *modelv1.ClusterVolume) string {
	settings, words := v.GetSpec(), []string{"ctl volume create"}
	add := func(flag string, values ...string) {
		for _, value := range values {
			if value != "" {
				words = append(words, flag, shell.Quote(value))
			}
		}
	}
	add("--driver", settings.GetDriver())
	add("--handle", v.GetInfo().GetHandle())
	add("--scope", scopeName(v))
	add("--opt", formatter.Labels(v.GetInfo().GetContext())...)
	add("--fs-type", settings.GetAccess().GetFsType())
	add("--mount-option", settings.GetAccess().GetMountOptions()...)
	add("--secret", secretTexts(settings.GetSecrets())...)
	add("--topology-required", topologyTexts(v.GetInfo().GetTopology())...)
	add("--label", formatter.Labels(settings.GetLabels())...)
	size := max(v.GetInfo().GetCapacityBytes(), v.GetInfo().GetFulfilledBytes())
	if size > 0 { // the driver does not report the size of an adopted volume
		add("--required-bytes", fmt.Sprint(size))
	}
	if limit := settings.GetLimitBytes(); limit > 0 {
		add("--limit-bytes", fmt.Sprint(max(limit, size))) // a driver can round up beyond the limit
	}
	if settings.GetFailover() {
		words = append(words, "--failover")
	}
	return strings.Join(append(words, settings.GetName()), " ")
}
