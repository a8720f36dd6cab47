package server

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// small returns a swarm with the service db, whose only task is on w01.
func small(edit func(*uitest.Swarm)) func() *uitest.Swarm {
	return func() *uitest.Swarm {
		s := uitest.New(1, 1)
		s.AddService("web", "1", 1)
		s.AddService("db", "1", 1)
		edit(s)
		return s
	}
}

func (s *site) state() *state.Swarm {
	swarm, _ := s.Watcher.Next(s.Context(), nil)
	return swarm
}

// The host has rebooted and containerd does not start. See LastReboot and Task in manager/control/display.
func TestATaskThatARebootHasEndedDoesNotRun(t *testing.T) {
	serve(t, small(func(s *uitest.Swarm) {
		status := s.Node("w01").Node.Status
		status.RebootedAt = uitest.Ago(time.Hour)
		status.Conditions = []*modelv1.NodeCondition{{Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_RUNTIME_UNAVAILABLE}}
		s.Task("db", 1).UnknownSince = status.GetRebootedAt()
	}), func(s *site) {
		if l, db := summary.Swarm(s.state()), s.state().Service("db"); l.Level == summary.Fine || db.Up() != 0 {
			t.Errorf("db has been dead for an hour: got %q %q, and of db %q", l.First, l.Second, summary.Service(db))
		}
		for _, path := range []string{"/", "/services/db", "/nodes/w01"} {
			if page := s.get(path); !strings.Contains(page, "</html>") {
				t.Errorf("%s: got %s", path, page)
			}
		}
	})
}

func TestAServiceThatHasCompletedIsNotStarting(t *testing.T) {
	serve(t, small(func(s *uitest.Swarm) {
		s.Service("db").Service.Spec.Restart = &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE}
		task := s.Task("db", 1).Task
		task.Desired, task.Status = taskstate.Shutdown, &modelv1.TaskStatus{State: taskstate.Complete, At: uitest.Ago(24 * time.Hour)}
	}), func(s *site) {
		if l := summary.Swarm(s.state()); strings.Contains(l.First, "starting") {
			t.Errorf("db has completed a day ago and never starts again: got %q %q", l.First, l.Second)
		}
	})
}

func TestAGlobalServiceWithoutANodeDoesNotRun(t *testing.T) {
	serve(t, small(func(s *uitest.Swarm) {
		s.AddService("proxy", "1", 0).Service.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
	}), func(s *site) {
		if l := summary.Swarm(s.state()); !strings.Contains(l.First+l.Second, "proxy") {
			t.Errorf("proxy runs nowhere: got %q %q", l.First, l.Second)
		}
	})
}

// A removed service stays for up to 24 hours while a task of it is on a node that is down. Its name is free at once.
func TestARemovedServiceDoesNotHideItsSuccessor(t *testing.T) {
	serve(t, small(func(s *uitest.Swarm) {
		old := proto.CloneOf(s.Service("db"))
		old.Service.Id, old.Service.Removing, old.Desired = uitest.ID("old db"), true, 0
		s.Services = append(s.Services, old) // the managers list by id, so half of the time it comes last
	}), func(s *site) {
		if page := s.get("/services/db"); strings.Contains(page, "It is being removed.") || !strings.Contains(page, "/services/db/scale") {
			t.Errorf("the page of the new db shows the removed one")
		}
		if n := strings.Count(s.get("/"), `id="s-db"`); n != 1 {
			t.Errorf("got %d rows with the id s-db, which patches cannot tell apart", n)
		}
	})
}

func TestARemovalIsRefusedIfTheServiceIsAnotherOne(t *testing.T) {
	serve(t, small(func(*uitest.Swarm) {}), func(s *site) {
		form := s.fill("/services/db/remove", "name", "db")
		s.swarm.Edit(func(s *uitest.Swarm) { // a colleague removes it and deploys a new one
			v := s.Service("db")
			v.Service.Id, v.Service.Meta.Version = uitest.ID("new db"), 99
		})
		time.Sleep(time.Minute)
		if w, sent := s.post("/services/db/remove", form), s.changes(); w.Code != http.StatusConflict || len(sent) > 0 {
			t.Errorf("got status %d and the changes %v, want a conflict", w.Code, sent)
		}
	})
}

// For the managers, a request that changes nothing continues a paused update.
func TestScalingToTheSameNumberDoesNotContinueAPausedUpdate(t *testing.T) {
	serve(t, small(func(s *uitest.Swarm) {
		s.Service("db").Service.Update = &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_PAUSED}
	}), func(s *site) {
		const path = "/services/db/scale"
		promised := strings.Contains(s.get(path), "The tasks that stay are not restarted.")
		if s.post(path, s.fill(path)); promised && len(s.changes()) > 0 {
			t.Error("the form promises that no task restarts, and sends the request that continues the failed update")
		}
	})
}

type withoutTasks struct {
	controlv1.ControlClient
	fails *atomic.Bool
}

func (t withoutTasks) ListTasks(ctx context.Context, q *controlv1.ListTasksRequest, opts ...grpc.CallOption) (*controlv1.ListTasksResponse, error) {
	if t.fails.Load() {
		return nil, errors.New("too many requests")
	}
	return t.ControlClient.ListTasks(ctx, q, opts...)
}

func TestListsThatCannotBeReadAreNotLive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		swarm, fails := small(func(*uitest.Swarm) {})(), &atomic.Bool{}
		watcher := state.NewWatcher(func() ([]conn.Manager, error) {
			return []conn.Manager{{Host: "m1", API: withoutTasks{swarm.Managers[0], fails}}}, nil
		})
		defer watcher.View()()
		var running sync.WaitGroup
		running.Go(func() { watcher.Run(t.Context()) })
		t.Cleanup(running.Wait)
		time.Sleep(5 * time.Second)
		fails.Store(true)
		swarm.Edit(func(s *uitest.Swarm) { s.Replace("db", 1, "w01", taskstate.Failed, uitest.Ago(0)) })
		time.Sleep(5 * time.Minute)
		s, _ := watcher.Next(t.Context(), nil)
		if l := summary.Swarm(s); s.Contact == state.Live && l.Level == summary.Fine {
			t.Errorf("five minutes after db has failed: live, %q %q", l.First, l.Second)
		}
	})
}
