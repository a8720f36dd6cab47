package spare

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagekey"
	"github.com/skep-project/skep/internal/wait"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var service = id.ID{1}

// A fakeRuntime pulls each image in one second.
type fakeRuntime struct {
	changed chan struct{}

	mu                         sync.Mutex // guards the fields below
	has, kept                  []string
	err                        error // the result of the pulls
	attempts, running, reports int
	overlapped                 bool
}

func (f *fakeRuntime) with(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

func (f *fakeRuntime) ImageKeys(context.Context) (keys []uint64, _ error) {
	f.with(func() {
		for _, name := range f.has {
			keys = append(keys, imagekey.Public(name))
		}
	})
	slices.Sort(keys)
	return keys, nil
}

func (f *fakeRuntime) ImagesChanged() <-chan struct{} { return f.changed }

func (f *fakeRuntime) KeepSpares(names []string) { f.with(func() { f.kept = names }) }

func (f *fakeRuntime) PullSpare(ctx context.Context, image string, _ id.ID, _ *modelv1.RegistryAuth) (err error) {
	f.with(func() { f.attempts, f.running, f.overlapped = f.attempts+1, f.running+1, f.overlapped || f.running > 0 })
	wait.Sleep(ctx, time.Second)
	f.with(func() {
		f.running--
		if err = errors.Join(ctx.Err(), f.err); err == nil {
			f.has = append(f.has, image)
			wait.Notify(f.changed)
		}
	})
	return err
}

// withKeeper runs a Keeper in virtual time.
func withKeeper(t *testing.T, test func(t *testing.T, k *Keeper, f *fakeRuntime)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := &fakeRuntime{changed: make(chan struct{}, 1)}
		k := New(f, func() { f.with(func() { f.reports++ }) }, slog.New(slog.DiscardHandler))
		go k.Run(t.Context())
		test(t, k, f)
	})
}

func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func asking(images ...string) *dispatchv1.SpareImages {
	list := &dispatchv1.SpareImages{}
	for _, image := range images {
		list.Images = append(list.Images, &dispatchv1.SpareImage{Service: service.Bytes(), Image: image, Pull: true})
	}
	return list
}

func many(n int) (images []string) {
	for i := range n {
		images = append(images, fmt.Sprint("registry.test/app:", i))
	}
	return images
}

func TestSpareImagesArePulledOneAfterTheOtherAndReported(t *testing.T) {
	withKeeper(t, func(t *testing.T, k *Keeper, f *fakeRuntime) {
		list := asking(many(20)...)
		list.Images[0].Pull = false
		k.Set(list)
		pass(24 * time.Hour)
		if got := len(k.Inventory().GetKeys()); got != 19 || f.attempts != 19 || f.overlapped || len(f.kept) != 20 {
			t.Errorf("%d images reported after %d pulls (overlapping: %v), %d kept; want 19 after 19, and 20 kept", got, f.attempts, f.overlapped, len(f.kept))
		}
		if f.reports > 12 {
			t.Errorf("%d inventories in a day, want at most one for two pulls, and none without a change", f.reports)
		}
	})
}

func TestAnImageThatDisappearsIsPulledAgain(t *testing.T) {
	withKeeper(t, func(t *testing.T, k *Keeper, f *fakeRuntime) {
		k.Set(asking("registry.test/a"))
		pass(time.Hour)
		f.with(func() { f.has = nil })
		pass(2 * listPeriod)
		if f.attempts != 2 || len(k.Inventory().GetKeys()) != 1 {
			t.Errorf("inventory %v after %d pulls, want the image after 2", k.Inventory(), f.attempts)
		}
	})
}

func TestOnlyAnImageWithADigestIsPulledAtOnce(t *testing.T) {
	withKeeper(t, func(t *testing.T, k *Keeper, f *fakeRuntime) {
		for want, image := range []string{"registry.test/a:1", "registry.test/a:1@sha256:0123"} {
			k.Set(asking(image))
			pass(time.Millisecond)
			f.with(func() {
				if f.attempts != want {
					t.Errorf("%s: %d pulls have begun, want %d", image, f.attempts, want)
				}
			})
		}
	})
}

func TestAWithdrawnRequestEndsItsPull(t *testing.T) {
	withKeeper(t, func(t *testing.T, k *Keeper, f *fakeRuntime) {
		k.Set(asking("registry.test/a"))
		pass(settleTime + time.Second/2)
		k.Set(asking("registry.test/b"))
		pass(time.Second)
		k.Set(asking())
		pass(time.Hour)
		if f.attempts != 1 || len(f.has)+len(f.kept)+len(k.Inventory().GetFaults()) > 0 {
			t.Errorf("%d pulls, images %v, kept %v, %v; want one cancelled pull and nothing else", f.attempts, f.has, f.kept, k.Inventory())
		}
	})
}

func TestAnUnreachableRegistryGetsFewRequestsForAllItsImages(t *testing.T) {
	withKeeper(t, func(t *testing.T, k *Keeper, f *fakeRuntime) {
		f.with(func() { f.err = exec.ErrRegistryUnreachable })
		for range 60 { // each new session repeats the list
			k.Set(asking(many(100)...))
			pass(time.Minute)
		}
		faults := k.Inventory().GetFaults()
		if f.attempts > 7 || len(faults) != 100 || faults[0].GetReason() != exec.ErrRegistryUnreachable.Error() {
			t.Errorf("%d pulls in an hour, and the faults %v; want at most 7, and the cause for all 100 images", f.attempts, faults)
		}
		f.with(func() { f.err = nil })
		pass(2 * backoff.Max)
		if got := k.Inventory(); len(got.GetKeys()) != 100 || len(got.GetFaults()) > 0 {
			t.Errorf("after the outage: %d images and the faults %v, want 100 and none", len(got.GetKeys()), got.GetFaults())
		}
	})
}

func TestNewCredentialsEndThePauseAfterARefusal(t *testing.T) {
	withKeeper(t, func(t *testing.T, k *Keeper, f *fakeRuntime) {
		f.with(func() { f.err = errors.New("refused") })
		k.Set(asking("registry.test/a"))
		pass(time.Hour)
		if f.attempts > 7 {
			t.Errorf("%d pulls in an hour, want at most 7", f.attempts)
		}
		f.with(func() { f.err = nil })
		list := asking("registry.test/a")
		list.Images[0].RegistryAuth = &modelv1.RegistryAuth{Username: "bee"}
		k.Set(list)
		pass(2 * settleTime)
		if got := k.Inventory(); len(got.GetKeys()) != 1 || len(got.GetFaults()) > 0 {
			t.Errorf("got %v, want the image without a fault", got)
		}
	})
}

func TestAFullDiskIsAFaultAndThePullOfATaskIsNone(t *testing.T) {
	withKeeper(t, func(t *testing.T, k *Keeper, f *fakeRuntime) {
		k.Set(asking("registry.test/a"))
		for _, err := range []error{exec.ErrTaskPulls, exec.ErrSpareYielded, exec.ErrNoRoom} {
			f.with(func() { f.err = err })
			pass(time.Minute)
			fault := imagekey.For("registry.test/a", service).FaultIn(k.Inventory())
			if want := errors.Is(err, exec.ErrNoRoom); (fault != nil) != want || fault.GetNoRoom() != want {
				t.Errorf("%v: got the fault %v, want one for lack of room: %v", err, fault, want)
			}
		}
	})
}

func TestASpareImageThatAlwaysYieldsBecomesAFault(t *testing.T) {
	withKeeper(t, func(t *testing.T, k *Keeper, f *fakeRuntime) {
		f.with(func() { f.err = exec.ErrSpareYielded })
		k.Set(asking("registry.test/a"))
		pass(patience + time.Minute)
		if got := k.Inventory().GetFaults(); len(got) != 1 {
			t.Errorf("got the faults %v, want one", got)
		}
	})
}
