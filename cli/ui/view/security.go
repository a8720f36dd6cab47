package view

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// SecurityDetails are the answers for the view Security.
type SecurityDetails struct {
	Checks []*controlv1.SwarmCheck
	Users  *controlv1.ListUsersResponse
	Tokens []*modelv1.JoinToken
	// AdvisoryAt is when the advisory checks ran, or 0 if they have not run yet. AdvisoryIsKept is true if their results are
	// older than the others.
	AdvisoryAt     int64
	AdvisoryIsKept bool
}

// The view shows this many objects of a check, and of each list beside the checks. A command shows all.
const maxWeakObjects, maxCredentials = 8, 12

type securityPage struct {
	Findings    []securityFinding
	Passed      string
	Note        string
	Credentials []credentialList
	Command     string
}

type securityFinding struct {
	Name, Severity, Risk string
	Icon                 icon
	Objects              []weakObject
	// More counts the objects that are not shown; "" if there are none.
	More string
}

type weakObject struct {
	Name, Detail string
	Commands     []string
}

type credentialList struct {
	ID, Title, Note, Command string
	Items                    []item
}

// Security is the page of "ctl swarm check", with the users, join tokens and certificates of the swarm.
func Security(r Request) *Page {
	d := r.Details.Security
	withoutBody := func(l summary.Lines) *Page {
		return r.page("security", "/security", "Security", headOf(l), securityPage{})
	}
	switch {
	case !r.IsAdmin():
		p := withoutBody(summary.Lines{First: "This view is for admins.", Second: "It lists the weak points of the whole swarm."})
		p.Status = http.StatusForbidden
		return p
	case r.Swarm.Contact != state.Live:
		return withoutBody(summary.Swarm(r.Swarm))
	case r.Details.Err != nil:
		return withoutBody(summary.Lines{First: "The checks have no answer.", Second: r.Details.Err.Error(), Level: summary.Attention})
	case d.Checks == nil:
		return withoutBody(summary.Lines{First: "Checking the swarm…"})
	}
	body := securityPage{Command: r.command("ctl swarm check"), Credentials: []credentialList{
		r.credentials("users", "Users", "ctl user ls", userItems(r.Swarm, d.Users)),
		r.credentials("tokens", "Limited join tokens", "ctl swarm token ls", tokenItems(r.Swarm, d.Tokens)),
		r.credentials("certificates", "Certificates of nodes", "ctl node ls", certificateItems(r.Swarm)),
	}}
	var passed []string
	for _, c := range d.Checks {
		if len(c.GetWeaknesses()) == 0 {
			passed = append(passed, c.GetName())
		} else {
			body.Findings = append(body.Findings, r.securityFinding(c))
		}
	}
	body.Passed, body.Note = strings.Join(passed, ", "), advisoryNote(d)
	lines := summary.Security(d.Checks)
	if d.AdvisoryAt == 0 {
		lines.Second += " " + body.Note
	}
	return r.page("security", "/security", "Security", headOf(lines), body)
}

// advisoryNote names the checks of "ctl swarm check" that have no current result, or returns "".
func advisoryNote(d SecurityDetails) string {
	missing := state.Where(formatter.AdvisoryChecks(), func(name string) bool {
		return !slices.ContainsFunc(d.Checks, func(c *controlv1.SwarmCheck) bool { return c.GetName() == name })
	})
	if d.AdvisoryAt == 0 {
		return "Not checked yet: " + strings.Join(missing, ", ") + "."
	}
	var notes []string
	if len(missing) > 0 {
		notes = append(notes, "Not checked, because the manager is too old: "+strings.Join(missing, ", ")+".")
	}
	if d.AdvisoryIsKept {
		notes = append(notes, "The results about backups and losses are from "+summary.Minute(d.AdvisoryAt)+".")
	}
	return strings.Join(notes, " ")
}

func (r Request) securityFinding(c *controlv1.SwarmCheck) securityFinding {
	icons := map[controlv1.Severity]icon{controlv1.Severity_SEVERITY_HIGH: iconBad, controlv1.Severity_SEVERITY_MEDIUM: iconWarn}
	f := securityFinding{Name: c.GetName(), Severity: formatter.Severity(c.GetSeverity()), Risk: formatter.Title(c.GetRisk()) + ".", Icon: cmp.Or(icons[c.GetSeverity()], iconInfo)}
	for _, w := range atMost(c.GetWeaknesses(), maxWeakObjects) {
		f.Objects = append(f.Objects, weakObject{w.GetObject(), w.GetDetail(), summary.Names(w.GetCommands(), r.command)})
	}
	if more := len(c.GetWeaknesses()) + int(c.GetOmitted()) - len(f.Objects); more > 0 {
		f.More = summary.Number(more)
	}
	return f
}

func (r Request) credentials(id, title, command string, all []item) credentialList {
	list := credentialList{ID: id, Title: title, Note: summary.Number(len(all)), Command: r.command(command), Items: atMost(all, maxCredentials)}
	if len(list.Items) < len(all) {
		list.Note = strconv.Itoa(len(list.Items)) + " of " + list.Note
	}
	return list
}

// endOf says when a certificate or a token ends.
func endOf(now, at int64) string {
	if at <= now {
		return "has expired"
	}
	return "expires in " + summary.Age(time.Duration(at-now))
}

// userItems has first the user whose certificate lasts longest.
func userItems(s *state.Swarm, users *controlv1.ListUsersResponse) (items []item) {
	isLockedOut, now := formatter.LockedOut(users), cmp.Or(users.GetClock(), s.Now)
	longest := func(a, b *modelv1.User) int { return cmp.Compare(formatter.UserEnd(b), formatter.UserEnd(a)) }
	for _, u := range slices.SortedStableFunc(slices.Values(users.GetUsers()), longest) {
		kind, end := "key", formatter.UserEnd(u)
		if u.GetLogin() != nil {
			kind = "login"
		}
		it := item{Name: u.GetName(), Kind: kind, Note: formatter.UserRole(u.GetRole(), u.GetGrants(), u.GetSecrets()...), Users: endOf(now, end), Unused: end <= now}
		if isLockedOut(u) {
			it.Users, it.Unused = "is locked out", true
		}
		items = append(items, it)
	}
	return items
}

// tokenItems has the active tokens, and first the one that lasts longest.
func tokenItems(s *state.Swarm, tokens []*modelv1.JoinToken) (items []item) {
	longest := func(a, b *modelv1.JoinToken) int { return cmp.Compare(b.GetExpiresAt(), a.GetExpiresAt()) }
	for _, t := range slices.SortedStableFunc(slices.Values(tokens), longest) {
		if formatter.TokenStatus(t, time.Unix(0, s.Now)) != "active" {
			continue
		}
		role := "worker"
		if t.GetRole() == modelv1.Role_ROLE_MANAGER {
			role = "manager"
		}
		items = append(items, item{
			Name: cmp.Or(t.GetDescription(), formatter.ShortID(t.GetId())), Kind: role,
			Note: summary.Count(int(t.GetUses())-len(t.GetUsed()), "use") + " left", Users: endOf(s.Now, t.GetExpiresAt()),
		})
	}
	return items
}

// certificateItems has first the node whose certificate ends first.
func certificateItems(s *state.Swarm) (items []item) {
	end := func(n *state.Node) int64 { return n.GetNode().GetCurrent().GetNotAfter() }
	for _, n := range slices.SortedStableFunc(slices.Values(s.Nodes), func(a, b *state.Node) int { return cmp.Compare(end(a), end(b)) }) {
		if c := newCertificate(s, n); c != nil {
			items = append(items, item{Name: n.Name, Kind: c.Issued, Note: c.Renewal, Users: endOf(s.Now, end(n))})
		}
	}
	return items
}
