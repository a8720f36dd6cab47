package volume

import (
	"os"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// testOrigin returns an origin whose backup has an id of one repeated digit.
func testOrigin(digit string) *modelv1.VolumeOrigin {
	return &modelv1.VolumeOrigin{Backup: strings.Repeat(digit, 64), Time: 1_800_000_000_123_456_789}
}

// described returns a volume as a restarted agent lists it.
func described(t *testing.T, m *Manager, name string) *modelv1.NodeVolume {
	t.Helper()
	resp, err := New(m.dir).List(t.Context(), &dispatchv1.ListVolumesRequest{Names: []string{name}})
	if err != nil || len(resp.GetVolumes()) != 1 {
		t.Fatalf("got %v, %v; want the volume %s", resp, err, name)
	}
	return resp.GetVolumes()[0]
}

func TestTheOriginStaysWithItsDataThroughRenames(t *testing.T) {
	t.Parallel()
	m, req := toRename(t)
	rename := func(req *dispatchv1.RenameVolumeRequest, want map[string]*modelv1.VolumeOrigin) {
		t.Helper()
		_, err := m.Rename(t.Context(), req)
		must(t, err)
		for name, origin := range want {
			if got := described(t, m, name).GetOrigin(); !proto.Equal(got, origin) {
				t.Errorf("volume %s has the origin %v, want %v", name, got, origin)
			}
		}
	}
	req.Origin = testOrigin("a")
	rename(req, map[string]*modelv1.VolumeOrigin{"db": testOrigin("a"), "before": nil})
	undo := &dispatchv1.RenameVolumeRequest{Id: described(t, m, "before").GetId(), Name: "db", Source: "before", KeepAs: "rejected"}
	rename(undo, map[string]*modelv1.VolumeOrigin{"db": nil, "rejected": testOrigin("a")})
	redo := &dispatchv1.RenameVolumeRequest{Id: req.GetId(), Name: "db", Source: "rejected", KeepAs: "before", Origin: testOrigin("no id")}
	rename(redo, map[string]*modelv1.VolumeOrigin{"db": testOrigin("a"), "before": nil})
}

func TestAMoveCarriesTheOrigin(t *testing.T) {
	t.Parallel()
	s := newTestSwarm(t)
	for _, origin := range []*modelv1.VolumeOrigin{testOrigin("a"), nil} {
		move := newTestMove(t, newTestNode(t, s), newTestNode(t, s))
		move.receive.Volume.Origin = origin
		must(t, move.copy(t))
		if got := described(t, move.to.volumes, "db").GetOrigin(); !proto.Equal(got, origin) {
			t.Errorf("the copy has the origin %v, want %v", got, origin)
		}
	}
}

func TestAVolumeThatStartsEmptyAfterALossHasNoOrigin(t *testing.T) {
	t.Parallel()
	m, req := toRename(t)
	req.Origin = testOrigin("a")
	_, err := m.Rename(t.Context(), req)
	must(t, err)
	must(t, os.RemoveAll(m.path("db", dataDir)))
	next := id.New()
	_, err = m.Create(t.Context(), &dispatchv1.CreateVolumeRequest{Name: "db", Id: next.Bytes()})
	must(t, err)
	if v := described(t, m, "db"); id.ID(v.GetId()) != next || v.GetOrigin() != nil {
		t.Errorf("got %v, want the new id and no origin", v)
	}
}
