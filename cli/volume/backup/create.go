package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func create(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "create",
		Usage:     "create or change the job that backs up volumes, and wait for one backup",
		ArgsUsage: "VOLUME...",
		Description: "The volumes must be pinned to one node. Those with the method freeze are saved at one moment. " +
			"In an existing job, the command adds the volumes, and changes only what its flags name. Keep the key file outside the swarm: " +
			`without it, a new swarm cannot read the backups. "ctl service" shows, runs and removes the job.`,
		Flags: append(append(repositoryFlags(), policyFlags()...),
			&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "do not ask before a new job adds to existing backups, or before --keep deletes some"},
			conn.TimeoutFlag(transferTimeout)),
		Before: requireVolumes,
		Action: conn.With(s, runCreate),
	}
}

func runCreate(ctx context.Context, c *cli.Context, api *conn.Conn) error {
	p, err := parsePolicy(c)
	if err != nil {
		return err
	}
	r, err := openRepository(ctx, c, api)
	if err != nil {
		return err
	}
	defer r.close(ctx)
	if p, err = r.prepare(ctx, c, p); err != nil {
		return err
	}
	job, err := r.planJob(p)
	if err != nil {
		return err
	}
	if err := r.store(ctx, p); err != nil {
		return err
	}
	s := api.Streams()
	s.Warnings(r.warnings(job.GetTemplate()))
	api.Background("ctl service logs " + nameOf(job))
	result, err := r.awaitRun(ctx, nameOf(job), "back up "+strings.Join(volumesOf(job.GetTemplate()), ", "))
	if err := cmp.Or(err, r.endTrial(ctx)); err != nil {
		return err
	}
	for _, b := range result.Backups {
		s.Info("Saved backup %s: %s, %s uploaded. The snapshot paused the containers for %v, and needed %s on the disk.", shortID(b),
			formatter.Bytes(b.Size), formatter.Bytes(result.Uploaded), result.Snapshot.Pause.Round(time.Millisecond), formatter.Bytes(result.Snapshot.Space))
	}
	return s.Println("%s", nameOf(job))
}

// planJob returns the scheduled job as a policy would leave it.
func (r *repository) planJob(p policy) (*controlv1.ServiceView, error) {
	job := cmp.Or(proto.CloneOf(r.scheduledJob()), r.newJob())
	return job, r.change(job, p, r.api.Streams().Now())
}

// prepare opens or creates the repository, from the node of the volumes, and returns p with the retention that suits the backups
// there. No job is stored before that, so none runs with a retention that was chosen without an answer of the store.
func (r *repository) prepare(ctx context.Context, c *cli.Context, p policy) (policy, error) {
	job, err := r.planJob(p)
	if err != nil {
		return p, err
	}
	node, data, err := commonNode(ctx, r.api, volumesOf(job.GetTemplate()))
	if err != nil {
		return p, err
	}
	old, open := backupspec.TaskOf(r.scheduledJob().GetTemplate()), backupspec.Task{Action: backupspec.Init, Repository: r.location}
	if p.keepDays != nil {
		open.KeepDays = *p.keepDays
	}
	found, err := r.runTask(ctx, r.name+backupspec.JobSuffix+"-init", open, r.withinJob(node)) // two at once would damage a new repository
	if err != nil {
		return p, r.explainForeignLogin(ctx, err)
	}
	cluster, err := conn.Read(ctx, r.api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{})
	if err != nil {
		return p, err
	}
	next := backupspec.Backup{Data: data, History: formatter.ID(cluster.GetCluster().GetHistory())}
	chosen, note := r.withRetention(p, backupspec.Previous(found.Backups, next))
	if job, err = r.planJob(chosen); err != nil {
		return p, err
	}
	open.KeepDays = backupspec.TaskOf(job.GetTemplate()).KeepDays
	if p.keepDays == nil && old.Repository != r.location && open.TestsDeletion() { // the first task could not know that the job deletes backups
		if _, err := r.list(ctx, open, r.withinJob(node)); err != nil {
			return p, err
		}
	}
	return chosen, r.confirmRun(ctx, c, job.GetTemplate(), next, found, note)
}

// confirmRun says what the first run of a job does to the backups that were found, and asks where that can be a mistake. A job asks
// before it adds to the backups of another: in a new swarm, an empty database would become the latest backup. next has the ids
// that the run will record.
func (r *repository) confirmRun(ctx context.Context, c *cli.Context, job *modelv1.TaskTemplate, next backupspec.Backup, found backupspec.Result, note string) error {
	if len(found.Backups) == 0 {
		return nil
	}
	s, oldJob := r.api.Streams(), r.scheduledJob().GetTemplate()
	old, days := backupspec.TaskOf(oldJob), backupspec.TaskOf(job).KeepDays
	isNewHere := old.Repository != r.location
	if isNewHere {
		s.Info("The repository already has %s, the latest of %s.", formatter.Count(uint64(len(found.Backups)), "backup"), r.timeOf(found.Backups[len(found.Backups)-1]))
	}
	if note != "" {
		s.Info("%s", note)
	}
	deletion := describeDeletion(job, next, found.Backups, s.Now())
	if !isNewHere && backupspec.KeepsAtLeast(days, appliedDays(oldJob, backupspec.Previous(found.Backups, next))) { // the job would delete these backups anyway
		deletion = ""
	}
	if deletion != "" {
		s.Info("%s", deletion)
	}
	if deletion != "" && c.IsSet("keep") && s.Console != nil {
		if err := confirm(ctx, c, r.api, "Delete these backups?", "give a longer --keep, or confirm with --force"); err != nil {
			return err
		}
	}
	if !isNewHere {
		joining := joiningWithBackups(oldJob, job, found.Backups)
		if len(joining) == 0 {
			return nil
		}
		for _, name := range joining {
			own := withVolumes(found.Backups, []string{name})
			s.Warn(fmt.Sprintf("the repository has earlier backups of %s; if that data is lost, get it back with: ctl volume restore --name %s --backup %s %[1]s",
				name, r.name, shortID(own[len(own)-1])))
		}
		if s.Console == nil { // scripts for earlier versions add a volume without --force
			return nil
		}
	}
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

// commonNode returns the node to which all volumes are pinned, and the ids of their data, if the node offers it.
func commonNode(ctx context.Context, api *conn.Conn, volumes []string) ([]byte, backupspec.Data, error) {
	data := backupspec.Data{}
	var first *controlv1.VolumeView
	for _, name := range volumes {
		resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetVolume, &controlv1.GetVolumeRequest{Ref: name})
		switch v := resp.GetVolume(); {
		case errdefs.IsFailedPrecondition(err) && isClusterVolume(ctx, api, name):
			return nil, nil, refuse("use the snapshots of its storage system", "volume %s is a cluster volume, and only pinned volumes have backups", name)
		case err != nil && !errdefs.IsInvalidArgument(err): // that means copies on several nodes
			return nil, nil, err
		case !v.GetPinned():
			return nil, nil, refuse("pin it with: ctl volume create --opt pin=true "+name, "volume %s is not pinned, so each node can have other data with this name", name)
		case v.GetFault() != "":
			return nil, nil, refuse(`try again when "ctl volume ls" no longer shows this fault`, "volume %s: %s", name, v.GetFault())
		case first == nil:
			first = v
		case !bytes.Equal(first.GetNode(), v.GetNode()):
			return nil, nil, refuse(`bring them together with "ctl volume move" or "ctl volume restore", or give each node its own job`,
				"volume %s is on node %s, and %s on %s", volumes[0], first.GetNodeName(), name, v.GetNodeName())
		}
		data[name] = formatter.ID(resp.GetVolume().GetVolume().GetId())
		if resp.GetVolume().GetVolume().GetOptions()["device"] != "" {
			api.Streams().Warn(fmt.Sprintf(`volume %s is mounted with driver options, so "ctl volume restore" cannot replace it; you would restore it with --as, and copy the files`, name))
		}
	}
	return first.GetNode(), data, nil
}

func isClusterVolume(ctx context.Context, api *conn.Conn, name string) bool {
	_, err := conn.Read(ctx, api, controlv1.ControlClient.GetClusterVolume, &controlv1.GetClusterVolumeRequest{Ref: name})
	return err == nil
}

func refuse(hint, format string, args ...any) error {
	return iostreams.WithHint(rpc.Errorf(errdefs.ErrFailedPrecondition, format, args...), hint)
}

// store creates or changes the scheduled job, and starts a run.
func (r *repository) store(ctx context.Context, p policy) error {
	s, old := r.api.Streams(), r.scheduledJob()
	if old == nil {
		job, err := r.planJob(p)
		if err != nil {
			return err
		}
		_, warnings, err := r.createJob(ctx, job.GetService().GetSpec(), job.GetTemplate())
		if err != nil {
			return err
		}
		s.Warnings(warnings)
		s.Info("Created job %s:", nameOf(job))
		for _, setting := range settingsOf(job) {
			if setting.value != unset {
				s.Info("  %s: %s", setting.name, setting.value)
			}
		}
		return r.startRun(ctx, nameOf(job), func(*controlv1.ServiceView) error { return nil })
	}
	var changes []string
	err := r.startRun(ctx, nameOf(old), func(job *controlv1.ServiceView) error {
		before := settingsOf(job)
		err := r.change(job, p, s.Now())
		changes = differences(before, settingsOf(job))
		return err
	})
	if err != nil || len(changes) == 0 {
		return err
	}
	s.Info("Changed job %s:", nameOf(old))
	for _, line := range changes {
		s.Info("  %s", line)
	}
	return nil
}

// warnings returns what the user may not expect of the job that the command stores.
func (r *repository) warnings(job *modelv1.TaskTemplate) (warnings []string) {
	old := r.scheduledJob().GetTemplate()
	if previous := backupspec.TaskOf(old).Repository; previous != "" && previous != r.location {
		warnings = append(warnings, fmt.Sprintf("the job no longer saves to %s, whose backups stay; for a second copy, create another job with --name", previous))
	}
	for _, name := range volumesOf(job) {
		if others := backupspec.SameCommand(job, name); len(others) > 0 && !backupspec.IsFirstVolume(r.location, name) {
			warnings = append(warnings, fmt.Sprintf("volume %s has the command of %s; if one container has both, and the command was not written for %[1]s, "+
				"repair the job with: ctl volume backup create --name %[3]s --snapshot freeze %[1]s",
				name, others[0], r.name))
		}
		for _, other := range r.jobs {
			if mountOf(old, name) == nil && isSaving(other) && mountOf(other.GetTemplate(), name) != nil {
				warnings = append(warnings, fmt.Sprintf("job %s also saves volume %s, so later commands for that volume need --name", nameOf(other), name))
			}
		}
	}
	return warnings
}
