package state_test

import (
	"context"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// A viewer watches a swarm in virtual time.
type viewer struct {
	*testing.T
	*state.Watcher
	swarm *uitest.Swarm
	leave func()
	ended chan struct{}
}

// watch calls test when the watcher has read everything.
func watch(t *testing.T, swarm func() *uitest.Swarm, test func(*viewer)) {
	synctest.Test(t, func(t *testing.T) {
		v := &viewer{T: t, swarm: swarm(), ended: make(chan struct{})}
		v.Watcher = state.NewWatcher(v.swarm.List)
		v.leave = v.View()
		go func() { defer close(v.ended); v.Watcher.Run(t.Context()) }()
		t.Cleanup(func() { <-v.ended })
		v.during(15*time.Second, func(*state.Swarm) {})
		test(v)
	})
}

// during calls check with each swarm for some time, and returns the last one.
func (v *viewer) during(d time.Duration, check func(*state.Swarm)) (last *state.Swarm) {
	ctx, stop := context.WithTimeout(v.Context(), d)
	defer stop()
	for {
		s, err := v.Next(ctx, last)
		if err != nil {
			return last
		}
		check(s)
		last = s
	}
}

func (v *viewer) after(d time.Duration) *state.Swarm { return v.during(d, func(*state.Swarm) {}) }

func (v *viewer) alwaysLive(s *state.Swarm) {
	if s.Contact != state.Live {
		v.Fatalf("got the contact %v with %v, want a live swarm", s.Contact, s.Failures)
	}
}

// calls returns the calls and the number of tasks since the last time.
func (v *viewer) calls() (calls map[string]int, tasks int) {
	v.swarm.Edit(func(s *uitest.Swarm) {
		calls, tasks, s.TasksSent = maps.Clone(s.Calls), s.TasksSent, 0
		clear(s.Calls)
	})
	return calls, tasks
}

func TestAnotherManagerTakesOverFromOneWithoutPower(t *testing.T) {
	watch(t, uitest.Healthy, func(v *viewer) {
		events := len(v.after(time.Second).Events)
		var call sync.WaitGroup
		call.Go(func() {
			v.Call(v.Context(), func(ctx context.Context, _ controlv1.ControlClient) error { <-ctx.Done(); return nil })
		})
		synctest.Wait()
		v.swarm.Edit(func(s *uitest.Swarm) { s.Managers[0].Off = true; s.Lose("m1", 2*time.Second) })
		s := v.during(2*time.Second, v.alwaysLive)
		if s.Source().Name == "m1" || s.Node("m1").Presence != state.Silent || len(s.Events) != events+1 {
			t.Errorf("got the source %s, the presence %v of m1 and %d more events; want another source, silence and one event",
				s.Source().Name, s.Node("m1").Presence, len(s.Events)-events)
		}
		call.Wait()
	})
}

func TestAManagerThatIsCutOffDoesNotLookLikeALostQuorum(t *testing.T) {
	watch(t, uitest.Healthy, func(v *viewer) {
		v.swarm.Edit(func(s *uitest.Swarm) { s.Managers[0].Silence = time.Minute })
		if s := v.during(2*time.Second, v.alwaysLive); s.Source().Name == "m1" {
			t.Error("the watcher still reads from m1")
		}
	})
}

func TestAnElectionDoesNotLookLikeALostQuorum(t *testing.T) {
	watch(t, uitest.Healthy, func(v *viewer) {
		for _, silence := range []time.Duration{100 * time.Millisecond, time.Second, 0} {
			v.swarm.Edit(func(s *uitest.Swarm) {
				for _, m := range s.Managers {
					m.Silence = silence
				}
			})
			v.during(1500*time.Millisecond, v.alwaysLive)
		}
	})
}

func TestTheLastStateStaysWhenManagersFail(t *testing.T) {
	for name, c := range map[string]struct {
		second func(*uitest.Manager)
		within time.Duration
		want   state.Contact
	}{
		"one is alone":          {func(m *uitest.Manager) { m.Silence = 2 * time.Second }, 2500 * time.Millisecond, state.NoLeader},
		"one was removed":       {func(m *uitest.Manager) { m.Silence, m.Removed = time.Minute, true }, 6 * time.Second, state.NoAnswer},
		"a removed one refuses": {func(m *uitest.Manager) { m.Err = rpc.RefuseRemoved() }, 6 * time.Second, state.NoAnswer},
		"all have no power":     {func(m *uitest.Manager) { m.Off = true }, 6 * time.Second, state.NoAnswer},
	} {
		watch(t, uitest.Healthy, func(v *viewer) {
			v.swarm.Edit(func(s *uitest.Swarm) { s.Managers[0].Off, s.Managers[2].Off = true, true; c.second(s.Managers[1]) })
			if s := v.after(c.within); s.Contact != c.want || s.Service("shop_web").Up() != 12 {
				t.Errorf("%s: got the contact %v and %d tasks, want %v and 12", name, s.Contact, s.Service("shop_web").Up(), c.want)
			}
			v.swarm.Edit(func(s *uitest.Swarm) { s.Managers[2].Off = false })
			v.alwaysLive(v.after(2 * time.Second))
		})
	}
}

func TestAnEventCausesAReadOfItsServiceOnly(t *testing.T) {
	watch(t, uitest.Large, func(v *viewer) {
		v.after(10 * time.Second) // the complete read at 30 s must not fall into the next second
		v.calls()
		v.swarm.Edit(func(s *uitest.Swarm) { s.Replace("team3_auth", 1, "w01", taskstate.Failed, uitest.Ago(0)) })
		s := v.after(time.Second)
		if _, tasks := v.calls(); tasks != 3 || s.Service("team3_auth").Trouble != state.TaskFails || len(s.Services) != 400 {
			t.Errorf("got %d tasks, the trouble %v and %d services; want 3, a failure and 400", tasks, s.Service("team3_auth").Trouble, len(s.Services))
		}
	})
}

func TestServicesAppearAndDisappear(t *testing.T) {
	watch(t, uitest.Healthy, func(v *viewer) {
		v.swarm.Edit(func(s *uitest.Swarm) {
			s.AddService("new", "1", 2)
			s.Services = s.Services[1:]
			s.Event(uitest.Ago(0), "service", "create", "new", "")
			s.Event(uitest.Ago(0), "service", "destroy", "edge_proxy", "")
		})
		if s := v.after(time.Second); s.Service("new") == nil || s.Service("new").Up() != 2 || s.Service("edge_proxy") != nil {
			t.Errorf("got the services %v and %v, want only the first", s.Service("new"), s.Service("edge_proxy"))
		}
	})
}

func TestWithoutAViewerTheCallsEndAndThenTheWatcher(t *testing.T) {
	watch(t, uitest.Healthy, func(v *viewer) {
		v.leave()
		time.Sleep(state.RestAfter + 2*time.Second)
		v.calls()
		time.Sleep(state.EndAfter / 2)
		if calls, _ := v.calls(); len(calls) > 0 {
			t.Errorf("got the calls %v without a viewer", calls)
		}
		v.swarm.Edit(func(s *uitest.Swarm) { s.AddService("new", "1", 1) })
		leave := v.View()
		if s, _ := v.Next(v.Context(), nil); s.Service("new") == nil {
			t.Error("the next viewer gets the state from before the rest")
		}
		leave()
		left := time.Now()
		if <-v.ended; time.Since(left) != state.EndAfter {
			t.Errorf("Run has returned %v after the last viewer, want %v", time.Since(left), state.EndAfter)
		}
	})
}

func TestAFloodOfTasksKeepsTheEventsOfNodes(t *testing.T) {
	watch(t, uitest.Down, func(v *viewer) {
		v.swarm.Edit(func(s *uitest.Swarm) {
			for range 7000 {
				s.Event(uitest.Ago(0), "task", "running", "shop_api.1", "", "service", "shop_api")
			}
		})
		if s := v.after(time.Second); len(s.Events) > 6000 || s.Recovery(s.Node("m1")).Down != 10*time.Second {
			t.Errorf("got %d events and m1 down after %v, want at most 6000 and 10s", len(s.Events), s.Recovery(s.Node("m1")).Down)
		}
	})
}

func TestEventsThatAManagerReplaysAreNotDoubled(t *testing.T) {
	watch(t, uitest.Healthy, func(v *viewer) {
		want := len(v.after(time.Second).Events) + 1
		v.swarm.Edit(func(s *uitest.Swarm) {
			s.Managers[0].Off, s.Managers[1].Replays, s.Managers[2].Replays = true, true, true
			s.Event(uitest.Ago(0), "node", "update", "w01", "")
		})
		if got := len(v.after(5 * time.Second).Events); got != want {
			t.Errorf("got %d events, want %d", got, want)
		}
	})
}
