package events_test

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheEventsOfAVolumeSayWhichDataIsInUse(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.do(putCluster(func(*modelv1.Cluster) {}))
	w.do(putNode(dev01, func(*modelv1.NodeSpec) {}), seen(dev01, "dev01", ready, ""))
	w.next()
	first, second := []byte("the first data.."), []byte("some other data.")
	origin := &modelv1.VolumeOrigin{Backup: strings.Repeat("5e1f0a9c", 8), Time: time.Date(2027, 1, 5, 14, 0, 0, 0, time.UTC).UnixNano()}
	put := func(x []byte, name string, o *modelv1.VolumeOrigin, r *modelv1.VolumeReplacement) *logv1.Operation {
		return &logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: x, Name: name, Node: dev01.Bytes(), Origin: o, Replacement: r}}}
	}
	drop := func(x []byte) *logv1.Operation {
		return &logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindVolume, Key: x}}}
	}
	w.do(put(first, "db", nil, nil))
	w.do(put(second, "download", nil, nil))
	w.do(drop(first), drop(second), put(second, "db", origin, &modelv1.VolumeReplacement{Source: "download"}))
	w.do(put(second, "db", origin, &modelv1.VolumeReplacement{Source: "download", Renamed: true}))
	w.do(drop(second), put(first, "db", nil, &modelv1.VolumeReplacement{Source: "old", Chosen: true}))
	w.do(put(first, "db", nil, &modelv1.VolumeReplacement{Source: "old", Chosen: true, Renamed: true}))
	w.do(drop(first))
	w.do(put(second, "db", origin, nil))

	ofFirst, ofSecond := " data="+id.ID(first).Short()+" node=dev01", " data="+id.ID(second).Short()+" node=dev01"
	const backup = " backup=5e1f0a9c backup.time=2027-01-05T14:00:00Z"
	want := []string{
		"volume pin db" + ofFirst, "volume pin download" + ofSecond, "volume restore db" + backup + ofSecond, "volume use db" + ofFirst,
		"volume unpin db", "volume pin db" + backup + ofSecond,
	}
	if diff := cmp.Diff(want, w.next()); diff != "" {
		t.Errorf("events (-want +got):\n%s", diff)
	}
}

func TestTheDeletionOfACopyIsAnEventOfThatVolume(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.do(putCluster(func(*modelv1.Cluster) {}))
	w.do(putNode(dev01, func(*modelv1.NodeSpec) {}), seen(dev01, "dev01", ready, ""))
	w.next()
	w.do(&logv1.Operation{Op: &logv1.Operation_Event{Event: &logv1.Event{Type: "volume", Action: "discard", Node: dev01.Bytes(), Name: "db.1-kept-0a"}}})
	if diff := cmp.Diff([]string{"volume discard db.1-kept-0a node=dev01"}, w.next()); diff != "" {
		t.Errorf("events (-want +got):\n%s", diff)
	}
}
