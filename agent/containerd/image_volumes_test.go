package containerd

import (
	"slices"
	"testing"

	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestADeclaredVolumeHidesNoMountOfTheService(t *testing.T) {
	t.Parallel()
	declared := map[string]struct{}{"/var/lib/postgresql": {}, "/cache/": {}, "/": {}, "/proc/x": {}}
	for _, tt := range []struct {
		mount string
		want  []string
	}{
		{"/srv", []string{"/cache", "/var/lib/postgresql"}},
		{"/var/lib/postgresql", []string{"/cache"}},
		{"/var/lib", []string{"/cache"}},
		{"/var/lib/postgresql/data", []string{"/cache", "/var/lib/postgresql"}},
		{"/cache2", []string{"/cache", "/var/lib/postgresql"}},
	} {
		c := &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{{Target: tt.mount}}}
		if got := imageVolumes(declared, c); !slices.Equal(got, tt.want) {
			t.Errorf("with a mount at %s: volumes %v, want %v", tt.mount, got, tt.want)
		}
	}
}

func TestOnlyAVolumeForDataMustNotStayEmpty(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		declared string
		mount    *modelv1.Mount
		want     int
	}{
		{"/data", &modelv1.Mount{Source: "db"}, 1},
		{"/tmpdata", &modelv1.Mount{Source: "db", VolumeOptions: map[string]string{"pin": "true"}}, 1},
		{"/data", &modelv1.Mount{Source: "db", VolumeOptions: map[string]string{"pin": "false"}}, 0},
		{"/data", &modelv1.Mount{Source: "db", ReadOnly: true}, 0},
		{"/data", &modelv1.Mount{Source: "db", VolumeSnapshot: &modelv1.VolumeSnapshot{}}, 0},
		{"/data", &modelv1.Mount{}, 0},
		{"/tmp", &modelv1.Mount{Source: "db"}, 0},
		{"/var/cache/nginx", &modelv1.Mount{Source: "db"}, 0},
	} {
		tt.mount.Type = modelv1.MountType_MOUNT_TYPE_VOLUME
		if got := volumesBeside(tt.declared, []attachedVolume{{holdsData: volumespec.HoldsData(tt.mount)}}); len(got) != tt.want {
			t.Errorf("VOLUME %s beside %v: %d volumes, want %d", tt.declared, tt.mount, len(got), tt.want)
		}
	}
}
