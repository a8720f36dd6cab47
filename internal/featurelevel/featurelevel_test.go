package featurelevel

import (
	"slices"
	"testing"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheLevelRisesADayAfterTheLastManagerSupportsIt(t *testing.T) {
	t.Parallel()
	member := func(level uint32, since, created int64) *modelv1.Member {
		return &modelv1.Member{FeatureLevel: level, FeatureLevelSince: since, Meta: &modelv1.Meta{CreatedAt: created}}
	}
	for _, tt := range []struct {
		name    string
		members []*modelv1.Member
		level   uint32
		common  uint32
		newest  uint32
		raised  int64 // seconds after the last manager's; 0: never
	}{
		{"all managers are of the released version", []*modelv1.Member{member(1, 0, 1), member(0, 0, 2)}, 1, 1, 1, 0},
		{"one is still of the released version", []*modelv1.Member{member(2, 5, 1), member(1, 0, 2)}, 1, 1, 2, 0},
		{"the last one was upgraded at 9", []*modelv1.Member{member(2, 5, 1), member(2, 9, 2)}, 1, 2, 2, 9},
		{"one joined at 7 with the new version", []*modelv1.Member{member(2, 5, 1), member(2, 0, 7)}, 1, 2, 2, 7},
		{"the cluster already has the level", []*modelv1.Member{member(2, 5, 1)}, 2, 2, 2, 0},
		{"there are no managers", nil, 1, 1, 1, 0},
	} {
		got := Compare(slices.Values(tt.members))
		if got.Common != tt.common || got.Newest != tt.newest {
			t.Errorf("%s: common %d, newest %d; want %d, %d", tt.name, got.Common, got.Newest, tt.common, tt.newest)
		}
		at, ok := got.RaiseAt(&modelv1.Cluster{FeatureLevel: tt.level})
		if ok != (tt.raised != 0) || ok && !at.Equal(time.Unix(0, tt.raised).Add(RaiseAfter)) {
			t.Errorf("%s: raised at %v, %v; want a day after %d", tt.name, at, ok, tt.raised)
		}
	}
}

func TestATemplateNeedsAtLeastTheFloor(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		template *modelv1.TaskTemplate
		want     uint32
	}{
		{nil, Floor},
		{&modelv1.TaskTemplate{Defaults: 3}, Floor},
		{&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{{VolumeOptions: map[string]string{"sharing": "all"}}}}}, Seventh},
	} {
		if got := OfTemplate(tt.template); got != tt.want {
			t.Errorf("%v needs %d, want %d", tt.template, got, tt.want)
		}
	}
}

func TestOnlyAReportedAgentFromTheFloorOnIsSupported(t *testing.T) {
	t.Parallel()
	for level, want := range map[uint32]bool{0: false, Floor - 1: false, Floor: true, Floor + 1: true} {
		if got := HasSupportedAgent(&modelv1.Node{Description: &modelv1.NodeDescription{FeatureLevel: level}}); got != want {
			t.Errorf("level %d: got %v, want %v", level, got, want)
		}
	}
}
