package hostcheck

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/hostreport"
)

// scripted returns a monitored check that has the results in turn, and keeps the last one. It counts its runs.
func scripted(name string, runs *atomic.Int32, results ...hostreport.Result) check {
	return check{name: name, scope: monitored, anyUser: true, run: func(context.Context, Host) hostreport.Result {
		return results[min(int(runs.Add(1)), len(results))-1]
	}}
}

// monitor runs the checks for an hour, and returns each report with its time.
func monitor(t *testing.T, list ...check) (reports []string) {
	start := time.Now()
	ctx, stop := context.WithTimeout(t.Context(), time.Hour-time.Second)
	defer stop()
	newMonitor(Host{}, list, func(f Findings) {
		text := fmt.Sprintf("%v network=%q", time.Since(start), f.NetworkFault)
		for _, p := range f.Problems {
			text += fmt.Sprintf(" %s broken=%t %q %q", p.GetCheck(), p.GetBroken(), p.GetMessage(), p.GetCommand())
		}
		reports = append(reports, text)
	}, slog.New(slog.DiscardHandler)).Run(ctx)
	return reports
}

func TestAProblemIsReportedOnceAndEndsAfterItsRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var runs atomic.Int32
		lacks := limited("overlayfs", "no module", "modprobe overlay")
		got := monitor(t, scripted(hostreport.Images, &runs, lacks, lacks, works()))
		want := []string{`0s network="" images broken=false "works without overlayfs: no module" "modprobe overlay"`, `10m0s network=""`}
		if !slices.Equal(got, want) || runs.Load() != 3 {
			t.Errorf("got %q after %d runs, want %q after 3", got, runs.Load(), want)
		}
	})
}

func TestOnlyAVolatileCheckIsRepeatedAfterTheHostHasPassedIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var once, repeated atomic.Int32
		volatile := scripted(hostreport.Fapolicyd, &repeated, works(), broken("no rules", ""))
		volatile.volatile = true
		got := monitor(t, scripted(hostreport.Containers, &once, works()), volatile)
		want := []string{`5m0s network="" fapolicyd broken=true "does not work: no rules" ""`}
		if !slices.Equal(got, want) || once.Load() != 1 || repeated.Load() != 12 {
			t.Errorf("got %q after %d and %d runs, want %q after 1 and 12", got, once.Load(), repeated.Load(), want)
		}
	})
}

func TestANetworkFaultIsNotAlsoAProblemAndIsRetriedEachMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		networks := checks[slices.IndexFunc(checks, func(c check) bool { return c.name == hostreport.Networks })]
		networks.run = scripted("", new(atomic.Int32), unchecked("not permitted"), broken("no VXLAN", "modprobe vxlan"), works()).run
		if got, want := monitor(t, networks), []string{`0s network="not permitted"`, `1m0s network="no VXLAN"`, `2m0s network=""`}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestAJoinGetsTheProblemsAndTheChecksThatHaveNotFinished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		after := func(name string, s scope, d time.Duration) check {
			return check{name: name, scope: s, anyUser: true, run: func(ctx context.Context, _ Host) hostreport.Result {
				select {
				case <-time.After(d):
				case <-ctx.Done():
				}
				return broken("it fails", "")
			}}
		}
		list := []check{after("hangs", monitored, time.Hour), after("slow", monitored, time.Millisecond), after("joining", atJoin, 0), after("command", inCommands, 0)}
		var stored []string
		m := newMonitor(Host{}, list, func(f Findings) {
			for _, p := range f.Problems {
				stored = append(stored, p.GetCheck())
			}
		}, slog.New(slog.DiscardHandler))
		running, stop := context.WithCancel(t.Context())
		go m.Run(running)
		waiting, end := context.WithTimeout(running, time.Second)
		defer end()
		var got []string
		for _, p := range m.Problems(waiting, Host{}) {
			got = append(got, p.Name+"="+string(p.Status))
		}
		stop()
		synctest.Wait()
		if !slices.Equal(got, []string{"hangs=unchecked", "slow=broken", "joining=broken"}) || !slices.Equal(stored, []string{"slow"}) {
			t.Errorf("the join got %q and the description %q, want hangs unchecked, slow and joining broken, and only slow", got, stored)
		}
	})
}

func TestEachProblemOfACheckIsReportedAlsoAfterAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := check{name: hostreport.Routing, scope: monitored, anyUser: true, list: func(context.Context, Host) ([]hostreport.Result, error) {
			return []hostreport.Result{broken("a", "fix a"), broken("b", "fix b")}, errors.New("no netlink")
		}}
		want := []string{`0s network="" routing broken=true "does not work: a" "fix a" routing broken=true "does not work: b" "fix b"`}
		if got := monitor(t, c); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		wantResult(t, c.try(t.Context(), Host{})[2], "not checked: no netlink")
	})
}

func TestTheInputFirewallIsReadEveryFiveMinutesAndKeptAfterAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start, runs := time.Now(), 0
		var got []string
		m := newMonitor(Host{}, nil, func(f Findings) { got = append(got, fmt.Sprint(time.Since(start), "=", f.InputFirewall)) }, slog.New(slog.DiscardHandler))
		m.denyingInput = func(context.Context) (string, error) {
			switch runs++; runs {
			case 1, 3:
				return "ufw", nil
			case 2:
				return "", errors.New("nft did not finish")
			}
			return "", nil
		}
		ctx, stop := context.WithTimeout(t.Context(), time.Hour-time.Second)
		defer stop()
		m.Run(ctx)
		if want := []string{"0s=ufw", "15m0s="}; !slices.Equal(got, want) || runs != 12 {
			t.Errorf("got %q after %d runs, want %q after 12", got, runs, want)
		}
	})
}
