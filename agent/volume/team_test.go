package volume

import (
	"errors"
	"testing"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestATeamGetsOnlyItsOwnVolumesWithAllowedOptions(t *testing.T) {
	t.Parallel()
	team := &modelv1.TeamSpec{Name: "shop", Stacks: []string{"shop"}, Allow: []string{"volume=device=tmpfs type=tmpfs"}}
	m, bind := New(t.TempDir()), bindTo(t.TempDir()).Options
	m.kernelMount = func(string, string, string, uintptr, string) error { return nil }
	must(t, m.create("shop_old", record{Options: bind}))
	must(t, m.create("shop_memory", record{Options: map[string]string{"type": "tmpfs", "device": "tmpfs"}}))
	for what, tt := range map[string]struct {
		volume exec.Volume
		want   error
	}{
		"a new volume":                       {exec.Volume{Name: "shop_data"}, nil},
		"an anonymous volume":                {exec.Volume{Target: "/data"}, nil},
		"an old volume with allowed options": {exec.Volume{Name: "shop_memory"}, nil},
		"an old volume with o=bind":          {exec.Volume{Name: "shop_old"}, taskstate.ErrRejected},
		"a new volume with o=bind":           {exec.Volume{Name: "shop_new", Options: bind}, taskstate.ErrRejected},
		"an anonymous volume with o=bind":    {exec.Volume{Target: "/data", Options: bind}, taskstate.ErrRejected},
		"another name":                       {exec.Volume{Name: "shopping"}, taskstate.ErrRejected},
		"a path":                             {exec.Volume{Name: "shop_data/../bank_data"}, taskstate.ErrRejected},
	} {
		tt.volume.Team = team
		if _, err := m.Attach(t.Context(), id.New(), tt.volume); !errors.Is(err, tt.want) {
			t.Errorf("%s: %v, want %v", what, err, tt.want)
		}
	}
}
