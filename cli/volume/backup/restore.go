package backup

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// RestoreCommand returns "ctl volume restore".
func RestoreCommand(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "restore",
		Usage:     "restore volumes from a backup, and keep their present data",
		ArgsUsage: "VOLUME...",
		Description: "A job fills a new volume, which then takes the name. If the command is interrupted, repeat it with --backup and the id that it has shown: the latest backup can change meanwhile. " +
			"Without a backup job, as in a new swarm, give --repository, --login and --key-file.",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "to", Usage: "restore on `NODE`", DefaultText: "the node of the volume"},
			&cli.StringFlag{Name: "backup", Usage: "restore the backup with this `ID`", DefaultText: "the latest, if it is of the data in use"},
			&cli.StringFlag{Name: "as", Usage: "leave the volume alone, and create the new `VOLUME`"},
			&cli.StringSliceFlag{Name: "host-is-off", Usage: "confirm that the silent `NODE` of the volume is switched off"},
			&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "do not ask to confirm the choice of the backup"},
			&cli.BoolFlag{Name: "accept-mismatch", Usage: "replace a volume even if the files in the backup do not seem to be those of that volume"},
			conn.TimeoutFlag(transferTimeout),
		}, repositoryFlags()...),
		Before: checkRestoreFlags,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			repo, err := openRepository(ctx, c, api)
			if err != nil {
				return err
			}
			defer repo.close(ctx)
			r := restore{repository: repo, volumes: c.Args().Slice(), as: c.String("as"), hostsOff: c.StringSlice("host-is-off")}
			return r.run(ctx, c)
		}),
	}
}

// checkRestoreFlags also refuses empty values: an unset variable in a script must not turn a drill into a real restore.
func checkRestoreFlags(c *cli.Context) error {
	switch {
	case c.IsSet("backup") && c.String("backup") == "":
		return iostreams.UsageError("--backup: the id is empty")
	case !c.IsSet("as"):
	case c.NArg() > 1:
		return iostreams.UsageError("--as needs one volume, got %d", c.NArg())
	default:
		if err := volumespec.ValidateName(c.String("as")); err != nil {
			return iostreams.UsageError("--as: %v", err)
		}
	}
	return requireVolumes(c)
}

// A restore is one run of the command.
type restore struct {
	*repository
	// volumes are the names in the backup. as is the new name of the only one, or "".
	volumes  []string
	as       string
	hostsOff []string
	node     *modelv1.Node
	// inUse is the result of dataInUse.
	inUse  backupspec.InUse
	backup backupspec.Backup
}

func (r *restore) run(ctx context.Context, c *cli.Context) error {
	if err := r.findNode(ctx, c.String("to")); err != nil {
		return err
	}
	check := r.replacement()
	check.DryRun = true
	if _, err := conn.ChangeInTime(ctx, r.api, controlv1.ControlClient.ReplaceVolumes, check); err != nil {
		return err
	}
	found, err := r.list(ctx, backupspec.Task{Action: backupspec.List}, r.onTarget())
	if err != nil {
		return err
	}
	if r.inUse, err = r.dataInUse(ctx, r.volumes); err != nil {
		return err
	}
	if r.backup, err = r.choose(found.Backups, c.String("backup")); err != nil {
		return err
	}
	accepted := c.Bool("accept-mismatch")
	if err := r.comparisonFailed(r.compareVolumes(ctx), accepted); err != nil {
		return err
	}
	if err := r.checkContent(accepted); err != nil {
		return err
	}
	s := r.api.Streams()
	s.Warnings(r.passedOver(found.Backups))
	if err := r.confirm(ctx, c); err != nil {
		return err
	}
	job, err := r.startDownload(ctx)
	if err != nil {
		return err
	}
	if err := r.finish(ctx, job); err != nil {
		if !errdefs.IsNotFound(err) { // otherwise another command has finished or removed the download
			s.Info(`"ctl volume ls" shows which data is in use. If you repeat the command, add --backup %s.`, shortID(r.backup))
		}
		return err
	}
	return s.Println("%s", strings.Join(slices.Sorted(maps.Keys(check.GetSources())), "\n"))
}

// compareVolumes finds out whether one volume of the backup has the files of another, if its tags leave that open.
func (r *restore) compareVolumes(ctx context.Context) error {
	if !r.backup.MayHaveCopies {
		return nil
	}
	found, err := r.list(ctx, backupspec.Task{Action: backupspec.List, Backup: r.backup.ID}, r.onTarget())
	if err != nil {
		return err
	}
	compared, err := r.choose(found.Backups, r.backup.ID)
	if err == nil {
		r.backup = compared
	}
	return err
}

// comparisonFailed returns the error of compareVolumes, which can be nil, or turns it into a warning if the restore would go on
// after any result. Damage to another volume of the backup must not block a recovery.
func (r *restore) comparisonFailed(err error, accepted bool) error {
	if err == nil {
		return nil
	}
	err = fmt.Errorf("compare the volumes in backup %s: %w", shortID(r.backup), err)
	if r.as == "" && !accepted {
		return iostreams.WithHint(err, "to restore without that comparison, add --accept-mismatch")
	}
	r.api.Streams().Warn(err.Error())
	return nil
}

// checkContent refuses to replace a volume by files that are not its own.
func (r *restore) checkContent(accepted bool) error {
	mismatched := mismatchedOf(r.backup, r.volumes)
	if len(mismatched) == 0 {
		return nil
	}
	fault := fmt.Sprintf("the files in backup %s do not seem to be those of volume %s, as if a --command had printed another directory", shortID(r.backup), strings.Join(mismatched, ", "))
	if r.as != "" || accepted {
		r.api.Streams().Warn(fault)
		return nil
	}
	return refuse("choose another backup with --backup, or look at the files with --as NAME; if they are right, add --accept-mismatch", "%s", fault)
}

// passedOver returns a warning if a later backup has the same data of any of the volumes.
func (r *restore) passedOver(backups []backupspec.Backup) []string {
	for _, b := range slices.Backward(backups) {
		if b.ID == r.backup.ID {
			break
		}
		hasSameData := func(volume string) bool {
			return slices.Contains(b.Volumes, volume) && (b.Data[volume] == r.backup.Data[volume] || len(b.Data) == 0 || len(r.backup.Data) == 0)
		}
		if slices.ContainsFunc(r.volumes, hasSameData) {
			return []string{fmt.Sprintf("there is a newer backup: %s, of %s, with %s", shortID(b), r.timeOf(b), strings.Join(b.Volumes, ", "))}
		}
	}
	return nil
}

// confirm shows the backup, and asks unless the volume gets a new name.
func (r *restore) confirm(ctx context.Context, c *cli.Context) error {
	s := r.api.Streams()
	s.Info("%s", r.describe(r.backup))
	if r.as != "" {
		return nil
	}
	if len(r.volumes) < len(r.backup.Volumes) {
		s.Warn("the backup has the volumes " + strings.Join(r.backup.Volumes, ", ") + "; name them all if their files belong together, or if the node changes")
	}
	question := "Restore " + strings.Join(r.volumes, ", ") + " on node " + formatter.NodeName(r.node) + ", without the changes since then?"
	return confirm(ctx, c, r.api, question, "--force confirms the backup, and --backup ID chooses another one")
}

// findNode sets the node that gets the data. Without a ref, it is that of the first volume.
func (r *restore) findNode(ctx context.Context, ref string) error {
	const hint = `choose a node with --to; "ctl node ls" lists them`
	if ref == "" {
		resp, err := conn.Read(ctx, r.api, controlv1.ControlClient.GetVolume, &controlv1.GetVolumeRequest{Ref: r.volumes[0]})
		if err != nil {
			return refuse(hint, "%v", err)
		}
		ref = formatter.ID(resp.GetVolume().GetNode())
	}
	nodes, err := r.listNodes(ctx)
	if err != nil {
		return err
	}
	r.node, err = readyNode(nodes, ref)
	if err != nil {
		return iostreams.WithHint(err, hint)
	}
	if r.node.GetSpec().GetAvailability() != modelv1.Availability_AVAILABILITY_ACTIVE {
		return refuse("choose another one with --to, or run: ctl node update --availability active "+formatter.ID(r.node.GetId()),
			"node %s is paused or drained, so it cannot run the restore", formatter.NodeName(r.node))
	}
	return nil
}

// offPatience limits the wait for the managers to notice that a host is off. They then refuse the restore if a task runs there.
const offPatience = 10 * time.Second

// listNodes returns the nodes when no host that is off counts as ready any more. It drops removed nodes from hostsOff.
func (r *restore) listNodes(ctx context.Context) ([]*controlv1.NodeView, error) {
	now := r.api.Streams().Now
	for limit := now().Add(offPatience); ; {
		nodes, _, err := conn.ListNodes(ctx, r.api, nil)
		if err != nil {
			return nil, err
		}
		anyReady := false
		r.hostsOff = slices.DeleteFunc(r.hostsOff, func(ref string) bool {
			n, err := readyNode(nodes, ref)
			anyReady = anyReady || n != nil
			return errdefs.IsNotFound(err) // after a typing error, the managers name the right one
		})
		if !anyReady || now().After(limit) {
			return nodes, nil
		}
		if err := r.api.Pause(ctx); err != nil {
			return nil, err
		}
	}
}

// readyNode returns the ready node with a name or id. A new host often has the name of the lost one.
func readyNode(nodes []*controlv1.NodeView, ref string) (found *modelv1.Node, err error) {
	err = rpc.Errorf(errdefs.ErrNotFound, "node %.100s not found", ref)
	for _, v := range nodes {
		switch n := v.GetNode(); {
		case !slices.Contains([]string{formatter.NodeName(n), formatter.ID(n.GetId()), formatter.ShortID(n.GetId())}, ref):
		case n.GetStatus().GetState() != modelv1.NodeState_NODE_STATE_READY:
			err = rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s is not ready", formatter.NodeName(n))
		case found != nil:
			return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "node %s is ambiguous: use its id", ref)
		default:
			found = n
		}
	}
	if found == nil {
		return nil, err
	}
	return found, nil
}

// newName returns the name that a volume of the backup gets.
func (r *restore) newName(volume string) string { return cmp.Or(r.as, volume) }

func (r *restore) replacement() *controlv1.ReplaceVolumesRequest {
	req := &controlv1.ReplaceVolumesRequest{
		RequestId: conn.RequestID(), Sources: map[string]string{}, Node: formatter.ID(r.node.GetId()), HostsOff: r.hostsOff, OnlyNew: r.as != "",
		Origin: volumespec.ValidOrigin(&modelv1.VolumeOrigin{Backup: r.backup.ID, Time: r.backup.Time.UnixNano()}),
	}
	for _, volume := range r.volumes {
		req.Sources[r.newName(volume)] = r.downloadName(volume)
	}
	return req
}

// finish waits for the job, and gives its downloads their names.
func (r *restore) finish(ctx context.Context, job string) error {
	if _, err := r.awaitRun(ctx, job, "restore "+strings.Join(r.volumes, ", ")); err != nil {
		return err
	}
	r.removeJob(ctx, job)
	_, err := Replace(ctx, r.api, controlv1.ControlClient.ReplaceVolumes, r.replacement())
	return err
}
