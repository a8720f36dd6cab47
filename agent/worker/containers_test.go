package worker

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestContainersHaveAddressesAndNoCredentials(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		running, waiting := id.New(), id.New()
		all := f.complete(5, f.put(running, 4, taskstate.Running), f.put(waiting, 4, taskstate.Ready))
		all.Templates[0].RegistryAuth = &modelv1.RegistryAuth{Password: []byte("honey")}
		all.Networks = &dispatchv1.NetworkState{Tasks: []*dispatchv1.NetworkTask{
			{Task: id.New().Bytes(), Attachments: []*modelv1.Attachment{{Address: []byte{10, 0, 0, 2}}}},
			{Task: running.Bytes(), Attachments: []*modelv1.Attachment{{Address: []byte{10, 0, 0, 3}}}},
		}}
		f.apply(all)
		got := f.Containers()
		if len(got) != 1 || got[0].Spec.Task != running || got[0].Attachments[0].GetAddress()[3] != 3 || got[0].Spec.RegistryAuth != nil || got[0].Spec.ReadFile != nil {
			t.Errorf("got %+v, want only the running container, with 10.0.0.3", got)
		}
	})
}

func TestAContainerKeepsTheTimeOfItsCreation(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a, created := id.New(), time.Now()
		f.apply(f.complete(5, f.put(a, 4, taskstate.Running)))
		for when, step := range map[string]func(){
			"a new assignment": func() { f.apply(f.complete(6, f.put(a, 4, taskstate.Running))) },
			"a restart":        func() { f.halt(); f.start() },
		} {
			time.Sleep(time.Hour)
			step()
			if got := f.Containers()[0].CreatedAt; !got.Equal(created) {
				t.Errorf("after %s: created at %v, want %v", when, got, created)
			}
		}
	})
}

func TestEventsFollowTheLifeOfAContainerOnce(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		a := id.New()
		f.apply(f.complete(5, f.put(a, 4, taskstate.Running)))
		var got []Action
		ended := make(chan error, 1)
		go func() {
			ended <- f.WatchEvents(context.WithoutCancel(t.Context()), func(batch []Event) error {
				for _, e := range batch {
					got = append(got, e.Action)
				}
				return nil
			})
		}()
		f.apply(f.complete(6, f.put(a, 4, taskstate.Running)))
		f.host.Exit(a, exec.Exit{Code: 9})
		synctest.Wait()
		f.apply(f.complete(7))
		f.halt()
		if err, want := <-ended, []Action{Started, Exited, Removed}; err != nil || !slices.Equal(got, want) {
			t.Errorf("got the actions %v and the error %v, want %v and the end with the worker", got, err, want)
		}
	})
}

func TestASlowReaderOfEventsGetsAnError(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		err := f.WatchEvents(t.Context(), func([]Event) error {
			var tasks []*dispatchv1.Assignment
			for range 513 { // with two events each, more than the worker keeps
				tasks = append(tasks, f.put(id.New(), 4, taskstate.Running))
			}
			f.apply(f.complete(5, tasks...))
			f.apply(f.complete(6))
			return nil
		})
		if !errors.Is(err, ErrEventsLost) {
			t.Errorf("got the error %v, want %v", err, ErrEventsLost)
		}
	})
}
