package backup

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// cleanupTimeout limits the removal of a job or a secret, also after an interrupt. The object then stays.
const cleanupTimeout = 5 * time.Second

func cleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
}

func nameOf(v *controlv1.ServiceView) string { return v.GetService().GetSpec().GetName() }

func idOf(v *controlv1.ServiceView) string { return formatter.ID(v.GetService().GetId()) }

// sourcesOf returns the volumes that a task mounts, by their names in the backup.
func sourcesOf(t *modelv1.TaskTemplate) map[string]string {
	sources := map[string]string{}
	for _, m := range t.GetContainer().GetMounts() {
		if isData(m) {
			sources[path.Base(m.GetTarget())] = m.GetSource()
		}
	}
	return sources
}

func isData(m *modelv1.Mount) bool { return path.Dir(m.GetTarget()) == backupspec.DataDir }

// isSaving reports whether a service is the scheduled job of a repository.
func isSaving(v *controlv1.ServiceView) bool {
	return backupspec.TaskOf(v.GetTemplate()).Action == backupspec.Save
}

// setSecret puts the secret with a name at a path, with the owner and the mode of its predecessor. "" leaves the path empty.
func setSecret(t *modelv1.TaskTemplate, target, name string) {
	switch f := backupspec.SecretAt(t, target); {
	case name == "":
		t.Secrets = slices.DeleteFunc(t.GetSecrets(), func(other *modelv1.FileReference) bool { return other == f })
	case f == nil:
		t.Secrets = append(t.Secrets, &modelv1.FileReference{Name: name, Target: target})
	case f.GetName() != name:
		f.File, f.Name, f.Template = nil, name, false
	}
}

// volumeMount returns the mount of the volume source for the files that a backup has under name.
func volumeMount(source, name string) *modelv1.Mount {
	return &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: source, Target: path.Join(backupspec.DataDir, name)}
}

// templateLike returns a copy of base, which keeps the networks and limits that an operator has given a job. base may be nil.
func templateLike(base *modelv1.TaskTemplate) *modelv1.TaskTemplate {
	return cmp.Or(proto.CloneOf(base), &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: backupspec.Image}})
}

// template returns the template of a task with the repository. The task gives the password and the login to its node, so constraints
// must come from [repository.withinJob] or name the target of a restore.
func (r *repository) template(task backupspec.Task, constraints []string, mounts []*modelv1.Mount) *modelv1.TaskTemplate {
	t := templateLike(r.access)
	task.Repository = r.location
	t.Container.Args, t.Container.Mounts, t.Placement = task.Args(), append(slices.DeleteFunc(t.GetContainer().GetMounts(), isData), mounts...), nil
	if len(constraints) > 0 {
		t.Placement = &modelv1.Placement{Constraints: constraints}
	}
	if t.GetLogDriver().GetName() != "local" { // the result is in the output
		t.LogDriver = nil
	}
	return t
}

// withinJob returns the constraints of the scheduled job, and one for node unless that is nil.
func (r *repository) withinJob(node []byte) []string {
	constraints := slices.Clone(r.access.GetPlacement().GetConstraints())
	if node != nil && !slices.Contains(constraints, onNode(node)) {
		constraints = append(constraints, onNode(node))
	}
	return constraints
}

func onNode(node []byte) string { return "node.id==" + formatter.ID(node) }

// jobSpec returns the spec of a job with one task, which is not restarted.
func jobSpec(name string) *modelv1.ServiceSpec {
	return &modelv1.ServiceSpec{
		Name: name, Mode: &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}},
		Restart: &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_NONE},
	}
}

// createJob creates a job. Callers follow it by its id, because another command can reuse the name.
func (r *repository) createJob(ctx context.Context, spec *modelv1.ServiceSpec, t *modelv1.TaskTemplate) (job string, warnings []string, err error) {
	req := &controlv1.CreateServiceRequest{RequestId: conn.RequestID(), Spec: spec, Template: t}
	if job := r.scheduledJob(); job != nil && len(t.GetNetworks()) == 0 { // the default of the swarm can be another one
		req.Networks = []*controlv1.NetworkRef{{Ref: "host"}}
	}
	r.api.Waiting("the swarm to accept job %s", spec.GetName())
	resp, err := conn.ChangeInTime(ctx, r.api, controlv1.ControlClient.CreateService, req)
	if errdefs.IsAlreadyExists(err) {
		err = refuse("wait for the command that has created it; if none runs, and the service is not your own: ctl service rm "+spec.GetName(), "%v", err)
	}
	return formatter.ID(resp.GetId()), resp.GetWarnings(), err
}

func (r *repository) getJob(ctx context.Context, ref string) (*controlv1.ServiceView, error) {
	resp, err := conn.ReadForChange(ctx, r.api, controlv1.ControlClient.GetService, &controlv1.GetServiceRequest{Ref: ref})
	return resp.GetService(), err
}

// startRun changes a job and starts a run, in place of one in progress.
func (r *repository) startRun(ctx context.Context, ref string, change func(*controlv1.ServiceView) error) error {
	return r.updateJob(ctx, ref, func(v *controlv1.ServiceView) error {
		force := v.GetTemplate().GetForce()
		err := change(v)
		v.Template.Force = force + 1
		return err
	})
}

// updateJob changes a job. After a conflicting change it reads the job again and retries.
func (r *repository) updateJob(ctx context.Context, ref string, change func(*controlv1.ServiceView) error) error {
	for try := 1; ; try++ {
		v, err := r.getJob(ctx, ref)
		if err != nil {
			return err
		}
		if err := change(v); err != nil {
			return err
		}
		_, err = conn.ChangeInTime(ctx, r.api, controlv1.ControlClient.UpdateService, &controlv1.UpdateServiceRequest{
			RequestId: conn.RequestID(), Ref: ref, Version: v.GetService().GetMeta().GetVersion(), Spec: v.GetService().GetSpec(), Template: v.GetTemplate(),
		})
		if !conn.RetriesConflict(err, try) {
			return err
		}
	}
}

func (r *repository) removeJob(ctx context.Context, ref string) {
	ctx, stop := cleanupContext(ctx)
	defer stop()
	_, err := conn.Change(ctx, r.api, controlv1.ControlClient.RemoveService, &controlv1.RemoveServiceRequest{RequestId: conn.RequestID(), Ref: ref})
	if err != nil && !errdefs.IsNotFound(err) {
		r.api.Streams().Warn(fmt.Sprintf("job %s is left (%v); remove it with: ctl service rm %[1]s", ref, err))
	}
}

// list returns the result of a task that lists the backups of an existing repository.
func (r *repository) list(ctx context.Context, task backupspec.Task, constraints []string) (backupspec.Result, error) {
	return r.runTask(ctx, r.name+"-list-"+id.New().Short(), task, constraints)
}

// runTask runs a task without volumes in a job with the name, and removes that job.
func (r *repository) runTask(ctx context.Context, name string, task backupspec.Task, constraints []string) (backupspec.Result, error) {
	job, _, err := r.createJob(ctx, jobSpec(name), r.template(task, constraints, nil))
	if err != nil {
		return backupspec.Result{}, err
	}
	defer r.removeJob(ctx, job)
	return r.awaitRun(ctx, job, "open the backups of "+r.name)
}
