package access

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

type measuredRuntime struct{ exec.Runtime }

func (measuredRuntime) Usage(id.ID) (exec.Usage, error) { return exec.Usage{}, exec.ErrGone }

func (measuredRuntime) HostUsage(context.Context) (exec.HostUsage, error) {
	return exec.HostUsage{Memory: 7}, nil
}

func TestTheSecondValueFollowsAfterASecondAndLaterOnesAfterTheInterval(t *testing.T) {
	for interval, want := range map[time.Duration][]int{0: {0, 1, 2, 3}, time.Millisecond: {0, 1, 2, 3}, time.Minute: {0, 1, 61, 121}} {
		synctest.Test(t, func(t *testing.T) {
			var got []int
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			s, began := &Server{Runtime: measuredRuntime{}}, time.Now()
			err := s.WatchUsage(ctx, &controlv1.NodeStatsRequest{Interval: int64(interval), Node: true}, func(m *controlv1.NodeStatsResponse) error {
				if got = append(got, int(time.Since(began).Seconds())); len(got) == len(want) || m.GetNode().GetMemory() != 7 {
					stop()
				}
				return nil
			})
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("interval %v: got the usage of the host after %v s, %v; want %v", interval, got, err, want)
			}
		})
	}
}

func TestTheTimeOfAKillIsSentByTheClockOfTheSample(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		boot := time.Now().Add(-time.Hour)
		shortage := exec.Shortage{LastOOMKill: time.Now().Add(-time.Minute), Observed: 5, Limited: 3}
		m := taskUsage(id.New(), boot, exec.Usage{OOMKills: 2, Shortage: shortage})
		if age := time.Duration(m.GetAt() - m.GetLastOomKillAt()); age != time.Minute || m.GetOomKills() != 2 || m.GetCpuObserved() != 5 || m.GetCpuLimited() != 3 {
			t.Errorf("got %v, want 2 kills, the last one a minute ago, and 3 ns of 5 at the limit", m)
		}
		if m := taskUsage(id.New(), boot, exec.Usage{OOMKills: 2}); m.GetLastOomKillAt() != 0 {
			t.Errorf("got %v, want no time for kills of unknown age", m)
		}
	})
}
