package machine

import (
	"context"
	"strings"
	"testing"
	"time"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

const belowMinimum = "service db would have 1 of 3 tasks available, and has --min-available 2"

// A previewingWorld answers PreviewNode. The lock of the world guards its fields.
type previewingWorld struct {
	*world
	answer    *controlv1.PreviewNodeResponse
	deadlines []time.Duration
}

// withMinimum adds a service with a minimum to w.
func withMinimum(w *world, answer *controlv1.PreviewNodeResponse) *previewingWorld {
	p := &previewingWorld{world: w, answer: answer}
	w.addService("db", "w1").Service.Spec.MinAvailable, w.api = new(uint64(2)), p
	return p
}

func (p *previewingWorld) PreviewNode(ctx context.Context, q *controlv1.PreviewNodeRequest, _ ...option) (*controlv1.PreviewNodeResponse, error) {
	return call(ctx, p.world, func() (*controlv1.PreviewNodeResponse, error) {
		p.deadlines = append(p.deadlines, time.Duration(q.GetDeadline()))
		return p.answer, nil
	})
}

func TestARebootAndARemovalAreRefusedBelowAMinimumButARestartIsNot(t *testing.T) {
	inWorld(t, "m1 m2 m3 w1", func(w *world) {
		p := withMinimum(w, &controlv1.PreviewNodeResponse{Refusals: []string{belowMinimum}})
		w.setDeadline(20*time.Second, true)
		wantError(t, w.restart(w.ctx, []string{"w1"}, true), "the tasks of w1 cannot stop: "+belowMinimum)
		wantError(t, w.remove(w.ctx, []string{"m2"}, false), "the tasks of m2 cannot stop: "+belowMinimum)
		w.wantEvents("")
		w.must(w.restart(w.ctx, []string{"w1"}, false))
		if len(p.deadlines) != 2 || p.deadlines[0] != 0 || p.deadlines[1] != 20*time.Second {
			t.Errorf("asked with the deadlines %v, want 0 for the reboot and 20s for the removal", p.deadlines)
		}
	})
}

func TestTheNextRebootWaitsForAMinimum(t *testing.T) {
	inWorld(t, "m1 m2 m3 w1", func(w *world) {
		p := withMinimum(w, &controlv1.PreviewNodeResponse{})
		w.after["m2 booted"] = func() error {
			p.answer = &controlv1.PreviewNodeResponse{Refusals: []string{belowMinimum}}
			w.later(30*time.Second, "db returns", func() { p.answer = &controlv1.PreviewNodeResponse{Warnings: []string{"of a team"}} })
			return nil
		}
		w.must(w.restart(w.ctx, []string{"w1", "m2"}, true))
		w.wantEvents("m2 reboot, m2 booted, db returns, w1 reboot, w1 booted")
		if !strings.Contains(w.err.String(), "warning: of a team") {
			t.Errorf("printed %q, want the warning", w.err.String())
		}
	})
}

func TestARemovalNamesTheTaskThatAMinimumKeeps(t *testing.T) {
	inWorld(t, "m1 w1", func(w *world) {
		withMinimum(w, &controlv1.PreviewNodeResponse{})
		w.tasks[0].Blocked = "the minimum"
		wantError(t, w.remove(w.ctx, []string{"w1"}, false), "keeps running, because the minimum")
		w.wantEvents("w1 drain")
	})
}
