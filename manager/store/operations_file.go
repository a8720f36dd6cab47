package store

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func fileOrders() []order[*modelv1.File] {
	return []order[*modelv1.File]{
		{
			less: func(a, b *modelv1.File) bool { return bytes.Compare(a.GetId(), b.GetId()) < 0 },
			rank: func(f *modelv1.File) uint64 { return rankOf(f.GetId()) },
		},
		{less: func(a, b *modelv1.File) bool {
			return cmp.Or(cmp.Compare(a.GetKind(), b.GetKind()), bytes.Compare(a.GetId(), b.GetId())) < 0
		}},
		{
			less: func(a, b *modelv1.File) bool {
				return cmp.Or(bytes.Compare(a.GetFirst(), b.GetFirst()), bytes.Compare(a.GetId(), b.GetId())) < 0
			},
			holds: func(f *modelv1.File) bool { return len(f.GetFirst()) > 0 },
		},
	}
}

// KindOfFile returns the kind of object that a secret or config is, 0 if k is unknown.
func KindOfFile(k modelv1.FileKind) logv1.Kind {
	switch k {
	case modelv1.FileKind_FILE_KIND_SECRET:
		return KindSecret
	case modelv1.FileKind_FILE_KIND_CONFIG:
		return KindConfig
	}
	return 0
}

// WithoutData returns f without its data. The result shares its other values with f.
func WithoutData(f *modelv1.File) *modelv1.File {
	if f == nil {
		return nil
	}
	return &modelv1.File{
		Meta: f.GetMeta(), Id: f.GetId(), Kind: f.GetKind(), Spec: f.GetSpec(), Removing: f.GetRemoving(),
		Number: f.GetNumber(), First: f.GetFirst(), Rotation: f.GetRotation(), Replaces: f.GetReplaces(),
		Deployed: f.GetDeployed(), Release: f.GetRelease(),
	}
}

// putFile writes a secret or config. Its kind, name and data never change, so the operation has data only for a new one. Its
// number changes only when it gets the name again. The removal does not start while a service uses the file, unless a
// deployment has replaced it. While revisions or the records of deployments use a removed file, it stays without a name, and
// dropClaim deletes it after the last of them.
func (s *state) putFile(f *modelv1.File) *Conflict {
	kind := KindOfFile(f.GetKind())
	if kind == 0 {
		return conflictf(0, f.GetId(), "is neither a secret nor a config")
	}
	if bad := checkID(kind, f.GetId()); bad != nil {
		return bad
	}
	old, had := s.files.get(f)
	if had {
		if old.GetKind() != f.GetKind() || old.GetSpec().GetName() != f.GetSpec().GetName() || len(f.GetData()) > 0 {
			return conflictf(kind, f.GetId(), "has a name and data that cannot change")
		}
		f.Data, f.First = old.GetData(), old.GetFirst()
		if getsName := old.GetRemoving() && !f.GetRemoving(); !getsName {
			f.Number = old.GetNumber()
		}
	}
	if f.GetRemoving() {
		if bad := s.checkNoVolumeSecret(f.GetId()); bad != nil {
			return bad
		}
		for c := range (&Snapshot{state: s}).ClaimsOn(InUse(kind), id.Of(f.GetId()).String()+"/") {
			if s.usesFile(s.service(c.GetOwner()), f.GetId()) && !s.isReplacedByDeployment(f) {
				return conflictf(kind, f.GetId(), "is in use by %s", id.Of(c.GetOwner()))
			}
		}
	}
	f.Meta = s.newMeta(old.GetMeta())
	put(s, &s.files, f, fileChange(f))
	s.addFileBytes(len(f.GetData()) - len(old.GetData()))
	return nil
}

func (s *state) addFileBytes(n int) {
	s.fileBytes += n
	s.undo = append(s.undo, func() { s.fileBytes -= n })
}

// FileTotals returns the number of stored versions of secrets and configs, and the size of their data.
// Call it on the whole state, because the size is 0 in a scope.
func (s *Snapshot) FileTotals() (count, size int) {
	return s.state.files.len(), s.state.fileBytes
}

// isReplacedByDeployment reports whether a deployment has given the name of f to another version. Services keep f until the
// deployment updates them. The next version of a failed rotation has never had the name.
func (s *state) isReplacedByDeployment(f *modelv1.File) bool {
	named := (&Snapshot{state: s}).NamedFile(f.GetKind(), f.GetSpec().GetName())
	return named.GetDeployed() && !bytes.Equal(named.GetId(), f.GetId()) && len(f.GetReplaces()) == 0
}

// NamedFile returns the version of a secret or config that has the name, or nil.
func (s *Snapshot) NamedFile(kind modelv1.FileKind, name string) *modelv1.File {
	claim := ClaimConfigName
	if kind == modelv1.FileKind_FILE_KIND_SECRET {
		claim = ClaimSecretName
	}
	if x, held := s.Holder(claim, name); held {
		return s.File(x)
	}
	return nil
}

// usesFile reports whether a service uses a secret or config and is not being removed. A one-off job does not count,
// because a rotation cannot give it the next version.
func (s *state) usesFile(svc *modelv1.Service, file []byte) bool {
	t := s.targetTemplate(svc)
	return !svc.GetRemoving() && svc.GetOneOff() == nil && slices.ContainsFunc(slices.Concat(t.GetSecrets(), t.GetConfigs()),
		func(ref *modelv1.FileReference) bool { return bytes.Equal(ref.GetFile(), file) })
}

// targetTemplate returns the template of the revision that a service should run.
func (s *state) targetTemplate(svc *modelv1.Service) *modelv1.TaskTemplate {
	r, _ := s.revisions.get(&modelv1.Revision{Service: svc.GetId(), Number: svc.GetTarget()})
	return r.GetTemplate()
}

func fileChange(f *modelv1.File) Change { return Change{Kind: KindOfFile(f.GetKind()), Key: f.GetId()} }

// removeFile deletes a secret or config and its name, unless a service, a deployment or a cluster volume uses it.
func (s *state) removeFile(x id.ID) *Conflict {
	f := s.file(x[:])
	if f == nil {
		return nil
	}
	kind := KindOfFile(f.GetKind())
	for c := range (&Snapshot{state: s}).ClaimsOn(InUse(kind), x.String()+"/") {
		return conflictf(kind, x.Bytes(), "is in use by %s", id.Of(c.GetOwner()))
	}
	if bad := s.checkNoVolumeSecret(x.Bytes()); bad != nil {
		return bad
	}
	drop(s, &s.files, f, fileChange(f))
	s.addFileBytes(-len(f.GetData()))
	s.forgetSecret(f)
	s.dropClaimsOf(x)
	return nil
}
