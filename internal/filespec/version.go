package filespec

import (
	"bytes"
	"encoding/csv"
	"fmt"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// OfOtherReleases reports whether a deployment has changed a config between its versions a and b. The data that a deployment
// gives to a config belongs to a release, as the image does. It returns false if one of the versions is nil.
func OfOtherReleases(a, b *modelv1.File) bool {
	return a != nil && b != nil && !bytes.Equal(a.GetRelease(), b.GetRelease())
}

// IsRotated reports whether f comes from a rotation since the last deployment.
func IsRotated(f *modelv1.File) bool { return f.GetNumber() > 1 && !f.GetDeployed() }

// IsRotating reports whether the rotation of f is in progress.
func IsRotating(f *modelv1.File) bool {
	state := f.GetRotation().GetState()
	return state == modelv1.FileRotationState_FILE_ROTATION_STATE_UPDATING || state == modelv1.FileRotationState_FILE_ROTATION_STATE_ROLLING_BACK
}

// DifferOnlyInVersions reports whether two templates differ at most in the versions of their secrets and configs, and in
// forced restarts.
func DifferOnlyInVersions(a, b *modelv1.TaskTemplate) bool {
	return proto.Equal(WithoutVersions(a), WithoutVersions(b))
}

// WithoutVersions returns a copy of t that refers to secrets and configs only by name. It sorts the references, because an
// update that removes and adds one changes their order.
func WithoutVersions(t *modelv1.TaskTemplate) *modelv1.TaskTemplate {
	if t == nil {
		return nil
	}
	t = proto.CloneOf(t)
	t.Force = 0
	for _, refs := range [][]*modelv1.FileReference{t.GetSecrets(), t.GetConfigs()} {
		for _, r := range refs {
			r.File, r.Template = nil, false
		}
		slices.SortFunc(refs, func(x, y *modelv1.FileReference) int { return strings.Compare(x.GetTarget(), y.GetTarget()) })
	}
	return t
}

// Noun returns "secret" or "config".
func Noun(kind modelv1.FileKind) string { return rulesOf(kind).name }

// RenewFlags returns the flags of "ctl service update", each followed by its value, that give a service with the template t
// the current version of a secret or config. The targets, owners and modes stay.
func RenewFlags(t *modelv1.TaskTemplate, kind modelv1.FileKind, name string) []string {
	rules := rulesOf(kind)
	flags := []string{"--" + rules.name + "-rm", name}
	for _, r := range ReferencesOf(kind, t) {
		if r.GetName() == name {
			flags = append(flags, "--"+rules.name+"-add", flagValue(rules, r))
		}
	}
	return flags
}

// flagValue returns a reference in the syntax of --secret-add, without the fields that have their default.
func flagValue(rules kindRules, r *modelv1.FileReference) string {
	fields := []string{"source=" + r.GetName()}
	if r.GetTarget() != path.Join(rules.dir, r.GetName()) {
		fields = append(fields, "target="+r.GetTarget())
	}
	if r.GetUid() != 0 {
		fields = append(fields, fmt.Sprintf("uid=%d", r.GetUid()))
	}
	if r.GetGid() != 0 {
		fields = append(fields, fmt.Sprintf("gid=%d", r.GetGid()))
	}
	if r.GetMode() != DefaultFileMode {
		fields = append(fields, fmt.Sprintf("mode=0%o", r.GetMode()))
	}
	if len(fields) == 1 {
		return r.GetName()
	}
	var text strings.Builder
	_ = csv.NewWriter(&text).WriteAll([][]string{fields}) // a Builder accepts everything
	return strings.TrimSuffix(text.String(), "\n")
}

// OlderVersionWarning returns the warning about a service that lacks current, the version of a secret or config that has the name.
func OlderVersionWarning(current *modelv1.File, service string) string {
	return fmt.Sprintf(`service %s uses an older version of %s %s; "ctl explain %s" shows how to give it the current one`,
		service, Noun(current.GetKind()), current.GetSpec().GetName(), service)
}

// A User is a service with the number of the version that it uses, as the control API lists it for a secret or config.
type User interface {
	GetName() string
	GetNumber() uint64
}

// OlderVersionWarnings returns a warning for each of the users of f that has an older version. It returns none if f is the next
// version of a rotation, because the rotation updates every service.
func OlderVersionWarnings[U User](f *modelv1.File, users []U) (warnings []string) {
	for _, u := range users {
		if u.GetNumber() < f.GetNumber() && len(f.GetReplaces()) == 0 {
			warnings = append(warnings, OlderVersionWarning(f, u.GetName()))
		}
	}
	return slices.Compact(warnings)
}
