package session

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestHostStopIsSentOncePerManager(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, s *fixture) {
		s.start(t)
		count := func(m *manager) (n int) {
			for _, req := range m.messages() {
				if req.GetStopping() {
					n++
				}
			}
			return n
		}
		first := s.current(t)
		s.AnnounceHostStop()
		synctest.Wait()
		if count(first) != 1 {
			t.Errorf("the manager received Stopping %d times, want once", count(first))
		}
		first.kill()
		within(t, time.Second, "another session", func() bool { return s.Status().Manager != nil && s.Status().Manager != first.entry })
		time.Sleep(10 * time.Second)
		if next := s.current(t); count(next) != 1 {
			t.Errorf("the next manager received Stopping %d times, want once", count(next))
		}
	})
}

func TestUnsentFarewellGoesToNextManager(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, s *fixture) {
		s.start(t)
		s.current(t)
		s.managers[0].kill()
		s.managers[1].kill()
		synctest.Wait()
		err := s.AnnounceStop(t.Context(), modelv1.Farewell_FAREWELL_RESTARTING)
		if !errors.Is(err, ErrNoSession) {
			t.Fatalf("AnnounceStop without a session: %v, want %v", err, ErrNoSession)
		}
		s.managers[1].start(t)
		for wait := time.After(time.Minute); err != nil; {
			select {
			case <-time.After(20 * time.Millisecond):
			case <-wait:
				t.Fatalf("no manager received the farewell within a minute: %v", err)
			}
			err = s.AnnounceStop(t.Context(), modelv1.Farewell_FAREWELL_RESTARTING)
		}
		if got := s.managers[1].receivedFarewells(); len(got) != 1 {
			t.Errorf("the restarted manager received farewells %v, want one", got)
		}
	})
}

func TestFarewellIsSentBeforeStreamCloses(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, s *fixture) {
		s.start(t)
		m := s.current(t)
		if err := s.AnnounceStop(t.Context(), modelv1.Farewell_FAREWELL_RESTARTING); err != nil {
			t.Fatal(err)
		}
		if len(m.receivedFarewells()) != 1 || m.receivedFarewells()[0] != modelv1.Farewell_FAREWELL_RESTARTING {
			t.Errorf("farewells %v, want RESTARTING once", m.receivedFarewells())
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if s.managers[0].connected()+s.managers[1].connected() != 0 {
			t.Error("a session was opened after the farewell")
		}
		if err := s.AnnounceStop(t.Context(), modelv1.Farewell_FAREWELL_LEAVING); !errors.Is(err, ErrNoSession) {
			t.Errorf("a second AnnounceStop: %v, want %v", err, ErrNoSession)
		}
	})
}
