package stack

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/filespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// These flags allow changes of data that a deployment refuses by default. Each allows only its own case, so that a pipeline
// can always have one of them.
const (
	secretsFlag = "update-secrets"
	sharedFlag  = "update-shared"
	rotatedFlag = "overwrite-rotated"
)

// A version is the data that the stack files have for an existing secret or config of the stack.
type version struct {
	stackspec.File
	// named is the version that had the name when the deployment began.
	named *modelv1.File
	// id is that of the version with the data. For new data, it is nil until the deployment has stored the data.
	id []byte
	// missingFlags says for each flag that the change lacks why it is needed. Only "stack diff" continues without a flag.
	missingFlags []string
}

// object returns, for example, "config shop_page".
func (v *version) object() string { return filespec.Noun(v.Kind) + " " + v.Spec.GetName() }

// changes reports whether the data differs from that of the version with the name.
func (v *version) changes() bool { return !bytes.Equal(v.id, v.named.GetId()) }

// number returns the number that the version has after the deployment.
func (v *version) number() uint64 {
	if v.changes() {
		return max(v.named.GetNumber(), 1) + 1
	}
	return max(v.named.GetNumber(), 1)
}

// references returns the references of a template to any version of the secret or config.
func (v *version) references(t *modelv1.TaskTemplate) []*modelv1.FileReference {
	return slices.DeleteFunc(slices.Clone(filespec.ReferencesOf(v.Kind, t)), func(r *modelv1.FileReference) bool { return !refersTo(v.File)(r) })
}

// isOtherIn reports whether a stored template has another version of the secret or config.
func (v *version) isOtherIn(t *modelv1.TaskTemplate) bool {
	return slices.ContainsFunc(v.references(t), func(r *modelv1.FileReference) bool { return !bytes.Equal(r.GetFile(), v.id) })
}

// versionOf returns the version for a secret or config. It returns nil for one that is new, that does not belong to the stack,
// or whose data the deployment has not compared.
func (d *deployment) versionOf(kind modelv1.FileKind, name string) *version {
	for _, v := range d.versions {
		if v.Kind == kind && v.Spec.GetName() == name {
			return v
		}
	}
	return nil
}

// checkData compares the data of f with that of named, and adds the version or the reason why the deployment cannot apply it.
func (d *deployment) checkData(ctx context.Context, f stackspec.File, named *modelv1.File) error {
	v := &version{File: f, named: named}
	compared, err := d.compareData(ctx, v)
	switch {
	case err != nil:
		return err
	case !compared:
		d.warn(f.Path, "the data is not compared, because that needs the role operator")
	case filespec.IsRotating(named) && v.changes():
		d.fault(f.Path, fmt.Errorf(`%s is being rotated; deploy again after the rotation, which "ctl %s inspect --pretty %s" shows`,
			v.object(), filespec.Noun(f.Kind), f.Spec.GetName()))
	case filespec.IsRotating(named): // the rotation decides which version the services get
	default:
		d.versions = append(d.versions, v)
		if v.changes() && f.Kind == modelv1.FileKind_FILE_KIND_SECRET {
			d.needFlag(v, secretsFlag, "the data of "+v.object()+" has changed", "give the new data to its services")
		}
		if v.changes() && filespec.IsRotated(named) {
			d.needFlag(v, rotatedFlag, v.object()+" was rotated since the last deployment, and the files have other data", "undo that rotation")
		}
	}
	return nil
}

// needFlag refuses the change of v unless the command has the flag. cause says why the flag is needed, and effect what it does.
func (d *deployment) needFlag(v *version, flag, cause, effect string) {
	if d.c.Bool(flag) {
		return
	}
	text := fmt.Sprintf("%s; to %s, add --%s", cause, effect, flag)
	if d.onlyShows {
		v.missingFlags = append(v.missingFlags, text)
	} else {
		d.Faults = append(d.Faults, stackspec.Fault{Path: v.Path, Text: text})
	}
}

// compareData asks the managers which stored version has the data of v. It reports false for a secret that "stack diff"
// cannot compare.
func (d *deployment) compareData(ctx context.Context, v *version) (compared bool, err error) {
	resp, err := conn.ReadForChange(ctx, d.api, controlv1.ControlClient.CompareFile, &controlv1.CompareFileRequest{Kind: v.Kind, Ref: v.Spec.GetName(), Data: v.Data})
	if v.Kind == modelv1.FileKind_FILE_KIND_SECRET && d.onlyShows && errdefs.IsPermissionDenied(err) {
		return false, nil
	}
	v.id = resp.GetVersion()
	return true, err
}

// addVersion adds the data of v to the action for its secret or config. Unchanged data from a rotation needs a call too, so
// that the next change of the file does not count as the loss of that rotation.
func (d *deployment) addVersion(a *action, v *version) {
	if !v.changes() && !filespec.IsRotated(v.named) {
		return
	}
	if v.changes() {
		trial := &controlv1.TrialVersion{Kind: v.Kind, Ref: v.Spec.GetName(), Version: v.id}
		if v.id == nil {
			trial.Size = uint32(len(v.Data))
		}
		a.change = &controlv1.TrialChange{Request: &controlv1.TrialChange_DeployFile{DeployFile: trial}}
		a.differences = slices.Insert(a.differences, 0, difference{"~", "data", versionText(v.number() - 1), versionText(v.number())})
		a.notes = v.missingFlags
	}
	request := &controlv1.DeployFileRequest{RequestId: conn.RequestID(), Kind: v.Kind, Ref: v.Spec.GetName(), Replaces: v.named.GetId(), Data: v.Data}
	updateLabels := a.do
	a.do = func(ctx context.Context) error {
		if updateLabels != nil {
			if err := updateLabels(ctx); err != nil {
				return err
			}
		}
		resp, err := conn.ChangeInTime(ctx, d.api, controlv1.ControlClient.DeployFile, request)
		if err == nil {
			v.id = resp.GetId()
		}
		return err
	}
}

func versionText(number uint64) string { return fmt.Sprint("version ", number) }

// otherVersions returns the secrets and configs of wanted of which the stored template of a service has another version.
func (d *deployment) otherVersions(stored, wanted *modelv1.TaskTemplate) []*version {
	return slices.DeleteFunc(slices.Clone(d.versions), func(v *version) bool { return !v.isOtherIn(stored) || len(v.references(wanted)) == 0 })
}

// versionDifferences describes the step of a service from the versions that it has to the given ones.
func (d *deployment) versionDifferences(service *modelv1.Service, versions []*version) (out []difference) {
	for _, v := range versions {
		before := "another version"
		for _, u := range d.have.usersOf(v.named) {
			if bytes.Equal(u.GetService(), service.GetId()) && u.GetNumber() != v.number() {
				before = versionText(u.GetNumber())
			}
		}
		out = append(out, difference{"~", filespec.Noun(v.Kind) + "s." + v.Spec.GetName(), before, versionText(v.number())})
	}
	return out
}

// pinVersions makes a template that is about to be sent refer to the data of this deployment by id. By name, it could get the data
// of a deployment that runs at the same time.
func (d *deployment) pinVersions(t *modelv1.TaskTemplate) {
	for _, v := range d.versions {
		for _, r := range v.references(t) {
			r.File = v.id
		}
	}
}

// explainMissingVersion returns err, which is the refusal of a template. If a pinned version has lost its name, it returns
// an error that says so instead.
func (d *deployment) explainMissingVersion(ctx context.Context, service string, t *modelv1.TaskTemplate, err error) error {
	if !errdefs.IsNotFound(err) {
		return err
	}
	now, readErr := readState(ctx, d.api, d.Stack)
	for _, v := range d.versions {
		if named := now.files(v.Kind)[v.Spec.GetName()]; readErr == nil && named != nil && len(v.references(t)) > 0 && !bytes.Equal(named.GetId(), v.id) {
			return fmt.Errorf("service %s is not deployed, because another deployment or a rotation has just replaced the data of %s", service, v.object())
		}
	}
	return err
}

// isGettingVersions reports whether the last update of a service has given it data of this deployment.
func (d *deployment) isGettingVersions(s *controlv1.ServiceView) bool {
	return len(d.otherVersions(s.GetPreviousTemplate(), s.GetTemplate())) > 0
}
