package session

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// conditions returns the messages of each list of conditions that the manager received.
func (m *manager) conditions() (lists [][]string) {
	for _, req := range m.messages() {
		if req.GetConditions() == nil {
			continue
		}
		list := []string{}
		for _, c := range req.GetConditions().GetConditions() {
			list = append(list, c.GetMessage())
		}
		lists = append(lists, list)
	}
	return lists
}

func TestConditionsAreSentOnChangeAndPerSession(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		equal := func(what string, m *manager, want ...[]string) {
			t.Helper()
			synctest.Wait()
			if got := m.conditions(); !slices.EqualFunc(got, want, slices.Equal[[]string]) {
				t.Errorf("%s: the manager received %q, want %q", what, got, want)
			}
		}
		f.SetConditions(&dispatchv1.NodeConditions{})
		f.start(t)
		first := f.current(t)
		time.Sleep(10 * time.Second)
		equal("a node without conditions", first)
		f.SetConditions(&dispatchv1.NodeConditions{Conditions: []*modelv1.NodeCondition{{Message: "disk"}}})
		equal("a condition", first, []string{"disk"})
		first.kill()
		within(t, time.Second, "another session", func() bool { return f.Status().Manager != nil && f.Status().Manager != first.entry })
		next := f.current(t)
		equal("with the next session", next, []string{"disk"})
		f.SetConditions(&dispatchv1.NodeConditions{})
		time.Sleep(10 * time.Second)
		equal("without conditions again", next, []string{"disk"}, []string{})
	})
}

func TestAppliedIndexIsSentWithHeartbeat(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.worker.setApplied(7) // by an earlier session
		f.start(t)
		m := f.current(t)
		applied := func() (got []uint64) {
			synctest.Wait()
			for _, req := range m.messages() {
				if req.GetApplied() != 0 {
					got = append(got, req.GetApplied())
					if req.GetHeartbeat() == 0 {
						t.Errorf("%v has an applied index, but is not a heartbeat", req)
					}
				}
			}
			return got
		}
		time.Sleep(10 * time.Second)
		if got := applied(); len(got) != 0 {
			t.Errorf("the agent sent the applied index %v before it had assignments of this session", got)
		}
		m.kill()
		m.set(func() {
			m.first = []*dispatchv1.SessionResponse{{Assignments: &dispatchv1.Assignments{History: history.Bytes(), Index: 8, Complete: true}}}
		})
		m.start(t)
		time.Sleep(20 * time.Second)
		if got := applied(); !slices.Equal(got, []uint64{7}) {
			t.Errorf("the agent sent the applied index %v, want 7 once", got)
		}
		f.worker.setApplied(8)
		time.Sleep(10 * time.Second)
		if got := applied(); !slices.Equal(got, []uint64{7, 8}) {
			t.Errorf("the agent sent the applied index %v, want 7 and 8", got)
		}
	})
}

func TestAnnounceStopWaitsForCommit(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		m := f.managers[0]
		m.commits = 300 * time.Millisecond
		f.start(t)
		f.current(t)
		began := time.Now()
		if err := f.AnnounceStop(t.Context(), modelv1.Farewell_FAREWELL_RESTARTING); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took != m.commits {
			t.Errorf("AnnounceStop returned after %v, want %v as the commit", took, m.commits)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if m.connected() != 0 {
			t.Error("a session was opened after the farewell")
		}
	})
}

func TestUncommittedFarewellGoesToNextManager(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		f.start(t)
		first := f.current(t)
		first.set(func() { first.noCommit = true })
		err := f.AnnounceStop(t.Context(), modelv1.Farewell_FAREWELL_RESTARTING)
		if !errors.Is(err, ErrNoSession) {
			t.Fatalf("the manager ended the stream without a commit: %v, want %v", err, ErrNoSession)
		}
		first.kill()
		within(t, time.Second, "a committed farewell", func() bool {
			return f.AnnounceStop(t.Context(), modelv1.Farewell_FAREWELL_RESTARTING) == nil
		})
		for _, m := range f.managers {
			if got := m.receivedFarewells(); len(got) != 1 {
				t.Errorf("manager %s received farewells %v, want one", m.entry.GetAddress(), got)
			}
		}
	})
}
