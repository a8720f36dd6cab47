package store

import (
	"cmp"
	"iter"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A volumeMount says that a revision mounts a volume. The store derives these rows from the revisions, so snapshots do not contain them.
type volumeMount struct {
	// source is the name of the volume, or anyPattern.
	source   string
	service  id.ID
	revision uint64
}

// anyPattern stands for all sources with placeholders.
const anyPattern = "{{"

var volumeMountOrder = order[*volumeMount]{less: func(a, b *volumeMount) bool {
	return cmp.Or(cmp.Compare(a.source, b.source), id.Compare(a.service, b.service), cmp.Compare(a.revision, b.revision)) < 0
}}

func volumeMountsOf(r *modelv1.Revision) (rows []*volumeMount) {
	for _, m := range r.GetTemplate().GetContainer().GetMounts() {
		source := m.GetSource()
		if servicespec.HasPlaceholders(source) {
			source = anyPattern
		}
		if m.GetType() == modelv1.MountType_MOUNT_TYPE_VOLUME && source != "" {
			rows = append(rows, &volumeMount{source, id.Of(r.GetService()), r.GetNumber()})
		}
	}
	return rows
}

// dropRevision deletes a stored revision with the rows of its mounts.
func (s *state) dropRevision(r *modelv1.Revision) {
	drop(s, &s.revisions, r, revisionChange(r))
	for _, m := range volumeMountsOf(r) {
		drop(s, &s.volumeMounts, m, Change{})
	}
}

// ServicesMounting walks by id the services that mount the volume with a name in any of their revisions. It does not expand placeholders,
// so the services of ServicesWithVolumePatterns can mount the volume too. It does not read the other services.
func (s *Snapshot) ServicesMounting(volume string) iter.Seq[*modelv1.Service] {
	return func(yield func(*modelv1.Service) bool) {
		var last *modelv1.Service
		for m := range s.state.volumeMounts.run(0, &volumeMount{source: volume}, func(m *volumeMount) bool { return m.source == volume }) {
			svc := s.Service(m.service) // nil until a transaction has written a new service
			if svc == nil || svc == last {
				continue
			}
			if last = svc; !yield(svc) {
				return
			}
		}
	}
}

// ServicesWithVolumePatterns walks by id the services that have a volume with placeholders in its name in any of their revisions.
func (s *Snapshot) ServicesWithVolumePatterns() iter.Seq[*modelv1.Service] {
	return s.ServicesMounting(anyPattern)
}
