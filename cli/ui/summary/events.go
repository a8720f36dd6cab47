package summary

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/internal/servicespec"
)

// Kind is the kind of an Entry.
type Kind int

// The values of Kind.
const (
	// Note is any other event.
	Note Kind = iota
	// Edit is a change that a user has asked for.
	Edit
	// Success is the good end of a change or of a failure.
	Success
	// Run is the good end of a job's run.
	Run
	Warning
	Failed
)

// An Entry is an event in words, or several equal ones.
type Entry struct {
	// Event is the last of them.
	state.Event
	Kind Kind
	// Who is the object, and Text what happened to it: "scaled from 2 to 3".
	Who, Text string
	// Service is the name of the service that the entry is about, or "". Node is the same for a node.
	Service, Node string
	// Aftermath contains the entries of tasks that followed a node's failure, the newest first.
	Aftermath []Entry

	count int
	nodes []string // of the tasks that it counts
}

const (
	// repeatTime is how soon an event of a task must repeat to be counted in the entry of the last one.
	repeatTime = 10 * time.Minute
	// aftermathTime is how long tasks that start belong to the failure of a node.
	aftermathTime = time.Minute
)

// History returns the entries of events, the newest first.
func History(events []state.Event) []Entry { return history(events, false) }

// NodeHistory returns the entries about one node. They count only the tasks of that node.
func NodeHistory(events []state.Event, node string) []Entry {
	return state.Where(history(events, true), func(e Entry) bool { return e.Node == node })
}

func history(events []state.Event, byNode bool) []Entry {
	var entries []Entry
	repeats, failure := map[string]int{}, -1 // indexes of entries
	for _, e := range events {
		entry, key := describe(e), e.Attribute("service")+" "+e.GetAction()+" "+e.GetReason()
		if byNode {
			key += " " + entry.Node
		}
		at, repeated := repeats[key]
		switch {
		case entry.Text == "":
		case e.Is("service", "rollback-started") && len(entries) > 0 && entries[len(entries)-1].isEditWith(e):
		case e.GetType() != "task":
			if entries = append(entries, entry); e.Is("node", "down") {
				failure = len(entries) - 1
			}
		case entry.Kind == Success && failure >= 0 && time.Duration(e.At-entries[failure].At) < aftermathTime:
			entries[failure].Aftermath = slices.Insert(entries[failure].Aftermath, 0, entry)
		case repeated && time.Duration(e.At-entries[at].At) < repeatTime:
			entries[at] = repeat(entries[at], entry)
		default:
			repeats[key], entries = len(entries), append(entries, entry)
		}
	}
	slices.Reverse(entries)
	slices.SortStableFunc(entries, func(a, b Entry) int { return cmp.Compare(b.At, a.At) })
	return entries
}

// isEditWith reports whether the entry is the change by a user that has caused another event.
func (e Entry) isEditWith(other state.Event) bool {
	return e.Kind == Edit && e.Index == other.Index && e.Who == other.GetName()
}

// repeat returns one entry for the tasks of earlier and of next.
func repeat(earlier, next Entry) Entry {
	next.count, next.nodes = earlier.count+1, earlier.nodes
	if !slices.Contains(next.nodes, next.Node) {
		next.nodes = append(next.nodes, next.Node)
	}
	if earlier.Who != next.Who {
		next.Who = next.Service
	}
	switch next.Kind {
	case Success:
		next.Text = "started " + Count(next.count, "task")
		if next.Who != next.Service {
			next.Text = fmt.Sprintf("started %s times", Number(next.count))
		}
	case Failed:
		next.Text = because(fmt.Sprintf("failed %s times on %s", Number(next.count), List(next.nodes)), next.Event)
	}
	return next
}

// describe returns the entry of an event. Its text is empty if the event is not worth a line.
func describe(e state.Event) Entry {
	entry := Entry{Event: e, Who: e.GetName(), count: 1}
	switch e.GetType() {
	case "task":
		entry.Service, entry.Node = e.Attribute("service"), e.Attribute("node")
		entry.Kind, entry.Text = describeTask(e)
		entry.nodes = []string{entry.Node}
	case "service":
		entry.Service = e.GetName()
		entry.Kind, entry.Text = describeService(e)
	case "node":
		entry.Node = e.GetName()
		entry.Kind, entry.Text = describeNode(e)
	default:
		entry.Who = strings.TrimSpace(e.GetType() + " " + e.GetName())
		entry.Kind, entry.Text = describeAny(e)
	}
	return entry
}

func describeTask(e state.Event) (Kind, string) {
	switch e.GetAction() {
	case "running":
		return Success, "runs on " + e.Attribute("node")
	case "pending":
		return Warning, because("waits", e)
	case "withdrawn":
		return Warning, because("was withdrawn on "+e.Attribute("node"), e)
	case "returned":
		return Note, "passes its health check again"
	}
	return Failed, because("failed on "+e.Attribute("node"), e)
}

func describeService(e state.Event) (Kind, string) {
	switch action := e.GetAction(); action {
	case "update":
		return describeUpdate(e)
	case "update-completed", "rollback-completed":
		return Success, "finished its " + strings.TrimSuffix(action, "-completed")
	case "update-paused", "rollback-paused":
		return Failed, cmp.Or(e.GetReason(), "is paused")
	case "canary-passed":
		return Success, "has a canary that waits for its promotion"
	case "rollback-started":
		return Warning, because("is being rolled back", e)
	case "run-completed":
		return Run, "completed run " + e.Attribute("run")
	case "run-failed", "run-timed-out":
		return Failed, because("failed in run "+e.Attribute("run"), e)
	case "run-skipped":
		return Warning, because("skipped a run", e)
	case "run-started":
		return Note, "began run " + e.Attribute("run")
	}
	return describeAny(e)
}

// describeUpdate tells a rollback and a balance from other changes, and those that Skep begins from those of users.
func describeUpdate(e state.Event) (Kind, string) {
	cause, automatic := e.Attribute("cause"), e.Attribute("automatic") != ""
	if cause == "" && e.Attribute("updatestate.new") == "rollback started" { // from a manager with version 0.4
		cause, automatic = "rollback", e.User() == ""
	}
	switch {
	case cause == "rollback" && automatic: // the event "rollback-started" follows, with the reason
		return Note, ""
	case cause == "rollback" && e.Attribute("image.new") != "":
		return Edit, "rolled back to version " + Version(e.Attribute("image.new"))
	case cause == "rollback":
		return Edit, strings.TrimSuffix("rolled back: "+changedSettings(e), ": ")
	case cause == "balance" && automatic:
		return Note, "is being balanced automatically"
	case cause == "balance":
		return Edit, "balanced"
	}
	return Edit, serviceEdit(e)
}

// changedSettings returns the names of the settings that an update of a service has changed, or "".
func changedSettings(e state.Event) string {
	names := strings.Split(e.Attribute("changed"), ", ")
	return List(state.Where(names, func(name string) bool { return name != "" && name != servicespec.ForcedRestart }))
}

func serviceEdit(e state.Event) string {
	var parts []string
	changed := changedSettings(e)
	if to := e.Attribute("replicas.new"); to != "" {
		parts = append(parts, "scaled from "+e.Attribute("replicas.old")+" to "+to)
	}
	switch {
	case e.Attribute("image.new") != "":
		parts = append(parts, "set to version "+Version(e.Attribute("image.new")))
	case slices.Contains(strings.Split(e.Attribute("changed"), ", "), servicespec.ForcedRestart):
		parts = append(parts, "restarted")
	case e.Attribute("revision.new") != "" && changed == "":
		parts = append(parts, "set to replace its tasks")
	case e.Attribute("canaries.new") == "0":
		parts = append(parts, "promoted")
	}
	if n := e.Attribute("canaries.new"); n != "" && n != "0" {
		parts = append(parts, "canaries set to "+n)
	}
	if changed != "" {
		parts = append(parts, "changed: "+changed)
	}
	return cmp.Or(strings.Join(parts, ", "), "changed")
}

func describeNode(e state.Event) (Kind, string) {
	switch e.GetAction() {
	case "down":
		return Failed, because("is down", e)
	case "unknown": // also each change of an agent's manager
		return Note, ""
	case "ready":
		if e.Attribute("state.old") != "down" {
			return Note, ""
		}
		return Success, "is back"
	case "unreachable":
		return Warning, "does not answer the leader"
	case "reachable":
		return Success, "answers the leader again"
	case "leader":
		if without := e.Attribute("leaderless"); without != "" {
			return Failed, "is the leader, after " + without + " without one"
		}
		return Note, "is the leader"
	case "address-taken":
		return Note, "took the floating address " + e.Attribute("address")
	case "address-released":
		return Note, "released the floating address " + e.Attribute("address")
	case "clock", "clone", "pending":
		return Warning, cmp.Or(e.GetReason(), "waits for approval")
	case "create":
		return Note, "joined"
	case "update":
		if to := e.Attribute("availability.new"); to != "" {
			return Edit, map[string]string{"active": "activated", "pause": "paused", "drain": "drained"}[to]
		}
	}
	return describeAny(e)
}

// pastTenses contains the actions that users ask for.
var pastTenses = map[string]string{
	"create": "created", "update": "changed", "remove": "removed", "promote": "promoted", "demote": "demoted",
	"accept": "accepted", "reject": "rejected", "revoke": "revoked",
}

func describeAny(e state.Event) (Kind, string) {
	if e.GetAction() == "destroy" { // it follows "remove"
		return Note, ""
	}
	switch {
	case e.Is("swarm", "token-rotated"):
		return Edit, "got a new join token for " + e.Attribute("role") + "s"
	case e.GetAction() == "rotate":
		return Edit, "rotated to version " + e.Attribute("version")
	case e.Is("token", "revoke") && e.GetReason() == "revoked by "+e.GetBy(): // the reason only repeats the user
		return Edit, "revoked"
	}
	if done, ok := pastTenses[e.GetAction()]; ok {
		return Edit, because(done, e)
	}
	text := cmp.Or(happenings[e.GetAction()], strings.ReplaceAll(e.GetAction(), "-", " "))
	if words, ok := volumeHappenings[e.GetAction()]; ok && e.GetType() == "volume" {
		text = words + " " + cmp.Or(e.Attribute("node"), "a node")
	}
	text = because(text, e)
	if e.User() != "" {
		return Edit, text
	}
	return Note, text
}

// happenings has the words for the actions whose names are no sentence.
var happenings = map[string]string{
	"use": "was used", "used-up": "is used up", "expire": "expired", "lapse": "was used by a node that nobody accepted in time",
	"backup-saved": "saved a backup", "backup-failed": "failed to save a backup", "new-history": "began a new history",
	"service-ca-rotated": "got a new CA for services", "root-rotation-start": "began a rotation of its root CA",
	"root-rotation-phase": "continued the rotation of its root CA", "root-rotation-end": "ended the rotation of its root CA",
	"unpin": "was unpinned", "driver-failed": "has a driver that fails",
	"condemn-start": "began to replace its keys", "condemn-step": "continued to replace its keys", "condemn-end": "ended the replacement of its keys",
}

// volumeHappenings has the words for the actions of volumes that the name of a node follows.
var volumeHappenings = map[string]string{
	"pin": "was pinned to", "move": "moved to", "restore": "was restored on", "use": "now uses a copy on",
	"attach": "was attached to", "detach": "was detached from",
}

// because adds the reason of an event to a text.
func because(text string, e state.Event) string {
	if e.GetReason() == "" {
		return text
	}
	return text + ": " + strings.TrimPrefix(e.GetReason(), "task: ")
}

// Events returns the first two lines about the last day. entries are those of all events of s.
func Events(s *state.Swarm, entries []Entry) Lines {
	l := lastFailureAndChange(s, entries)
	if at := slices.IndexFunc(entries, func(e Entry) bool { return s.Leaderless(e.Event) > 0 }); at >= 0 {
		l.Second = sentences(fmt.Sprintf("The swarm had no leader for %s, until %s.", Age(s.Leaderless(entries[at].Event)), Minute(entries[at].At)), l.Second)
	}
	return l
}

func lastFailureAndChange(s *state.Swarm, entries []Entry) Lines {
	failures := recentFailures(s)
	edits := state.Where(entries, func(e Entry) bool { return e.Kind == Edit })
	if len(failures) == 0 {
		l := Lines{First: "No node has failed " + eventsSince(s) + ".", Second: "Nothing was changed."}
		if s.InTeams { // they get no failures of nodes
			l.First = "The events of your teams " + eventsSince(s) + "."
		}
		if len(edits) > 0 {
			l.Second = fmt.Sprintf("%s, the last one at %s: %s", Count(len(edits), "change"), Minute(edits[0].At), period(edits[0].Who+" "+edits[0].Text))
		}
		return l
	}
	f := failures[0]
	l := Lines{First: fmt.Sprintf("%s went down at %s.", f.Name, Minute(f.At))}
	if f.Bound != state.Exactly {
		l.First = f.Name + " was lost while the swarm had no leader."
	}
	if n := s.NodeByID(f.Node); f.Restart {
		l.First = fmt.Sprintf("%s was back from a restart of its host at %s.", f.Name, Minute(f.At))
	} else if f.BackAt != 0 {
		l.Second = f.Name + " was back after " + f.Away() + "."
	} else if n != nil && n.Presence == state.Down {
		l.Second = f.Name + " is still down. " + recovery(s.Recovery(n))
	}
	hourBefore := f.LostAt - int64(time.Hour)
	switch before := state.Where(edits, func(e Entry) bool { return e.At >= hourBefore && e.At < f.At }); {
	case len(before) > 0:
		l.Second = sentences(l.Second, fmt.Sprintf("The last change before the failure was at %s: %s", Minute(before[0].At), period(before[0].Who+" "+before[0].Text)))
	case s.EventsSince <= hourBefore:
		l.Second = sentences(l.Second, "Nothing was changed in the hour before.")
	}
	return l
}

// eventsSince returns the time that the events cover.
func eventsSince(s *state.Swarm) string {
	if s.Since(s.EventsSince) >= state.EventAge-time.Hour {
		return "in the last 24 hours"
	}
	return "since " + Minute(s.EventsSince)
}
