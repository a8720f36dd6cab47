package csidriver_test

import (
	"errors"
	"os"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/skep-project/skep/integration/internal/csidriver"
)

func TestNoDirtyPageReachesTheDiskAfterADetachOrAPowerCut(t *testing.T) {
	if !inOwnMounts(t) {
		return
	}
	for name, cut := range map[string]func(*rig) error{
		"detach":    func(r *rig) error { return r.a.do("detach") },
		"power cut": func(r *rig) error { return r.PowerCut("a") },
	} {
		r := newRig(t)
		must(t, r.a.do("attach stage publish"))
		f, err := os.Create(r.a.target + "/file")
		must(t, err)
		_, err = f.WriteString("synced")
		must(t, err, f.Sync())
		_, err = f.WriteAt([]byte("cached"), 0)
		must(t, err, cut(r))
		if f.Sync() == nil {
			t.Errorf("%s: the old host can still sync", name)
		}
		f.Close()
		must(t, r.a.do("unpublish unstage detach"), r.b.do("attach stage publish"))
		if got, err := os.ReadFile(r.b.target + "/file"); string(got) != "synced" {
			t.Errorf("%s: the next host reads %q, %v, want synced", name, got, err)
		}
	}
}

func TestADiskHasMoreRoomOnlyAfterItsNodeHasExpandedIt(t *testing.T) {
	if !inOwnMounts(t) {
		return
	}
	h := newRig(t).a
	write := func(mebibytes int) error { return os.WriteFile(h.staging+"/file", make([]byte, mebibytes<<20), 0o600) }
	must(t, h.do("attach stage grow"), write(15))
	if err := write(17); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("got %v, want a full disk", err)
	}
	must(t, h.do("expand"), write(17), h.do("unstage stage"), write(18))
}

func TestEachCallOutOfOrderIsAViolation(t *testing.T) {
	if !inOwnMounts(t) {
		return
	}
	for _, tt := range []struct{ a, b, want string }{
		{"attach attach stage stage publish grow expand unpublish unstage unstage detach detach", "attach detach delete", ""},
		{"attach", "attach", "attach to b as a second host"},
		{"attach delete", "", "delete a volume that is attached"},
		{"attach detach stage", "", "stage on a without a current attachment"},
		{"attach publish", "", "publish on a before the stage"},
		{"attach stage publish unstage", "", "unstage on a before the unpublish"},
		{"attach stage bind unstage", "", "unstage on a while another mount of the volume remains"},
		{"attach stage expand", "", "expand on a before the controller"},
		{"attach grow expand", "", "expand on a at a path without the volume"},
		{"attach stage detach attach", "", csidriver.ForcedDetach("a") + "; attach to a, which has a stale mount"},
	} {
		r := newRig(t)
		err := errors.Join(r.a.do(tt.a), r.b.do(tt.b))
		if got := strings.Join(r.TakeViolations(), "; "); got != tt.want || got == "" && err != nil {
			t.Errorf("a: %s, b: %s: got %q and the error %v, want %q", tt.a, tt.b, got, err, tt.want)
		}
	}
}

func TestAFaultAffectsOneMethodOfOneVolumeUntilItEnds(t *testing.T) {
	if !inOwnMounts(t) {
		return
	}
	r := newRig(t)
	end := r.Inject(csidriver.Fail, "NodeStageVolume", "data")
	must(t, r.a.do("attach"))
	if err := r.a.do("stage"); err == nil || !strings.Contains(err.Error(), csidriver.FailText) {
		t.Errorf("got %v, want the fault", err)
	}
	end()
	must(t, r.a.do("stage"))

	for _, tt := range []struct {
		fault   csidriver.Fault
		tag     string
		volumes int
	}{{csidriver.Hang, "before", 0}, {csidriver.HangAfter, "after", 1}} {
		end := r.Inject(tt.fault, "CreateVolume", tt.tag)
		answer := make(chan error, 1)
		go func() {
			_, err := r.a.create(t.Context(), tt.tag)
			answer <- err
		}()
		for r.Count("CreateVolume", tt.tag) == 0 {
			runtime.Gosched()
		}
		_, err := r.a.create(t.Context(), "beside "+tt.tag)
		if got := len(r.Volumes(tt.tag)); got != tt.volumes || len(answer) > 0 {
			t.Errorf("%s: got %d volumes and %d answers, want %d and none", tt.tag, got, len(answer), tt.volumes)
		}
		end()
		must(t, err, <-answer)
	}
}
