package rpc

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

type fakeAuditor struct{ saw []string }

func (a *fakeAuditor) Record(c Caller, code, reason string) {
	a.saw = append(a.saw, strings.TrimSpace(fmt.Sprintf("%s %s %s %s", c.Key(), c.Method, code, reason)))
}

func TestAuditedCalls(t *testing.T) {
	t.Parallel()
	alice := Caller{Kind: User, User: "alice"}
	for name, tt := range map[string]struct {
		policy *rpcv1.Policy
		err    error
		want   string // empty if no record is expected
	}{
		"a change":                      {&rpcv1.Policy{Leader: true}, nil, ""},
		"a read":                        {&rpcv1.Policy{Read: true}, nil, ""},
		"a read of a secret":            {&rpcv1.Policy{Read: true, Shows: true}, nil, "user:alice /x/Y"},
		"a refused change":              {&rpcv1.Policy{Leader: true}, Errorf(errdefs.ErrFailedPrecondition, "no quorum without it"), "user:alice /x/Y FailedPrecondition no quorum without it"},
		"a refused read":                {&rpcv1.Policy{Read: true}, Errorf(errdefs.ErrPermissionDenied, "no"), "user:alice /x/Y PermissionDenied no"},
		"a read of an unknown object":   {&rpcv1.Policy{Read: true}, Errorf(errdefs.ErrNotFound, "service x"), ""},
		"a change of an unknown object": {&rpcv1.Policy{Leader: true}, Errorf(errdefs.ErrNotFound, "service hunter2"), "user:alice /x/Y NotFound"},
		"an invalid change":             {&rpcv1.Policy{Leader: true}, Errorf(errdefs.ErrInvalidArgument, "--env PASSWORD=hunter2"), "user:alice /x/Y InvalidArgument"},
		"a change without a leader":     {&rpcv1.Policy{Leader: true}, Errorf(errdefs.ErrUnavailable, "no leader"), ""},
	} {
		s := &Server{}
		a := &fakeAuditor{}
		s.SetAuditor(a)
		c := &call{method: &method{name: "/x/Y", policy: tt.policy}, caller: alice}
		c.caller.Method = "/x/Y"
		if tt.err == nil {
			s.recordSecretRead(c)
		}
		s.recordRefusal(c, tt.err)
		if got := strings.Join(a.saw, "; "); got != tt.want {
			t.Errorf("%s: recorded %q, want %q", name, got, tt.want)
		}
	}
}

func TestAuditBuffer(t *testing.T) {
	t.Parallel()
	s := &Server{}
	for i := range 2 * maxBuffered {
		s.Record(Caller{Kind: User, User: "uid:0", Method: fmt.Sprint(i)}, "", "")
	}
	a := &fakeAuditor{}
	s.SetAuditor(a)
	s.Record(Caller{Method: "now"}, "", "")
	if len(a.saw) != maxBuffered+1 || a.saw[0] != "user:uid:0 0" || !slices.Contains(a.saw, "anyone now") {
		t.Errorf("recorded %v, want the buffered entries and the new one", a.saw)
	}
	s.SetAuditor(nil)
	s.Record(Caller{}, "", "")
	s.SetAuditor(a)
	if len(a.saw) != maxBuffered+2 {
		t.Errorf("%d records after the auditor was set again, want one more", len(a.saw))
	}
}
