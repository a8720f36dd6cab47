package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/cli/resolver"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/filespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A deployment brings the swarm to the state that stack files describe.
type deployment struct {
	source
	c      *cli.Context
	api    *conn.Conn
	images *resolver.Resolver
	have   state
	// onlyShows reports that the command is "stack diff", which changes nothing.
	onlyShows bool
	// versions has the data for the secrets and configs of the stack that exist, or that the deployment has created.
	versions []*version
	// outdated has the outdated runs of scheduled jobs, by name.
	outdated map[string]outdatedRuns
	// deployed lists the services that are unchanged or were just changed, until the wait for them begins.
	deployed []progress.Member
}

// newDeployment reads and checks the stack files, and then compares them with the swarm. It changes nothing.
func newDeployment(ctx context.Context, c *cli.Context, api *conn.Conn, onlyShows bool) (*deployment, error) {
	files, err := load(ctx, c, api.Streams(), c.Args().First())
	if err != nil {
		return nil, err
	}
	if !onlyShows { // managers below the floor would carry out the first steps, such as --prune, before a service is refused
		if err := conn.NeedFeatureLevel(ctx, api, "a deployment", featurelevel.Floor); err != nil {
			return nil, err
		}
	}
	d := &deployment{source: files, c: c, api: api, images: resolver.New(api), onlyShows: onlyShows, outdated: map[string]outdatedRuns{}}
	if d.have, err = readState(ctx, api, d.Stack); err != nil {
		return nil, err
	}
	if err := d.checkState(ctx); err != nil {
		return nil, errors.Join(d.err(), err)
	}
	return d, nil
}

func (d *deployment) streams() *iostreams.Streams { return d.api.Streams() }

// An action is a step of a deployment, and what it changes.
type action struct {
	step
	sign        string // "+" for a new object, "~" for a changed one, "-" for a removed one
	object      string // "service shop_web"
	differences []difference
	// notes name the flags that the change needs.
	notes []string
	// service is the name of the service that the action deploys, or "". The action of an unchanged service has no step.
	service   string
	dependsOn []stackspec.Dependency
	// obstructs has the services that cannot be deployed before this removal.
	obstructs []string
	// leavesCanaries reports that the service needs a promotion afterwards.
	leavesCanaries bool
	// change is the request of the step for the dry run, or nil. path is the place of its object in the stack files.
	change *controlv1.TrialChange
	path   stackspec.Path
}

// plan returns the actions in their order: objects come before those that refer to them, and services that
// give up a port or a volume before those that take it over. Each service comes after its dependencies. It returns one error for
// each known fault and for each refusal of the leader.
//
// A missing external object is a fault. Its action is only for the dry run, which would otherwise refuse each service
// that uses the object.
func (d *deployment) plan(ctx context.Context) ([]action, error) {
	var services, removals []action
	for _, s := range d.orderedServices() {
		if hasFault(d.Faults, s.Path) { // such as a taken name: the leader would get no further
			continue
		}
		a, err := d.service(ctx, s)
		if err != nil {
			return nil, errors.Join(d.err(), err)
		}
		a.service, a.dependsOn, a.path = s.Spec.GetName(), s.DependsOn, s.Path
		services = append(services, a)
	}
	if d.c.Bool("prune") {
		removals = d.postponeRemovals(d.prunedServices(), services)
	}
	d.checkImagesOfJobs(services)
	ordered, removals := withRemovals(services, removals)
	actions := slices.Concat(d.newNetworks(), d.newFiles(), d.existingFiles(), ordered, d.outsideUpdates(services), removals)
	err := d.dryRun(ctx, actions)
	return actions, errors.Join(d.err(), err)
}

// checkImagesOfJobs adds a fault for each service that would get a new image, although the job before it keeps an image that may be old.
func (d *deployment) checkImagesOfJobs(services []action) {
	all := byName(d.Services, serviceName)
	for _, a := range services {
		if !slices.ContainsFunc(a.differences, func(x difference) bool { return x.name == "image" }) {
			continue
		}
		for _, on := range a.dependsOn {
			image := all[on.Service].Spec.GetLabels()[stackspec.ImageLabel]
			if isNecessary(on) && on.Condition == stackspec.Completed && d.images.IsUnchecked(image) {
				d.fault(on.Path, fmt.Errorf("the service would get a new image, but the registry has not told whether job %s has one too: %s; deploy again later", on.Service, image))
			}
		}
	}
}

// missingNetworks returns the networks that the deployment creates. Those with subnets of their own come first, so that the
// managers do not choose these subnets for the others.
func (d *deployment) missingNetworks() []stackspec.Network {
	missing := slices.DeleteFunc(slices.Clone(d.Networks), func(n stackspec.Network) bool {
		return n.External && !hasFault(d.Faults, n.Path) || d.have.networks[n.Spec.GetName()] != nil
	})
	slices.SortStableFunc(missing, func(a, b stackspec.Network) int {
		return cmp.Compare(min(1, len(b.Spec.GetSubnets())), min(1, len(a.Spec.GetSubnets())))
	})
	return missing
}

func (d *deployment) newNetworks() (actions []action) {
	for _, n := range d.missingNetworks() {
		object, request := "network "+n.Spec.GetName(), &controlv1.CreateNetworkRequest{RequestId: conn.RequestID(), Spec: n.Spec}
		actions = append(actions, action{step: step{"Creating " + object, call(d.api, controlv1.ControlClient.CreateNetwork, request)}, sign: "+", object: object,
			path: n.Path, change: &controlv1.TrialChange{Request: &controlv1.TrialChange_CreateNetwork{CreateNetwork: request}}})
	}
	return actions
}

func (d *deployment) newFiles() (actions []action) {
	for _, f := range d.Files {
		name := f.Spec.GetName()
		if d.have.files(f.Kind)[name] != nil {
			continue
		}
		if f.Declared != "" {
			f = withFirstData(f)
		}
		object, do := filespec.Noun(f.Kind)+" "+name, func(ctx context.Context) error { return d.createFile(ctx, f) }
		if f.Declared != "" {
			do = d.createDeclared(f, do)
		}
		file := &controlv1.TrialFile{Kind: f.Kind, Spec: f.Spec, Size: uint32(len(f.Data))}
		actions = append(actions, action{step: step{"Creating " + object, do}, sign: "+", object: object,
			path: f.Path, change: &controlv1.TrialChange{Request: &controlv1.TrialChange_CreateFile{CreateFile: file}}})
	}
	return actions
}

// createFile creates a secret or config. If the files have its data, the services then get exactly this version.
func (d *deployment) createFile(ctx context.Context, f stackspec.File) (err error) {
	var resp interface{ GetId() []byte }
	if f.Kind == modelv1.FileKind_FILE_KIND_SECRET {
		resp, err = conn.ChangeInTime(ctx, d.api, controlv1.ControlClient.CreateSecret, &controlv1.CreateSecretRequest{RequestId: conn.RequestID(), Spec: f.Spec, Data: f.Data})
	} else {
		resp, err = conn.ChangeInTime(ctx, d.api, controlv1.ControlClient.CreateConfig, &controlv1.CreateConfigRequest{RequestId: conn.RequestID(), Spec: f.Spec, Data: f.Data})
	}
	if err == nil && !f.External {
		d.versions = append(d.versions, &version{File: f, named: &modelv1.File{Id: resp.GetId()}, id: resp.GetId()})
	}
	return err
}

// existingFiles updates the labels and the data of secrets and configs.
func (d *deployment) existingFiles() (actions []action) {
	for _, f := range d.Files {
		have := d.have.files(f.Kind)[f.Spec.GetName()]
		if f.External || have == nil {
			continue
		}
		a := action{path: f.Path, differences: compare(labelSettings(have.GetSpec().GetLabels()), labelSettings(f.Spec.GetLabels()))}
		if len(a.differences) > 0 {
			a.do = d.updateLabels(have, f.Spec.GetLabels())
		}
		if v := d.versionOf(f.Kind, f.Spec.GetName()); v != nil {
			d.addVersion(&a, v)
		}
		if len(a.differences) > 0 {
			a.sign, a.object = "~", filespec.Noun(f.Kind)+" "+f.Spec.GetName()
			a.text = "Updating " + a.object
		}
		if a.do != nil {
			actions = append(actions, a)
		}
	}
	return actions
}

func (d *deployment) updateLabels(f *modelv1.File, labels map[string]string) func(context.Context) error {
	ref, version, spec := formatter.ID(f.GetId()), f.GetMeta().GetVersion(), &modelv1.FileSpec{Labels: labels}
	if f.GetKind() == modelv1.FileKind_FILE_KIND_SECRET {
		return call(d.api, controlv1.ControlClient.UpdateSecret, &controlv1.UpdateSecretRequest{RequestId: conn.RequestID(), Ref: ref, Version: version, Spec: spec})
	}
	return call(d.api, controlv1.ControlClient.UpdateConfig, &controlv1.UpdateConfigRequest{RequestId: conn.RequestID(), Ref: ref, Version: version, Spec: spec})
}

func labelSettings(labels map[string]string) settings {
	out := settings{}
	for key, value := range labels {
		out["labels."+key] = value
	}
	return out
}
