// Package filespec has the rules for secrets and configs that need no state: their names and sizes, and their targets in a
// container.
//
// Package manager/control stores them and resolves the references.
package filespec

import (
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/faults"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// References returns the references of a template to secrets and configs. The order never changes.
func References(t *modelv1.TaskTemplate) []*modelv1.FileReference {
	return slices.Concat(t.GetSecrets(), t.GetConfigs())
}

// CheckReferences returns one error with all faults of the references of a template to secrets and configs, by name.
func CheckReferences(service string, tpl *modelv1.TaskTemplate) error {
	return CompleteReferences(service, proto.CloneOf(tpl), func(modelv1.FileKind, *modelv1.FileReference) error { return nil })
}

const (
	// maxServiceFiles limits the secrets and configs of a service. Each is a mount in the
	// container.
	maxServiceFiles = 256
	// DefaultFileMode is the mode of a secret or config in a container, as in Docker.
	DefaultFileMode = 0o444
	maxFileMode     = 0o7777
)

// ReferencesOf returns the secrets or configs of a template.
func ReferencesOf(kind modelv1.FileKind, t *modelv1.TaskTemplate) []*modelv1.FileReference {
	if kind == modelv1.FileKind_FILE_KIND_SECRET {
		return t.GetSecrets()
	}
	return t.GetConfigs()
}

// CompleteReferences validates the references of a template to secrets and configs, after resolve has completed each.
func CompleteReferences(service string, tpl *modelv1.TaskTemplate, resolve func(modelv1.FileKind, *modelv1.FileReference) error) error {
	var f faults.List
	var missing []error
	count := len(tpl.GetSecrets()) + len(tpl.GetConfigs())
	f.Check(count <= maxServiceFiles, "%d secrets and configs: at most %d", count, maxServiceFiles)
	targets := make(map[string]string)
	for _, m := range tpl.GetContainer().GetMounts() {
		targets[path.Clean(m.GetTarget())] = "a mount"
	}
	for _, kind := range []modelv1.FileKind{modelv1.FileKind_FILE_KIND_SECRET, modelv1.FileKind_FILE_KIND_CONFIG} {
		rules := rulesOf(kind)
		for _, r := range ReferencesOf(kind, tpl) {
			if err := resolve(kind, r); err != nil {
				missing = append(missing, err)
				continue
			}
			validateFileReference(&f, rules, r)
			other := targets[r.GetTarget()]
			f.Check(other == "", "%s and %s %s have the same target %s", other, rules.name, r.GetName(), r.GetTarget())
			targets[r.GetTarget()] = rules.name + " " + r.GetName()
		}
	}
	return faults.Join(append(missing, f.Err("service "+service))...)
}

// validateFileReference validates r, whose name is known, and fills in the defaults.
func validateFileReference(f *faults.List, rules kindRules, r *modelv1.FileReference) {
	if r.GetTarget() == "" {
		r.Target = r.GetName()
	}
	typed := r.GetTarget()
	if !path.IsAbs(typed) {
		r.Target = path.Join(rules.dir, typed)
	}
	r.Target = path.Clean(r.GetTarget())
	below := strings.TrimSuffix(rules.dir, "/") + "/"
	_, last := path.Split(typed)
	isDir := last == "" || last == "." || last == ".."
	f.Check(!isDir, "%s %s: target %q is a directory: add the name of the file", rules.name, r.GetName(), faults.Truncate(typed))
	f.Check(isDir || (path.IsAbs(typed) || strings.HasPrefix(r.GetTarget(), below)) && !strings.ContainsRune(typed, 0),
		"%s %s: target %q: want the path of a file, absolute or below %s", rules.name, r.GetName(), faults.Truncate(typed), rules.dir)
	if r.Mode == nil {
		r.Mode = new(uint32(DefaultFileMode))
	}
	f.Check(r.GetMode() <= maxFileMode, "%s %s: mode %o: want at most %o", rules.name, r.GetName(), r.GetMode(), maxFileMode)
}
