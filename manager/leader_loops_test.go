package manager

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/auditor"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/store/storetest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestFrequentLeaderLoopsWakeUpTogetherAndOthersGetTheirWholePause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		time.Sleep(3300 * time.Millisecond) // the steps take time
		for pause, want := range map[time.Duration]time.Duration{
			0: 0, time.Second: 700 * time.Millisecond, 2 * time.Second: 700 * time.Millisecond,
			probeInterval: probeInterval, // its step probes only if the last answer is that old
		} {
			if got := (leaderLoop{pause: pause}).untilNextStep(began); got != want {
				t.Errorf("with a pause of %v, the next step is in %v, want %v", pause, got, want)
			}
		}
	})
}

func TestLeaderLoopRepeatsItsStep(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, _, log := storetest.New()
		changeNode := func() {
			node := &modelv1.Node{Id: id.New().Bytes(), Spec: &modelv1.NodeSpec{}}
			if err := log.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: node}}); err != nil {
				t.Error(err)
			}
		}
		var steps atomic.Int64
		var fails atomic.Bool
		signal := make(chan struct{}, 1)
		l := leaderLoop{
			action: "Test", watch: []store.Key{{Kind: store.KindNode}}, signal: signal, pause: time.Minute,
			step: func(ctx context.Context) error {
				if by := auditor.InitiatorOf(ctx); by.GetMethod() != "Test" {
					t.Errorf("the initiator is %v, want the action of the loop", by)
				}
				steps.Add(1)
				if fails.Load() {
					return errors.New("refused")
				}
				return nil
			},
		}
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { defer close(done); l.run(ctx, s, slog.New(slog.DiscardHandler)) }()
		for _, tt := range []struct {
			name  string
			do    func()
			want  int64
			fails bool
		}{
			{"at the start", func() {}, 1, false},
			{"before the pause has ended", func() { time.Sleep(time.Minute - 1) }, 1, false},
			{"after the pause", func() { time.Sleep(time.Nanosecond) }, 2, false},
			{"after a change", changeNode, 3, false},
			{"after a signal, with a step that fails", func() { signal <- struct{}{} }, 4, true},
			{"after a change that follows an error", changeNode, 4, false},
			{"after the wait for a retry", func() { time.Sleep(leaderLoopRetry) }, 6, false}, // the retry, then the change
		} {
			fails.Store(tt.fails)
			tt.do()
			synctest.Wait()
			if got := steps.Load(); got != tt.want {
				t.Errorf("%s: %d steps, want %d", tt.name, got, tt.want)
			}
		}
		stop()
		<-done
	})
}
