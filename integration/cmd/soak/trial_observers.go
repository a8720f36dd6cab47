package main

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skep-project/skep/internal/wait"
)

const (
	// trialRequestPause is the usual time between two requests to one service through one host.
	trialRequestPause = 500 * time.Millisecond
	// observePause is the time between two runs of "ctl explain", and between two queries to Prometheus.
	observePause = 2 * time.Second
)

// observe records the requests that fail, the output of "ctl explain" and the alerts. The requests go to each target through
// every host. The function that observe returns ends the recording, and returns the number of requests.
func (n *nemesis) observe(ctx context.Context, targets []webTarget, pause time.Duration) (stop func() int64) {
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	var requests atomic.Int64
	for _, target := range targets {
		for _, through := range n.Members {
			all.Go(func() {
				for wait.Sleep(ctx, pause) {
					at := n.record.now()
					requests.Add(1)
					if err := through.RequestAt(ctx, target.port); err != nil && ctx.Err() == nil {
						n.record.put(line{Failed: &failedRequest{Service: target.name, Host: through.Name(), At: at, Error: err.Error()}})
					}
				}
			})
		}
	}
	all.Go(func() { n.observeExplain(ctx) })
	all.Go(func() { n.observeAlerts(ctx) })
	return func() int64 {
		cancel()
		all.Wait()
		return requests.Load()
	}
}

// observeExplain asks the managers in turn, because an operator may use any of them. It prints each answer that differs from the previous one.
func (n *nemesis) observeExplain(ctx context.Context) {
	managers, previous := n.Managers(), ""
	for i := 0; wait.Sleep(ctx, observePause); i++ {
		asked := n.record.now()
		text, err := managers[i%len(managers)].ExplainText(ctx)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			text += err.Error()
		}
		n.record.put(line{Answer: &explainAnswer{Asked: asked, Answered: n.record.now(), Text: text}})
		if text != previous {
			n.logf("    explain: %s", strings.Join(strings.Fields(text), " "))
		}
		previous = text
	}
}

// observeAlerts prints each alert that begins to fire. A query that fails is not recorded, so it counts as no alert.
func (n *nemesis) observeAlerts(ctx context.Context) {
	var previous []string
	for first := true; wait.Sleep(ctx, observePause); first = false {
		alerts, err := n.monitor.alerts(ctx, "firing")
		if err != nil {
			if ctx.Err() == nil {
				n.logf("    %v", err)
			}
			continue
		}
		n.record.put(line{Alerts: &firingAlerts{At: n.record.now(), Alerts: alerts}})
		for _, alert := range alerts {
			if !first && !slices.Contains(previous, alert) {
				n.logf("    alert: %s", alert)
			}
		}
		previous = alerts
	}
}
