package volume

import (
	"maps"
	"os"
	"testing"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

func TestANodeListsTheUnpinnedVolumesThatCanHaveData(t *testing.T) {
	t.Parallel()
	m := New(t.TempDir())
	for _, req := range []*dispatchv1.CreateVolumeRequest{{Name: "empty"}, {Name: "share", Options: map[string]string{"type": "nfs", "device": ":/export"}}} {
		if _, err := m.Create(t.Context(), req); err != nil {
			t.Fatal(err)
		}
	}
	<-m.Changed()
	for _, v := range []exec.Volume{
		{Name: "used", Slot: 1, ReadOnly: true}, {Name: "used", Slot: 1}, {Name: "used"}, {Name: "read", Slot: 1, ReadOnly: true}, {Name: "global"}, {Target: "/anonymous", Slot: 1},
	} {
		if _, err := m.Attach(t.Context(), id.New(), v); err != nil {
			t.Fatal(err)
		}
	}
	if len(m.Changed()) == 0 {
		t.Error("a new volume does not signal a change")
	}
	if _, err := m.Attach(t.Context(), id.New(), exec.Volume{Name: "pinned", Pin: &exec.Pin{ID: id.New()}}); err != nil {
		t.Fatal(err)
	}
	if got, want := m.Unpinned(), map[string]string{"used": "", "share": "nfs"}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestAnEmptyVolumeOfTheVersionBeforeDoesNotAttractAReplica(t *testing.T) {
	t.Parallel()
	m := New(t.TempDir())
	for _, name := range []string{"read", "written"} {
		must(t, m.create(name, record{}))
	}
	must(t, os.WriteFile(m.path("written", dataDir, "table"), []byte("row"), 0o600))
	if got, want := m.Unpinned(), map[string]string{"written": ""}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
