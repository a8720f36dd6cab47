package view

import (
	"cmp"
	"fmt"
	"html/template"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/logs"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
)

const (
	// ServiceLines is the number of lines with which the page of a service begins.
	ServiceLines = 20
	// maxLogTasks limits the tasks whose output a page reads. Beyond it, the user must choose fewer.
	maxLogTasks = 1000
	// maxLine limits the characters of a line, and maxLogText the bytes of the lines with which a page begins.
	maxLine    = 2000
	maxLogText = 16 << 10
	// searchLines and plainLines are the matches that all tasks together send for a search, and the lines without one.
	// No task sends more than maxTail.
	searchLines = 50_000
	plainLines  = 5000
	maxTail     = 5000
	// maxPageLines is the number of lines beyond which the script drops the oldest.
	maxPageLines = 5000
)

// A LogScope states which lines a page shows.
type LogScope struct {
	// Refs are services or slots. If it is empty, the page reads nothing.
	Refs  []string
	Query logs.Query
	// Age is the maximum age of a line, or 0 for no limit. Tail limits the lines of each task.
	Age  time.Duration
	Tail int

	name     string // of the stack or service; "" for all
	services []*state.Service
	tasks    int
}

// ServiceScope returns the scope for the page of a service. Of many slots it contains the worst.
func ServiceScope(r Request) LogScope {
	s := r.Swarm.Service(r.Ref)
	if s == nil {
		return LogScope{}
	}
	scope := LogScope{Refs: []string{s.ID()}, Tail: ServiceLines}
	if len(s.Slots) > maxSlots {
		scope.Refs, scope.Tail = nil, 2
		for _, slo := range worstSlots(s.Slots)[:maxRows] {
			scope.Refs = append(scope.Refs, taskRef(slo))
		}
	}
	return scope
}

func taskRef(s *state.Slot) string {
	if s.Service.IsGlobal() {
		return formatter.ID(s.Task.GetTask().GetId())
	}
	return s.Name()
}

// ages are the values of the parameter "since". The first is the default.
var ages = []struct {
	value, text string
	age         time.Duration
}{{"15m", "15 minutes", 15 * time.Minute}, {"1h", "1 hour", time.Hour}, {"24h", "24 hours", 24 * time.Hour}}

// LogsScope returns the scope for the parameters of the page of logs: "in" is a stack or a service, "q" a text.
func LogsScope(r Request) LogScope {
	s, in := r.Swarm, r.Query.Get("in")
	scope := LogScope{Query: logs.NewQuery(r.Query.Get("q")), Age: ages[0].age, name: in}
	for _, a := range ages {
		if a.value == r.Query.Get("since") {
			scope.Age = a.age
		}
	}
	switch stack, svc := s.Stack(in), s.Service(in); {
	case in == "":
		scope.services = s.Services
	case stack != nil:
		scope.services = stack.Services
	case svc != nil:
		scope.services = []*state.Service{svc}
	}
	for _, s := range scope.services {
		scope.tasks += max(1, len(s.Slots))
	}
	if scope.tasks <= maxLogTasks {
		scope.Refs = summary.Names(scope.services, (*state.Service).ID)
	}
	lines := plainLines
	if r.Query.Get("q") != "" {
		lines = searchLines
	}
	scope.Tail = min(maxTail, lines/max(1, scope.tasks))
	return scope
}

type logRow struct {
	Time, Task string
	Text       template.HTML
	// Same is true if the line above is of the same task.
	Error, Same bool
}

// logRows returns the rows of lines. It leaves out the name of the stack where the page shows only one.
func logRows(r Request, lines []logs.Line, q logs.Query) (rows []logRow) {
	for i, l := range lines {
		name := l.Service
		if s := r.Swarm.Service(name); s != nil && (r.Ref != "" || r.Query.Get("in") != "") {
			name = s.ShortName()
		}
		rows = append(rows, logRow{
			Time: summary.Clock(l.At), Task: name + "." + l.Slot, Text: marked(excerpt(l.Text, q), q), Error: l.IsError(),
			Same: i > 0 && lines[i-1].Service == l.Service && lines[i-1].Slot == l.Slot,
		})
	}
	return rows
}

// excerpt shortens a line to maxLine characters. If the first match would be cut off, it keeps the first words and
// continues shortly before that match.
func excerpt(text string, q logs.Query) string {
	const context = 40 // characters
	found := q.Find(text)
	if len(found) == 0 || utf8.RuneCountInString(text[:found[0][1]]) <= maxLine {
		return cut(text, maxLine)
	}
	before := []rune(text[:found[0][0]])
	if len(before) <= 2*context {
		return cut(text, maxLine)
	}
	return cut(string(before[:context])+" … "+string(before[len(before)-context:])+text[found[0][0]:], maxLine)
}

// Fit keeps as many of the last lines as a page may begin with, and counts the others.
func (o *Output) Fit() {
	size := 0
	for i, l := range slices.Backward(o.Lines) {
		if size += len(excerpt(l.Text, o.Query)); size > maxLogText {
			o.Lines = o.Lines[i+1:]
			break
		}
	}
	o.Omitted = o.Matched - len(o.Lines)
}

// marked escapes a text and marks what a query finds in it.
func marked(text string, q logs.Query) template.HTML {
	var b strings.Builder
	done := 0
	for _, at := range q.Find(text) {
		b.WriteString(template.HTMLEscapeString(text[done:at[0]]) + "<mark>" + template.HTMLEscapeString(text[at[0]:at[1]]) + "</mark>")
		done = at[1]
	}
	return template.HTML(b.String() + template.HTMLEscapeString(text[done:]))
}

// LogLines returns the HTML of more lines for the page of r.
func LogLines(r Request, lines []logs.Line, q logs.Query) (string, error) {
	return execute("lines", logRows(r, lines, q))
}

type logsPage struct {
	Query       string
	Scopes, Age []option
	Density     template.HTML
	From, To    string
	Lines       []logRow
	Command     string
}

// Logs is the page of the lines in Request.Output.
func Logs(r Request) *Page {
	scope, out := LogsScope(r), &r.Output
	body := logsPage{
		Query: r.Query.Get("q"), Scopes: scopeOptions(r.Swarm, scope.name), Lines: logRows(r, out.Lines, scope.Query),
		Density: density(out.All[:], nil), From: summary.Minute(out.From), To: summary.Minute(out.To),
	}
	if body.Query != "" {
		body.Density = density(out.All[:], out.Hits[:])
	}
	var age string
	for _, a := range ages {
		if body.Age = append(body.Age, option{Value: a.value, Text: a.text, Selected: a.age == scope.Age}); a.age == scope.Age {
			age, body.Command = "from the last "+a.text, r.command("ctl service logs -f --since "+a.value+" "+logsArguments(scope))
		}
	}
	if r.Swarm.Since(out.To) > time.Minute { // the page has followed the lines since it was opened
		age = "since " + body.From
	}
	if body.Query != "" {
		body.Command += " 2>&1 | grep -iF -e " + Quote(body.Query)
	}
	return r.page("logs", "/logs", "Logs", logsHead(scope, out, body.Query, age), body)
}

// Quote returns a text as one word of a shell.
func Quote(text string) string {
	if text != "" && strings.Trim(text, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_./:,=@-") == "" {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// logsArguments returns the services of a scope for a command line, or a placeholder if they are many.
func logsArguments(scope LogScope) string {
	if len(scope.services) == 0 || len(scope.services) > maxColumns {
		return "SERVICE..."
	}
	return strings.Join(summary.Names(scope.services, summary.ServiceName), " ")
}

func scopeOptions(s *state.Swarm, selected string) []option {
	options := []option{{Text: "everything"}}
	omitted := 0
	add := func(name string, isListed bool) {
		if isListed || name == selected {
			options = append(options, nameOption(name, name == selected))
		} else {
			omitted++
		}
	}
	for i, stack := range state.Where(s.Stacks, func(st *state.Stack) bool { return st.Name != "" }) {
		add(stack.Name, i < pageRows)
	}
	for _, svc := range s.Services {
		if s.Stack(svc.Name) == nil {
			add(svc.Name, len(s.Services) <= maxAllServices || svc.Stack != "" && svc.Stack == selected)
		}
	}
	if omitted > 0 {
		options = append(options, moreOptions(omitted))
	}
	return options
}

func logsHead(scope LogScope, out *Output, query, age string) head {
	switch {
	case len(scope.services) == 0:
		return head{First: "There is no service to read from."}
	case len(scope.Refs) == 0:
		return head{First: "Choose a stack or a service.", Second: fmt.Sprintf("These are %s, and the page reads at most %s.", summary.Count(scope.tasks, "task"), summary.Number(maxLogTasks))}
	}
	where := cmp.Or(scope.name, "all services")
	h := head{First: fmt.Sprintf("%s of %s, %s.", summary.Count(out.Read, "line"), where, age)}
	h.Second = "At most the last " + summary.Count(scope.Tail, "line") + " of each task were read."
	if query != "" {
		h.First = matchesSentence(out)
		h.Second = searched(scope, out, where, age)
		if out.Matched > 1 {
			h.Second = "The first is from " + summary.Minute(out.FirstAt) + ". " + h.Second
		}
	}
	if shown := min(out.Matched-out.Omitted, maxPageLines); shown < out.Matched {
		h.Second = "Only the last " + summary.Verb(shown, "one is", summary.Number(shown)+" are") + " shown. " + h.Second
	}
	if len(out.Warnings) > 0 {
		h.Icon, h.Second = iconWarn, h.Second+" Lines are missing: "+cut(strings.Join(out.Warnings, "; "), maxOutputLine)
	}
	return h
}

// searched returns which lines a search has covered.
func searched(scope LogScope, out *Output, where, age string) string {
	text := fmt.Sprintf("The nodes have searched the lines of %s %s.", where, age)
	if out.Matched >= scope.Tail {
		text += " At most the last " + summary.Number(scope.Tail) + " matches of each task are counted."
	}
	return text
}

func matchesSentence(out *Output) string {
	if out.Matched == 0 && len(out.Warnings) > 0 {
		return "No line matches among those that could be read."
	}
	if out.Matched == 0 {
		return "No line matches."
	}
	top := slices.MaxFunc(slices.Sorted(maps.Keys(out.ByService)), func(a, b string) int { return cmp.Compare(out.ByService[a], out.ByService[b]) })
	if n := out.ByService[top]; n < out.Matched {
		return fmt.Sprintf("%s of %s matches %s from %s.", summary.Number(n), summary.Number(out.Matched), summary.Verb(n, "comes", "come"), top)
	}
	return summary.Verb(out.Matched, "The only match comes", "All "+summary.Number(out.Matched)+" matches come") + " from " + top + "."
}
