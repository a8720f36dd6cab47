package auditor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/audit"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// TestRefusalsDoNotHideReadsOfSecrets has a user whose refused calls need more groups than there are.
func TestRefusalsDoNotHideReadsOfSecrets(t *testing.T) {
	t.Parallel()
	runRecorder(t, func(t *testing.T, r *Recorder, l *leader) {
		for i := range 2 * maxGroups {
			r.Record(alice(fmt.Sprint(i)), "PermissionDenied", "no")
		}
		r.Record(alice("GetUnlockKey"), "", "")
		time.Sleep(2 * pollInterval)
		got, _ := l.take()
		if !slices.ContainsFunc(got, func(e *logv1.AuditEvent) bool { return e.GetInitiator().GetMethod() == "GetUnlockKey" }) {
			t.Errorf("none of %d records has the read of the unlock key", len(got))
		}
	})
}

// leader records the events that it receives, unless it is away.
type leader struct {
	mu          sync.Mutex
	received    []*logv1.AuditEvent
	unavailable bool
}

func (l *leader) receive(_ context.Context, events []*logv1.AuditEvent) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.unavailable {
		return errors.New("no leader")
	}
	l.received = append(l.received, events...)
	return nil
}

// take returns the events received since the last take, and the sum of their counts.
func (l *leader) take() (out []*logv1.AuditEvent, count uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	out, l.received = l.received, nil
	for _, e := range out {
		count += e.GetCount()
	}
	return out, count
}

// runRecorder runs a Recorder in a synctest bubble.
func runRecorder(t *testing.T, body func(*testing.T, *Recorder, *leader)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		l := &leader{}
		r := New(Config{Self: id.ID{1}, Report: l.receive, Log: slog.New(slog.DiscardHandler)})
		ctx, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { _ = r.Run(ctx) })
		body(t, r, l)
		stop()
		wg.Wait()
	})
}

// countGroups returns the number of groups in a bucket.
func countGroups(r *Recorder, b *bucket) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(b.groups)
}

func anonymousCaller(host string) rpc.Caller {
	return rpc.Caller{Address: host + ":999", Method: "/skep.ca.v1.Authority/Enroll"}
}

func alice(method string) rpc.Caller {
	return rpc.Caller{Kind: rpc.User, User: "alice", UserIdentity: ca.UserIdentity{User: id.ID{9}}, Address: "10.0.0.9:1", Method: "/skep.control.v1.Control/" + method}
}

func TestEqualEventsAreGrouped(t *testing.T) {
	t.Parallel()
	runRecorder(t, func(t *testing.T, r *Recorder, l *leader) {
		for range 5 {
			r.Record(alice("RemoveNode"), "PermissionDenied", "the role admin is\nrequired to remove a node")
		}
		r.Record(alice("GetUnlockKey"), "", "")
		time.Sleep(2 * pollInterval)
		got, _ := l.take()
		if len(got) != 2 {
			t.Fatalf("reported %v, want two events", got)
		}
		e := got[0]
		if e.GetInitiator().GetMethod() == "GetUnlockKey" {
			e = got[1]
		}
		if initiator := e.GetInitiator(); initiator.GetWho() != "user:alice" || id.ID(initiator.GetUser()) != (id.ID{9}) || initiator.GetFrom() != "10.0.0.9" || initiator.GetMethod() != "RemoveNode" ||
			e.GetCount() != 5 || id.ID(e.GetBy()) != (id.ID{1}) || e.GetReason() != "the role admin is required to remove a node" {
			t.Errorf("reported %v, want one event with count 5", e)
		}
	})
}

// TestRepeatedEventsAreReportedLessOften checks that repeated events are reported less and
// less often, and that all of them are counted.
func TestRepeatedEventsAreReportedLessOften(t *testing.T) {
	t.Parallel()
	runRecorder(t, func(t *testing.T, r *Recorder, l *leader) {
		const hours = 3
		for range hours * 3600 {
			r.Record(alice("Session"), "Unauthenticated", "removed")
			time.Sleep(time.Second)
		}
		time.Sleep(2 * maxPause)
		got, count := l.take()
		if len(got) > 7+hours*6 || count != hours*3600 {
			t.Errorf("%d events were reported in %d records, want all in a few records", count, len(got))
		}
		time.Sleep(3 * maxPause)
		if n := countGroups(r, &r.authenticated); n != 0 {
			t.Errorf("%d groups are left without recent events, want none", n)
		}
	})
}

// TestAnonymousFloodIsLimited makes a million anonymous calls. Few get a record of
// their own, all are counted, and a refused call of alice is reported at once.
func TestAnonymousFloodIsLimited(t *testing.T) {
	t.Parallel()
	runRecorder(t, func(t *testing.T, r *Recorder, l *leader) {
		const flood, seconds = 2000, 60
		for i := range seconds {
			for k := range flood {
				r.Record(anonymousCaller(fmt.Sprintf("10.%d.%d.%d", i%250, k/250, k%250)), "PermissionDenied", "join token refused")
			}
			time.Sleep(time.Second)
		}
		got, sum := l.take()
		if most := anonymousBurst + seconds/10 + 1; len(got) > most {
			t.Errorf("%d records were reported, want at most %d", len(got), most)
		}
		if n := countGroups(r, &r.anonymous); n > maxGroups+1 {
			t.Errorf("%d groups are kept, want a limited number", n)
		}
		r.Record(alice("RemoveNode"), "PermissionDenied", "no")
		time.Sleep(2 * pollInterval)
		got, count := l.take()
		sum += count
		if !slices.ContainsFunc(got, func(e *logv1.AuditEvent) bool { return e.GetInitiator().GetWho() == "user:alice" }) {
			t.Errorf("reported %v, want an event of alice", got)
		}
		time.Sleep(24 * time.Hour) // long enough to report everything
		if _, count = l.take(); sum+count != flood*seconds+1 {
			t.Errorf("%d events were reported, want %d", sum+count, flood*seconds+1)
		}
		if m := r.Stats(); m.Events != flood*seconds+1 || m.Merged == 0 || m.Records == 0 {
			t.Errorf("counters are %+v, want all events counted and some merged", m)
		}
	})
}

// TestIdleRecorderSleeps checks that a Recorder without groups does not poll, and wakes for
// the next event.
func TestIdleRecorderSleeps(t *testing.T) {
	t.Parallel()
	runRecorder(t, func(t *testing.T, r *Recorder, l *leader) {
		for range 3 {
			time.Sleep(time.Hour)
			r.wake <- struct{}{}
			synctest.Wait()
			if len(r.wake) != 0 {
				t.Fatal("the idle recorder polls, want it to wait for an event")
			}
			time.Sleep(2 * pollInterval) // it waits again
			r.Record(alice("RemoveNode"), "PermissionDenied", "no")
			time.Sleep(2 * pollInterval)
			if _, count := l.take(); count != 1 {
				t.Errorf("%d events were reported within two seconds, want 1", count)
			}
		}
	})
}

func TestIPv6AddressesAreGroupedByPrefix(t *testing.T) {
	t.Parallel()
	runRecorder(t, func(t *testing.T, r *Recorder, l *leader) {
		for i := range 500 {
			r.Record(anonymousCaller(fmt.Sprintf("[2001:db8::%x]", i+1)), "PermissionDenied", "no")
		}
		r.Record(anonymousCaller("[2001:db8:0:1::1]"), "PermissionDenied", "no")
		time.Sleep(2 * pollInterval)
		if got, count := l.take(); len(got) != 2 || count != 501 {
			t.Errorf("%d records for %d events, want 2 for 501", len(got), count)
		}
	})
}

func TestFailedReportIsRetried(t *testing.T) {
	t.Parallel()
	runRecorder(t, func(t *testing.T, r *Recorder, l *leader) {
		l.unavailable = true
		for range 100 {
			r.Record(alice("RemoveNode"), "PermissionDenied", "no")
			time.Sleep(time.Second)
		}
		l.mu.Lock()
		l.unavailable = false
		l.mu.Unlock()
		time.Sleep(maxPause)
		if _, count := l.take(); count != 100 {
			t.Errorf("%d of 100 events were reported", count)
		}
	})
}

// TestFailedReportIsRetriedWithoutNewEvents checks that the last event before a long time
// without a leader is reported when there is one.
func TestFailedReportIsRetriedWithoutNewEvents(t *testing.T) {
	t.Parallel()
	runRecorder(t, func(t *testing.T, r *Recorder, l *leader) {
		l.unavailable = true
		r.Record(alice("RemoveNode"), "PermissionDenied", "no")
		time.Sleep(time.Hour)
		l.mu.Lock()
		l.unavailable = false
		l.mu.Unlock()
		time.Sleep(2 * pollInterval)
		if _, count := l.take(); count != 1 {
			t.Errorf("%d events were reported, want 1", count)
		}
	})
}

func TestInitiatorOf(t *testing.T) {
	t.Parallel()
	if initiator := InitiatorOf(t.Context()); initiator != nil {
		t.Errorf("initiator without a caller is %v, want nil", initiator)
	}
	if initiator := InitiatorOf(WithSystemAction(t.Context(), "RotateTokens")); initiator.GetWho() != audit.Swarm || initiator.GetMethod() != "RotateTokens" {
		t.Errorf("initiator of a system action is %v, want the swarm", initiator)
	}
	c := rpc.Caller{Kind: rpc.User, User: "uid:0", Local: true, SocketNode: id.ID{3}, ForwardedBy: id.ID{4}, Method: "/skep.control.v1.Control/CreateService"}
	if initiator := InitiatorOf(rpc.WithCaller(WithSystemAction(t.Context(), "x"), c)); initiator.GetWho() != "user:uid:0" || id.ID(initiator.GetOn()) != c.SocketNode || id.ID(initiator.GetVia()) != c.ForwardedBy || initiator.GetMethod() != "CreateService" || initiator.GetFrom() != "" {
		t.Errorf("initiator of a forwarded call is %v, want root", initiator)
	}
}

func TestSanitizeLimitsEvents(t *testing.T) {
	t.Parallel()
	e := &logv1.AuditEvent{By: id.ID{7}.Bytes(), Reason: strings.Repeat("x", 9000), Initiator: &logv1.Initiator{Who: strings.Repeat("y", 9000)}}
	for range 100 {
		e.Objects = append(e.Objects, &logv1.AuditObject{Name: strings.Repeat("z", 9000)})
	}
	e.ProtoReflect().SetUnknown([]byte{0xf8, 0x07, 1})
	if err := Sanitize(id.ID{2}, []*logv1.AuditEvent{e}); err != nil || id.ID(e.GetBy()) != (id.ID{2}) || len(e.GetReason()) > 300 || len(e.GetInitiator().GetWho()) > 300 || len(e.ProtoReflect().GetUnknown()) != 0 {
		t.Errorf("event after Sanitize is %v, error %v; want limited fields and the reporting manager", e, err)
	}
	if n := len(e.GetObjects()); n != maxEventObjects || len(e.GetObjects()[0].GetName()) > 300 {
		t.Errorf("event after Sanitize has %d objects with names of %d bytes, want limited ones", n, len(e.GetObjects()[0].GetName()))
	}
	if err := Sanitize(id.ID{2}, make([]*logv1.AuditEvent, MaxReport+1)); err == nil {
		t.Error("Sanitize accepted too many events")
	}
}
