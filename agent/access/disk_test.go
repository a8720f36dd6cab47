package access

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// emptyDisk is a runtime without containers and images.
type emptyDisk struct {
	exec.Runtime
	dir string
}

func (d emptyDisk) DiskObjects(context.Context) (string, []exec.DiskObject, error) {
	return d.dir, nil, nil
}

func TestANodeNamesTheLargestAndTheSlowObjectsOfItsDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir, log := t.TempDir(), "my.log.1."+id.New().String()+".log"
		for _, name := range []string{log, log + ".1", log + ".2", "other"} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte("x"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		volume := func(name, dir string, size uint64) exec.DiskObject {
			return exec.DiskObject{About: &dispatchv1.DiskObject{Volume: name}, Dir: dir, Measure: func(ctx context.Context) (exec.DiskSize, error) {
				if name == "slow" {
					<-ctx.Done()
				}
				return exec.DiskSize{Bytes: size, Files: size}, ctx.Err()
			}}
		}
		volumes := []exec.DiskObject{volume("slow", dir, 1), volume("elsewhere", "/proc", 99)}
		for size := range uint64(6) {
			volumes = append(volumes, volume("v", dir, 2*size))
		}
		s := &Server{Runtime: emptyDisk{dir: dir}, LogDir: dir, Volumes: func(context.Context) ([]exec.DiskObject, error) { return volumes, nil }}
		resp, err := s.MeasureDisk(t.Context(), nil)
		var got []string
		for _, o := range resp.GetLargest() {
			got = append(got, fmt.Sprintf("%s%d %t", o.GetVolume(), o.GetBytes(), o.GetPartial()))
		}
		if want := "v10 false, v8 false, v6 false, v4 false, 3 false, slow1 true"; err != nil || strings.Join(got, ", ") != want {
			t.Errorf("got %q, %v; want %s", got, err, want)
		}
	})
}
