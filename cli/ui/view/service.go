package view

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/action"
	"github.com/skep-project/skep/cli/ui/logs"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

type servicePage struct {
	Why         *why
	Update      *update
	Slots       []slotRow
	MoreSlots   string
	Lines       []logRow
	LogNote     string
	LogPath     string
	Blocks      []block
	Environment []string
	Command     string
}

// A why shows the findings of Explain as they are.
type why struct {
	Icon           icon
	Cause, Command string
	Evidence       []string
	// Hint is what the page adds. Output is the last output of the task that has failed.
	Hint, Output string
	Others       []string
}

type update struct {
	Note, New, Old string
	Slots          []slotRow
}

type slotRow struct {
	ID, Label, Name, Path string
	Icon                  icon
	Old                   bool
	Text                  string
	Node                  link
	Version, CPUs, Memory string
	Since                 string
	Attempts              []attempt
}

// An attempt is an earlier task of a slot that fails.
type attempt struct {
	Icon                       icon
	Text, Node, Version, Since string
}

const (
	// maxSlots limits the rows of slots. Beyond it, the worst ones are shown.
	maxSlots = 40
	// maxAttempts limits the earlier tasks of a slot, and maxHistories the slots that show theirs.
	maxAttempts  = 4
	maxHistories = 3
	// maxFindings limits the findings below the first one.
	maxFindings = 5
	// maxOutputLine limits the characters of each line of the last output.
	maxOutputLine = 300
)

// Service is the page of a service.
func Service(r Request) *Page {
	s, svc := r.Swarm, r.Swarm.Service(r.Ref)
	if svc == nil {
		return NotFound(r, "service "+r.Ref)
	}
	body := servicePage{
		Why: newWhy(r, needsOperator(svc)), Blocks: blocks(s, svc, r.Details), Environment: shortened(svc.GetTemplate().GetContainer().GetEnv(), pageRows, andMore),
		Lines: logRows(r, r.Output.Lines[max(0, len(r.Output.Lines)-ServiceLines):], logs.Query{}), LogNote: logNote(svc, r.Output.Warnings),
		LogPath: "/logs?" + url.Values{"in": {svc.Name}}.Encode(), Command: r.command("ctl service ps " + svc.Name),
	}
	body.Slots, body.MoreSlots = slotRows(s, svc.Slots)
	body.Update = newUpdate(s, svc, body.Slots)
	if body.Why != nil {
		body.Why.Hint = summary.Elsewhere(svc)
	}
	h := head{Path: []link{{Text: "Services", Path: "/"}}, First: svc.ShortName(), Second: summary.Service(svc), Actions: r.actions(action.Target{Service: svc})}
	if svc.Stack != "" {
		h.Path = append(h.Path, link{Text: svc.Stack, Path: stackPath(svc.Stack)})
	}
	return r.page("service", "/", svc.Name, h, body)
}

// logNote says which lines the page of a service lacks.
func logNote(svc *state.Service, warnings []string) string {
	notes := shortened(warnings, 1, func(more int) string { return summary.Count(more, "more warning") })
	if len(svc.Slots) > maxSlots {
		notes = slices.Concat([]string{fmt.Sprintf("of %d of %s", maxRows, summary.Count(len(svc.Slots), "task"))}, notes)
	}
	return strings.Join(notes, "; ")
}

// needsOperator reports whether a service has a fault. A canary that waits for its promotion is not a fault.
func needsOperator(s *state.Service) bool {
	return s.Trouble != state.NoTrouble || len(s.In(state.Lost)) > 0
}

// newWhy returns nil if there are no findings. urgent is true if the object needs an operator.
func newWhy(r Request, urgent bool) *why {
	findings := r.Details.Findings
	if len(findings) == 0 {
		return nil
	}
	w := &why{
		Icon: iconInfo, Cause: findings[0].GetCause(), Evidence: findings[0].GetEvidence(), Command: r.command(findings[0].GetCommand()),
		Others: shortened(summary.Names(findings[1:], (*controlv1.Finding).GetCause), maxFindings, andMore),
		Output: strings.Join(summary.Names(r.Details.LastOutput, func(l logs.Line) string { return cut(l.Text, maxOutputLine) }), "\n"),
	}
	if urgent {
		w.Icon = iconBad
	}
	return w
}

// newUpdate returns nil unless an update replaces the tasks of a service.
func newUpdate(s *state.Swarm, svc *state.Service, slots []slotRow) *update {
	if !svc.Updating() && !svc.Paused() || len(svc.GetService().GetMoves()) > 0 {
		return nil
	}
	u := &update{Note: "started " + summary.Age(s.Since(svc.GetService().GetUpdate().GetStartedAt())) + " ago", Slots: slots, New: "new", Old: "old"}
	for _, e := range slices.Backward(s.Events) {
		if e.Is("service", "update") && e.GetName() == svc.Name && e.Attribute("revision.new") != "" {
			u.Note = strings.TrimSuffix(u.Note+" by "+e.User(), " by ")
			break
		}
	}
	if old := svc.In(state.Outdated); len(old) > 0 && summary.Version(old[0].Task.GetImage()) != summary.ServiceVersion(svc) {
		u.New, u.Old = summary.ServiceVersion(svc), summary.Version(old[0].Task.GetImage())
	}
	return u
}

// slotRows returns the rows of slots, and a note if some are left out.
func slotRows(s *state.Swarm, slots []*state.Slot) (rows []slotRow, more string) {
	if len(slots) > maxSlots {
		more = fmt.Sprintf("%d of %s, those that do not run first", maxRows, summary.Number(len(slots)))
		slots = worstSlots(slots)[:maxRows]
	}
	histories := 0
	for i, slo := range slots {
		row := newSlotRow(s, slo)
		if row.ID = fmt.Sprint("slot-", i+1); slo.Phase == state.Failing {
			limit := maxAttempts
			if histories++; histories > maxHistories {
				limit = 0
			}
			row.Attempts = shortened(attempts(s, slo), limit, func(more int) attempt { return attempt{Icon: iconOff, Text: notShown(more, "task")} })
		}
		rows = append(rows, row)
	}
	return rows, more
}

func newSlotRow(s *state.Swarm, slo *state.Slot) slotRow {
	row := slotRow{
		Label: slo.Label, Name: slo.Name(), Path: servicePath(slo.Service.Name), Icon: slotIcon(slo), Old: slo.Phase == state.Outdated,
		Text: formatter.Title(cut(summary.SlotWithWait(slo), maxOutputLine)), Node: nodeLink(slo.Node), Version: summary.Version(slo.Task.GetImage()),
		CPUs: cpus(slo.Usage, 2), Memory: summary.Bytes(slo.Usage.Memory), Since: summary.Age(s.Since(slo.ChangedAt())),
	}
	if slo.Phase == state.Lost {
		row.Since = summary.Age(s.Since(slo.Node.Status().GetLostSince()))
	}
	return row
}

func slotIcon(s *state.Slot) icon {
	return [...]icon{
		state.Failing: iconBad, state.Lost: iconBad, state.Waiting: iconWait, state.Starting: iconMove,
		state.Outdated: iconOK, state.Running: iconOK, state.Done: iconOff,
	}[s.Phase]
}

func attempts(s *state.Swarm, slo *state.Slot) (all []attempt) {
	for _, task := range state.Where(slo.Tasks, func(o *controlv1.TaskView) bool { return o != slo.Task }) {
		status := task.GetTask().GetStatus()
		a := attempt{
			Icon: iconOff, Text: formatter.Title(taskstate.Name(status.GetState())), Node: task.GetNodeName(), Version: summary.Version(task.GetImage()),
			Since: summary.Age(s.Since(cmp.Or(task.GetStateSince(), status.GetAt()))),
		}
		if end := summary.TaskEnd(task); end != "" {
			a.Text += ": " + cut(end, maxOutputLine)
		}
		if status.GetState() == taskstate.Failed || status.GetState() == taskstate.Rejected {
			a.Icon = iconBad
		}
		all = append(all, a)
	}
	return all
}

// cut shortens a text to a number of characters.
func cut(text string, limit int) string {
	for at := range text {
		if limit--; limit < 0 {
			return text[:at] + "…"
		}
	}
	return text
}
