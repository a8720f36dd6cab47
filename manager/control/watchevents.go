package control

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/events"
	"github.com/skep-project/skep/manager/control/lookup"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

const (
	// maxEventsPerMessage is the maximum number of events per message, about 100 KiB.
	maxEventsPerMessage = 256
	// positionInterval is the number of indexes after which a caller without matching events
	// gets a position. From there, it can continue at another manager.
	positionInterval = 1000
)

// WatchEvents streams events, index by index, until the requested time or until the
// caller disconnects. It buffers nothing for the caller. If the caller reads too slowly,
// the oldest events are dropped, and the stream reports a reset.
func (s *Server) WatchEvents(msg *controlv1.WatchEventsRequest, stream grpc.ServerStreamingServer[controlv1.WatchEventsResponse]) error {
	if err := checkEvents(msg); err != nil {
		return err
	}
	e := &eventStream{Server: s, msg: msg, stream: stream, mayListUsers: isAdmin(stream.Context())}
	if i := slices.IndexFunc(msg.GetFilter().GetTypes(), events.ForAdmins); i >= 0 && !e.mayListUsers {
		kind := msg.GetFilter().GetTypes()[i]
		return rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "only admins may watch events of type %s", kind), "omit the type "+kind)
	}
	if err := e.sendStart(); err != nil {
		return err
	}
	ticker := time.NewTicker(contactInterval)
	defer ticker.Stop()
	for {
		page := s.cfg.Events.After(e.lastIndex)
		over := msg.GetUntil() != 0 && now(s.snapshot()) > msg.GetUntil()
		if err := e.sendPage(page); err != nil || e.done {
			return err
		}
		switch {
		case len(page.Entries) > 0 || page.Floor != 0:
		case over:
			return e.sendPosition(false)
		default:
			if err := e.wait(stream.Context(), page.Changed, ticker.C); err != nil {
				return err
			}
		}
	}
}

func checkEvents(msg *controlv1.WatchEventsRequest) error {
	f := msg.GetFilter()
	var fs faults.List
	values := len(f.GetTypes()) + len(f.GetActions()) + len(f.GetNodes()) + len(f.GetServices()) + len(f.GetLabels())
	fs.Check(values <= lookup.MaxValues, "filter: %d values, at most %d", values, lookup.MaxValues)
	fs.Check(msg.GetSince() >= 0 && msg.GetUntil() >= 0, "since and until: want times after 1970")
	fs.Check(msg.After == nil || msg.GetSince() == 0, "since: an index and a time exclude each other")
	for _, a := range f.GetActions() {
		fs.Check(events.Known(a), "filter: unknown event %s: want one of %s", a, strings.Join(events.Actions(), ", "))
	}
	return fs.Err("events")
}

// isAdmin reports whether the caller has all permissions. That includes root on the host
// of a manager, who has no certificate and no role, also if another manager forwarded the
// call.
func isAdmin(ctx context.Context) bool {
	c, ok := rpc.FromContext(ctx)
	socket := c.UserIdentity.IsZero() && c.UserRole == modelv1.UserRole_USER_ROLE_UNSPECIFIED
	return ok && c.Kind == rpc.User && (socket || rpc.Grants(c.UserRole, rpcv1.Need_NEED_ADMIN))
}

// An eventStream streams events to one caller.
type eventStream struct {
	*Server
	msg    *controlv1.WatchEventsRequest
	stream grpc.ServerStreamingServer[controlv1.WatchEventsResponse]
	// lastIndex is the last index that was processed, sentIndex the last one that was sent.
	lastIndex, sentIndex uint64
	done                 bool
	// empty is true if the caller asked only for new events while this manager had no
	// state yet.
	empty bool
	// mayListUsers is true if the caller may see the events of users and join tokens, and who made a
	// change. The role of a user never changes, so the value stays valid during the stream.
	mayListUsers bool
}

// sendStart determines the start position and sends it.
func (s *eventStream) sendStart() error {
	snap, whole := s.snapshot(), true
	s.lastIndex = snap.Index()
	if s.msg.After == nil && s.msg.GetSince() == 0 {
		// If this manager installed a snapshot in the meantime, the stream starts after
		// it.
		s.lastIndex, s.empty = max(s.lastIndex, s.cfg.Events.After(s.lastIndex).Floor), snap.Cluster() == nil
		return s.sendPosition(false)
	}
	switch {
	case s.msg.After != nil && s.msg.GetAfter() > snap.Index():
		whole = false // the index belongs to another history, so the caller's state is invalid
	case s.msg.After != nil:
		s.lastIndex = s.msg.GetAfter()
	default:
		s.lastIndex, whole = s.cfg.Events.Since(s.msg.GetSince(), snap.Index())
	}
	return s.sendPosition(!whole)
}

// sendPosition sends the current position.
func (s *eventStream) sendPosition(reset bool) error {
	s.sentIndex = s.lastIndex
	return s.stream.Send(&controlv1.WatchEventsResponse{Index: s.lastIndex, At: now(s.snapshot()), Last: true, Reset_: reset})
}

// sendPage sends the events of a page that the caller may see.
func (s *eventStream) sendPage(page events.Page) error {
	if page.Floor != 0 {
		s.lastIndex = page.Floor
		missed := !s.empty // the first state of a new manager is its starting point, not a gap
		s.empty = false
		return s.sendPosition(missed)
	}
	for len(page.Entries) > 0 {
		index, n := page.Entries[0].Index, 1
		for n < len(page.Entries) && page.Entries[n].Index == index {
			n++
		}
		if until := s.msg.GetUntil(); until != 0 && page.Entries[0].At > until {
			s.done = true
			return s.sendPosition(false)
		}
		if err := s.sendIndex(page.Entries[:n]); err != nil {
			return err
		}
		s.lastIndex, page.Entries = index, page.Entries[n:]
	}
	if s.lastIndex >= s.sentIndex+positionInterval {
		return s.sendPosition(false)
	}
	return nil
}

// sendIndex sends the matching events of one index. The last message has Last set.
func (s *eventStream) sendIndex(entries []events.Entry) error {
	m := &controlv1.WatchEventsResponse{Index: entries[0].Index, At: entries[0].At}
	var pass []*controlv1.Event
	for i := range entries {
		if visible := s.mayListUsers || !events.ForAdmins(entries[i].Event.GetType()); visible && entries[i].Passes(s.msg.GetFilter()) {
			pass = append(pass, s.visible(entries[i].Event))
		}
	}
	for len(pass) > 0 {
		n := min(maxEventsPerMessage, len(pass))
		m.Events, pass = pass[:n], pass[n:]
		m.Last = len(pass) == 0
		if err := s.stream.Send(m); err != nil {
			return err
		}
		s.sentIndex = m.GetIndex()
		m = &controlv1.WatchEventsResponse{Index: m.GetIndex(), At: m.GetAt()}
	}
	return nil
}

// visible returns an event without what the caller may not see.
func (s *eventStream) visible(e *controlv1.Event) *controlv1.Event {
	if e.GetBy() != "" && !s.mayListUsers {
		e = proto.CloneOf(e)
		e.By = ""
	}
	return e
}

// wait returns when new events can exist or the requested end time has come. It returns
// an error if this manager loses contact with the quorum, so that the caller tries
// another manager.
func (s *eventStream) wait(ctx context.Context, changed <-chan struct{}, tick <-chan time.Time) error {
	var due <-chan time.Time
	if until := s.msg.GetUntil(); until != 0 {
		timer := time.NewTimer(time.Duration(max(0, until-now(s.snapshot()))) + time.Millisecond)
		defer timer.Stop()
		due = timer.C
	}
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-changed:
	case <-due:
	case <-tick:
		return s.cfg.Group.Contact()
	}
	return nil
}
