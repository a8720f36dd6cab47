package auditor

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// useOf returns the use of a container by a program.
func useOf(program string) *logv1.AuditEvent {
	return &logv1.AuditEvent{Objects: []*logv1.AuditObject{{Kind: "task", Id: id.ID{3}.Bytes(), Name: "web.1", Became: "asked to run " + program}}}
}

func TestAUseIsInTheTrailBeforeItBegins(t *testing.T) {
	t.Parallel()
	runRecorder(t, func(t *testing.T, r *Recorder, l *leader) {
		if err := r.RecordUse(t.Context(), alice("Exec"), useOf("sh")); err != nil {
			t.Fatal(err)
		}
		got, _ := l.take()
		if len(got) != 1 || got[0].GetInitiator().GetWho() != "user:alice" || got[0].GetObjects()[0].GetBecame() != "asked to run sh" || got[0].GetCount() != 1 || id.ID(got[0].GetBy()) != (id.ID{1}) {
			t.Errorf("the trail has %v when RecordUse has returned, want the use", got)
		}
	})
}

func TestAUseWithoutARecordIsRefused(t *testing.T) {
	t.Parallel()
	runRecorder(t, func(t *testing.T, r *Recorder, l *leader) {
		l.unavailable = true
		for range 2 { // the first one must not count as recorded
			if err := r.RecordUse(t.Context(), alice("Exec"), useOf("sh")); !errdefs.IsUnavailable(err) {
				t.Errorf("a use while the trail cannot be written: %v, want Unavailable", err)
			}
		}
	})
}

// TestNobodyHidesAUse copies more harmless files than the recorder counts, and then one whose record must not be missing.
func TestNobodyHidesAUse(t *testing.T) {
	t.Parallel()
	runRecorder(t, func(t *testing.T, r *Recorder, l *leader) {
		for i := range maxUses + 100 {
			if err := r.RecordUse(t.Context(), alice("CopyFrom"), useOf(fmt.Sprint(i))); err != nil {
				t.Fatal(err)
			}
		}
		l.take()
		if err := r.RecordUse(t.Context(), alice("CopyFrom"), useOf("secret")); err != nil {
			t.Fatal(err)
		}
		if got, _ := l.take(); len(got) != 1 || got[0].GetObjects()[0].GetBecame() != "asked to run secret" {
			t.Errorf("the trail has %v, want the last use", got)
		}
	})
}

// TestAHealthCheckDoesNotFillTheTrail runs the same program every few seconds, and once a quarter of an hour, for a day.
func TestAHealthCheckDoesNotFillTheTrail(t *testing.T) {
	t.Parallel()
	for _, interval := range []time.Duration{5 * time.Second, 15 * time.Minute} {
		runRecorder(t, func(t *testing.T, r *Recorder, l *leader) {
			uses := int(24 * time.Hour / interval)
			for range uses {
				if err := r.RecordUse(t.Context(), alice("Exec"), useOf("pg_isready")); err != nil {
					t.Fatal(err)
				}
				time.Sleep(interval)
			}
			time.Sleep(2 * maxUsePause)
			if got, count := l.take(); len(got) > 35 || count != uint64(uses) {
				t.Errorf("every %v: %d records for %d of %d uses, want about one an hour for all", interval, len(got), count, uses)
			}
		})
	}
}

func TestOneCallerFillsTheTrailOnlySlowly(t *testing.T) {
	t.Parallel()
	runRecorder(t, func(t *testing.T, r *Recorder, l *leader) {
		began := time.Now()
		for i := range useBurst + 600 {
			if err := r.RecordUse(t.Context(), alice("CopyFrom"), useOf(fmt.Sprint(i))); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took < time.Minute-time.Second {
			t.Errorf("%d different uses were recorded within %v, want a minute", useBurst+600, took)
		}
		bob := alice("CopyFrom")
		bob.User = "bob"
		began = time.Now()
		if err := r.RecordUse(t.Context(), bob, useOf("x")); err != nil || time.Since(began) > 0 {
			t.Errorf("another user waited %v, %v; want no wait", time.Since(began), err)
		}
		ctx, stop := context.WithCancel(t.Context())
		stop()
		if err := r.RecordUse(ctx, alice("CopyFrom"), useOf("late")); err == nil {
			t.Error("no error after the caller left")
		}
	})
}

// TestUsesThatEndedAreForgotten looks for callers and uses a day after the last one, so that their memory does not grow for ever.
func TestUsesThatEndedAreForgotten(t *testing.T) {
	t.Parallel()
	runRecorder(t, func(t *testing.T, r *Recorder, _ *leader) {
		for i := range 10 {
			if err := r.RecordUse(t.Context(), alice("CopyFrom"), useOf(fmt.Sprint(i))); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(24 * time.Hour)
		if !r.uses.empty() {
			t.Errorf("uses of a day ago are still in memory: %v", r.uses.callers)
		}
	})
}

func TestTheHintOfAUseWithoutARecordFitsTheCause(t *testing.T) {
	t.Parallel()
	for want, cause := range map[string]error{"free some space": errdefs.ErrResourceExhausted, "has a leader": errdefs.ErrUnavailable} {
		r := New(Config{Report: func(context.Context, []*logv1.AuditEvent) error { return cause }})
		if got := rpc.HintOf(r.RecordUse(t.Context(), alice("Exec"), useOf("sh"))); !strings.Contains(got, want) {
			t.Errorf("%v: got the hint %q, want %q in it", cause, got, want)
		}
	}
}
