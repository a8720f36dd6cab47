package hostcheck

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/hostreport"
	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Period is the time after which a Monitor repeats a check, because an operator may have changed the host.
const Period = 5 * time.Minute

// Findings are what the monitored checks add to the description of a node.
type Findings struct {
	// NetworkFault is the reason why the host cannot connect containers to networks, or "". It has a field of its own in the
	// description, which older managers understand, and so is not among the problems.
	NetworkFault string
	Problems     []*modelv1.HostProblem
}

// A Monitor runs the checks for a daemon. Its methods are safe for concurrent use.
type Monitor struct {
	host     Host
	checks   []check
	onChange func(Findings)
	log      *slog.Logger
	// tried has a channel for each check. Run closes it when the check has its first result.
	tried []chan struct{}

	mu      sync.Mutex          // guards results, and orders the calls of onChange
	results []hostreport.Result // of each check; zero while the host has always passed it
}

// NewMonitor returns a monitor that calls onChange whenever a check gets another result. onChange must not block.
func NewMonitor(h Host, onChange func(Findings), log *slog.Logger) *Monitor {
	return newMonitor(h, checks, onChange, log)
}

func newMonitor(h Host, list []check, onChange func(Findings), log *slog.Logger) *Monitor {
	m := &Monitor{host: h, checks: list, onChange: onChange, log: log, results: make([]hostreport.Result, len(list))}
	for range list {
		m.tried = append(m.tried, make(chan struct{}))
	}
	return m
}

// Run runs each monitored check now. It repeats the checks that the host does not pass, and the volatile ones, until ctx ends.
func (m *Monitor) Run(ctx context.Context) {
	var all sync.WaitGroup
	for i, c := range m.checks {
		if c.scope == monitored {
			all.Go(func() { m.repeat(ctx, i) })
		}
	}
	all.Wait()
}

func (m *Monitor) repeat(ctx context.Context, i int) {
	c, last := m.checks[i], works()
	last.Name = c.name
	markTried := sync.OnceFunc(func() { close(m.tried[i]) })
	for {
		result := c.try(ctx, m.host)
		if ctx.Err() != nil {
			return // the result can be that of the interruption
		}
		if result != last {
			m.logChange(ctx, last, result)
			m.store(i, result)
			last = result
		}
		markTried()
		if settled := result.Status == hostreport.Works && !c.volatile; settled || !wait.Sleep(ctx, cmp.Or(c.period, Period)) {
			return
		}
	}
}

func (m *Monitor) logChange(ctx context.Context, from, to hostreport.Result) {
	switch name := slog.String("check", to.Name); {
	case to.IsProblem():
		m.log.LogAttrs(ctx, slog.LevelWarn, "this host does not pass a check", name, slog.String("result", to.Text()), slog.String("fix", to.Command))
	case to.Status == hostreport.Unchecked:
		m.log.LogAttrs(ctx, slog.LevelDebug, "a check of this host did not run", name, slog.String("reason", to.Reason))
	case from.IsProblem():
		m.log.LogAttrs(ctx, slog.LevelInfo, "this host passes a check now", name)
	}
}

// store replaces the result of a check, and reports the findings.
func (m *Monitor) store(i int, result hostreport.Result) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.results[i] = result
	var found Findings
	for _, r := range m.results {
		switch {
		case r.Name == hostreport.Networks:
			found.NetworkFault = r.Reason // a daemon that may not try networks cannot create them either
		case r.IsProblem():
			found.Problems = append(found.Problems, &modelv1.HostProblem{Check: r.Name, Broken: r.Status == hostreport.Broken, Message: r.Text(), Command: r.Command})
		}
	}
	m.onChange(found)
}

// Problems returns the problems that an operator should see when the host enters a swarm. h has the settings of that swarm, as far
// as they are known. Problems waits for the first results of Run, and leaves out those that are missing when ctx ends.
func (m *Monitor) Problems(ctx context.Context, h Host) []hostreport.Result {
	fresh := map[int]hostreport.Result{}
	for i, c := range m.checks {
		if c.scope == atJoin {
			fresh[i] = c.try(ctx, h)
		}
	}
	for i, c := range m.checks {
		if c.scope == monitored {
			select {
			case <-m.tried[i]:
			case <-ctx.Done():
			}
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	results := slices.Clone(m.results)
	for i, r := range fresh {
		results[i] = r
	}
	return hostreport.Problems(results)
}
