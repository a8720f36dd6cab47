package auditor

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

const (
	// useRate and useBurst limit the records of different uses by one caller, so that one caller cannot fill the trail in an hour. Further
	// uses wait up to useWait, and then they are refused.
	useRate, useBurst = rate.Limit(10), 256
	useWait           = 30 * time.Second
	// maxUses limits the uses of one caller that are counted, and maxCallers the callers. Beyond them, each use gets a record.
	maxUses, maxCallers = 4096, 256
	// maxUsePause is the longest time between two records of the same use, and the time for which an unused one is kept. So a
	// health check that runs a program every few seconds needs 24 records a day.
	maxUsePause = time.Hour
)

// uses contains the uses of containers that are in the trail, by caller. Equal ones are counted and reported later.
type uses struct {
	mu      sync.Mutex // guards the fields below and those of the callers; never held during I/O
	callers map[string]*useCaller
}

// A useCaller has the uses of one caller.
type useCaller struct {
	limit *rate.Limiter
	uses  map[eventKey]*countedUse
}

// A countedUse counts the uses since its last record.
type countedUse struct {
	event *logv1.AuditEvent // as it was recorded
	count uint64
	first time.Time // of those in count
	last  time.Time
	due   time.Time // the earliest time for the next record
	pause time.Duration
}

// RecordUse records that a caller uses objects, such as the container of a task, and returns when the record is in the trail. An
// equal use within an hour is only counted, and a later record has the number. If RecordUse returns an error, the use has no
// record, and the caller must be refused. use has the objects; RecordUse sets the other fields.
func (r *Recorder) RecordUse(ctx context.Context, c rpc.Caller, use *logv1.AuditEvent) error {
	initiator, now := callInitiator(c), time.Now()
	k := eventKey{who: initiator.GetWho(), net: rpc.BucketOf(initiator.GetFrom()), on: string(initiator.GetOn()), via: string(initiator.GetVia()), did: initiator.GetMethod(), objects: keyOf(use)}
	limit, counted := r.uses.count(k, now)
	if counted {
		return nil
	}
	wait.Notify(r.wake) // Run forgets the caller
	waiting, stop := context.WithTimeout(ctx, useWait)
	defer stop()
	if err := limit.Wait(waiting); err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "the audit trail records %v different uses of containers a second for each user, and %s has more", useRate, initiator.GetWho()),
			"repeat the command later, or do more with one command")
	}
	use.Initiator, use.By, use.Count, use.First = initiator, r.cfg.Self.Bytes(), 1, now.UnixNano()
	if err := r.report(ctx, []*logv1.AuditEvent{use}); err != nil {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "the audit trail cannot record this use: %v", err), unrecordedHint(err))
	}
	r.counters.events.Inc()
	r.counters.records.Inc()
	r.uses.add(k, use, time.Now())
	return nil
}

// unrecordedHint returns what helps after the leader has not stored a record.
func unrecordedHint(err error) string {
	if errdefs.IsResourceExhausted(err) {
		return `if the leader's disk is full, free some space on its host, where "ctl explain" shows what fills it; then repeat the command`
	}
	if hint := rpc.HintOf(err); hint != "" && errdefs.IsFailedPrecondition(err) { // the leader refuses all changes
		return hint
	}
	return "repeat the command when the swarm has a leader"
}

// count counts a use that is in the trail. Otherwise it returns the limit for the records of its caller.
func (u *uses) count(k eventKey, now time.Time) (limit *rate.Limiter, counted bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	c := u.callers[k.who]
	if c == nil {
		c = &useCaller{limit: rate.NewLimiter(useRate, useBurst), uses: map[eventKey]*countedUse{}}
		u.callers[k.who] = c
	}
	cu := c.uses[k]
	if cu == nil {
		return c.limit, false
	}
	if cu.count == 0 {
		cu.first = now
	}
	cu.count++
	cu.last = now
	return nil, true
}

// add adds a use that is in the trail now, in place of one that has nothing to report if its caller has too many.
func (u *uses) add(k eventKey, use *logv1.AuditEvent, now time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	c := u.callers[k.who]
	if c == nil || c.uses[k] != nil || len(u.callers) > maxCallers {
		return
	}
	if len(c.uses) >= maxUses {
		for other, u := range c.uses {
			if u.count == 0 {
				delete(c.uses, other)
				break
			}
		}
	}
	if len(c.uses) < maxUses {
		c.uses[k] = &countedUse{event: use, last: now, due: now.Add(firstPause), pause: firstPause}
	}
}

// takeDue appends the due counts to out, up to most events. It forgets uses that ended an hour ago, and callers without uses.
func (u *uses) takeDue(now time.Time, most int, out []*logv1.AuditEvent) []*logv1.AuditEvent {
	u.mu.Lock()
	defer u.mu.Unlock()
	for who, c := range u.callers {
		for k, u := range c.uses {
			switch {
			case u.count == 0 && now.Sub(u.last) > maxUsePause:
				delete(c.uses, k)
			case u.count > 0 && !u.due.After(now) && len(out) < most:
				out = append(out, u.take(now))
			}
		}
		if len(c.uses) == 0 && c.limit.TokensAt(now) >= useBurst {
			delete(u.callers, who)
		}
	}
	return out
}

// take returns the event for the counted uses, and begins to count again.
func (u *countedUse) take(now time.Time) *logv1.AuditEvent {
	event := proto.CloneOf(u.event)
	event.Count, event.First = u.count, u.first.UnixNano()
	u.count, u.pause = 0, min(pauseGrowth*u.pause, maxUsePause)
	u.due = now.Add(u.pause)
	return event
}

func (u *uses) empty() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return len(u.callers) == 0
}

// keyOf returns a text that differs for different objects, and for records of different forms.
func keyOf(use *logv1.AuditEvent) string {
	var b strings.Builder
	fmt.Fprint(&b, use.GetRequested())
	for _, o := range use.GetObjects() {
		fmt.Fprintf(&b, " %q %x %q %q", o.GetKind(), o.GetId(), o.GetName(), o.GetBecame())
	}
	return b.String()
}
