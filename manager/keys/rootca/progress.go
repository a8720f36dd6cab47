package rootca

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxStragglers limits the number of listed stragglers.
const maxStragglers = 1000

// goal is the state that nodes and users are to reach.
type goal struct {
	// issuer is the digest of the root that is to sign their certificates.
	issuer ca.Digest
	// bundle is the digest of all roots that they are to trust.
	bundle ca.Digest
	// unsigned is true while the new root does not sign yet. Then nodes only have to
	// trust it.
	unsigned bool
	// waitsForLogins is true if loginTimeout does not apply.
	waitsForLogins bool
}

// goalOf returns the goal of the rotation's current phase.
func goalOf(r *modelv1.RootCA) goal {
	g := goal{issuer: ca.RootDigest(target(r.GetRotation())), unsigned: r.GetRotation().GetPhase() == phaseTrust}
	g.waitsForLogins = r.GetRotation().GetWaitsForLogins()
	if b, err := ca.ParseBundle(r.GetCertificates()); err == nil { // apply rejects invalid bundles
		g.bundle = b.Digest()
	}
	return g
}

// target returns the root, in DER, that signs after the rotation.
func target(r *modelv1.RootRotation) []byte {
	if r.GetPhase() == modelv1.RootPhase_ROOT_PHASE_BACK {
		return r.GetFrom().GetCertificate()
	}
	return r.GetTo().GetCertificate()
}

// hasTrustedCertificate reports whether a node has a certificate of a trusted root. A pending node has no
// certificate, and a node that missed another rotation has one of a dropped root.
func hasTrustedCertificate(root *modelv1.RootCA, n *modelv1.Node) bool {
	return n.GetMembership() != modelv1.Membership_MEMBERSHIP_PENDING && n.GetCurrent() != nil && store.Trusted(root, n.GetCurrent().GetIssuer())
}

// isConnected reports whether a node has a session.
func isConnected(n *modelv1.Node) bool {
	return n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_READY
}

// trustsRoots reports whether a node has reported that it trusts all current roots.
func (g goal) trustsRoots(n *modelv1.Node) bool {
	return bytes.Equal(n.GetDescription().GetTrusts(), g.bundle[:])
}

// hasRenewed reports whether a node opened its newest session with a certificate of the new
// root. Such a node also trusts the root, because it receives and stores both together.
// If the certificate of the session is unknown, all recorded certificates of the node
// must be of the new root.
func (g goal) hasRenewed(n *modelv1.Node) bool {
	shown, all := n.GetStatus().GetShown(), true
	for _, c := range []*modelv1.Certificate{n.GetCurrent(), n.GetPrevious()} {
		if c == nil {
			continue
		}
		if shown != 0 && c.GetGeneration() == shown {
			return g.issuedByTarget(c)
		}
		all = all && g.issuedByTarget(c)
	}
	return all
}

// reached reports whether a node has reached the goal.
func (g goal) reached(n *modelv1.Node) bool {
	if g.unsigned {
		return g.trustsRoots(n)
	}
	return g.hasRenewed(n)
}

// issuedByTarget reports whether c is a certificate of the new root.
func (g goal) issuedByTarget(c *modelv1.Certificate) bool {
	return bytes.Equal(c.GetIssuer(), g.issuer[:])
}

// reason returns the reason why a node has not reached the goal. It includes a wrong clock,
// because that can be the cause.
func (g goal) reason(n *modelv1.Node) string { return g.state(n) + clock(n.GetStatus()) }

// state describes how far a node is that has not reached the goal.
func (g goal) state(n *modelv1.Node) string {
	s := n.GetStatus()
	switch {
	case s.GetFarewell() == modelv1.Farewell_FAREWELL_LEAVING && !isConnected(n):
		return "it has left the swarm and was not removed: ctl node rm"
	case s.GetState() == modelv1.NodeState_NODE_STATE_DOWN:
		return "down" + since(s) + withDetail(s.GetMessage())
	case !isConnected(n) && s.GetLostSince() == 0 && s.GetSession() == 0:
		return "never connected since it joined"
	case !isConnected(n):
		return "not connected" + since(s) + withDetail(s.GetMessage())
	case g.unsigned || !g.trustsRoots(n) && !g.issuedByTarget(n.GetCurrent()):
		return "connected, but it does not trust the next root yet" + withDetail(s.GetMessage())
	case g.issuedByTarget(n.GetCurrent()):
		return "connected, but not yet with its new certificate" + withDetail(s.GetMessage())
	}
	return "connected, but it has not renewed its certificate" + withDetail(s.GetMessage())
}

// since returns the time at which a node was lost, as text.
func since(s *modelv1.NodeStatus) string {
	if s.GetLostSince() == 0 {
		return ""
	}
	return " since " + time.Unix(0, s.GetLostSince()).UTC().Format(time.RFC3339)
}

// clock describes the difference between a node's clock and the cluster's, or returns ""
// if there is none.
func clock(s *modelv1.NodeStatus) string {
	by, err := id.FromBytes(s.GetClockBy())
	if s.GetClockAhead() == 0 || err != nil {
		return ""
	}
	return fmt.Sprintf("; its clock is %s the swarm's clock, according to manager %s: correct it, and use NTP",
		rpc.FormatClockDifference(time.Duration(s.GetClockAhead())), by.Short())
}

func withDetail(detail string) string {
	if detail == "" {
		return ""
	}
	return ": " + detail
}

// keptIssuers returns the digests of the roots whose users do not have to renew during the rotation in progress.
func keptIssuers(root *modelv1.RootCA) map[string]bool {
	r, ancestors, kept := root.GetRotation(), root.GetAncestors(), map[string]bool{}
	add := func(der []byte) {
		d := ca.RootDigest(der)
		kept[string(d[:])] = true
	}
	if r.GetPhase() != phaseBack {
		ancestors = ancestorsAfter(root)
	}
	for _, link := range ancestors {
		if link.GetKeepsUsers() {
			add(link.GetCertificate())
		}
	}
	if r.GetKeepsUsers() {
		add(target(r))
	}
	return kept
}

// KeepsUser reports whether a rotation is in progress, and the user does not have to renew for it.
func KeepsUser(root *modelv1.RootCA, u *modelv1.User) bool {
	return root.GetRotation() != nil && keptIssuers(root)[string(u.GetCurrent().GetIssuer())]
}

// mustRenew reports whether the rotation waits for a user's certificate, unless it keeps that. It ignores expired
// ones, and in a requested rotation logins after loginTimeout.
// Certificates expire by the clock, which the log time now can be ahead of.
func mustRenew(root *modelv1.RootCA, u *modelv1.User, now, clock time.Time) bool {
	if r := root.GetRotation(); u.GetLogin() != nil && !r.GetWaitsForLogins() && now.UnixNano() >= min(r.GetPhaseAt()+int64(loginTimeout), r.GetDeadline()) {
		return false
	}
	return u.GetCurrent() != nil && u.GetCurrent().GetNotAfter() > clock.UnixNano() && store.AcceptsUserIssuer(root, u.GetCurrent().GetIssuer())
}

// A count has the progress of a rotation.
type count struct {
	nodes, trusting, renewed uint64
	users, usersRenewed      uint64
	// behind is the number of nodes and users that have not reached the goal. stragglers
	// lists the first of them.
	behind     uint64
	stragglers []*modelv1.RootStraggler
	// untrusting is the number of connected nodes that do not trust the new root yet.
	untrusting uint64
	// quorum is true if the managers that have reached the goal are a quorum.
	quorum bool
}

// progress counts the nodes and users that have reached the goal of the running rotation.
func progress(snap *store.Snapshot, now time.Time) count {
	root := snap.Cluster().GetRoot()
	g := goalOf(root)
	var out count
	for n := range snap.Nodes() {
		if hasTrustedCertificate(root, n) {
			out.node(g, n)
		}
	}
	clock, kept := now.Add(-max(0, time.Until(snap.Now()))), keptIssuers(root)
	for u := range snap.Users() {
		if !g.unsigned && !kept[string(u.GetCurrent().GetIssuer())] && mustRenew(root, u, now, clock) {
			out.user(g, u)
		}
	}
	voters, following := 0, 0
	for m := range snap.Members() {
		if !m.GetVoter() {
			continue
		}
		voters++
		if node, err := id.FromBytes(m.GetNode()); err == nil && g.reached(snap.Node(node)) {
			following++
		}
	}
	out.quorum = following > voters/2
	slices.SortFunc(out.stragglers, func(a, b *modelv1.RootStraggler) int {
		return cmp.Or(cmp.Compare(len(a.GetUser()), len(b.GetUser())), cmp.Compare(a.GetName(), b.GetName()),
			bytes.Compare(a.GetNode(), b.GetNode()), bytes.Compare(a.GetUser(), b.GetUser()))
	})
	return out
}

func (c *count) node(g goal, n *modelv1.Node) {
	c.nodes++
	switch {
	case g.trustsRoots(n) || g.reached(n): // a node can connect with its new certificate before it reports the roots
		c.trusting++
	case isConnected(n):
		c.untrusting++
	}
	if g.hasRenewed(n) {
		c.renewed++
	}
	if !g.reached(n) {
		c.addStraggler(&modelv1.RootStraggler{Node: n.GetId(), Name: n.GetDescription().GetHostname(), Reason: g.reason(n)})
	}
}

func (c *count) user(g goal, u *modelv1.User) {
	c.users++
	if g.issuedByTarget(u.GetCurrent()) {
		c.usersRenewed++
		return
	}
	c.addStraggler(&modelv1.RootStraggler{User: u.GetId(), Name: u.GetName(), Reason: g.userReason(u)})
}

// userReason says how the wait for a user ends.
func (g goal) userReason(u *modelv1.User) string {
	const login = "login with a certificate of the previous root: its next command renews it, and the rotation waits at most"
	until := time.Unix(0, u.GetCurrent().GetNotAfter()).UTC().Format(time.RFC3339)
	switch {
	case u.GetLogin() == nil:
		return fmt.Sprintf("certificate of the previous root, valid until %s: run ctl user renew as this user, or ctl user renew %s -o FILE as an admin", until, u.GetName())
	case g.waitsForLogins:
		return login + " until its end at " + until
	}
	return fmt.Sprintf("%s %.0f minutes", login, loginTimeout.Minutes())
}

func (c *count) addStraggler(s *modelv1.RootStraggler) {
	c.behind++
	if len(c.stragglers) < maxStragglers {
		c.stragglers = append(c.stragglers, s)
	}
}

// View returns the current root and the progress of its rotation.
func View(snap *store.Snapshot) *controlv1.RootView {
	root, now := snap.Cluster().GetRoot(), snap.Now()
	out := &controlv1.RootView{
		Certificates: root.GetCertificates(), Last: root.GetLast(), Now: now.UnixNano(), Cluster: snap.Cluster().GetId(),
		External: len(root.GetExternal()) > 0,
	}
	r := root.GetRotation()
	if r == nil {
		return out
	}
	c := progress(snap, now)
	out.Rotation = &controlv1.RotationView{
		Id: r.GetId(), Phase: r.GetPhase(), Target: target(r), StartedAt: r.GetStartedAt(), Deadline: r.GetDeadline(),
		OnStraggler: r.GetOnStraggler(), By: r.GetBy(), Nodes: c.nodes, Trusting: c.trusting, Renewed: c.renewed,
		Users: c.users, UsersRenewed: c.usersRenewed, Stragglers: c.stragglers, Behind: c.behind, WaitsForLogins: r.GetWaitsForLogins(),
		KeepsUsers: r.GetKeepsUsers() || r.GetPhase() == phaseBack,
	}
	return out
}

// WaitsFor returns why a rotation that has begun to renew certificates waits for a node, or "".
func WaitsFor(root *modelv1.RootCA, n *modelv1.Node) string {
	if root.GetRotation() == nil || !hasTrustedCertificate(root, n) {
		return ""
	}
	if g := goalOf(root); !g.unsigned && !g.reached(n) {
		return g.reason(n)
	}
	return ""
}
