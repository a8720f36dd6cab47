package conn

import (
	"context"
	"errors"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
)

// testContext returns a context whose certificate expires at notAfter.
func testContext(notAfter time.Time) *contextstore.Context {
	return &contextstore.Context{Credential: &ca.UserCredential{Identity: ca.UserIdentity{Name: "alice", NotAfter: notAfter}}}
}

func TestConnectionErrors(t *testing.T) {
	t.Parallel()
	broke := rpc.Errorf(errdefs.ErrUnavailable, "connection error: desc = transport")
	alert := rpc.Errorf(errdefs.ErrUnavailable, "error reading server preface: remote error: tls: bad certificate")
	later, ago := time.Now().Add(time.Hour), time.Now().Add(-time.Hour)
	for _, tt := range []struct {
		name     string
		cause    error // of the dial or the certificate check
		err      error
		notAfter time.Time
		want     string
		hint     string // set if the user needs another certificate; the exit code is then 1
	}{
		{"connection refused", &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}, broke, later, "tcp://m1:2377: connection refused", ""},
		{"no such name", &net.DNSError{Err: "no such host", Name: "m1"}, broke, later, "tcp://m1:2377: unknown host name", ""},
		{"no response", nil, context.DeadlineExceeded, later, "tcp://m1:2377: no answer within 2s", ""},
		{"a worker answers", errors.New("node x answers with a worker's certificate"), broke, later, "tcp://m1:2377: node x answers with a worker's", ""},
		{"valid certificate rejected", nil, alert, later, "it rejected the certificate of user alice", "ctl user renew alice"},
		{"expired certificate rejected", nil, alert, ago, "certificate of user alice expired at ", "ctl user renew alice"},
		{"connection lost", nil, broke, later, "connection lost", ""},
		{"permission denied", nil, rpc.Errorf(errdefs.ErrPermissionDenied, "user alice was removed"), later, "user alice was removed", ""},
	} {
		who := testContext(tt.notAfter)
		a := &attempt{host: Host{Address: "m1:2377"}, who: who.Credential, err: tt.cause}
		c := (&Conn{hosts: []Host{a.host}, streams: &iostreams.Streams{}}).WithRemote(Remote{UserContext: who})
		err := a.explain(tt.err)
		if !callerRejected(err) {
			err = c.allFailedError([]error{err})
			if (iostreams.Code(err) == iostreams.ExitUnreachable) != (tt.hint == "") {
				t.Errorf("%s: exit %d", tt.name, iostreams.Code(err))
			}
		}
		var hinted *iostreams.Error
		if !strings.Contains(err.Error(), tt.want) || tt.hint != "" && (!errors.As(err, &hinted) || !strings.Contains(hinted.Hint, tt.hint)) {
			t.Errorf("%s: %v, want %q", tt.name, err, tt.want)
		}
	}
}

func TestLastManagerIsTriedFirst(t *testing.T) {
	t.Parallel()
	who := testContext(time.Now())
	who.Last = "c:1"
	who.Managers = &cav1.ManagerList{}
	for i, a := range []string{"a:1", "b:1", "c:1"} {
		who.Managers.Managers = append(who.Managers.Managers, &cav1.Manager{Node: id.ID{byte(i + 1)}.Bytes(), Address: a, Keys: [][]byte{make([]byte, 32)}})
	}
	var got []string
	for _, h := range Managers(who) {
		got = append(got, h.Address)
		if h.Peer.Node.IsZero() || len(h.Peer.Keys) != 1 {
			t.Errorf("%s accepts any peer: %+v", h, h.Peer)
		}
	}
	if strings.Join(got, " ") != "c:1 a:1 b:1" {
		t.Errorf("got order %v, want c:1 a:1 b:1", got)
	}
}

// TestUnknownOutcomeIsRetriedWithSameCaller checks that a change that may have
// been made is retried only at hosts that see the same caller. A socket and the network
// identify the user differently.
func TestUnknownOutcomeIsRetriedWithSameCaller(t *testing.T) {
	t.Parallel()
	c := &Conn{hosts: []Host{{Address: "a:1"}, {Path: "/x"}, {Address: "b:1"}, {Path: "/y"}}}
	for at, want := range [][]bool{{true, false, true, false}, {false, true, false, true}, {true, false, true, false}, {false, true, false, true}} {
		c.current = at
		for other := range c.hosts {
			if got := c.sameCaller(other); got != want[other] {
				t.Errorf("from %s to %s: same caller %v", c.hosts[at], c.hosts[other], got)
			}
		}
	}
}

func TestRemoteManagerNeedsContext(t *testing.T) {
	t.Parallel()
	c := New((iostreams.Streams{}).WithDefaults(), []Host{{Address: "127.0.0.1:1"}})
	err := c.open(t.Context())
	if err == nil || iostreams.Code(err) != iostreams.ExitUsage || !strings.Contains(err.Error(), "no context is selected") {
		t.Errorf("without a context: %v", err)
	}
}

func TestALoginThatMeetsOtherManagersIsToldToLogInAgain(t *testing.T) {
	t.Parallel()
	who := testContext(time.Now().Add(time.Hour))
	a := &attempt{host: Host{Address: "m1:2377"}, who: who.Credential, err: errors.New("node x answers, want y")}
	who.Login = &contextstore.Login{}
	err := (&Conn{hosts: []Host{a.host}, streams: &iostreams.Streams{}}).WithRemote(Remote{UserContext: who}).allFailedError([]error{a.explain(errdefs.ErrUnavailable)})
	if e, ok := errors.AsType[*iostreams.Error](err); !ok || e.Code != iostreams.ExitUnreachable || !strings.Contains(e.Hint, "ctl login") {
		t.Errorf("got %#v, want the hint to log in", err)
	}
}
