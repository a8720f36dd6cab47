package network

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/skep-project/skep/agent/network/dns"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/router"
	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A trap holds the goroutine that first passes it after arm, until the test releases it or ends.
type trap struct {
	t                *testing.T
	armed            atomic.Bool
	caught, released chan none
}

func newTrap(t *testing.T) *trap {
	return &trap{t: t, caught: make(chan none), released: make(chan none)}
}

func (tr *trap) arm() { tr.armed.Store(true) }

func (tr *trap) pass() {
	if tr.armed.Swap(false) {
		close(tr.caught)
		select {
		case <-tr.released:
		case <-tr.t.Context().Done():
		}
	}
}

// Write passes the trap for the log record with which a comparison begins.
func (tr *trap) Write(record []byte) (int, error) {
	if strings.Contains(string(record), "comparing all objects") {
		tr.pass()
	}
	return len(record), nil
}

func (b *balanced) expectOnlyC2(t *testing.T) {
	t.Helper()
	for range 20 {
		if got, err := get(b.client.kernel, "10.0.1.2"); !strings.HasPrefix(got, "c2") {
			t.Fatalf("answer %q, %v; want one of c2", got, err)
		}
	}
}

// TestAVerdictOvertakesAComparisonOf10000Tasks shows the order by a stray route, which only a comparison deletes.
func TestAVerdictOvertakesAComparisonOf10000Tasks(t *testing.T) {
	w := newWire(t)
	b := newBalanced(t, w, modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF)
	many := workload{services: 1000, tasks: 10_000}.build()
	b.Networks, b.Services, b.Tasks = append(b.Networks, many.Networks...), append(b.Services, many.Services...), append(b.Tasks, many.Tasks...)
	comparison, names := newTrap(t), newTrap(t)
	b.h1.stop()
	b.h1.log, b.h1.onNames = slog.NewTextHandler(comparison, &slog.HandlerOptions{Level: slog.LevelDebug}), func(dns.State) { names.pass() }
	b.h1.start()
	b.h1.set(b.Swarm, 2)
	b.awaitNodes(t, 2, 0)
	b.h1.applied()
	k, err := netns.Open(b.h1.manager.RouterNamespace())
	must(t, err)
	defer k.Close()
	stray := &netlink.Route{LinkIndex: 1, Dst: netns.IPNet(netip.MustParsePrefix("192.0.2.0/24"))}
	hasStray := func() bool {
		found, err := k.RouteListFiltered(netlink.FAMILY_V4, stray, netlink.RT_FILTER_DST)
		must(t, err)
		return len(found) > 0
	}

	comparison.arm()
	for caught := false; !caught; {
		select {
		case b.h1.manager.wake <- none{}:
		case <-comparison.caught:
			caught = true
		}
	}
	must(t, k.RouteAdd(stray))
	w.cutOff(b.h3)
	b.awaitNodes(t, 1, 1)
	names.arm()
	close(comparison.released)
	<-names.caught
	if b.expectOnlyC2(t); !hasStray() {
		t.Error("the comparison ended before the verdict took effect")
	}
	close(names.released)
	if b.h1.applied(); hasStray() {
		t.Error("no comparison ended after the verdict")
	}
	b.expectOnlyC2(t)
}

// stopped ends the Run of h1, and returns the target of its last update.
func (b *balanced) stopped(t *testing.T) router.Target {
	t.Helper()
	b.awaitNodes(t, 2, 0)
	b.h1.stop()
	b.h1.applyHere()
	s, index, _ := b.h1.manager.current()
	return router.Target{State: s, Index: index, Attached: b.h1.manager.attached, Key: b.h1.key}
}

func TestAComparisonGivesWayOnlyWhileTheObjectsAreThoseOfTheLastUpdate(t *testing.T) {
	b := newBalanced(t, newWire(t), modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF)
	same, r := b.stopped(t), b.h1.manager.router
	other := same
	b.Task(2, b.Services[0], b.Network("new", "10.0.2.0/24"), "10.0.2.12")
	other.State = networktest.Parse(t, b.StateOf(1))
	for _, tt := range []struct {
		router.Target
		step int
		want error
	}{{same, 1, router.ErrGaveWay}, {same, 2, router.ErrGaveWay}, {same, 3, router.ErrGaveWay}, {other, 1, router.ErrGaveWay}, {other, 2, nil}} {
		b.h1.applyHere()
		steps := 0
		tt.GiveWay = func() bool { steps++; return steps >= tt.step }
		if _, err := r.Update(t.Context(), tt.Target); !errors.Is(err, tt.want) {
			t.Fatalf("step %d: %v, want %v", tt.step, err, tt.want)
		}
		s, err := r.Avoid(t.Context(), outages{3: {Lost: true}})
		must(t, errors.Join(err, r.Complete()))
		b.expectOnlyC2(t)
		if want, have, err := r.Observe(t.Context(), s, same.Attached); err != nil || !maps.Equal(have.Objects.Routes, want.Routes) {
			t.Errorf("step %d: routes %v, %v; want %v", tt.step, have.Objects.Routes, err, want.Routes)
		}
	}
}

func TestVerdictsTakeEffectDuringADumpOfTheFlows(t *testing.T) {
	b := newBalanced(t, newWire(t), modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF)
	target, m := b.stopped(t), b.h1.manager
	// The dump of the comparison meets the first verdict, and the dump of each verdict the next one.
	verdicts, named := []outages{{3: {Lost: true}}, {}}, make(chan none, 1)
	m.cfg.OnNames = func(dns.State) { named <- none{} }
	target.Beside = func(dump func() error) error {
		return m.applyVerdictsDuring(t.Context(), func() error {
			m.mu.Lock()
			m.silent, verdicts = verdicts[0], verdicts[1:]
			m.mu.Unlock()
			wait.Notify(m.verdicts)
			<-named
			if _, err := get(b.client.kernel, "10.0.1.13"); (err == nil) != (len(verdicts) == 0) {
				return fmt.Errorf("connect to c3 with the silent nodes %v: %w", m.silentNodes(), err)
			}
			return dump()
		})
	}
	_, err := m.router.Update(t.Context(), target)
	if must(t, errors.Join(err, m.router.Complete())); len(verdicts) > 0 {
		t.Errorf("no dump has let %v pass", verdicts)
	}
}

func TestAVerdictDuringACheckIsNoDifference(t *testing.T) {
	b := newBalanced(t, newWire(t), modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF)
	target, r := b.stopped(t), b.h1.manager.router
	var silent outages
	target.Beside = func(work func() error) error {
		_, err := r.Avoid(t.Context(), silent)
		return errors.Join(err, work())
	}
	_, err := r.Update(t.Context(), target)
	must(t, err)
	silent = outages{3: {Lost: true}}
	if want, have, err := r.Observe(t.Context(), target.State, target.Attached); err != nil || !maps.Equal(have.Objects.Routes, want.Routes) {
		t.Errorf("routes %v, %v; want %v", have.Objects.Routes, err, want.Routes)
	}
	b.expectOnlyC2(t)
}
