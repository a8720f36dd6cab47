package deployments

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/secretenv"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// fileSteps returns a step for each secret and config, the new ones first. The steps have no data. Until the step for an existing
// object starts, its status has the version with the name, unless the deployment leaves the versions of the services alone.
func (p *planner) fileSteps(ctx context.Context) ([]*plannedStep, error) {
	var created, others []*plannedStep
	for _, f := range p.wanted.GetFiles() {
		bare := &modelv1.StackFile{Path: f.GetPath(), Kind: f.GetKind(), Spec: f.GetSpec(), External: f.GetExternal(), FirstData: f.GetFirstData()}
		step := &plannedStep{path: f.GetPath(), DeploymentStep: &modelv1.DeploymentStep{
			Name: f.GetSpec().GetName(), Wanted: &modelv1.DeploymentStep_File{File: bare}, Status: &modelv1.StepStatus{State: stepDone}}}
		named := p.snap.NamedFile(f.GetKind(), step.GetName())
		isValid := p.checkFile(f, named)
		if named == nil { // also after a fault, or the dry run would refuse each service that uses the object
			trial := &controlv1.TrialFile{Kind: f.GetKind(), Spec: f.GetSpec(), Size: uint32(len(dataOf(f)))} //nolint:gosec // a request is smaller
			step.Status, step.trial = &modelv1.StepStatus{Action: creates}, &controlv1.TrialChange{Request: &controlv1.TrialChange_CreateFile{CreateFile: trial}}
			created = append(created, step)
			continue
		}
		if others = append(others, step); isValid && !f.GetExternal() {
			if err := p.compareFile(ctx, step, f, named); err != nil {
				return nil, err
			}
		}
	}
	return slices.Concat(created, others), nil
}

// findVersion gives a step that changes data the version that has the name in a snapshot.
func (s *plannedStep) findVersion(snap *store.Snapshot) {
	if s.GetFile().GetExternal() || s.trial == nil {
		return
	}
	named := snap.NamedFile(s.GetFile().GetKind(), s.GetName())
	s.Status.Object, s.Status.Number = named.GetId(), max(named.GetNumber(), 1)
}

// checkFile checks a secret or config, and reports whether it has found no fault. named is nil if it does not exist.
func (p *planner) checkFile(f *modelv1.StackFile, named *modelv1.File) bool {
	kind, name, at, stack := filespec.Noun(f.GetKind()), f.GetSpec().GetName(), f.GetPath(), p.wanted.GetName()
	isForeign := named == nil && p.team != nil && !teamspec.Owns(p.team, name)
	isUsed := func(s *modelv1.StackService) bool { return refersTo(s.GetTemplate(), fileNameOf(f)) }
	known := len(p.faults)
	switch {
	case isForeign && f.GetExternal():
		p.fault(at, "team %s may use only its own %ss; create one, and add: name: %s_%s", p.team.GetName(), kind, stack, name)
		p.dropReferences(fileNameOf(f))
	case isForeign && slices.ContainsFunc(p.wanted.GetServices(), isUsed):
		p.fault(at, "team %s may use only its own %ss; change its name to %s_%s", p.team.GetName(), kind, stack, name)
		p.dropReferences(fileNameOf(f))
	case f.GetExternal() && named == nil && f.GetFirstData() == modelv1.FirstData_FIRST_DATA_UNSPECIFIED:
		p.fault(at, "%v", missingFile(kind, name))
	case f.GetExternal() && hasPlaceholder(named):
		p.warn(at, "secret %s still has its placeholder, because no supplier has replaced the data yet", name)
	case f.GetExternal() && named != nil:
	case named != nil && stackOf(named.GetSpec().GetLabels()) != stack:
		p.fault(at, "%s %s exists, and is not in stack %s; to use it, replace the other settings by: external: true, name: %[2]s", kind, name, stack)
	case named != nil && named.GetSpec().GetTemplateDriver() != f.GetSpec().GetTemplateDriver():
		p.fault(at, "template_driver: that of %s %s never changes; give the %[1]s another name", kind, name)
	default:
		if err := filespec.Check(f.GetKind(), f.GetSpec(), dataOf(f)); err != nil {
			p.fault(at, "%v", err)
		}
	}
	return len(p.faults) == known
}

// missingFile is [missingNetwork] for a secret or config.
func missingFile(kind, name string) error {
	var f faults.List
	filespec.ValidateName(&f, name)
	return cmp.Or(f.Err("external "+kind), fmt.Errorf("%s %s does not exist; create it with: ctl %s create %s FILE", kind, name, kind, name))
}

// dropReferences removes a refused secret or config from the services. The dry run would refuse each use again, with another remedy.
func (p *planner) dropReferences(f fileName) {
	isIt := func(r *modelv1.FileReference) bool { return r.GetName() == f.name }
	for _, s := range p.wanted.GetServices() {
		if t := s.GetTemplate(); f.kind == secretKind {
			t.Secrets, t.Container.Env = slices.DeleteFunc(t.GetSecrets(), isIt), slices.DeleteFunc(t.GetContainer().GetEnv(), secretenv.Is)
		} else {
			t.Configs = slices.DeleteFunc(t.GetConfigs(), isIt)
		}
	}
}

// compareFile compares the labels and the data of f with those of named. Unchanged data from a rotation needs a step too, so that the
// next change of the file does not count as the loss of that rotation.
func (p *planner) compareFile(ctx context.Context, step *plannedStep, f *modelv1.StackFile, named *modelv1.File) error {
	object, status := fileNameOf(f), step.GetStatus()
	if status.Changes = compare(labelSettings(named.GetSpec().GetLabels()), labelSettings(f.GetSpec().GetLabels())); len(status.GetChanges()) > 0 {
		status.State, status.Action = stepNew, updates
	}
	if object.kind == secretKind && !p.control.SeesValues(ctx, object.name) {
		p.warn(f.GetPath(), "the data is not compared, because that needs the role operator")
		return nil
	}
	same, err := p.control.CompareFile(ctx, &controlv1.CompareFileRequest{Kind: object.kind, Ref: object.name, Data: f.GetData()})
	if err != nil {
		return err
	}
	differs := !bytes.Equal(same.GetVersion(), named.GetId())
	if filespec.IsRotating(named) { // the rotation decides which version the services get
		if differs {
			p.fault(f.GetPath(), `%s is being rotated; deploy again after the rotation, which "ctl %s inspect --pretty %s" shows`, object, filespec.Noun(object.kind), object.name)
		}
		return nil
	}
	status.Object, status.Number = named.GetId(), max(named.GetNumber(), 1)
	if differs || filespec.IsRotated(named) {
		status.State = stepNew
	}
	if !differs {
		return nil
	}
	trial := &controlv1.TrialVersion{Kind: object.kind, Ref: object.name, Version: same.GetVersion()}
	if len(same.GetVersion()) == 0 {
		trial.Size = uint32(len(f.GetData())) //nolint:gosec // a request is smaller
	}
	step.trial, status.Action = &controlv1.TrialChange{Request: &controlv1.TrialChange_DeployFile{DeployFile: trial}}, updates
	status.Changes = slices.Insert(status.GetChanges(), 0, changed("data", versionText(status.GetNumber()), versionText(status.GetNumber()+1)))
	if object.kind == secretKind && !p.wanted.GetUpdateSecrets() {
		p.needFlag(step, "the data of %s has changed; to give the new data to its services, add --update-secrets", object)
	}
	if filespec.IsRotated(named) && !p.wanted.GetOverwriteRotated() {
		p.needFlag(step, "%s was rotated since the last deployment, and the files have other data; to undo that rotation, add --overwrite-rotated", object)
	}
	return nil
}

// needFlag refuses a change of data that needs an option. DiffStack only names the option.
func (p *planner) needFlag(step *plannedStep, format string, args ...any) {
	if p.onlyShows {
		step.Status.Warnings = append(step.Status.Warnings, fmt.Sprintf(format, args...))
	} else {
		p.fault(step.path, format, args...)
	}
}

func labelSettings(labels map[string]string) settings {
	out := settings{}
	for key, value := range labels {
		out["labels."+key] = value
	}
	return out
}

// placeholderPrefix begins the data of a secret that awaits its supplier.
const placeholderPrefix = "not-supplied-"

// hasPlaceholder reports whether nobody has replaced the placeholder of a secret yet.
func hasPlaceholder(named *modelv1.File) bool {
	return named.GetKind() == secretKind && named.GetNumber() <= 1 && bytes.HasPrefix(named.GetData(), []byte(placeholderPrefix))
}

// dataOf returns the data with which a deployment creates a secret or config. The placeholder of a supplier is random too,
// because a known text could become the password of a service.
func dataOf(f *modelv1.StackFile) []byte {
	switch {
	case !f.GetExternal():
		return f.GetData()
	case f.GetFirstData() == modelv1.FirstData_FIRST_DATA_SUPPLIED:
		return []byte(placeholderPrefix + rand.Text())
	}
	var random [16]byte
	_, _ = rand.Read(random[:]) // it never returns an error
	return hex.AppendEncode(nil, random[:])
}
