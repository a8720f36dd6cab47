package virtualtime

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The commands of a dataHistory. Each sends the requests that ctl sends.

// commandTimeout is the patience of the operator.
const commandTimeout = 20 * time.Second

func pinnedMount(source, name string) *modelv1.Mount {
	return &modelv1.Mount{
		Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: source, Target: "/data/" + name, VolumeOptions: map[string]string{volumespec.PinOption: "true"},
	}
}

func (d *dataHistory) createDatabase(s *dataSwarm, replicas uint64, constraints ...string) {
	if err := d.tryDatabase(s, "db", replicas, constraints...); err != nil {
		d.c.t.Fatal(err)
	}
}

func (d *dataHistory) tryDatabase(s *dataSwarm, service string, replicas uint64, constraints ...string) error {
	t := template(databaseImage)
	t.Placement.Constraints = constraints
	for _, name := range databaseVolumes {
		m := pinnedMount(name, name)
		if d.plainMounts {
			m.VolumeOptions = nil
		}
		t.Container.Mounts = append(t.Container.Mounts, m)
	}
	ctx, stop := d.c.within(commandTimeout)
	defer stop()
	_, err := s.manager.control().CreateService(ctx, &controlv1.CreateServiceRequest{RequestId: requestID(), Spec: replicated(service, replicas), Template: t})
	return err
}

// redeploy tries to add a second writer by a rename and by a scale, and then removes the database and creates it again at once.
func (d *dataHistory) redeploy() error {
	s := d.production
	if len(d.inUse(s)) < len(databaseVolumes) || d.showsChoice(s) {
		return errNotNow
	}
	scaled := s.manager.edit("db", func(req *controlv1.UpdateServiceRequest) { req.Spec.GetReplicated().Replicas = 2 })
	for _, err := range []error{scaled, d.tryDatabase(s, "renamed", 1, onWorkers)} {
		if err == nil || !strings.Contains(err.Error(), "second writer") {
			d.fail("a second writer gets %v, want a refusal", err)
		}
	}
	ctx, stop := d.c.within(commandTimeout)
	defer stop()
	if _, err := s.manager.control().RemoveService(ctx, &controlv1.RemoveServiceRequest{RequestId: requestID(), Ref: "db"}); err != nil {
		d.c.t.Fatal(err)
	}
	d.createDatabase(s, 1, onWorkers)
	return nil
}

func (d *dataHistory) scale(s *dataSwarm, replicas uint64) {
	if err := s.manager.edit("db", func(req *controlv1.UpdateServiceRequest) { req.Spec.GetReplicated().Replicas = replicas }); err != nil {
		d.c.t.Fatalf("scale the database to %d: %v", replicas, err)
	}
	s.replicas = replicas
}

// runJob runs a job with one task, and removes it.
func (d *dataHistory) runJob(s *dataSwarm, t *modelv1.TaskTemplate) (name string, err error) {
	d.jobs++
	name, t.Container.Args = fmt.Sprint("job-", d.jobs), []string{"exit", "0"}
	spec := &modelv1.ServiceSpec{
		Name: name, Mode: &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}},
		Restart: &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_NONE},
	}
	ctx, stop := d.c.within(commandTimeout)
	defer stop()
	if _, err := s.manager.control().CreateService(ctx, &controlv1.CreateServiceRequest{RequestId: requestID(), Spec: spec, Template: t}); err != nil {
		return name, err
	}
	err = errors.New("the job has not completed")
	for range 10 {
		time.Sleep(500 * time.Millisecond)
		if len(s.manager.tasks(name, func(t *taskView) bool { return t.GetTask().GetStatus().GetState() == taskstate.Complete })) > 0 {
			err = nil
			break
		}
	}
	_, removal := s.manager.control().RemoveService(ctx, &controlv1.RemoveServiceRequest{RequestId: requestID(), Ref: name})
	return name, errors.Join(err, removal)
}

// backUp runs a job with snapshots of both volumes.
func (d *dataHistory) backUp(s *dataSwarm) error {
	t := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: saveImage}}
	for _, name := range databaseVolumes {
		m := pinnedMount(name, name)
		m.VolumeOptions, m.VolumeSnapshot = nil, &modelv1.VolumeSnapshot{Method: volumespec.SnapshotFreeze}
		t.Container.Mounts = append(t.Container.Mounts, m)
	}
	job, err := d.runJob(s, t)
	if err != nil {
		return err
	}
	d.mu.Lock()
	taken := d.snapshots[job]
	for name, got := range taken.rows {
		d.checkChosen(s, name, got, "a backup is taken")
	}
	d.mu.Unlock()
	taken.isDrill = s != d.production
	d.store(taken)
	return nil
}

// store adds a backup to the repository, and applies the retention. The repository has its own clock, on which most backups begin a day.
func (d *dataHistory) store(taken savedData) {
	d.date = d.date.Add(oneOf(d.random, time.Minute, 24*time.Hour, 24*time.Hour))
	b := backupspec.Backup{
		ID: fmt.Sprintf("%x", sha256.Sum256([]byte(d.date.String()))), Time: d.date, Volumes: databaseVolumes, Keep: backupspec.FormatKeep(keepDays),
		Data: taken.data, History: taken.history,
	}
	d.mu.Lock()
	d.saved[b.ID] = taken
	d.mu.Unlock()
	d.repository = append(d.repository, b)
	expired := backupspec.Expired(d.repository, keepDays)
	d.checkExpired(expired)
	d.repository = slices.DeleteFunc(d.repository, func(b backupspec.Backup) bool { return slices.Contains(expired, b.ID) })
}

// candidates returns the backups that a restore without an id considers in production.
func (d *dataHistory) candidates(names []string) []backupspec.Backup {
	inUse := backupspec.InUse{Data: backupspec.Data{}, Origins: map[string]string{}, IsSaved: true}
	for name, v := range d.pinned(d.production) {
		if slices.Contains(names, name) {
			inUse.Data[name], inUse.Origins[name] = id.ID(v.GetVolume().GetId()).String(), v.GetVolume().GetOrigin().GetBackup()
		}
	}
	return backupspec.Candidates(d.repository, inUse)
}

// restore downloads some volumes of a backup, and gives the downloads their names.
func (d *dataHistory) restore(s *dataSwarm, b backupspec.Backup, names []string, to *host) error {
	req := &controlv1.ReplaceVolumesRequest{
		RequestId: requestID(), Sources: map[string]string{}, Node: to.id.String(), HostsOff: d.hostsOff(s), DryRun: true,
		Origin: &modelv1.VolumeOrigin{Backup: b.ID, Time: b.Time.UnixNano()},
	}
	t := &modelv1.TaskTemplate{
		Container: &modelv1.ContainerSpec{Image: downloadImage, Env: []string{"BACKUP=" + b.ID}},
		Placement: &modelv1.Placement{Constraints: []string{"node.id==" + to.id.String()}},
	}
	for _, name := range names {
		req.Sources[name] = fmt.Sprintf("%s%s%.8s%.4x", name, backupspec.DownloadInfix, b.ID, sha256.Sum256(fmt.Append(nil, names, to.name)))
		t.Container.Mounts = append(t.Container.Mounts, pinnedMount(req.GetSources()[name], name))
	}
	ctx, stop := d.c.within(commandTimeout)
	defer stop()
	if _, err := s.manager.control().ReplaceVolumes(ctx, req); err != nil {
		return err
	}
	if _, err := d.runJob(s, t); err != nil {
		return err
	}
	req.RequestId, req.DryRun = requestID(), false
	wanted := map[string]rows{}
	for name, source := range req.GetSources() {
		wanted[name] = place{to, source}.rows()
	}
	err := d.choose(s, wanted, func() error {
		return d.repeatUntilDone(s, to, func(ctx context.Context) (bool, error) {
			resp, err := s.manager.control().ReplaceVolumes(ctx, req)
			return resp.GetAwaited() == "", err
		})
	})
	if err == nil {
		d.checkRestored(s, b, names, to)
	}
	return err
}

// use is "ctl volume use".
func (d *dataHistory) use(p place) error {
	s, name := d.production, volumespec.FormerName(p.name)
	req := &controlv1.UseVolumeRequest{RequestId: requestID(), Node: p.host.id.String(), Copy: p.name, Name: name, HostsOff: d.hostsOff(s)}
	wanted := map[string]rows{}
	if got := p.rows(); got != "" { // otherwise an earlier command has renamed the copy, and a repeat must change nothing
		wanted[name] = got
	}
	return d.choose(s, wanted, func() error {
		return d.repeatUntilDone(s, p.host, func(ctx context.Context) (bool, error) {
			resp, err := s.manager.control().UseVolume(ctx, req)
			return resp.GetAwaited() == "", err
		})
	})
}

// pin is the way to choose a copy that works with each version: the end of the pin, and a new pin.
func (d *dataHistory) pin(p place) error {
	s := d.production
	return d.choose(s, map[string]rows{p.name: p.rows()}, func() error {
		ctx, stop := d.c.within(commandTimeout)
		defer stop()
		if _, err := s.manager.control().UnpinVolume(ctx, &controlv1.UnpinVolumeRequest{RequestId: requestID(), Ref: p.name}); err != nil {
			return err
		}
		req := &controlv1.CreateVolumeRequest{RequestId: requestID(), Name: p.name, Node: p.host.id.String(), Options: map[string]string{volumespec.PinOption: "true"}}
		_, err := s.manager.control().CreateVolume(ctx, req)
		if _, other, advised := strings.Cut(rpc.HintOf(err), "ctl volume unpin "); advised { // a restored swarm has pinned a copy with the same id
			if _, err = s.manager.control().UnpinVolume(ctx, &controlv1.UnpinVolumeRequest{RequestId: requestID(), Ref: other}); err == nil {
				_, err = s.manager.control().CreateVolume(ctx, req)
			}
		}
		if err != nil {
			d.c.t.Fatalf("pin %v: %v", p, err)
		}
		return nil
	})
}

// choose runs a command that gives volumes other data. After an interrupt, they can have the former or the wanted data.
func (d *dataHistory) choose(s *dataSwarm, wanted map[string]rows, command func() error) error {
	d.mu.Lock()
	for name, data := range wanted {
		if len(s.chosen[name]) > 0 {
			s.chosen[name] = append(s.chosen[name], data)
		}
	}
	d.mu.Unlock()
	err := command()
	d.mu.Lock()
	defer d.mu.Unlock()
	for name, data := range wanted {
		switch n := len(s.chosen[name]); {
		case err == nil:
			s.chosen[name] = []rows{data}
		case n > 0 && !errors.Is(err, errUnknownResult): // a refusal changes nothing
			s.chosen[name] = s.chosen[name][:n-1]
		}
	}
	return err
}

// move is "ctl volume move".
func (d *dataHistory) move(name string, to *host) error {
	s, req := d.production, &controlv1.MoveVolumeRequest{RequestId: requestID(), Ref: name, Node: to.id.String()}
	d.moved = append(d.moved, name)
	err := d.repeatUntilDone(s, to, func(ctx context.Context) (bool, error) {
		resp, err := s.manager.control().MoveVolume(ctx, req)
		return resp.GetDone(), err
	})
	if v := d.pinned(s)[name]; err == nil && !isNode(to, v.GetNode()) {
		d.fail("after the move to %s, the list shows %v", to.name, v)
	}
	return err
}

// remove is "ctl volume rm".
func (d *dataHistory) remove(p place) error {
	ctx, stop := d.c.within(commandTimeout)
	defer stop()
	d.removed = append(d.removed, p)
	_, err := d.production.manager.control().RemoveVolume(ctx, &controlv1.RemoveVolumeRequest{RequestId: requestID(), Ref: p.host.id.String() + "/" + p.name})
	return err
}

// errUnknownResult marks a command that may have taken effect, or still can.
var errUnknownResult = errors.New("the result is unknown")

// repeatUntilDone repeats a request to the node of a host. The planned interrupt, if there is one, can end it.
func (d *dataHistory) repeatUntilDone(s *dataSwarm, to *host, request func(context.Context) (done bool, err error)) error {
	ctx, stop := d.c.within(commandTimeout)
	defer stop()
	end := d.armInterrupt(s, to, stop)
	done, err := request(ctx)
	for ; !done && err == nil; done, err = request(ctx) {
		time.Sleep(250 * time.Millisecond)
	}
	if timedOut := ctx.Err() != nil; (end() || timedOut) && err != nil {
		return fmt.Errorf("%w: %w", errUnknownResult, err)
	}
	return err
}
