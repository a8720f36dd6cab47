package auditor

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/meter"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/audit"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

const (
	// pollInterval is the interval at which Run looks for due events while there are groups.
	// New events are also grouped for this time before the first report.
	pollInterval = time.Second
	// Repeated events are reported less and less often, so that a node that retries for
	// weeks does not fill the trail. firstPause is the first pause between two reports,
	// pauseGrowth the factor by which it grows, maxPause its limit.
	firstPause  = 4 * time.Second
	pauseGrowth = 4
	maxPause    = 10 * time.Minute
	// maxGroups limits the separate groups of events, for anonymous and for authenticated
	// callers each. All further events are counted together.
	maxGroups = 1024
	// reportTimeout limits one attempt to report.
	reportTimeout = 5 * time.Second
)

// MaxReport is the highest number of events in one report.
const MaxReport = 256

// Rate limits in records a second, and bursts, for callers without a certificate and for
// all others. A flood of anonymous calls needs 14 hours to fill a tenth of a trail of
// 50,000 records, and six days to fill all of it.
const (
	anonymousRate, anonymousBurst = rate.Limit(0.1), 64
	knownRate, knownBurst         = rate.Limit(1), 256
)

// Config configures a Recorder. Every field is required.
type Config struct {
	// Self is the id of this manager's node.
	Self id.ID
	// Report sends events to the leader, which writes them. The Recorder retries after an
	// error.
	Report func(ctx context.Context, sights []*logv1.AuditEvent) error
	Log    *slog.Logger
}

// A Recorder implements rpc.Auditor for a manager.
type Recorder struct {
	cfg      Config
	counters counters

	wake chan struct{} // has capacity 1; receives after a new group
	uses uses
	mu   sync.Mutex // guards the buckets; never held during I/O
	// anonymous has the refusals of anonymous callers, so that they cannot use up the
	// limits of authenticated ones. reads has the calls that returned secrets, so that refusals cannot use up theirs.
	anonymous, authenticated, reads bucket
}

// A bucket has the grouped events of one class of callers, and their rate limit.
type bucket struct {
	groups map[eventKey]*pendingEvent
	limit  *rate.Limiter
}

type counters struct{ events, records, merged meter.Counter }

// Stats has the counters of a Recorder.
type Stats struct {
	// Events counts events. Records counts written records, each for one or more events.
	// Merged counts events that were counted together because there were too many groups.
	Events, Records, Merged uint64
}

// An eventKey is the key by which events are grouped.
type eventKey struct {
	who, net, on, via, did, code string
	objects                      string // only of a use
}

// pendingEvent has the unreported events of a group, and the earliest time to report them.
type pendingEvent struct {
	event *logv1.AuditEvent // nil if nothing happened since the last report
	due   time.Time
	pause time.Duration
}

// New returns a Recorder. Run reports the events that it records.
func New(cfg Config) *Recorder {
	return &Recorder{
		cfg: cfg, wake: make(chan struct{}, 1), uses: uses{callers: make(map[string]*useCaller)},
		anonymous:     bucket{make(map[eventKey]*pendingEvent), rate.NewLimiter(anonymousRate, anonymousBurst)},
		authenticated: bucket{make(map[eventKey]*pendingEvent), rate.NewLimiter(knownRate, knownBurst)},
		reads:         bucket{make(map[eventKey]*pendingEvent), rate.NewLimiter(knownRate, knownBurst)},
	}
}

// Record implements rpc.Auditor.
func (r *Recorder) Record(c rpc.Caller, code, reason string) {
	initiator, now := callInitiator(c), time.Now()
	k := eventKey{who: initiator.GetWho(), net: rpc.BucketOf(initiator.GetFrom()), on: string(initiator.GetOn()), via: string(initiator.GetVia()), did: initiator.GetMethod(), code: code}
	r.counters.events.Inc()
	b := &r.authenticated
	switch {
	case c.Kind == rpc.Anyone:
		b = &r.anonymous
	case code == "":
		b = &r.reads
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	v := b.groups[k]
	if v == nil && len(b.groups) >= maxGroups {
		r.counters.merged.Inc()
		initiator, reason = &logv1.Initiator{Who: "many", Method: audit.Overflow}, ""
		k = eventKey{who: initiator.GetWho(), code: code}
		v = b.groups[k]
	}
	if v == nil {
		v = &pendingEvent{due: now.Add(pollInterval), pause: firstPause}
		b.groups[k] = v
		select {
		case r.wake <- struct{}{}:
		default: // Run has not yet seen an earlier one
		}
	}
	if v.event == nil {
		v.event = &logv1.AuditEvent{Initiator: initiator, By: r.cfg.Self.Bytes(), Code: code, Reason: audit.Shorten(oneLine(reason)), First: now.UnixNano()}
	}
	v.event.Count++
}

func oneLine(s string) string { return strings.Join(strings.Fields(s), " ") }

// takeDue removes and returns due events, at most most, and deletes groups without recent
// events. idle is true if no groups are left.
func (r *Recorder) takeDue(now time.Time, most int) (out []*logv1.AuditEvent, idle bool) {
	out = r.uses.takeDue(now, most, out)
	for _, e := range out {
		r.counters.events.Add(int(e.GetCount())) //nolint:gosec // uses within an hour
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, b := range []*bucket{&r.reads, &r.authenticated, &r.anonymous} {
		out = b.takeDue(now, most, out)
	}
	slices.SortFunc(out, func(a, b *logv1.AuditEvent) int {
		return cmp.Or(cmp.Compare(a.GetFirst(), b.GetFirst()), cmp.Compare(a.GetInitiator().GetWho(), b.GetInitiator().GetWho()))
	})
	return out, len(r.reads.groups)+len(r.authenticated.groups)+len(r.anonymous.groups) == 0 && r.uses.empty()
}

func (b *bucket) takeDue(now time.Time, most int, out []*logv1.AuditEvent) []*logv1.AuditEvent {
	for k, v := range b.groups {
		switch {
		case v.due.After(now):
		case v.event == nil:
			if v.due.Add(v.pause).Before(now) {
				delete(b.groups, k)
			}
		case len(out) < most && b.limit.AllowN(now, 1):
			out = append(out, v.event)
			v.event, v.due = nil, now.Add(v.pause)
			v.pause = min(pauseGrowth*v.pause, maxPause)
		}
	}
	return out
}

// wait waits for one poll interval. If idle is true, it first waits for a new group.
func (r *Recorder) wait(ctx context.Context, idle bool) error {
	if idle {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-r.wake:
		}
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(pollInterval):
		return nil
	}
}

// Run reports the recorded events until ctx ends.
func (r *Recorder) Run(ctx context.Context) error {
	var ready []*logv1.AuditEvent // taken from the groups, but not reported yet
	for tries, idle := 0, false; ; {
		if err := r.wait(ctx, idle && len(ready) == 0); err != nil {
			return err
		}
		var due []*logv1.AuditEvent
		due, idle = r.takeDue(time.Now(), MaxReport-len(ready))
		if ready = append(ready, due...); len(ready) == 0 {
			continue
		}
		err := r.report(ctx, ready)
		switch {
		case err == nil:
			r.counters.records.Add(len(ready))
			ready, tries = nil, 0
		case ctx.Err() == nil:
			if tries++; tries == 10 {
				r.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "writing events to the audit trail failed, retrying",
					slog.Int("kinds", len(ready)), slog.Any("err", err))
			}
		}
	}
}

func (r *Recorder) report(ctx context.Context, events []*logv1.AuditEvent) error {
	ctx, stop := context.WithTimeout(ctx, reportTimeout)
	defer stop()
	return r.cfg.Report(ctx, events)
}

// Stats returns the current values of the counters.
func (r *Recorder) Stats() Stats {
	return Stats{Events: r.counters.events.Value(), Records: r.counters.records.Value(), Merged: r.counters.merged.Value()}
}

// maxEventObjects limits the objects of an event. Further ones are dropped.
const maxEventObjects = 16

var errTooMany = errors.New("too many audit events in one report")

// Sanitize prepares events from another manager for the trail. It sets that manager as their
// source, cuts long fields and drops unknown ones. It returns an error if there are more
// than MaxReport.
func Sanitize(by id.ID, events []*logv1.AuditEvent) error {
	if len(events) > MaxReport {
		return errTooMany
	}
	for _, e := range events {
		e.By = by.Bytes()
		e.Reason, e.Code = audit.Shorten(e.GetReason()), audit.Shorten(e.GetCode())
		if initiator := e.GetInitiator(); initiator != nil {
			initiator.Who, initiator.From, initiator.Method = audit.Shorten(initiator.GetWho()), audit.Shorten(initiator.GetFrom()), audit.Shorten(initiator.GetMethod())
		}
		e.ProtoReflect().SetUnknown(nil)
		if initiator := e.GetInitiator(); initiator != nil {
			initiator.ProtoReflect().SetUnknown(nil)
		}
		e.Objects = e.GetObjects()[:min(len(e.GetObjects()), maxEventObjects)]
		for _, o := range e.GetObjects() {
			o.Kind, o.Name, o.Became = audit.Shorten(o.GetKind()), audit.Shorten(o.GetName()), audit.Shorten(o.GetBecame())
			o.ProtoReflect().SetUnknown(nil)
		}
	}
	return nil
}

var _ rpc.Auditor = (*Recorder)(nil)
