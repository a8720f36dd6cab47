package ps

import (
	"testing"
	"time"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestAStartIsATimeTodayAndADateBefore(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 3, 9, 17, 30, 0, 0, time.Local)
	for _, tt := range []struct {
		started time.Time
		want    string
	}{
		{now.Add(-time.Hour), "16:30"},
		{now.AddDate(0, -1, 0), "Feb09"},
		{now.AddDate(-1, 0, 0), "2025"},
	} {
		if got := ColumnsOf(&controlv1.ProcessInfo{StartedAt: tt.started.UnixNano()}, now).STime; got != tt.want {
			t.Errorf("start at %s: %q, want %q", tt.started, got, tt.want)
		}
	}
}

func TestCPUTimeIsAlsoAPercentageOfTheAge(t *testing.T) {
	t.Parallel()
	now := time.Now()
	p := &controlv1.ProcessInfo{StartedAt: now.Add(-2 * time.Hour).UnixNano(), Cpu: uint64(90 * time.Minute), Command: "a\nb"}
	if got := ColumnsOf(p, now); got.C != 75 || got.Time != "01:30:00" || got.TTY != "?" || got.CMD != "a b" {
		t.Errorf("got %+v, want 75 percent and 01:30:00", got)
	}
	p.StartedAt = now.Add(time.Hour).UnixNano() // the clock of the node is ahead
	if got := ColumnsOf(p, now).C; got != 0 {
		t.Errorf("a start in the future: %d percent, want 0", got)
	}
}
