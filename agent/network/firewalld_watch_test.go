package network

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/network/hostfirewall/firewalld"
	"github.com/skep-project/skep/agent/network/networktest"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// A slowKeeper needs some time for each pass.
type slowKeeper struct {
	delay            atomic.Int64 // a time.Duration
	passes, releases atomic.Int32 // that have begun
}

func (k *slowKeeper) Pass(ctx context.Context) error {
	k.passes.Add(1)
	select {
	case <-time.After(time.Duration(k.delay.Load())):
	case <-ctx.Done():
	}
	return context.DeadlineExceeded
}

func (k *slowKeeper) Release(context.Context) error {
	k.releases.Add(1)
	return nil
}

func (k *slowKeeper) Status(context.Context) firewalld.Status { return firewalld.Status{} }

// runWatch returns a watch that runs until the test ends.
func runWatch(t *testing.T, k *slowKeeper) *firewalldWatch {
	t.Helper()
	w := newFirewalldWatch(Config{zoneKeeper: k, Log: slog.New(slog.DiscardHandler)})
	var running sync.WaitGroup
	running.Go(func() { w.run(t.Context()) })
	t.Cleanup(running.Wait)
	return w
}

func TestOnlyTheFirstContainersWaitForFirewalldAndNotForLong(t *testing.T) {
	networktest.NeedKernel(t)
	for delay, want := range map[time.Duration]time.Duration{time.Second: time.Second, time.Hour: firstPassWait} {
		synctest.Test(t, func(t *testing.T) {
			var k slowKeeper
			k.delay.Store(int64(delay))
			w, began := runWatch(t, &k), time.Now()
			for _, hadRouter := range []bool{false, true} {
				w.follow(hadRouter, true)
				if w.awaitZone(t.Context()); time.Since(began) != want {
					t.Errorf("with passes of %v, a container starts after %v; want %v", delay, time.Since(began), want)
				}
			}
		})
	}
}

func TestTheLinkLeavesItsZoneOnceAndOnlyAfterARouter(t *testing.T) {
	networktest.NeedKernel(t)
	var k slowKeeper
	w := newFirewalldWatch(Config{zoneKeeper: &k, Log: slog.New(slog.DiscardHandler)})
	for i, tt := range []struct {
		had, has         bool
		passes, releases int32
	}{{false, false, 0, 0}, {true, false, 0, 1}, {false, false, 0, 1}, {false, true, 1, 1}, {false, false, 1, 2}} {
		w.follow(tt.had, tt.has)
		if w.step(t.Context()); k.passes.Load() != tt.passes || k.releases.Load() != tt.releases {
			t.Errorf("step %d: %d passes and %d releases; want %d and %d", i, k.passes.Load(), k.releases.Load(), tt.passes, tt.releases)
		}
	}
}

func TestTheLinkLeavesItsZoneIfTheDaemonEndsRightAfterTheRouter(t *testing.T) {
	networktest.NeedKernel(t)
	var k slowKeeper
	w := newFirewalldWatch(Config{zoneKeeper: &k, Log: slog.New(slog.DiscardHandler)})
	w.follow(true, false)
	<-w.look.events // as during the pause after a step
	ended, end := context.WithCancel(t.Context())
	end()
	if w.run(ended); k.releases.Load() != 1 {
		t.Errorf("%d releases; want 1", k.releases.Load())
	}
}

func TestAHungFirewalldDelaysNeitherUpdatesNorChecks(t *testing.T) {
	var k slowKeeper
	w := newWire(t)
	w.zoneKeeper = &k
	h, s := w.host(1), networktest.NewSwarm("10.99.0.11")
	web := s.Network("web", "10.0.1.0/24")
	api := s.Service("api", web, "")
	first := s.Task(1, api, web, "10.0.1.11")
	h.set(s, 1)
	h.attach("c1", first)
	k.delay.Store(int64(time.Hour))
	before := k.passes.Load()
	h.compare()
	networktest.Eventually(t, func() error {
		if k.passes.Load() == before {
			return errors.New("no further pass has begun")
		}
		return nil
	})
	networktest.Publish(api, networktest.TCP, 8080, 80)
	second := s.Task(1, api, web, "10.0.1.12")
	h.set(s, 2)
	h.attach("c2", second)
	_, err := get(w.Outside, "10.99.0.11:8080")
	must(t, err)
	_, err = h.manager.Check(t.Context(), &localv1.CheckNetworkRequest{})
	must(t, err)
}
