package backup

import (
	"bytes"
	"context"
	"errors"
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
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A scheduled run fails after so many restarts of its task.
const (
	retries    = 2
	retryDelay = time.Minute
)

func create(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "create",
		Usage:     "create or change the job that backs up volumes, and wait for one backup",
		ArgsUsage: "VOLUME...",
		Description: "The volumes must be pinned to one node, and are saved at one moment. Keep the key file outside the swarm: " +
			`without it, a new swarm cannot read the backups. "ctl service" shows, runs and removes the job.`,
		Flags: append(append(repositoryFlags(), policyFlags()...),
			&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "do not ask before a new job adds to existing backups"},
			conn.TimeoutFlag(transferTimeout)),
		Before: requireVolumes,
		Action: conn.With(s, runCreate),
	}
}

func runCreate(ctx context.Context, c *cli.Context, api *conn.Conn) error {
	if _, err := defaultPolicy().withFlags(c, api.Streams().Now()); err != nil { // before any call
		return err
	}
	r, err := openRepository(ctx, c, api)
	if err != nil {
		return err
	}
	defer r.close(ctx)
	p, err := policyOf(r.scheduledJob()).withFlags(c, api.Streams().Now())
	if err != nil {
		return err
	}
	if err := r.prepare(ctx, c, p); err != nil {
		return err
	}
	if err := r.schedule(ctx, p, c.Args().Slice()); err != nil {
		return err
	}
	job := r.name + jobSuffix
	api.Background("ctl service logs " + job)
	result, err := r.awaitRun(ctx, job, "back up "+strings.Join(c.Args().Slice(), ", "))
	if err != nil {
		return err
	}
	for _, b := range result.Backups {
		api.Streams().Info("Saved backup %s: %s, %s uploaded. The snapshot paused the containers for %v, and needed %s on the disk.", shortID(b),
			formatter.Bytes(b.Size), formatter.Bytes(result.Uploaded), result.Snapshot.Pause.Round(time.Millisecond), formatter.Bytes(result.Snapshot.Space))
	}
	return api.Streams().Println("%s", job)
}

// prepare creates the repository, from the node of the volumes. A new job asks before it adds to existing backups: in a
// new swarm, an empty database would become the latest backup.
func (r *repository) prepare(ctx context.Context, c *cli.Context, p policy) error {
	node, err := commonNode(ctx, r.api, c.Args().Slice())
	if err != nil {
		return err
	}
	backups, err := r.list(ctx, backupspec.Task{Action: backupspec.Init, KeepDays: p.keepDays}, node)
	if err != nil || len(backups) == 0 || backupspec.TaskOf(r.scheduledJob().GetTemplate()).Repository == r.location {
		return err
	}
	r.api.Streams().Info("The repository already has %s, the latest of %s.", formatter.Count(uint64(len(backups)), "backup"), r.timeOf(backups[len(backups)-1]))
	return confirm(ctx, c, r.api, "Save the present data as the latest backup?", `to get that backup first, use "ctl volume restore" with the same --repository, --login and --key-file; --force confirms`)
}

// confirm returns an error unless the user or --force confirms.
func confirm(ctx context.Context, c *cli.Context, api *conn.Conn, question, hint string) error {
	if c.Bool("force") {
		return nil
	}
	api.Waiting("an answer")
	if yes, err := api.Streams().Confirm(ctx, question); yes || err != nil {
		return err
	}
	return iostreams.WithHint(errors.New("not confirmed: nothing has changed"), hint)
}

// commonNode returns the node to which all volumes are pinned, if it offers their data.
func commonNode(ctx context.Context, api *conn.Conn, volumes []string) ([]byte, error) {
	var first *controlv1.VolumeView
	for _, name := range volumes {
		resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetVolume, &controlv1.GetVolumeRequest{Ref: name})
		switch v := resp.GetVolume(); {
		case err != nil && !errdefs.IsInvalidArgument(err): // that means copies on several nodes
			return nil, err
		case !v.GetPinned():
			return nil, refuse("pin it with: ctl volume create --opt pin=true "+name, "volume %s is not pinned, so its tasks can leave the data", name)
		case v.GetFault() != "":
			return nil, refuse("try again when its node has the data", "volume %s: %s", name, v.GetFault())
		case first == nil:
			first = v
		case !bytes.Equal(first.GetNode(), v.GetNode()):
			return nil, refuse(`bring them together with "ctl volume move" or "ctl volume restore", or give each node its own job`,
				"volume %s is on node %s, and %s on %s", volumes[0], first.GetNodeName(), name, v.GetNodeName())
		}
	}
	return first.GetNode(), nil
}

func refuse(hint, format string, args ...any) error {
	return iostreams.WithHint(rpc.Errorf(errdefs.ErrFailedPrecondition, format, args...), hint)
}

// schedule creates or changes the scheduled job, and starts a run.
func (r *repository) schedule(ctx context.Context, p policy, volumes []string) error {
	var mounts []*modelv1.Mount
	for _, name := range volumes {
		m := volumeMount(name, name)
		m.ReadOnly, m.VolumeSnapshot = true, p.snapshot
		mounts = append(mounts, m)
	}
	name, t := r.name+jobSuffix, r.template(backupspec.Task{Action: backupspec.Save, KeepDays: p.keepDays}, nil, mounts)
	if old := r.scheduledJob(); old != nil {
		return r.reschedule(ctx, old, p.schedule, t)
	}
	spec := jobSpec(name)
	spec.Schedule = p.schedule
	spec.Restart = &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE, MaxAttempts: retries, Delay: int64(retryDelay)}
	_, warnings, err := r.createJob(ctx, spec, t)
	if err != nil {
		return err
	}
	r.api.Streams().Warnings(warnings)
	return r.startRun(ctx, name, func(*controlv1.ServiceView) {})
}

// reschedule changes a job. It refuses to remove a volume, so that a forgotten argument ends no backups.
func (r *repository) reschedule(ctx context.Context, old *controlv1.ServiceView, schedule *modelv1.Schedule, t *modelv1.TaskTemplate) error {
	for _, m := range old.GetTemplate().GetContainer().GetMounts() {
		if isData(m) && sourcesOf(t)[m.GetSource()] == "" {
			all := strings.Join(slices.Sorted(maps.Values(sourcesOf(old.GetTemplate()))), " ")
			return refuse(fmt.Sprintf("name all its volumes: %s; or end the backups of that one first: ctl service update --mount-rm %s %s", all, m.GetTarget(), nameOf(old)),
				"job %s also saves volume %s", nameOf(old), m.GetSource())
		}
	}
	return r.startRun(ctx, nameOf(old), func(v *controlv1.ServiceView) {
		v.Template, v.Service.Spec.Schedule, v.Service.Spec.Mode = t, schedule, jobSpec("").GetMode()
	})
}
