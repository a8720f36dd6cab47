package summary

import (
	"fmt"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/internal/sickness"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// NodeName returns the name of a node, for Names.
func NodeName(n *state.Node) string { return n.Name }

// A Fault is something wrong with a node that answers.
type Fault struct {
	// Part is what has the fault: "Clock". Short says the fault in a table: "clock 3.4 s ahead".
	Part, Short string
	// Sentence names the node. Advice can be empty.
	Sentence, Advice string
}

// conditionParts names the part of a node that each condition is about.
var conditionParts = map[modelv1.NodeConditionType]string{
	modelv1.NodeConditionType_NODE_CONDITION_TYPE_JOURNAL_UNWRITABLE:  "Journal",
	modelv1.NodeConditionType_NODE_CONDITION_TYPE_RUNTIME_UNAVAILABLE: "Runtime",
	modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE:       "Disk",
	modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_UNRESPONSIVE:   "Disk",
}

// Faults returns the faults of a node. An absent node has none.
func Faults(s *state.Swarm, n *state.Node) (faults []Fault) {
	if n.Absent() {
		return nil
	}
	add := func(part, short, sentence, advice string) {
		faults = append(faults, Fault{part, short, fmt.Sprintf(sentence, n.Name), advice})
	}
	if formatter.NodeState(n.GetNode()) == "Pending" || formatter.AwaitsRenewal(n.GetNode()) {
		add("Approval", "waits for approval", "%s waits for an operator to accept it.", "ctl node accept "+n.Ref)
	}
	for _, c := range sickness.Conditions(n.Status()) {
		name := formatter.NodeConditionNames(&modelv1.Node{Status: &modelv1.NodeStatus{Conditions: []*modelv1.NodeCondition{c}}})
		part, known := conditionParts[c.GetType()]
		if !known {
			part = "Agent"
		}
		advice := c.GetMessage()
		if cause := sickness.OfCondition(c); cause != 0 {
			advice += ". On the host, " + sickness.Describe(cause).Repair
		}
		add(part, name, "%s gets no new tasks: "+name+".", advice)
	}
	if len(n.Status().GetUnresponsiveTasks()) > 0 {
		d := sickness.Describe(sickness.OfNode(n.Status()))
		add("Tasks", "tasks unresponsive", "%s "+d.Text+".", "On the host, "+d.Repair)
	}
	if text := n.GetNode().GetDescription().GetNetworkFault(); text != "" {
		add("Network", "network unavailable", "%s gets no tasks with networks.", text)
	}
	if len(n.Status().GetTwinBoot()) > 0 {
		add("Identity", "another machine uses it", "Another machine uses the identity of %s.", "Its address is "+n.Status().GetTwinAddress())
	}
	if ahead := time.Duration(n.Status().GetClockAhead()); ahead != 0 {
		add("Clock", "clock "+offset(ahead), "The clock of %s is "+offset(ahead)+".", "Is an NTP client running?")
	}
	if c := n.GetNode().GetCurrent(); c != nil && c.GetNotAfter()-s.Now < (c.GetNotAfter()-c.GetIssuedAt())/10 {
		end := CertificateEnd(s, n)
		add("Certificate", "certificate "+end, "The certificate of %s "+end+".", "The node has not renewed it")
	}
	return faults
}

// offset formats the difference of a clock: "3.4 s ahead".
func offset(ahead time.Duration) string {
	size, way := Seconds(ahead.Abs()), " ahead"
	if ahead.Abs() >= time.Minute {
		size = Age(ahead.Abs())
	}
	if ahead < 0 {
		way = " behind"
	}
	return size + way
}

// CertificateEnd returns when the certificate of a node ends: "expires in 3 days".
func CertificateEnd(s *state.Swarm, n *state.Node) string {
	if left := time.Duration(n.GetNode().GetCurrent().GetNotAfter() - s.Now); left > 0 {
		return "expires in " + Age(left)
	}
	return "has expired"
}

// Absence returns since when a node is absent: "down for 12 s". It returns "" if the node answers.
func Absence(s *state.Swarm, n *state.Node) string {
	text := map[state.Presence]string{state.Joining: "joining", state.Silent: "no answer", state.Down: "down"}[n.Presence]
	if at := n.Status().GetLostSince(); at != 0 && n.Absent() {
		text += " for " + Age(s.Since(at))
	}
	return text
}

// Node returns how a node is, for the line below its name.
func Node(s *state.Swarm, n *state.Node) string {
	switch n.Presence {
	case state.Down, state.Silent:
		return "It " + absence(n.Presence, 1) + ". " + aftermath(s, n)
	case state.Joining:
		return "It has not joined yet."
	}
	text := "It works."
	if s.InTeams { // they do not see its faults
		text = "It answers."
	}
	if faults := Faults(s, n); len(faults) > 0 {
		text = "It answers, but has " + Verb(len(faults), "a fault", "faults") + ": " + strings.Join(Names(faults, func(f Fault) string { return f.Short }), ", ") + "."
	}
	switch n.Availability() {
	case modelv1.Availability_AVAILABILITY_DRAIN:
		text += " It is drained, so it gets no tasks."
	case modelv1.Availability_AVAILABILITY_PAUSE:
		text += " It is paused, so it gets no new tasks."
	}
	all, up := len(n.Slots), TasksUp(n)
	switch {
	case s.InTeams:
		return text + " It runs " + Count(up, "task") + " of your teams."
	case all == 0 && n.Drained():
		return text
	case all == 0:
		return text + " It has no tasks."
	case all == 1 && up == 0:
		return text + " Its task does not run."
	case up == all:
		return text + Verb(all, " Its task runs.", " All its "+Count(all, "task")+" run.")
	}
	return fmt.Sprintf("%s %s of its %s %s.", text, Number(up), Count(all, "task"), Verb(up, "runs", "run"))
}

// TasksUp returns the number of tasks that run on a node.
func TasksUp(n *state.Node) int {
	return len(state.Where(n.Slots, func(s *state.Slot) bool { return s.Runs() }))
}

// Nodes returns the first two lines about all nodes.
func Nodes(s *state.Swarm) Lines {
	if missed := missedNodes(s); len(missed) > 0 {
		return lostNodes(s, missed, 0)
	}
	all, ready := len(s.Nodes), len(state.Where(s.Nodes, func(n *state.Node) bool { return n.Presence == state.Present }))
	l := Lines{First: Verb(all, "The only node is ready.", "All "+Count(all, "node")+" are ready."), Second: nodeFaults(s)}
	if ready < all {
		l.First = fmt.Sprintf("%s of %s %s ready.", Number(ready), Count(all, "node"), Verb(ready, "is", "are"))
	}
	if drained := Names(state.Where(s.Nodes, (*state.Node).Drained), NodeName); len(drained) > 0 {
		l.Second = sentences(l.Second, List(drained)+Verb(len(drained), " is", " are")+" drained.")
	}
	if s.InTeams {
		l.Second = sentences(l.Second, "Tasks, CPU and memory are those of your teams.")
	}
	if l.Second == "" {
		l.Second = "None has a fault, and none is drained."
	}
	return l
}
