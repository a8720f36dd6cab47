package metrics

import (
	"encoding/json"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestReadyReportsFailedCheck(t *testing.T) {
	t.Parallel()
	leader := Condition{State: "active", Session: true, Member: true, Running: true, Leader: true, InContact: true}
	with := func(change func(*Condition)) Condition { c := leader; change(&c); return c }
	for _, tt := range []struct {
		name  string
		c     Condition
		wrong string // the check that fails; empty if all succeed
		why   string
	}{
		{"a manager in contact", leader, "", ""},
		{"a worker with a session", Condition{State: "active", Session: true}, "", ""},
		{"not in a swarm", Condition{State: "inactive", Session: true}, "swarm", "ctl swarm init"},
		{"refused by the managers", with(func(c *Condition) { c.State, c.Fault = "error", "node x was removed" }), "node", "node x was removed"},
		{"no session", with(func(c *Condition) { c.Session = false }), "session", "no manager serves"},
		{"no leader", with(func(c *Condition) { c.Leader, c.InContact = false, false }), "quorum", "knows no leader"},
		{"no quorum contact", with(func(c *Condition) { c.InContact = false }), "quorum", "has no quorum contact"},
		{"a full disk", with(func(c *Condition) { c.Unwritable, c.InContact = "no space left", false }), "quorum", "no space left"},
		{"manager does not start", with(func(c *Condition) { c.Running = false }), "quorum", "cannot start"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			for _, check := range tt.c.ready() {
				if check.OK != (check.Name != tt.wrong) || check.OK != (check.Why == "") {
					t.Errorf("check %+v, want only %q to fail", check, tt.wrong)
				}
				if check.Name == tt.wrong && !strings.Contains(check.Why, tt.why) {
					t.Errorf("%s: reason %q does not contain %q", check.Name, check.Why, tt.why)
				}
			}
		})
	}
}

func TestReadySaysThatTasksContinueOnlyIfSomeRun(t *testing.T) {
	t.Parallel()
	for _, runs := range []bool{false, true} {
		for _, check := range (Condition{State: "active", RunsTasks: runs}).ready() {
			if check.Name == "session" && strings.Contains(check.Why, "continue to run") != runs {
				t.Errorf("tasks run: %v, but the reason is %q", runs, check.Why)
			}
		}
	}
}

func TestStuckRaftLoopFailsLiveness(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for age, want := range map[time.Duration]bool{0: true, 9 * time.Second: true, 11 * time.Second: false} {
		c := Condition{Ticked: now.Add(-age)}
		ok := true
		for _, check := range c.alive(now) {
			ok = ok && check.OK
		}
		if ok != want {
			t.Errorf("ticked %v ago: alive %v, want %v", age, ok, want)
		}
	}
}

func TestDeadlockedDaemonFailsHealth(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var looks atomic.Int32
		stuck := make(chan struct{})
		s := New(Config{Sample: fullSample, Condition: func() Condition { looks.Add(1); <-stuck; return Condition{} }})
		for range 3 {
			w := httptest.NewRecorder()
			s.handler().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), "GET", "/healthz", nil))
			var v healthResponse
			if err := json.Unmarshal(w.Body.Bytes(), &v); err != nil || w.Code != 503 || v.OK {
				t.Errorf("%d %s (%v), want 503 and not ok", w.Code, w.Body, err)
			}
		}
		if n := looks.Load(); n != 1 {
			t.Errorf("%d blocked reads, want 1 for all requests", n)
		}
		close(stuck)
		synctest.Wait()
		if _, ok := s.readCondition(t.Context()); !ok {
			t.Error("look still fails after the daemon recovered")
		}
	})
}
