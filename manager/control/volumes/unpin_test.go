package volumes_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/control/volumes"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// unpin ends the pin of the volume data, and returns the warnings.
func (w pinWorld) unpin() string {
	w.Helper()
	resp, err := w.UnpinVolume(w.Ctx(), &controlv1.UnpinVolumeRequest{RequestId: newRequestID(), Ref: "data"})
	if err != nil {
		w.Fatal(err)
	}
	return strings.Join(resp.GetWarnings(), "\n")
}

// TestUnpinNamesTheServicesThatGetNoNewPin: without one, such a service leaves its new data behind when its node fails.
func TestUnpinNamesTheServicesThatGetNoNewPin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newSearchWorld(t, nil)
		w.pin("data")
		w.Create(plainService("data", 1))
		w.wantPlaces("dev03*")
		w.Create(pinnedService("pinning", "data"))
		other := plainService("other", 1)
		other.Spec.Name = "other"
		w.Create(other)
		got := w.unpin()
		for _, want := range []string{"volume data: without the option pin, service db will not pin the next volume", "ctl volume create --opt pin=true data"} {
			if !strings.Contains(got, want) {
				t.Errorf("warnings %q, want %q", got, want)
			}
		}
	})
}

func TestAServiceWithoutTheOptionFollowsTheNewPinAfterTheLossOfItsNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newSearchWorld(t, nil)
		w.pin("data")
		w.Create(plainService("data", 1))
		w.wantPlaces("dev03*")
		w.MarkDown(3, w.Snapshot().Now().UnixNano())
		w.scale(0)
		w.unpin()
		if err := w.createPin("dev02"); err != nil {
			t.Fatal(err)
		}
		w.reportVolumes(2)
		w.scale(1)
		w.wantPlaces("dev02*")
	})
}

// TestTheHintForAnUnusedPinAgainstAConstraintWorks: the node has no volume that it could send in a move.
func TestTheHintForAnUnusedPinAgainstAConstraintWorks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newSearchWorld(t, nil)
		req := plainService("data", 1)
		req.Template.Container.Mounts[0].VolumeOptions = map[string]string{"pin": "true"}
		x := w.Create(req)
		w.Settle(swarmtest.Ends(taskstate.Rejected, "no such image"))
		if err := w.Update("db", func(req *controlv1.UpdateServiceRequest) {
			req.Template.Placement = &modelv1.Placement{Constraints: []string{"node.hostname==dev02"}}
		}); err != nil {
			t.Fatal(err)
		}
		got := volumes.PinWarnings(w.Snapshot(), w.Snapshot().Service(x))
		if !slices.ContainsFunc(got, func(text string) bool { return strings.HasSuffix(text, "ctl volume unpin data") }) {
			t.Errorf("warnings %q, want the hint to unpin", got)
		}
		w.unpin()
		w.wantPlaces("dev02*")
	})
}

// TestTheHintForAnUnusedPinKeepsOlderData: dev01 did not answer when the update added the pin.
func TestTheHintForAnUnusedPinKeepsOlderData(t *testing.T) {
	t.Parallel()
	w := newSearchWorld(t, nil)
	x := w.Create(plainService("data", 1))
	w.Task(91, x, 1, 1, taskstate.Running)
	delete(w.nodes, 1)
	if err := w.Update("db", addPin); err != nil {
		t.Fatal(err)
	}
	w.nodes[1] = []*modelv1.NodeVolume{{Name: "data"}}
	const want = "ctl volume create --opt pin=true --node dev01 data, then ctl service scale db=0, then ctl volume move --to NODE data"
	if got := volumes.MoveHint(w.Snapshot(), w.Snapshot().Service(x), w.Snapshot().VolumeByName("data")); !strings.HasSuffix(got, want) {
		t.Errorf("hint %q, want %q", got, want)
	}
	if err := w.createPin("dev01"); err != nil {
		t.Fatal(err)
	}
	w.wantPin("data", "dev01")
}

// TestAJobWaitsForTheNextPin: a backup would save an empty volume, and then stay with it.
func TestAJobWaitsForTheNextPin(t *testing.T) {
	t.Parallel()
	for _, options := range []map[string]string{nil, {"pin": "true"}} {
		synctest.Test(t, func(t *testing.T) {
			w := newSearchWorld(t, nil)
			w.pin("data")
			job := plainService("data", 1)
			job.Spec.Mode = &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}
			job.Template.Container.Mounts[0].VolumeOptions = options
			w.Create(job)
			w.wantPlaces("dev03*")
			w.MarkDown(3, w.Snapshot().Now().UnixNano())
			if got, want := w.unpin(), "the runs of service db wait"; !strings.Contains(got, want) {
				t.Errorf("warnings %q, want %q", got, want)
			}
			w.wantPlaces("pending")
			w.restart()
			w.wantPlaces("pending")
			w.wantFinding("volume data was unpinned", "ctl volume create --opt pin=true data")
			if err := w.createPin("dev02"); err != nil {
				t.Fatal(err)
			}
			w.reportVolumes(2)
			w.wantPlaces("dev02*")
		})
	}
}

func TestARepeatedUnpinSaysHowToKeepTheNewVolume(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newSearchWorld(t, nil)
		w.pin("data")
		w.Create(pinnedService("db", "data"))
		w.wantPlaces("dev03*")
		w.MarkDown(3, w.Snapshot().Now().UnixNano())
		first := w.unpin()
		w.wantPlaces("dev01*")
		const want = "undo this with: ctl volume create --opt pin=true --node dev01 data"
		if second := w.unpin(); strings.Contains(first, "undo") || !strings.Contains(second, want) {
			t.Errorf("warnings %q, then %q; want %q only the second time", first, second, want)
		}
	})
}

// The database starts with an empty volume, and the operator restores a dump into it.
func TestAJobWaitsUntilAnOperatorConfirmsThePinThatAServiceHasSet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newSearchWorld(t, nil)
		w.pin("data")
		w.Create(pinnedService("postgres", "data"))
		job := plainService("data", 1)
		job.Spec.Mode = &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}
		w.Create(job)
		w.wantPlaces("dev03*")
		w.MarkDown(3, w.Snapshot().Now().UnixNano())
		w.MarkDown(1, w.Snapshot().Now().UnixNano())
		w.unpin()
		w.wantPlaces("pending")
		w.nodes[2] = []*modelv1.NodeVolume{{Name: "data", Id: w.Snapshot().VolumeByName("data").GetId()}}
		w.reportVolumes(2)
		w.wantPin("data", "dev02")
		w.wantPlaces("pending")
		w.wantFinding("volume data was unpinned", "ctl volume create --opt pin=true data")
		if err := w.createPin("self"); err != nil {
			t.Fatal(err)
		}
		w.wantPlaces("dev02*")
	})
}
