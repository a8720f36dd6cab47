package view

import (
	"cmp"
	"fmt"
	"html/template"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/internal/natural"
)

type eventRow struct {
	ID, Time, Who, Text, By string
	Icon                    icon
	// Folded are the events that followed a node's failure, and FoldedNote counts them.
	Folded     []eventRow
	FoldedNote string
}

var entryIcons = map[summary.Kind]icon{
	summary.Note: iconInfo, summary.Edit: iconInfo, summary.Success: iconOK, summary.Run: iconOK, summary.Warning: iconWarn, summary.Failed: iconBad,
}

// maxEventText limits the characters of an event.
const maxEventText = 160

func eventRows(entries []summary.Entry) (rows []eventRow) {
	for _, e := range entries {
		row := eventRow{Time: summary.Clock(e.At), Who: e.Who, Text: cut(e.Text, maxEventText), Icon: entryIcons[e.Kind]}
		if e.Kind == summary.Edit {
			row.By = e.User()
		}
		if n := len(e.Aftermath); n > 0 {
			row.ID, row.FoldedNote = fmt.Sprintf("e-%d-%s", e.Index, formatter.ShortID(e.GetId())), summary.Count(n, "task")+" started after it"
			if row.Folded = eventRows(atMost(e.Aftermath, maxRows)); n > maxRows {
				row.FoldedNote += fmt.Sprintf("; the last %d are listed", maxRows)
			}
		}
		rows = append(rows, row)
	}
	return rows
}

// recentRows returns rows for a list that has no headings for the days.
func recentRows(s *state.Swarm, entries []summary.Entry) []eventRow {
	rows := eventRows(entries)
	for i, e := range entries {
		if name := dayName(s, e.At); name != today {
			rows[i].Time = name
		}
	}
	return rows
}

// A timeline shows the last day. It ends at the next full hour, so that its marks move only once an hour.
type timeline struct {
	Hours []string
	Lanes []lane
	// Note counts the lanes that are left out.
	Note string
}

type lane struct {
	Name  string
	Track template.HTML
}

const (
	// maxOverviewLanes and maxLanes limit the lanes below that of the nodes. Those with the latest events stay.
	maxOverviewLanes = 5
	maxLanes         = 12
	// maxMarks limits the marks of a lane. The newest stay.
	maxMarks = 30
)

func swarmTimeline(s *state.Swarm, entries []summary.Entry, limit int) timeline {
	nodes := state.Where(entries, func(e summary.Entry) bool { return e.GetType() == "node" })
	t := newTimeline(s, entries, limit, func(s *state.Service) string { return cmp.Or(s.Stack, "Services") })
	t.Lanes = slices.Insert(t.Lanes, 0, lane{"Nodes", track(s, nodes)})
	return t
}

func stackTimeline(s *state.Swarm, stack *state.Stack) timeline {
	return newTimeline(s, summary.History(s.Events), maxLanes, func(s *state.Service) string {
		if s.Stack != stack.Name {
			return ""
		}
		return s.ShortName()
	})
}

// newTimeline returns the lanes that have marks. laneOf returns "" for a service that has none.
func newTimeline(s *state.Swarm, entries []summary.Entry, limit int, laneOf func(*state.Service) string) (t timeline) {
	var names []string
	byLane := map[string][]summary.Entry{}
	for _, e := range entries {
		if svc := s.Service(e.Service); svc != nil && laneOf(svc) != "" && markClass(e) != "" {
			if byLane[laneOf(svc)] = append(byLane[laneOf(svc)], e); len(byLane[laneOf(svc)]) == 1 {
				names = append(names, laneOf(svc))
			}
		}
	}
	for _, name := range slices.SortedFunc(slices.Values(atMost(names, limit)), natural.Compare) {
		t.Lanes = append(t.Lanes, lane{name, track(s, byLane[name])})
	}
	t.Note = notShown(len(names)-limit, "row")
	for _, hours := range []time.Duration{1, 7, 13, 19} { // where the style sheet puts them
		t.Hours = append(t.Hours, summary.Minute(timelineStart(s)+int64(hours*time.Hour)))
	}
	return t
}

func timelineStart(s *state.Swarm) int64 {
	return time.Unix(0, s.Now).Truncate(time.Hour).Add(time.Hour - state.EventAge).UnixNano()
}

// markClass returns the class of an entry's mark, or "" if it has none.
func markClass(e summary.Entry) string {
	switch {
	case e.Kind == summary.Failed:
		return "bad"
	case e.Kind == summary.Run:
		return "job"
	case e.Kind != summary.Edit:
		return ""
	case e.Attribute("revision.new") != "":
		return "up"
	}
	return "info"
}

// track draws the marks of entries, which come newest first. Of those with one place and class, it draws the newest.
func track(s *state.Swarm, entries []summary.Entry) template.HTML {
	var marks []string
	cutOff := ""
	taken, start := map[string]bool{}, timelineStart(s)
	for _, e := range entries {
		class, halfPercents := markClass(e), 200*(e.At-start)/int64(state.EventAge)
		place := fmt.Sprintf(`class="%s" x="%g%%"`, class, float64(halfPercents)/2)
		if class == "" || e.At < start || taken[place] {
			continue
		}
		if len(marks) == maxMarks {
			cutOff = `<text class="cut" y="14">…<title>Earlier events are not shown</title></text>`
			break
		}
		size := `y="6" height="10"`
		if taken[place] = true; class == "bad" {
			size = `y="3" height="16"`
		}
		title := template.HTMLEscapeString(summary.Minute(e.At) + " " + e.Who + " " + cut(e.Text, maxNote))
		marks = append(marks, fmt.Sprintf(`<rect %s width="4" %s rx="1"><title>%s</title></rect>`, place, size, title))
	}
	slices.Reverse(marks)
	return svg(`<svg class="track" width="100%%" height="22" role="img" aria-label="%s"><rect class="rail" y="10.5" width="100%%" height="1"/>%s</svg>`,
		summary.Count(len(marks), "mark"), cutOff+strings.Join(marks, ""))
}

type eventsPage struct {
	Timeline     timeline
	Query        string
	Kinds        []option
	Kind, Note   string
	Days         []day
	Failures     []failureRow
	MoreFailures string
	Command      string
}

type day struct {
	Name   string
	Events []eventRow
}

type failureRow struct {
	Hex                    hex
	Node, When, Cause, End string
}

// Events is the page of the last day. The parameter "q" selects a text, and "kind" is "changes" or "failures".
func Events(r Request) *Page {
	s, entries := r.Swarm, summary.History(r.Swarm.Events)
	body := eventsPage{
		Timeline: swarmTimeline(s, entries, maxLanes), Query: r.Query.Get("q"), Kind: r.Query.Get("kind"),
		Command: r.command("ctl events --since 24h"),
	}
	body.Failures, body.MoreFailures = failureRows(s)
	for _, o := range []option{{Text: "All"}, {Value: "changes", Text: "Changes by people"}, {Value: "failures", Text: "Failures"}} {
		body.Kinds = append(body.Kinds, option{Value: o.Value, Text: o.Text, Selected: o.Value == body.Kind})
	}
	selected := state.Where(entries, body.selects)
	switch {
	case len(selected) == 0:
		body.Note = "No events."
	case len(selected) > pageRows:
		body.Note = fmt.Sprintf("The last %d of %s are shown.", pageRows, summary.Number(len(selected)))
	}
	for _, e := range atMost(selected, pageRows) {
		if name := dayName(s, e.At); len(body.Days) == 0 || body.Days[len(body.Days)-1].Name != name {
			body.Days = append(body.Days, day{Name: name})
		}
		d := &body.Days[len(body.Days)-1]
		d.Events = append(d.Events, eventRows([]summary.Entry{e})...)
	}
	return r.page("events", "/events", "Events", headOf(summary.Events(s, entries)), body)
}

func (p eventsPage) selects(e summary.Entry) bool {
	if p.Kind == "changes" && e.Kind != summary.Edit || p.Kind == "failures" && e.Kind < summary.Warning {
		return false
	}
	return contains(e.Who+" "+e.Text+" "+e.User(), p.Query)
}

// contains reports whether a text contains a part, whatever the case.
func contains(text, part string) bool {
	return strings.Contains(strings.ToLower(text), strings.ToLower(strings.TrimSpace(part)))
}

const today = "Today"

func dayName(s *state.Swarm, at int64) string {
	switch days := s.Now/int64(24*time.Hour) - at/int64(24*time.Hour); {
	case days <= 0:
		return today
	case days == 1:
		return "Yesterday"
	}
	return time.Unix(0, at).UTC().Format("2 Jan 2006")
}

// failureRows returns the newest failures, and a note about the others.
func failureRows(s *state.Swarm) (rows []failureRow, more string) {
	failures := summary.NodeFailures(s)
	for _, f := range atMost(failures, maxRows) {
		row := failureRow{Hex: hexDown, Node: f.Name, When: dayName(s, f.At) + " " + summary.Minute(f.At), Cause: formatter.Title(cut(f.Reason, maxEventText)), End: "Still down"}
		if f.Bound == state.AtMost {
			row.When, row.Cause = dayName(s, f.LostAt)+" "+summary.Minute(f.LostAt), "Lost while the swarm had no leader"
		}
		if f.Restart && f.Bound != state.AtMost {
			row.Hex, row.End = hexReady, "Back at that time"
		} else if f.BackAt != 0 {
			row.Hex, row.End = hexReady, "Back after "+f.Away()
		} else if s.NodeByID(f.Node) == nil {
			row.Hex, row.End = hexOff, "Removed"
		}
		if f.Took > 0 {
			row.End += ". " + formatter.Count(f.Tasks, "task") + " ran elsewhere after " + f.Bound.Of(summary.Seconds(f.Took))
		}
		rows = append(rows, row)
	}
	return rows, notShown(len(failures)-len(rows), "failure")
}
