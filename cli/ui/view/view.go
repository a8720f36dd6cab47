// Package view turns a swarm into the HTML of the web page. Each view is a function from a Request to a Page, and
// Page.Render returns a Document, whose differences from an earlier one update an open tab.
//
// It owns the templates, the style sheet, the script, the paths and the limits of each list. It makes no calls.
//
// Invariants:
//
//   - A page depends only on its Request.
//   - Text from nodes, containers and users is escaped, and so are its control and bidi characters.
//   - No page has inline styles or scripts, which the content security policy forbids.
package view

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/action"
	"github.com/skep-project/skep/cli/ui/logs"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// A Viewer is the user of the page.
type Viewer struct {
	// Name and Role are those of the certificate. Both are zero at the socket of a node, where all is permitted.
	Name string
	Role modelv1.UserRole
	// Grants are the roles in teams, of which Role is the highest. The context of an older version has none.
	Grants []*modelv1.Grant
	// Context is the name of the user's context, or "".
	Context string
	// Flags select the swarm in the commands on the page: "--context prod". They are empty if ctl needs none.
	Flags string
}

// May reports whether the viewer has a permission.
func (v Viewer) May(need rpcv1.Need) bool { return v.Role == 0 || rpc.Grants(v.Role, need) }

// A Request is what a page is made from.
type Request struct {
	Swarm  *state.Swarm
	Viewer Viewer
	// Ref is the name of the service, stack or node in the path.
	Ref string
	// Number is that of the deployment in the path, or 0.
	Number  uint64
	Query   url.Values
	Details Details
	// Output contains the log lines, for the pages that show some.
	Output Output
}

// Details are the answers that only one page needs. Those that are missing are left out.
type Details struct {
	Findings []*controlv1.Finding
	// LastOutput has the last log lines of the task that has failed.
	LastOutput   []logs.Line
	Certificates []*controlv1.ServiceCertificateView
	// Network is the answer about the links of a node, or about two services.
	Network  *controlv1.CheckNodeNetworkResponse
	Volumes  []*controlv1.VolumeView
	Files    []*modelv1.File
	Users    []*controlv1.FileUser
	Teams    []*controlv1.TeamView
	Security SecurityDetails
	// ClusterVolumes has those of the node on its page, and otherwise all.
	ClusterVolumes []*controlv1.ClusterVolumeView
	History        History
	// Err is the error of the call that the user has asked for.
	Err error
}

// Output is the result of reading logs.
type Output struct {
	logs.Search
	// Warnings are the reasons for which lines are missing.
	Warnings []string
	// Omitted counts the matches before the first line of the page.
	Omitted int
}

// A Page is a view with its values.
type Page struct {
	// Status is the HTTP status.
	Status int
	// Live is the URL of the stream of updates. Theme is "dark", "light" or "". The caller sets both.
	Live, Theme string

	// The templates read the other exported fields.
	Title  string
	Frame  frame
	Head   head
	Body   any
	layout string // name of the template
}

// Layout names the structure of the page. Patches cannot turn a page into one with another layout.
func (p *Page) Layout() string { return p.layout }

// A frame is what surrounds each view.
type frame struct {
	Swarm, Nav, Services, Nodes string
	User, UserNote, Source      string
	Teams                       int
	Admin                       bool
	// Alert is the first line about the swarm if a node or the quorum is lost. Stale says how old the state is.
	Alert, Stale string
	// Notice is true if the head of the view does not show Alert.
	Notice bool
}

// A head contains the first two lines of a view.
type head struct {
	Path          []link
	Icon          icon
	Hex           hex
	Alert         bool
	First, Second string
	Actions       []link
}

type link struct {
	Text, Path string
	// Dialog is true if the script shows the form at Path as a dialog.
	Dialog bool
}

// page returns a page. nav is the path of its entry in the navigation.
func (r Request) page(layout, nav, title string, h head, body any) *Page {
	s := r.Swarm
	f := frame{
		Swarm: cmp.Or(r.Viewer.Context, strings.TrimPrefix(s.Name, "default"), "Skep"), Nav: nav, Stale: stale(s), Notice: !h.Alert,
		User: r.Viewer.Name, Teams: len(s.Teams), Admin: r.IsAdmin(),
	}
	if r.Viewer.Role != 0 {
		f.UserNote = formatter.UserRole(r.Viewer.Role, r.Viewer.Grants)
	}
	if n := s.Source(); n != nil {
		f.Source, f.Services, f.Nodes = n.Name, summary.Number(len(s.Services)), summary.Number(len(s.Nodes))
	}
	if lines := summary.Swarm(s); lines.Level == summary.Alert {
		f.Alert, title = lines.First, strings.TrimSuffix(lines.First, ".")
	}
	return &Page{Status: http.StatusOK, Title: title + " · " + f.Swarm, Frame: f, Head: h, Body: body, layout: layout}
}

// stale returns how old the state is, or "" if it is current.
func stale(s *state.Swarm) string {
	switch source := s.Source(); {
	case s.Contact == state.Live:
		return ""
	case source == nil:
		return "No state has been read yet."
	case s.Contact == state.NoLeader:
		return "What follows is the last state that " + source.Name + " received, at " + summary.Minute(s.AsOf) + "."
	}
	return "What follows is the last state, read at " + summary.Clock(s.AsOf) + "."
}

// headOf returns the head for the lines of a summary.
func headOf(l summary.Lines) head {
	h := head{First: l.First, Second: l.Second}
	switch l.Level {
	case summary.Alert:
		h.Alert, h.Hex = true, hexDown
	case summary.Attention:
		h.Icon = iconBad
	}
	return h
}

// command returns a command line for the swarm of the viewer.
func (r Request) command(line string) string {
	if rest, ok := strings.CutPrefix(line, "ctl "); ok && r.Viewer.Flags != "" {
		return "ctl " + r.Viewer.Flags + " " + rest
	}
	return line
}

// IsAdmin reports whether the viewer is an admin of the whole swarm.
func (r Request) IsAdmin() bool { return !r.Swarm.InTeams && r.Viewer.May(rpcv1.Need_NEED_ADMIN) }

// Permits reports whether the viewer may use an action. The user of teams may change only services, with the role in their team.
func (r Request) Permits(a *action.Action, t action.Target) bool {
	if r.Swarm.InTeams && t.Service == nil {
		return false
	}
	team := r.Swarm.TeamOf(t.Name())
	for _, g := range r.Viewer.Grants {
		if g.GetTeam() == team {
			return rpc.Grants(g.GetRole(), a.Need)
		}
	}
	return r.Viewer.May(a.Need)
}

// actions returns the buttons for a target. Without a leader there are none.
func (r Request) actions(t action.Target) (links []link) {
	for _, a := range action.Offered(t) {
		if r.Permits(a, t) && r.Swarm.Contact == state.Live {
			links = append(links, link{Text: a.Label, Path: actionPath(t, a), Dialog: true})
		}
	}
	return links
}

func servicePath(name string) string { return "/services/" + url.PathEscape(name) }
func nodePath(n *state.Node) string  { return "/nodes/" + n.Ref }

func stackPath(name string) string {
	if name == "" {
		return "/services"
	}
	return "/stacks/" + name
}

// TargetPath returns the path of the page that shows the target of an action.
func TargetPath(t action.Target) string {
	switch {
	case t.Service != nil:
		return servicePath(t.Service.Name)
	case t.Node != nil:
		return nodePath(t.Node)
	}
	return "/nodes"
}

func actionPath(t action.Target, a *action.Action) string {
	if t.Name() == "" {
		return "/" + a.Name
	}
	return TargetPath(t) + "/" + a.Name
}

// nodeLink returns the link to a node, which can be nil.
func nodeLink(n *state.Node) link {
	if n == nil {
		return link{}
	}
	return link{Text: n.Name, Path: nodePath(n)}
}

// pageRows limits the rows of a long list. A link leads to the next ones.
const pageRows = 100

// paged returns the part of a list that the parameter "from" selects, and the link to the next part, or nil.
func paged[T any](r Request, list []T) (part []T, next *link) {
	from, _ := strconv.Atoi(r.Query.Get("from")) // any other text means the first part
	from = min(max(0, from), len(list))
	to := min(from+pageRows, len(list))
	if to < len(list) {
		next = &link{Text: "The next " + summary.Number(min(pageRows, len(list)-to)) + " of " + summary.Number(len(list)), Path: "?from=" + strconv.Itoa(to)}
	}
	return list[from:to], next
}

// atMost returns the first n elements of a list. The caller must say on the page that there are more.
func atMost[T any](list []T, n int) []T { return list[:min(len(list), n)] }

// shortened returns the first n elements of a list. If there are more, it adds the element that rest makes from their number.
func shortened[T any](list []T, n int, rest func(more int) T) []T {
	if len(list) <= n {
		return list
	}
	return append(slices.Clone(list[:n]), rest(len(list)-n))
}

// notShown counts the things that a list leaves out: "3 more events are not shown." It returns "" if there are none.
func notShown(more int, thing string) string {
	if more <= 0 {
		return ""
	}
	return summary.Count(more, "more "+thing) + summary.Verb(more, " is", " are") + " not shown."
}

// These functions make the last element of a shortened list.
func plusMore(more int) string      { return "+" + summary.Number(more) }
func andMore(more int) string       { return "and " + summary.Number(more) + " more" }
func moreSettings(more int) setting { return setting{Name: "…", Text: notShown(more, "row")} }
func moreItems(more int) item       { return item{Name: andMore(more), Unused: true} }
func moreOptions(more int) option   { return option{Text: andMore(more), Disabled: true} }

// NotFound is the page for a path that leads to nothing. It becomes another one if the object appears.
func NotFound(r Request, what string) *Page {
	p := r.page("empty", "", "Not found", head{
		Path: []link{{Text: "Services", Path: "/"}}, First: "There is no " + what + ".", Second: "It was removed, or the address has a mistake.",
	}, nil)
	p.Status = http.StatusNotFound
	return p
}
