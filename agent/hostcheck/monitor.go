package hostcheck

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/skep-project/skep/agent/network/hostfirewall"
	"github.com/skep-project/skep/agent/network/hostfirewall/foreign"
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
	// InputFirewall names the firewall that refuses connections to the host by default, or is "".
	InputFirewall string
}

// A Monitor runs the checks for a daemon. Its methods are safe for concurrent use.
type Monitor struct {
	host     Host
	checks   []check
	onChange func(Findings)
	log      *slog.Logger
	// tried has a channel for each check. Run closes it when the check has its first result.
	tried []chan struct{}
	// denyingInput is hostfirewall.DenyingInput, except in tests.
	denyingInput func(context.Context) (string, error)

	mu            sync.Mutex            // guards the fields below, and orders the calls of onChange
	results       [][]hostreport.Result // of each check; nil while the host has always passed it
	inputFirewall string
}

// NewMonitor returns a monitor that calls onChange whenever a check gets another result. onChange must not block.
func NewMonitor(h Host, onChange func(Findings), log *slog.Logger) *Monitor {
	m := newMonitor(h, checks, onChange, log)
	m.denyingInput = hostfirewall.DenyingInput
	return m
}

func newMonitor(h Host, list []check, onChange func(Findings), log *slog.Logger) *Monitor {
	m := &Monitor{host: h, checks: list, onChange: onChange, log: log, results: make([][]hostreport.Result, len(list))}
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
	if m.denyingInput != nil {
		all.Go(func() { m.watchInputFirewall(ctx) })
	}
	all.Wait()
}

func (m *Monitor) repeat(ctx context.Context, i int) {
	c := m.checks[i]
	passed := c.complete(works())
	last := passed
	markTried := sync.OnceFunc(func() { close(m.tried[i]) })
	defer markTried()
	for {
		version := c.readVersion()
		results := c.try(ctx, m.host)
		if ctx.Err() != nil {
			return // the results can be those of the interruption
		}
		if !slices.Equal(results, last) {
			m.logChange(ctx, last, results)
			m.update(func() { m.results[i] = results })
			last = results
		}
		markTried()
		if settled := slices.Equal(results, passed) && !c.volatile; settled || !c.awaitNextRun(ctx, version) {
			return
		}
	}
}

// versionPeriod is how often a Monitor reads the version of a check.
const versionPeriod = 10 * time.Second

func (c check) readVersion() (v foreign.Version) {
	if c.version != nil {
		v, _ = c.version() // the check reports the error
	}
	return v
}

// awaitNextRun waits for the period of the check, or for another version. It returns false if ctx ends.
func (c check) awaitNextRun(ctx context.Context, last foreign.Version) bool {
	period := cmp.Or(c.period, Period)
	if c.version == nil {
		return wait.Sleep(ctx, period)
	}
	for range period / versionPeriod {
		if !wait.Sleep(ctx, versionPeriod) || c.readVersion() != last {
			break
		}
	}
	return ctx.Err() == nil
}

// watchInputFirewall reads the firewall of the host once in each Period. If it cannot, it keeps the last result.
func (m *Monitor) watchInputFirewall(ctx context.Context) {
	for last := ""; ; {
		switch name, err := m.denyingInput(ctx); {
		case err != nil:
			m.log.LogAttrs(ctx, slog.LevelDebug, "cannot read the input rules of this host", slog.Any("err", err))
		case name != last:
			m.update(func() { m.inputFirewall = name })
			last = name
		}
		if !wait.Sleep(ctx, Period) {
			return
		}
	}
}

func (m *Monitor) logChange(ctx context.Context, from, to []hostreport.Result) {
	for _, r := range to {
		switch name := slog.String("check", r.Name); {
		case slices.Contains(from, r):
		case r.IsProblem():
			m.log.LogAttrs(ctx, slog.LevelWarn, "this host does not pass a check", name, slog.String("result", r.Text()), slog.String("fix", r.Command))
		case r.Status == hostreport.Unchecked:
			m.log.LogAttrs(ctx, slog.LevelDebug, "a check of this host did not run", name, slog.String("reason", r.Reason))
		case slices.ContainsFunc(from, hostreport.Result.IsProblem):
			m.log.LogAttrs(ctx, slog.LevelInfo, "this host passes a check now", name)
		}
	}
}

// update calls change under the lock, and reports the findings.
func (m *Monitor) update(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
	found := Findings{InputFirewall: m.inputFirewall}
	for _, r := range slices.Concat(m.results...) {
		switch {
		case r.Name == hostreport.Networks:
			found.NetworkFault = r.Reason // a daemon that may not try networks cannot create them either
		case r.IsProblem():
			found.Problems = append(found.Problems, problemOf(r))
		}
	}
	m.onChange(found)
}

func problemOf(r hostreport.Result) *modelv1.HostProblem {
	return &modelv1.HostProblem{Check: r.Name, Broken: r.Status == hostreport.Broken, Message: r.Text(), Command: r.Command}
}

// Problems returns the problems that an operator should see when the host enters a swarm. h has the settings of that swarm, as far
// as they are known. Problems waits for the first results of Run. It also returns each check that has not finished when ctx ends.
func (m *Monitor) Problems(ctx context.Context, h Host) []hostreport.Result {
	problems := make([][]hostreport.Result, len(m.checks))
	var all sync.WaitGroup
	for i, c := range m.checks {
		if c.scope == inCommands {
			continue
		}
		all.Go(func() {
			results, finished := m.resultsAtJoin(ctx, i, h)
			if problems[i] = hostreport.Problems(results); !finished {
				problems[i] = c.complete(unchecked(`it has not finished in time; run "ctl host check" on the host`))
			}
		})
	}
	all.Wait()
	return slices.Concat(problems...)
}

// resultsAtJoin runs a check that Run leaves out. For another check, it waits for the results of Run.
func (m *Monitor) resultsAtJoin(ctx context.Context, i int, h Host) (results []hostreport.Result, finished bool) {
	if c := m.checks[i]; c.scope == atJoin {
		results = c.try(ctx, h)
		return results, ctx.Err() == nil
	}
	select {
	case <-m.tried[i]:
	case <-ctx.Done():
		return nil, false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.results[i], true
}
