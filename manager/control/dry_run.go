package control

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/control/volumes"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxDryRunChanges limits the number of changes in a dry run. The leader refuses a request with more changes.
const maxDryRunChanges = 10_000

// TryChanges does a dry run: it runs the code of each request on a copy of the state, and returns the refusals.
func (s *Server) TryChanges(ctx context.Context, msg *controlv1.TryChangesRequest) (*controlv1.TryChangesResponse, error) {
	if n := len(msg.GetChanges()); n > maxDryRunChanges {
		return nil, rpc.Errorf(errdefs.ErrResourceExhausted, "dry run of %d changes: at most %d", n, maxDryRunChanges)
	}
	d := dryRun{server: s, snap: s.snapshot(), volumes: s.NewDryRun(), brokenRules: map[*controlv1.TrialRefusal]*teamspec.Check{}}
	resp := &controlv1.TryChangesResponse{}
	objectMissing, images := false, s.dryRunImages(ctx, d.snap, msg.GetChanges())
	for i, change := range msg.GetChanges() {
		after, err := d.try(ctx, change, images[i])
		switch {
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case teams.BrokenRules(err) != nil: // the later changes then name their own broken rules, and the limits that all need together
			refusal := dryRunRefusal(i, err)
			d.brokenRules[refusal], resp.Refusals = teams.BrokenRules(err), append(resp.Refusals, refusal)
			fallthrough
		case err == nil:
			d.snap, d.fileBytes = after, d.fileBytes+int(change.GetCreateFile().GetSize())+int(change.GetDeployFile().GetSize())
			continue
		case objectMissing && errdefs.IsNotFound(err): // it follows from an earlier refusal
		default:
			resp.Refusals = append(resp.Refusals, dryRunRefusal(i, err))
			objectMissing = objectMissing || change.GetCreateNetwork() != nil || change.GetCreateFile() != nil
		}
		if settingOf(err) != volumesSetting { // the volumes come last, so another refusal can hide theirs
			if _, err := d.try(ctx, withoutClaims(change), images[i]); settingOf(err) == volumesSetting {
				resp.Refusals = append(resp.Refusals, dryRunRefusal(i, err))
			}
		}
	}
	resp.Refusals = d.splitBrokenRules(resp.GetRefusals())
	return resp, nil
}

// splitBrokenRules replaces each refusal for the rules of a team by its parts, so that a client can name the lines to change.
func (d *dryRun) splitBrokenRules(refusals []*controlv1.TrialRefusal) (out []*controlv1.TrialRefusal) {
	teamspec.UnifyLimits(slices.Collect(maps.Values(d.brokenRules)))
	for _, r := range refusals {
		check := d.brokenRules[r]
		if check == nil {
			out = append(out, r)
			continue
		}
		object := strings.TrimSuffix(r.GetError(), check.Text())
		for _, part := range check.Parts() {
			out = append(out, &controlv1.TrialRefusal{Change: r.GetChange(), Error: object + part.Text, Hint: part.Hint, Keys: part.Keys})
		}
	}
	return out
}

// dryRunImages returns what the registries say about the image of each change. A viewer cannot make a manager call one.
func (s *Server) dryRunImages(ctx context.Context, snap *store.Snapshot, changes []*controlv1.TrialChange) []imageAnswer {
	if !rpc.MayOperate(ctx) {
		return slices.Repeat([]imageAnswer{{assumed: true}}, len(changes))
	}
	queries := make([]imageQuery, len(changes))
	for i, change := range changes {
		if r := change.GetCreateService(); r != nil {
			queries[i] = queryNewImage(snap, nil, r.GetTemplate(), r.GetRegistryAuth())
		} else if r := change.GetUpdateService(); r != nil {
			svc, _ := lookup.Service(snap, r.GetRef()) // the dry run reports a missing service later
			queries[i] = queryUpdate(snap, svc, r)
		}
	}
	return s.askRegistries(ctx, snap.Cluster().GetImageTrust(), queries)
}

func dryRunRefusal(change int, err error) *controlv1.TrialRefusal {
	return &controlv1.TrialRefusal{Change: uint32(change), Error: strings.ToValidUTF8(err.Error(), "?"), Hint: rpc.HintOf(err), Setting: settingOf(err)}
}

func settingOf(err error) string {
	part, _ := errors.AsType[settingError](err)
	return part.setting
}

// withoutClaims returns a copy of a change in which a service has no ports, secrets, configs or new networks.
func withoutClaims(change *controlv1.TrialChange) *controlv1.TrialChange {
	change = proto.CloneOf(change)
	if r := change.GetCreateService(); r.GetSpec() != nil {
		r.Spec.Ports, r.Networks = nil, nil
	}
	if r := change.GetUpdateService(); r.GetSpec() != nil {
		r.Spec.Ports, r.NetworksAdd, r.NetworksRm = nil, nil, nil
	}
	if t := cmp.Or(change.GetCreateService().GetTemplate(), change.GetUpdateService().GetTemplate()); t != nil {
		t.HostPorts, t.Secrets, t.Configs = nil, nil, nil
	}
	return change
}

// A dryRun holds the state that the changes accepted so far would leave.
type dryRun struct {
	server  *Server
	snap    *store.Snapshot
	volumes *volumes.DryRun
	// fileBytes is the size of the new secrets and configs, which snap has without their data.
	fileBytes int
	// brokenRules has the checks of the objects in snap that their teams may not have. These can be of any size.
	brokenRules map[*controlv1.TrialRefusal]*teamspec.Check
}

// try returns the state after one more change.
func (d *dryRun) try(ctx context.Context, change *controlv1.TrialChange, image imageAnswer) (*store.Snapshot, error) {
	switch r := change.GetRequest().(type) {
	case *controlv1.TrialChange_CreateNetwork:
		return d.snap.Try(func(tx *store.Tx) error { return admitNetwork(tx, id.New(), r.CreateNetwork.GetSpec()) })
	case *controlv1.TrialChange_CreateFile:
		f := r.CreateFile
		return d.snap.Try(func(tx *store.Tx) error {
			return fileTypeOf(f.GetKind()).create(tx, &modelv1.File{Id: id.New().Bytes(), Spec: f.GetSpec()}, d.fileBytes+int(f.GetSize()))
		})
	case *controlv1.TrialChange_DeployFile:
		return d.snap.Try(func(tx *store.Tx) error { return tryVersion(tx, r.DeployFile, d.fileBytes) })
	case *controlv1.TrialChange_CreateService:
		svc := &modelv1.Service{Id: id.New().Bytes(), Spec: r.CreateService.GetSpec()}
		return d.changeService(ctx, svc, portspec.All(svc.GetSpec(), r.CreateService.GetTemplate()), r.CreateService.GetTemplate(), r.CreateService.GetStack(), func(tx *store.Tx) error {
			_, err := createService(tx, id.Of(svc.GetId()), r.CreateService, image)
			return err
		})
	case *controlv1.TrialChange_UpdateService:
		return d.updateService(ctx, r.UpdateService, image)
	case *controlv1.TrialChange_RemoveService:
		x, err := idOrError(lookup.Service(d.snap, r.RemoveService.GetRef()))
		if err != nil {
			return nil, err
		}
		return d.snap.Try(func(tx *store.Tx) error { return removeService(tx, x) })
	}
	return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "dry run: this version does not know the kind of the change")
}

func (d *dryRun) updateService(ctx context.Context, msg *controlv1.UpdateServiceRequest, image imageAnswer) (*store.Snapshot, error) {
	svc, err := lookup.Service(d.snap, msg.GetRef())
	if err != nil {
		return nil, err
	}
	msg = proto.CloneOf(msg)
	msg.Version = svc.GetMeta().GetVersion() // clients repeat an update after a conflict
	// An update compares passwords and variables with the stored ones, so its refusals could confirm the guess of a viewer.
	volumespec.ReplacePasswords(msg.GetTemplate(), id.New().String())
	if c := msg.GetTemplate().GetContainer(); c != nil && !seesValues(ctx, svc.GetSpec().GetName()) {
		c.Env = append(c.Env, "DRY_RUN_"+id.New().String()+"=")
	}
	return d.changeService(ctx, svc, portspec.All(msg.GetSpec(), msg.GetTemplate()), templateToCheck(d.snap, svc, msg), msg.GetStack(), func(tx *store.Tx) error {
		_, _, err := applyUpdate(tx, id.Of(svc.GetId()), msg, image)
		return err
	})
}

// changeService tries a change that gives svc some ports and the template next, and then compares these with what the nodes have.
func (d *dryRun) changeService(ctx context.Context, svc *modelv1.Service, ports []*modelv1.PublishedPort, next *modelv1.TaskTemplate, stack *controlv1.StackContext,
	change func(*store.Tx) error) (*store.Snapshot, error) {
	return d.snap.Try(func(tx *store.Tx) error {
		if err := change(tx); err != nil || len(d.brokenRules) > 0 {
			return err
		}
		if rpc.MayOperate(ctx) { // a viewer cannot scan the ports of the hosts
			if err := d.server.refuseListeners(ctx, d.snap, tx.Snapshot, id.Of(svc.GetId()), ports); err != nil {
				return err
			}
		}
		return inSetting(volumesSetting, d.volumes.CheckAndPin(ctx, tx, svc, next, stack))
	})
}
