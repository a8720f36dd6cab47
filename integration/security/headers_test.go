package security

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/internal/rpc"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// headerValues has a value for each header that clients and managers can add to a call. A
// new header needs one, and new rows in accessTable if it changes what a caller may do.
var headerValues = map[string]string{
	"skep-stale":      "1",
	"skep-forwarded":  "1",
	"skep-caller-bin": `{"kind":2,"user":"uid:0"}`, // root on the socket of a manager
}

// accessTable states which methods accept each kind of caller. The rows "forwarding" are for calls
// with both headers of a forwarded call, in the name of root on a manager. All other
// combinations of headers must change nothing, or have the call refused.
//
//	yes     the method accepts the caller
//	leader  the same, but only for methods that the leader answers
//	-       the manager refuses the call
const accessTable = `
caller                       ping  enroll  renew  worker  member  manager  own     discover  view    operate  exec    supply  rotate  admin   local
no certificate               yes   yes     -      -       -       -        -       -         -       -        -       -       -       -       -
a node awaiting approval     yes   yes     -      -       -       -        -       -         -       -        -       -       -       -       -
an expired worker            yes   yes     yes    -       -       -        -       -         -       -        -       -       -       -       -
a worker                     yes   yes     yes    yes     -       -        -       -         -       -        -       -       -       -       -
a demoted manager            yes   yes     yes    yes     -       -        -       -         -       -        -       -       -       -       -
a manager                    yes   yes     yes    yes     yes     yes      -       -         -       -        -       -       -       -       -
a manager, forwarding        -     leader  -      -       -       -        leader  leader    leader  leader   leader  leader  leader  leader  -
a discovery client           yes   yes     -      -       -       -        yes     yes       -       -        -       -       -       -       -
a viewer                     yes   yes     -      -       -       -        yes     yes       yes     -        -       -       -       -       -
an operator                  yes   yes     -      -       -       -        yes     yes       yes     yes      yes     yes     -       -       -
a rotator                    yes   yes     -      -       -       -        yes     -         -       -        -       -       yes     -       -
a supplier                   yes   yes     -      -       -       -        yes     -         -       -        -       yes     -       -       -
an admin                     yes   yes     -      -       -       -        yes     yes       yes     yes      yes     yes     yes     yes     -
`

// needColumns maps the policies for users to columns of accessTable.
var needColumns = map[rpcv1.Need]string{
	rpcv1.Need_NEED_BELONG: "own", rpcv1.Need_NEED_DISCOVER: "discover", rpcv1.Need_NEED_VIEW: "view", rpcv1.Need_NEED_LOGS: "view", rpcv1.Need_NEED_OPERATE: "operate",
	rpcv1.Need_NEED_EXEC: "exec", rpcv1.Need_NEED_SUPPLY: "supply", rpcv1.Need_NEED_ROTATE: "rotate", rpcv1.Need_NEED_ADMIN: "admin",
}

// column returns the column of accessTable for a method.
func (m method) column() string {
	switch {
	case m.path() == raftv1.Raft_Ping_FullMethodName:
		return "ping"
	case isPublic(m):
		return "enroll"
	case m.path() == cav1.Authority_Renew_FullMethodName:
		return "renew"
	case m.allows(rpcv1.Who_WHO_USER) && m.policy.GetLocal():
		return "local"
	case m.allows(rpcv1.Who_WHO_USER):
		return needColumns[m.policy.GetNeeds()]
	case m.allows(rpcv1.Who_WHO_MANAGER), m.allows(rpcv1.Who_WHO_MEMBER):
		return "manager"
	}
	if slices.Contains(workerMethods, m.path()) {
		return "worker"
	}
	return "member"
}

// parseAccess returns the cells of accessTable by caller and column.
func parseAccess(t *testing.T) map[string]map[string]string {
	t.Helper()
	lines := strings.Split(strings.TrimSpace(accessTable), "\n")
	const nameWidth = 29
	columns := strings.Fields(lines[0][nameWidth:])
	out := map[string]map[string]string{}
	for _, line := range lines[1:] {
		cells := strings.Fields(line[nameWidth:])
		if len(cells) != len(columns) {
			t.Fatalf("accessTable: %d cells in %q, want %d", len(cells), line, len(columns))
		}
		row := map[string]string{}
		for i, cell := range cells {
			row[columns[i]] = cell
		}
		out[strings.TrimSpace(line[:nameWidth])] = row
	}
	for m := range methods() {
		if !slices.Contains(columns, m.column()) {
			t.Errorf("accessTable has no column for %s: add its need to needColumns", m.path())
		}
	}
	return out
}

// headerSets returns every combination of the headers.
func headerSets(t *testing.T) (sets []metadata.MD) {
	t.Helper()
	names := rpc.RequestHeaders()
	for set := range 1 << len(names) {
		md := metadata.MD{}
		for i, name := range names {
			if headerValues[name] == "" {
				t.Fatalf("headerValues has no value for the header %s", name)
			}
			if set>>i&1 == 1 {
				md.Set(name, headerValues[name])
			}
		}
		sets = append(sets, md)
	}
	return sets
}

// actsOnEmptyRequest maps the methods that change the swarm although the request is empty to a
// column of accessTable. Callers with access to that column do not call the method.
var actsOnEmptyRequest = map[string]string{
	raftv1.Members_Leave_FullMethodName:                "member", // nothing to leave for a worker
	controlv1.Control_RaiseFeatureLevel_FullMethodName: "admin",
}

// TestEveryHeaderFromEveryCaller calls every method with every combination of headers.
func TestEveryHeaderFromEveryCaller(t *testing.T) {
	s := sharedSwarm(t)
	table, sets := parseAccess(t), headerSets(t)
	leader, followers := s.leader(t)
	check := func(who string, a attacker) {
		row := table[who]
		if row == nil {
			t.Fatalf("accessTable has no row %q", who)
		}
		for _, m := range []*host{leader, followers[0]} {
			checkAccess(t, who, a, m, sets, row, table[who+", forwarding"])
		}
	}
	check("no certificate", anonymous("127.0.0.81"))
	check("a node awaiting approval", s.awaitingApproval(t))
	worker, joined := s.newWorker(t)
	check("an expired worker", s.expired(t, worker, joined.Credential.Identity))
	check("a worker", worker)
	for who, role := range map[string]modelv1.UserRole{
		"a discovery client": modelv1.UserRole_USER_ROLE_DISCOVERY, "a supplier": modelv1.UserRole_USER_ROLE_SUPPLIER,
		"a viewer": modelv1.UserRole_USER_ROLE_VIEWER, "an operator": modelv1.UserRole_USER_ROLE_OPERATOR,
		"a rotator": modelv1.UserRole_USER_ROLE_ROTATOR, "an admin": modelv1.UserRole_USER_ROLE_ADMIN,
	} {
		user, _ := s.user(t, "headers-"+rpc.RoleName(role), role)
		check(who, user)
	}

	fourth, err := s.host("m4-headers")
	if err != nil {
		t.Fatal(err)
	}
	defer fourth.kill()
	if err := fourth.join(s.managers[0], asManager); err != nil {
		t.Fatal(err)
	}
	manager := fourth.copyAttacker(t)
	check("a manager", manager)
	fourth.kill()
	if _, err := s.managers[0].ctl("node", "demote", fourth.name); err != nil {
		t.Fatal(err)
	}
	check("a demoted manager", manager)
}

// checkAccess calls every method with every combination of headers, each combination on a
// connection of its own. forwarding is the row for forwarded calls; nil if the caller may forward
// none.
func checkAccess(t *testing.T, who string, a attacker, m *host, sets []metadata.MD, row, forwarding map[string]string) {
	t.Helper()
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, headers := range sets {
		cells := row
		if len(headers.Get("skep-forwarded")) > 0 {
			cells = nil
			if len(headers.Get("skep-caller-bin")) > 0 {
				cells = forwarding
			}
		}
		cc := a.conn(t, m)
		wg.Go(func() { checkRow(t, who+" at "+m.name, cc, headers, cells) })
	}
}

// checkRow calls every method with the same headers, one after the other, because a caller without a
// certificate may have only four calls open.
func checkRow(t *testing.T, who string, cc *grpc.ClientConn, headers metadata.MD, cells map[string]string) {
	t.Helper()
	for m := range methods() {
		cell := cells[m.column()]
		want := cell == "yes" || cell == "leader" && m.policy.GetLeader()
		if column := actsOnEmptyRequest[m.path()]; want && column != "" && cells[column] != "-" {
			continue
		}
		ctx, stop := context.WithTimeout(metadata.NewOutgoingContext(t.Context(), headers), soon)
		err := m.call(ctx, cc)
		stop()
		if refused(m, err) == want || errdefs.IsDeadlineExceeded(err) {
			t.Errorf("%s calls %s (%s) with the headers %v: %v, want accepted: %t",
				who, m.path(), m.column(), slices.Sorted(maps.Keys(headers)), err, want)
		}
	}
}

// deniesEmptyRequest has the errors of methods that accept the caller, and then deny an empty
// request.
var deniesEmptyRequest = map[string]string{
	cav1.Authority_Enroll_FullMethodName:   "join token refused: token: want 4 parts",
	dispatchv1.Streams_Dial_FullMethodName: "the caller is not the manager that wants it",
}

// refused reports whether a manager refused a call because of the caller or the forwarder.
func refused(m method, err error) bool {
	if err == nil {
		return false
	}
	if text := deniesEmptyRequest[m.path()]; text != "" && strings.Contains(err.Error(), text) {
		return false
	}
	return denied(err) || strings.Contains(err.Error(), ": forwarded ") && (errdefs.IsUnavailable(err) || errdefs.IsInvalidArgument(err))
}

// copyAttacker returns an attacker with a copy of a host's current key.
func (h *host) copyAttacker(t *testing.T) attacker {
	t.Helper()
	_, me := h.copyKeys(t)
	cred, err := me.Credential()
	if err != nil {
		t.Fatal(err)
	}
	return attacker{chain: cred.Chain, key: me.Key, from: "127.0.0.82"}
}

// awaitingApproval requests to join with a token that needs an operator's approval. The node has
// no certificate until then.
func (s *swarm) awaitingApproval(t *testing.T) attacker {
	t.Helper()
	a := anonymous("127.0.0.83")
	text, _ := s.token(t, &controlv1.CreateTokenRequest{Approve: true})
	got, err := enroll(t, a.conn(t, s.managers[0]), text, csrOf(t, newKey(t)))
	if err != nil || got.GetPending() == nil {
		t.Fatalf("join with a token that needs approval: %v, %v; want pending", got, err)
	}
	return a
}

// expired returns the attacker with an expired certificate for the same key and generation.
func (s *swarm) expired(t *testing.T, a attacker, who ca.Identity) attacker {
	t.Helper()
	i, err := issue.New([][]byte{s.root.der}, s.root.key)
	if err != nil {
		t.Fatal(err)
	}
	csr := csrOf(t, a.key)
	pub, err := ca.ParseCSR(csr)
	if err != nil {
		t.Fatal(err)
	}
	p := ca.Profile{Cluster: who.Cluster, Node: who.Node, Role: who.Role, Generation: who.Generation, Lifetime: ca.MinLifetime}
	record, err := i.Prepare(p, pub, time.Now().Add(-2*time.Hour))
	if err == nil {
		a.chain, err = i.Sign(p.Cluster, p.Node, record, csr)
	}
	if err != nil {
		t.Fatalf("sign an expired certificate: %v", err)
	}
	return a
}
