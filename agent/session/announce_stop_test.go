package session

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestHostStopIsSentOncePerManager(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		f.start(t)
		count := func(m *manager) (n int) {
			for _, req := range m.messages() {
				if req.GetStopping() {
					n++
				}
			}
			return n
		}
		first := f.current(t)
		f.AnnounceHostStop()
		synctest.Wait()
		if count(first) != 1 {
			t.Errorf("the manager received Stopping %d times, want once", count(first))
		}
		first.kill()
		within(t, time.Second, "another session", func() bool { return f.Status().Manager != nil && f.Status().Manager != first.entry })
		time.Sleep(10 * time.Second)
		if next := f.current(t); count(next) != 1 {
			t.Errorf("the next manager received Stopping %d times, want once", count(next))
		}
	})
}

func TestUnsentFarewellGoesToNextManager(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		f.start(t)
		f.current(t)
		f.managers[0].kill()
		f.managers[1].kill()
		synctest.Wait()
		err := f.AnnounceStop(t.Context(), modelv1.Farewell_FAREWELL_RESTARTING)
		if !errors.Is(err, ErrNoSession) {
			t.Fatalf("AnnounceStop without a session: %v, want %v", err, ErrNoSession)
		}
		f.managers[1].start(t)
		for wait := time.After(time.Minute); err != nil; {
			select {
			case <-time.After(20 * time.Millisecond):
			case <-wait:
				t.Fatalf("no manager received the farewell within a minute: %v", err)
			}
			err = f.AnnounceStop(t.Context(), modelv1.Farewell_FAREWELL_RESTARTING)
		}
		if got := f.managers[1].receivedFarewells(); len(got) != 1 {
			t.Errorf("the restarted manager received farewells %v, want one", got)
		}
	})
}

func TestFarewellIsSentBeforeStreamCloses(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		f.start(t)
		m := f.current(t)
		if err := f.AnnounceStop(t.Context(), modelv1.Farewell_FAREWELL_RESTARTING); err != nil {
			t.Fatal(err)
		}
		if len(m.receivedFarewells()) != 1 || m.receivedFarewells()[0] != modelv1.Farewell_FAREWELL_RESTARTING {
			t.Errorf("farewells %v, want RESTARTING once", m.receivedFarewells())
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if f.managers[0].connected()+f.managers[1].connected() != 0 {
			t.Error("a session was opened after the farewell")
		}
		if err := f.AnnounceStop(t.Context(), modelv1.Farewell_FAREWELL_LEAVING); !errors.Is(err, ErrNoSession) {
			t.Errorf("a second AnnounceStop: %v, want %v", err, ErrNoSession)
		}
	})
}
