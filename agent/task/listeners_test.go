package task

import (
	"errors"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// newListeningFixture returns a fixture whose program listens at the addresses first, and after the given time at the addresses
// then. It also returns the number of times that the listeners were read.
func newListeningFixture(first string, after time.Duration, then string) (*fixture, *atomic.Int64) {
	f, readings, began := newFixture(), new(atomic.Int64), time.Now()
	f.spec.Template.Networks = []*modelv1.NetworkMembership{{Network: id.New().Bytes()}}
	f.host.SetScript(func(exec.Spec) exectest.Script {
		return exectest.Script{Listeners: func() (all []netip.AddrPort) {
			readings.Add(1)
			now := first
			if after != 0 && time.Since(began) >= after {
				now = then
			}
			for address := range strings.FieldsSeq(now) {
				all = append(all, netip.MustParseAddrPort(address))
			}
			return all
		}}
	})
	return f, readings
}

// wantAnswers compares the answers that the runner has reported.
func (f *fixture) wantAnswers(t *testing.T, want string) {
	t.Helper()
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	var names []string
	for _, r := range f.reports {
		if a := r.GetProbeAnswer(); a != 0 {
			names = append(names, strings.TrimPrefix(a.String(), "PROBE_ANSWER_"))
		}
	}
	if got := strings.Join(names, " "); got != want {
		t.Errorf("reported the answers %q, want %q", got, want)
	}
}

func TestATaskReportsAPublishedPortThatListensOnlyOnLoopback(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		ports       []uint32
		first, then string
		after       time.Duration
		want        string
		// maxReadings is the limit for an hour.
		maxReadings int64
	}{
		"all addresses":          {ports: []uint32{80}, first: "0.0.0.0:80", maxReadings: 2},
		"loopback and more":      {ports: []uint32{80}, first: "10.0.0.2:80 127.0.0.1:80", maxReadings: 2},
		"an unpublished port":    {ports: []uint32{80}, first: "[::]:80 127.0.0.1:81", maxReadings: 2},
		"no published port":      {first: "127.0.0.1:80"},
		"no listener":            {ports: []uint32{80}, maxReadings: 80},
		"only the name server":   {ports: []uint32{53}, maxReadings: 80},
		"loopback":               {ports: []uint32{80}, first: "127.0.1.1:80 [::1]:80", want: "LOOPBACK", maxReadings: 420},
		"one of two ports":       {ports: []uint32{80, 81}, first: "0.0.0.0:80 [::1]:81", want: "LOOPBACK", maxReadings: 420},
		"a late start":           {ports: []uint32{80}, after: time.Minute, then: "127.0.0.1:80", want: "LOOPBACK", maxReadings: 420},
		"a listener that closes": {ports: []uint32{80}, first: "127.0.0.1:80", after: time.Second, want: "LOOPBACK", maxReadings: 420},
		"a long initialization":  {ports: []uint32{80}, first: "127.0.0.1:80", after: 10 * time.Minute, then: "0.0.0.0:80", want: "LOOPBACK ADDRESS", maxReadings: 110},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, readings := newListeningFixture(tt.first, tt.after, tt.then)
				r := f.runner(taskstate.Running, nil)
				r.WatchPorts(tt.ports)
				go r.Run(t.Context())
				time.Sleep(time.Hour)
				f.wantAnswers(t, tt.want)
				if got := readings.Load(); got > tt.maxReadings {
					t.Errorf("read the listeners %d times, want at most %d", got, tt.maxReadings)
				}
			})
		})
	}
}

func TestTheNextAgentClearsTheFaultOfAPortOnLoopback(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, _ := newListeningFixture("0.0.0.0:80", 0, "")
		c := f.host.Runtime(f.spec.Cluster, f.spec.Node).Task(f.spec)
		if err := errors.Join(c.Prepare(t.Context()), c.Start(t.Context())); err != nil {
			t.Fatal(err)
		}
		r := f.runner(taskstate.Running, &modelv1.TaskStatus{State: taskstate.Running, ProbeAnswer: modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK})
		r.WatchPorts([]uint32{80})
		go r.Run(t.Context())
		f.wantAnswers(t, "ADDRESS")
	})
}
