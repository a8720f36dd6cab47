package stackspec

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-project/skep/internal/filespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// files translates the secrets and configs, except those that only inactive services use. Docker also creates those that
// no service uses.
func (t *translator) files() {
	for _, key := range slices.Sorted(maps.Keys(t.project.Secrets)) {
		uses := func(s types.ServiceConfig) bool {
			return slices.ContainsFunc(s.Secrets, func(r types.ServiceSecretConfig) bool { return r.Source == key })
		}
		if !t.isLeftOut(uses) {
			t.file(Path{"secrets", key}, modelv1.FileKind_FILE_KIND_SECRET, types.FileObjectConfig(t.project.Secrets[key]))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(t.project.Configs)) {
		uses := func(s types.ServiceConfig) bool {
			return slices.ContainsFunc(s.Configs, func(r types.ServiceConfigObjConfig) bool { return r.Source == key })
		}
		if !t.isLeftOut(uses) {
			t.file(Path{"configs", key}, modelv1.FileKind_FILE_KIND_CONFIG, types.FileObjectConfig(t.project.Configs[key]))
		}
	}
}

func (t *translator) file(at Path, kind modelv1.FileKind, f types.FileObjectConfig) {
	t.checkKeys(at, f, "name file environment content external labels template_driver", nil)
	out := File{Path: at, Kind: kind, External: bool(f.External), Spec: &modelv1.FileSpec{Name: t.name(f.Name, at[1], bool(f.External))}}
	if !out.External {
		out.Spec.Labels, out.Spec.TemplateDriver, out.Data = t.labels(f.Labels), f.TemplateDriver, t.data(at, f)
	}
	if own, has := f.Extensions[ownKey]; has && kind == modelv1.FileKind_FILE_KIND_SECRET {
		out.Declared = t.declaration(at.With(ownKey), own, out.External)
	}
	t.out.Files = append(t.out.Files, out)
}

// declaration translates x-skep of a secret. Its faults cannot be ignored, because a deployment could then replace data that
// the stack files do not have.
func (t *translator) declaration(at Path, extension any, external bool) (found Declaration) {
	own, _ := extension.(map[string]any)
	for _, key := range slices.Sorted(maps.Keys(own)) {
		switch d := Declaration(key); {
		case d != Supplied && d != Generated:
			t.fault(at, wantDeclaration)
		case !choose(t, at.With(key), fmt.Sprint(own[key]), map[string]bool{"true": true, "false": false}):
		case !external:
			t.fault(at.With(key), "the data of such a secret does not come from the stack; replace file or environment by external: true")
		case found != "":
			t.fault(at, "supplied and generated cannot be used together")
		default:
			found = d
		}
	}
	if len(own) == 0 {
		t.fault(at, wantDeclaration)
	}
	return found
}

const wantDeclaration = "want x-skep: {supplied: true} or x-skep: {generated: true}"

// data returns the bytes of a secret or config, unchanged.
func (t *translator) data(at Path, f types.FileObjectConfig) []byte {
	switch {
	case f.File != "":
		data, err := t.ReadData(f.File)
		if err != nil {
			t.fault(at.With("file"), "%v", err)
		}
		return data
	case f.Environment != "":
		value, set := t.LookupEnv(f.Environment)
		if !set {
			t.fault(at.With("environment"), "the variable %s is not set", f.Environment)
		}
		return []byte(value)
	case f.Content != "":
		return []byte(f.Content)
	}
	t.fault(at, "no data: want file, environment, or external: true")
	return nil
}

func (t *translator) secretRefs(at Path, refs []types.ServiceSecretConfig) (out []*modelv1.FileReference) {
	for _, r := range refs {
		declared, ok := t.project.Secrets[r.Source]
		out = append(out, t.fileRef(at.With("secrets", r.Source), "/run/secrets", types.FileReferenceConfig(r), types.FileObjectConfig(declared), ok))
	}
	return sortRefs(out)
}

func (t *translator) configRefs(at Path, refs []types.ServiceConfigObjConfig) (out []*modelv1.FileReference) {
	for _, r := range refs {
		declared, ok := t.project.Configs[r.Source]
		out = append(out, t.fileRef(at.With("configs", r.Source), "/", types.FileReferenceConfig(r), types.FileObjectConfig(declared), ok))
	}
	return sortRefs(out)
}

// fileRef translates the reference of a service to a secret or config. dir is the directory of relative
// targets.
func (t *translator) fileRef(at Path, dir string, r types.FileReferenceConfig, declared types.FileObjectConfig, ok bool) *modelv1.FileReference {
	t.checkKeys(at, r, "source target uid gid mode", nil)
	if !ok {
		t.fault(at, "%s is not declared under %s", r.Source, at[len(at)-2])
	}
	target := cmp.Or(r.Target, r.Source)
	if !path.IsAbs(target) {
		target = path.Join(dir, target)
	}
	mode := uint32(filespec.DefaultFileMode)
	if r.Mode != nil {
		mode = uint32(*r.Mode) //nolint:gosec // the managers refuse a mode out of range
	}
	return &modelv1.FileReference{
		Name: t.name(declared.Name, r.Source, bool(declared.External)), Target: target, Uid: t.owner(at.With("uid"), r.UID), Gid: t.owner(at.With("gid"), r.GID), Mode: &mode,
	}
}

// owner parses the number of a user or group. None means root.
func (t *translator) owner(at Path, text string) uint32 {
	if text == "" {
		return 0
	}
	n, err := strconv.ParseUint(text, 10, 31)
	if err != nil {
		t.fault(at, "%q: want a number, because the names of the container's users are not known", text)
	}
	return uint32(n)
}

// sortRefs sorts references by name, so that their order in the file replaces no tasks.
func sortRefs(refs []*modelv1.FileReference) []*modelv1.FileReference {
	slices.SortStableFunc(refs, func(a, b *modelv1.FileReference) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return refs
}
