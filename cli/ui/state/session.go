package state

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// These pauses limit what a viewer costs a manager. Those for each task keep the cost the same in a large swarm.
const (
	// minPause is the shortest pause between two reads of the same kind.
	minPause = 250 * time.Millisecond
	// nodesPause is the longest one between two lists of nodes. No event reports that a manager has stopped answering.
	nodesPause = time.Second
	// listsPause is the longest one between two complete lists, for changes that have no event.
	listsPause = 30 * time.Second
	// listPausePerTask is the pause after a list for each task that it contained.
	listPausePerTask = time.Millisecond
	// explainPause is the pause between two reads of findings, and pullsPause that of pulls.
	explainPause = 5 * time.Second
	pullsPause   = 2 * time.Second
	// failuresPause is the pause between two lists of the failures of nodes.
	failuresPause = 5 * time.Second
	// deploymentsPause is the pause between two lists of deployments, which have no events. deploymentsPausePerCall is added for each
	// question to the leader.
	deploymentsPause        = 2 * time.Second
	deploymentsPausePerCall = 200 * time.Millisecond
	// listTime limits a read of the lists.
	listTime = 30 * time.Second
	// listPatience is how long the lists count as current while each read of them fails.
	listPatience = 10 * time.Second
)

// A session keeps facts current while there are viewers. One loop finds the manager to read from. The other loops read
// from that manager, and start again when it changes.
type session struct {
	managers Managers

	// Each channel wakes a loop.
	changed, nodesChanged, listsChanged, troubleChanged chan struct{}

	// events belongs to one loop, and continues at the next manager.
	events *controlv1.WatchEventsRequest

	meter meter

	mu       sync.Mutex // guards the fields below
	facts    facts
	outdated changes
	source   *source // nil until a manager has answered
	listErr  error   // of the last read of the lists
	hasGap   bool    // events before the next one are missing

	listErrSince time.Time // of the first error after a success
}

// A source is the manager that a session reads from.
type source struct {
	conn.Manager
	// left is cancelled when another manager takes over. TCP would notice a host without power only after seconds.
	left context.Context //nolint:containedctx // it ends the calls of other goroutines
}

func newSession(managers Managers) *session {
	signal := func() chan struct{} { return make(chan struct{}, 1) }
	return &session{managers: managers, changed: signal(), nodesChanged: signal(), listsChanged: signal(), troubleChanged: signal()}
}

// update changes the facts.
func (s *session) update(change func(*facts)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.facts)
	wait.Notify(s.changed)
}

// snapshot returns a copy of the facts.
func (s *session) snapshot() *facts {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.facts
	// The lists are not known, so they must look neither empty nor current.
	if s.listErr != nil && f.contact == Live && (f.cluster == nil || time.Since(s.listErrSince) >= listPatience) {
		f.contact, f.failures = NoAnswer, []Failure{{s.source.Host, s.listErr}}
	}
	return &f
}

// run lists the nodes until ctx ends, and follows the manager that answers best.
func (s *session) run(ctx context.Context) {
	host, leave := "", func() {}
	defer func() { leave() }()
	for {
		best, failures := s.search(ctx, host)
		if ctx.Err() != nil {
			return
		}
		s.update(func(f *facts) { f.setContact(best, failures) })
		if best != nil && best.from.Host != host {
			leave()
			host, leave = best.from.Host, s.follow(ctx, best.from)
		}
		longest := nodesPause
		if best.undecided() {
			longest = minPause
		}
		if !pause(ctx, minPause, longest, s.nodesChanged) {
			return
		}
	}
}

func (s *session) search(ctx context.Context, preferred string) (*answer, []Failure) {
	all, err := s.managers.preferring(preferred)
	if err != nil {
		return nil, []Failure{{Err: err}}
	}
	return search(ctx, all)
}

// follow starts the loops that read from a manager. leave ends them and waits for them.
func (s *session) follow(ctx context.Context, m conn.Manager) (leave func()) {
	ctx, cancel := context.WithCancel(ctx)
	s.update(func(f *facts) {
		s.source, s.outdated.all, f.inTeams = &source{Manager: m, left: ctx}, true, m.InTeams
		if s.events == nil {
			f.eventsSince = f.now() - int64(EventAge)
			s.events = &controlv1.WatchEventsRequest{Since: f.eventsSince, Filter: &controlv1.EventFilter{All: true}}
		}
	})
	var loops sync.WaitGroup
	for _, loop := range []func(context.Context, controlv1.ControlClient){s.keepLists, s.keepEvents, s.readUsage, s.keepUsage, s.keepFindings, s.keepPulls, s.keepFailures, s.keepDeployments} {
		loops.Go(func() { loop(ctx, m.API) })
	}
	return func() { cancel(); loops.Wait() }
}

// pause waits for shortest, and then until wake has a signal or longest has passed. It returns false if ctx ends.
func pause(ctx context.Context, shortest, longest time.Duration, wake <-chan struct{}) bool {
	if !wait.Sleep(ctx, shortest) {
		return false
	}
	select {
	case <-ctx.Done():
	case <-wake:
	case <-time.After(longest - shortest):
	}
	return ctx.Err() == nil
}

func (s *session) keepLists(ctx context.Context, api controlv1.ControlClient) {
	for complete := time.Now(); ; {
		s.mu.Lock()
		before, c := s.facts.lists, s.outdated
		s.outdated = changes{}
		s.mu.Unlock()
		if c.all = c.all || time.Since(complete) >= listsPause; c.all {
			complete = time.Now()
		}
		read := 0
		if c.all || len(c.services) > 0 {
			read = s.refresh(ctx, api, before, c)
		}
		if !pause(ctx, max(minPause, time.Duration(read)*listPausePerTask), listsPause-time.Since(complete), s.listsChanged) {
			return
		}
	}
}

// refresh reads what has changed, and returns the number of tasks that it has read. After an error, the next read is a
// complete one.
func (s *session) refresh(ctx context.Context, api controlv1.ControlClient, before lists, c changes) int {
	limited, stop := context.WithTimeout(ctx, listTime)
	defer stop()
	next, read, err := before.refreshed(limited, api, c)
	if err == nil && before.cluster == nil { // the first page must not say that nothing is being changed
		f := s.snapshot()
		f.lists = next
		first := readDeployments(limited, api, f)
		s.update(func(f *facts) { f.deployments = first })
	}
	if ctx.Err() != nil {
		return 0
	}
	s.update(func(f *facts) {
		if s.listErr == nil {
			s.listErrSince = time.Now()
		}
		if s.listErr = err; err != nil {
			s.outdated.all = true
			wait.Notify(s.listsChanged)
			return
		}
		f.lists = next
		wait.Notify(s.troubleChanged)
	})
	return read
}

func (s *session) keepEvents(ctx context.Context, api controlv1.ControlClient) {
	for ok := true; ok; ok = wait.Sleep(ctx, nodesPause) {
		_ = readEvents(ctx, api, s.events, s.addEvents) // the list of nodes shows a manager that fails
	}
}

// addEvents records the events of a log entry, and marks what they have changed.
func (s *session) addEvents(events []Event, gap bool) {
	s.update(func(f *facts) {
		if len(events) > 0 && f.hasEventsUpTo(events[0]) {
			return
		}
		if gap {
			s.outdated.all, s.hasGap, f.eventsSince = true, true, f.now()
		}
		if s.hasGap && len(events) > 0 {
			s.hasGap, f.eventsSince = false, min(f.eventsSince, events[0].At)
		}
		f.addEvents(events)
		for _, e := range events {
			s.markOutdated(e)
		}
		wait.Notify(s.listsChanged)
	})
}

// markOutdated notes which lists an event changes. The caller holds the mutex.
func (s *session) markOutdated(e Event) {
	switch e.GetType() {
	case "node":
		wait.Notify(s.nodesChanged)
		s.outdated.all = s.outdated.all || e.Is("node", "down", "update", "remove") // global services lose tasks without an event
	case "network", "swarm", "team":
		s.outdated.all = true
	case "service":
		s.outdated.addService(e.GetId())
	case "task":
		if s.outdated.all {
			return
		}
		name := e.Attribute("service")
		at := slices.IndexFunc(s.facts.services, func(v *controlv1.ServiceView) bool {
			return v.GetService().GetSpec().GetName() == name && !v.GetService().GetRemoving() // another service can have its name
		})
		if s.outdated.all = at < 0; at >= 0 { // a new service can be in the list that is being read
			s.outdated.addService(s.facts.services[at].GetService().GetId())
		}
	}
}

// keepFindings asks at once when a service gets into trouble, and then at a slow pace.
func (s *session) keepFindings(ctx context.Context, api controlv1.ControlClient) {
	for shortest := time.Duration(0); pause(ctx, shortest, explainPause, s.troubleChanged); {
		swarm := newSwarm(s.snapshot())
		findings := readFindings(ctx, api, swarm)
		if ctx.Err() != nil {
			return
		}
		s.update(func(f *facts) { f.findings = findings })
		if shortest = nodesPause; len(swarm.Troubled()) > 0 {
			shortest = explainPause
		}
	}
}

func (s *session) keepPulls(ctx context.Context, api controlv1.ControlClient) {
	for wait.Sleep(ctx, pullsPause) {
		pulls := readPulls(ctx, api, newSwarm(s.snapshot()))
		s.update(func(f *facts) { f.pulls = pulls })
	}
}

// keepFailures makes no call for the user of teams, because the managers would refuse and record each one.
func (s *session) keepFailures(ctx context.Context, api controlv1.ControlClient) {
	for ok := !s.snapshot().inTeams; ok; ok = wait.Sleep(ctx, failuresPause) {
		if resp, err := api.ListNodeFailures(ctx, &controlv1.ListNodeFailuresRequest{}); err == nil { // otherwise the events must do
			s.update(func(f *facts) { f.nodeFailures = resp.GetFailures() })
		}
	}
}

func (s *session) keepDeployments(ctx context.Context, api controlv1.ControlClient) {
	for more := time.Duration(0); wait.Sleep(ctx, deploymentsPause+more); {
		f := s.snapshot()
		if f.cluster == nil {
			continue // refresh reads the first ones
		}
		next := readDeployments(ctx, api, f)
		if ctx.Err() != nil {
			return
		}
		s.update(func(f *facts) { f.deployments = next })
		more = time.Duration(next.leaderCalls)*deploymentsPausePerCall + time.Duration(len(next.newest))*listPausePerTask
	}
}
