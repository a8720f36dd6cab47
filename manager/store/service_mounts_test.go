package store

import (
	"bytes"
	"iter"
	"slices"
	"testing"

	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func opRevisionWithVolumes(service id.ID, number uint64, sources ...string) *logv1.Operation {
	op, c := opRevision(service, number), &modelv1.ContainerSpec{}
	for _, source := range sources {
		c.Mounts = append(c.Mounts, &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: source})
	}
	op.GetPutRevision().Template = &modelv1.TaskTemplate{Container: c}
	return op
}

func TestTheServicesOfAVolumeFollowTheRevisions(t *testing.T) {
	t.Parallel()
	s, db, backup := small(t), num(900), num(901)
	want := func(when string, services iter.Seq[*modelv1.Service], names ...string) {
		t.Helper()
		var got []string
		for svc := range services {
			got = append(got, svc.GetSpec().GetName())
		}
		if !slices.Equal(got, names) {
			t.Errorf("%s: got %q, want %q", when, got, names)
		}
	}
	must(t, s, opService(db, "db"), opRevisionWithVolumes(db, 1, "data", "data"), opRevisionWithVolumes(db, 2, "data", "wal-{{.Task.Slot}}"),
		opService(backup, "backup"), opRevisionWithVolumes(backup, 1, "data2"), opRevisionWithVolumes(backup, 2, "data"))
	want("at first", s.Snapshot().ServicesMounting("data"), "db", "backup")
	want("at first", s.Snapshot().ServicesWithVolumePatterns(), "db")
	want("for another team", s.Snapshot().ForTeams([]string{"shop"}).ServicesMounting("data"))

	var encoded bytes.Buffer
	if err := s.Snapshot().Encode(&encoded); err != nil {
		t.Fatal(err)
	}
	if err := s.Restore(&encoded); err != nil {
		t.Fatal(err)
	}
	want("after a restore", s.Snapshot().ServicesMounting("data"), "db", "backup")

	refused(t, s, "a second revision 1", opDelete(KindRevision, RevisionKey(backup, 2)), opRevisionWithVolumes(backup, 3, "new"), opRevision(db, 1))
	want("after a refused unit", s.Snapshot().ServicesMounting("data"), "db", "backup")
	want("after a refused unit", s.Snapshot().ServicesMounting("new"))

	must(t, s, opDelete(KindRevision, RevisionKey(backup, 2)), opDelete(KindRevision, RevisionKey(db, 2)))
	want("after deleting revisions", s.Snapshot().ServicesMounting("data"), "db")
	want("after deleting revisions", s.Snapshot().ServicesWithVolumePatterns())

	must(t, s, opDelete(KindService, db.Bytes()), opDelete(KindService, backup.Bytes()))
	if got := s.Snapshot().state.volumeMounts.len(); got != 0 {
		t.Errorf("got %d rows after deleting the services, want none", got)
	}
}
