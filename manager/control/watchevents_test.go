package control

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// eventReceiver receives the messages of WatchEvents.
type eventReceiver struct {
	grpc.ServerStream
	ctx      context.Context
	received chan *controlv1.WatchEventsResponse
}

func (e *eventReceiver) Context() context.Context { return e.ctx }

func (e *eventReceiver) Send(m *controlv1.WatchEventsResponse) error {
	select {
	case e.received <- m:
		return nil
	case <-e.ctx.Done():
		return e.ctx.Err()
	}
}

// watchEvents calls WatchEvents with q. next returns the next message as text, and end stops
// the stream and returns its error.
func (w *world) watchEvents(q *controlv1.WatchEventsRequest) (next func() string, end func() error) {
	return w.watchEventsAs(rpc.Caller{Kind: rpc.User, Local: true}, q)
}

func (w *world) watchEventsAs(who rpc.Caller, q *controlv1.WatchEventsRequest) (next func() string, end func() error) {
	ctx, stop := context.WithCancel(rpc.WithCaller(w.Context(), who))
	e := &eventReceiver{ctx: ctx, received: make(chan *controlv1.WatchEventsResponse)}
	done := make(chan error, 1)
	go func() {
		done <- w.WatchEvents(q, e)
		close(e.received)
	}()
	next = func() string {
		m, ok := <-e.received
		if !ok {
			return "end"
		}
		text := fmt.Sprint("@", m.GetIndex())
		for _, v := range m.GetEvents() {
			text += " " + v.GetType() + "/" + v.GetAction()
		}
		for word, set := range map[string]bool{" open": !m.GetLast(), " reset": m.GetReset_()} {
			if set {
				text += word
			}
		}
		return text
	}
	return next, func() error { stop(); return <-done }
}

func (w *world) addNotes(action string, times int) {
	w.Helper()
	var ops []*logv1.Operation
	for range times {
		ops = append(ops, &logv1.Operation{Op: &logv1.Operation_Event{Event: &logv1.Event{Type: "swarm", Action: action}}})
	}
	w.Do(ops...)
}

func TestWatchEventsSendsAllEventsOfAnIndex(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1) // four indexes: cluster, node, its status, member
	head := w.snapshot().Index()
	next, end := w.watchEvents(&controlv1.WatchEventsRequest{})
	if got, want := next(), fmt.Sprint("@", head); got != want {
		t.Errorf("first message = %q, want the start position %q", got, want)
	}
	w.addNotes("leader", 300)
	w.Node(2, worker)
	first, second := next(), next()
	if !strings.HasSuffix(first, " open") || strings.Count(first, "leader") != maxEventsPerMessage ||
		strings.HasSuffix(second, " open") || strings.Count(second, "leader") != 300-maxEventsPerMessage {
		t.Errorf("an index with 300 events arrived as %d and %d events, last message %q", strings.Count(first, "leader"), strings.Count(second, "leader"), second)
	}
	if got, want := next(), fmt.Sprint("@", head+2, " node/create node/ready"); got != want {
		t.Errorf("next message = %q, want %q", got, want)
	}
	if err := end(); !errors.Is(err, context.Canceled) {
		t.Errorf("WatchEvents = %v, want Canceled", err)
	}
}

func TestAReaderResumesOrIsReset(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	head := w.snapshot().Index()
	w.addNotes("leader", 1)
	for _, tt := range []struct {
		name string
		q    *controlv1.WatchEventsRequest
		want []string
	}{
		{"after an index", &controlv1.WatchEventsRequest{After: &head}, []string{fmt.Sprint("@", head), fmt.Sprint("@", head+1, " swarm/leader")}},
		{"from the beginning", &controlv1.WatchEventsRequest{After: proto.Uint64(0)}, []string{"@0", "@1 swarm/create", "@2 node/create node/ready"}},
		{"from a time", &controlv1.WatchEventsRequest{Since: 1}, []string{"@0", "@1 swarm/create"}},
		{"from an index of another history", &controlv1.WatchEventsRequest{After: proto.Uint64(head + 50)}, []string{fmt.Sprint("@", head+1, " reset")}},
		{"until a past time", &controlv1.WatchEventsRequest{After: proto.Uint64(0), Until: 1}, []string{"@0", "@0", "end"}},
		{"with a filter", &controlv1.WatchEventsRequest{After: proto.Uint64(0), Until: time.Now().UnixNano(), Filter: &controlv1.EventFilter{Actions: []string{"leader"}}},
			[]string{"@0", fmt.Sprint("@", head+1, " swarm/leader"), fmt.Sprint("@", head+1), "end"}},
	} {
		next, end := w.watchEvents(tt.q)
		for i, want := range tt.want {
			if got := next(); got != want {
				t.Errorf("%s: message %d is %q, want %q", tt.name, i, got, want)
			}
		}
		_ = end()
	}
}

func TestWatchEventsEndsWithoutQuorumContact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		next, end := w.watchEvents(&controlv1.WatchEventsRequest{})
		next()
		time.Sleep(10 * time.Second)
		synctest.Wait()
		lost := errors.New("no manager is reachable")
		w.Group.ContactErr.Store(&lost)
		if got := next(); got != "end" {
			t.Errorf("next message = %q, want the end", got)
		}
		if err := end(); !errors.Is(err, lost) {
			t.Errorf("WatchEvents = %v, want the error of Contact", err)
		}
	})
}

func TestWatchEventsRefusesInvalidRequests(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	for name, q := range map[string]*controlv1.WatchEventsRequest{
		"exclude each other": {After: proto.Uint64(1), Since: 1},
		"after 1970":         {Since: -1},
		"at most 1000":       {Filter: &controlv1.EventFilter{Labels: make([]string, 1001)}},
		"unknown event donw": {Filter: &controlv1.EventFilter{Actions: []string{"donw"}}},
	} {
		if err := w.WatchEvents(q, nil); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("got error %v, want %q", err, name)
		}
	}
}

// TestAWatchOfNewEventsIsNotResetByTheFirstSnapshot checks a watch of new events on a
// manager that has no state yet. The first snapshot must not cause a reset.
func TestAWatchOfNewEventsIsNotResetByTheFirstSnapshot(t *testing.T) {
	t.Parallel()
	other := newWorld(t, 1)
	other.addNotes("leader", 1)
	head := other.snapshot().Index()
	install := func(w *world) {
		var b bytes.Buffer
		if err := other.snapshot().Encode(&b); err != nil {
			t.Fatal(err)
		}
		if err := w.Store.Restore(&b); err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct {
		name            string
		w               *world
		q               *controlv1.WatchEventsRequest
		first, restored string
	}{
		{"a new manager", emptyWorld(t), &controlv1.WatchEventsRequest{}, "@0", fmt.Sprint("@", head)},
		{"a new manager, all past events", emptyWorld(t), &controlv1.WatchEventsRequest{After: proto.Uint64(0)}, "@0", fmt.Sprint("@", head, " reset")},
		{"a manager that fell behind", newWorld(t, 1), &controlv1.WatchEventsRequest{}, fmt.Sprint("@", head-1), fmt.Sprint("@", head, " reset")},
	} {
		next, end := tt.w.watchEvents(tt.q)
		if got := next(); got != tt.first {
			t.Errorf("%s: first message = %q, want %q", tt.name, got, tt.first)
		}
		install(tt.w)
		if got := next(); got != tt.restored {
			t.Errorf("%s: after the snapshot = %q, want %q", tt.name, got, tt.restored)
		}
		tt.w.addNotes("leader", 1)
		if got, want := next(), fmt.Sprint("@", head+1, " swarm/leader"); got != want {
			t.Errorf("%s: next event = %q, want %q", tt.name, got, want)
		}
		_ = end()
	}
	late := newWorld(t, 1)
	install(late)
	next, end := late.watchEvents(&controlv1.WatchEventsRequest{})
	if got, want := next(), fmt.Sprint("@", head); got != want {
		t.Errorf("start after a snapshot: first message = %q, want %q", got, want)
	}
	_ = end()
}

// TestOnlyAdminsGetEventsOfUsersAndTokens checks that only admins get events of users and
// join tokens. Other callers get the other events of the same index, and an error if they
// ask for these types.
func TestOnlyAdminsGetEventsOfUsersAndTokens(t *testing.T) {
	t.Parallel()
	person := func(role modelv1.UserRole) rpc.Caller { return rpc.Caller{Kind: rpc.User, User: "bob", UserRole: role} }
	for _, tt := range []struct {
		who  rpc.Caller
		want string
	}{
		{rpc.Caller{Kind: rpc.User, Local: true}, "user/create token/create swarm/leader"},
		{person(modelv1.UserRole_USER_ROLE_ADMIN), "user/create token/create swarm/leader"},
		{person(modelv1.UserRole_USER_ROLE_OPERATOR), "swarm/leader"},
		{person(modelv1.UserRole_USER_ROLE_VIEWER), "swarm/leader"},
		{rpc.Caller{}, "swarm/leader"},
	} {
		w := newWorld(t, 1)
		head := w.snapshot().Index()
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutUser{PutUser: &modelv1.User{Id: num(30).Bytes(), Name: "alice"}}},
			&logv1.Operation{Op: &logv1.Operation_PutToken{PutToken: &modelv1.JoinToken{Id: num(31).Bytes(), SecretHash: []byte("h"), Uses: 1}}},
			&logv1.Operation{Op: &logv1.Operation_Event{Event: &logv1.Event{Type: "swarm", Action: "leader"}}})
		next, end := w.watchEventsAs(tt.who, &controlv1.WatchEventsRequest{After: &head})
		_ = next() // the start position
		if got, want := next(), fmt.Sprint("@", head+1, " ", tt.want); got != want {
			t.Errorf("%+v: got events %q, want %q", tt.who, got, want)
		}
		if err := end(); !errors.Is(err, context.Canceled) {
			t.Errorf("WatchEvents = %v, want Canceled", err)
		}
		if strings.HasPrefix(tt.want, "user") {
			continue
		}
		for _, kind := range []string{"user", "token"} {
			_, end = w.watchEventsAs(tt.who, &controlv1.WatchEventsRequest{Filter: &controlv1.EventFilter{Types: []string{kind}}})
			if err := end(); !errdefs.IsPermissionDenied(err) {
				t.Errorf("%+v, events of type %s: got error %v, want PermissionDenied", tt.who, kind, err)
			}
		}
	}
}

func TestOnlyAdminsSeeWhoMadeAChange(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	before := w.snapshot().Index()
	w.DB.Attribute(func(context.Context) *logv1.Initiator {
		return &logv1.Initiator{Who: "user:alice", Method: "CreateService"}
	})
	w.Create(web())
	for _, c := range []struct {
		role modelv1.UserRole
		want string
	}{{modelv1.UserRole_USER_ROLE_VIEWER, ""}, {modelv1.UserRole_USER_ROLE_ADMIN, "user:alice"}, {modelv1.UserRole_USER_ROLE_OPERATOR, ""}} {
		ctx, stop := context.WithCancel(rpc.WithCaller(t.Context(), rpc.Caller{Kind: rpc.User, UserRole: c.role}))
		e, done := &eventReceiver{ctx: ctx, received: make(chan *controlv1.WatchEventsResponse)}, make(chan error)
		go func() { done <- w.WatchEvents(&controlv1.WatchEventsRequest{After: &before}, e) }()
		<-e.received // the position
		if got := (<-e.received).GetEvents()[0]; got.GetBy() != c.want {
			t.Errorf("%v: got %v, want it by %q", c.role, got, c.want)
		}
		stop()
		<-done
	}
}
