// Package summary says in sentences how a swarm and its parts are. The web page and "ctl explain" both use it, so they
// never differ.
//
// Its functions depend only on their arguments. Their results are plain text, which can contain what nodes and
// containers wrote: the caller escapes it.
package summary

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicestatus"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Level states how urgently a swarm needs an operator.
type Level int

// The values of Level.
const (
	Fine Level = iota
	// Attention means that a service, a floating address or a node that answers has trouble.
	Attention
	// Alert means that a node or the quorum is lost.
	Alert
)

// Lines are the first two lines about a swarm.
type Lines struct {
	Level Level
	// First names the worst thing. Second says what happens by itself, and counts the rest.
	First, Second string
	// Node is the lost node that the lines are about, or nil.
	Node *state.Node
	// Faulty is the node whose fault the first line names, or nil.
	Faulty *state.Node
}

// Swarm returns the first two lines about a swarm.
func Swarm(s *state.Swarm) Lines {
	l := withUnreachableTasks(withCriticalFault(worst(s), s), s)
	return withRotation(withDeployments(withUnheldAddresses(withRefusedPorts(l, s), s), s), s)
}

// withRefusedPorts puts a port first at which a floating address refuses its clients.
func withRefusedPorts(l Lines, s *state.Swarm) Lines {
	if len(s.RefusedPorts) == 0 || s.Contact != state.Live {
		return l
	}
	first := s.RefusedPorts[0]
	return withAddressFirst(l, s, period(first.Findings[0].GetCause()), first.Address)
}

// withUnheldAddresses puts the floating addresses that lack a holder first. Without a leader, the reports of nodes are out of date.
// Teams do not see them.
func withUnheldAddresses(l Lines, s *state.Swarm) Lines {
	unheld := state.Where(s.FloatingAddresses, func(a *modelv1.FloatingAddress) bool {
		holds := func(n *state.Node) bool { return floatingspec.Holds(n.GetNode(), a.GetAddress()) }
		return floatingspec.IsAnnounced(a) && !slices.ContainsFunc(s.Nodes, holds)
	})
	if len(unheld) == 0 || s.Contact != state.Live || s.InTeams {
		return l
	}
	names := Names(unheld, (*modelv1.FloatingAddress).GetAddress)
	text := "No ready node holds the floating " + Verb(len(names), "address ", "addresses ") + List(names) + "."
	return withAddressFirst(l, s, text, names[0])
}

// withAddressFirst makes a text about a floating address the first line.
func withAddressFirst(l Lines, s *state.Swarm, text, address string) Lines {
	rest := sentences(l.First, l.Second)
	if l.Level == Fine {
		l.Level, rest = Attention, nodeFaults(s)
	}
	l.Faulty = nil
	l.First, l.Second = text, sentences("Run "+floatingspec.ExplainCommand(address)+".", rest)
	return l
}

func worst(s *state.Swarm) Lines {
	missed, troubled := missedNodes(s), s.Troubled()
	switch {
	case s.Contact == state.NoAnswer && slices.ContainsFunc(s.Failures, func(f state.Failure) bool { return rpc.IsEndedLogin(f.Err) }):
		return Lines{Level: Alert, First: "Your login has ended.", Second: "Run ctl login, and this page continues."}
	case s.Contact == state.NoAnswer && slices.ContainsFunc(s.Failures, state.Failure.IsOutOfContact):
		return Lines{Level: Alert, First: "No manager with a quorum answers.", Second: sentences(noLeader(len(s.Voters())), "Start the lost managers again, or run ctl explain on the host of a manager.")}
	case s.Contact == state.NoAnswer && slices.ContainsFunc(s.Failures, state.Failure.RefusesUser):
		return Lines{Level: Alert, First: "The managers refuse your access.", Second: refusal(state.Where(s.Failures, state.Failure.RefusesUser)[0].Err)}
	case s.Contact == state.NoAnswer && slices.ContainsFunc(s.Failures, isRefusalWithoutQuorum):
		return Lines{Level: Alert, First: "No manager with a quorum answers.", Second: sentences(noAnswer(s.Failures), "Run ctl explain on the host of a manager.")}
	case s.Contact == state.NoAnswer:
		return Lines{Level: Alert, First: "No manager answers.", Second: noAnswer(s.Failures)}
	case s.Contact == state.NoLeader:
		return Lines{Level: Alert, First: "The swarm has no leader.", Second: noLeader(len(s.Voters()))}
	case s.BelowFloor:
		return Lines{Level: Alert, First: "The feature level of the swarm is too low for this version.",
			Second: "Nodes and tasks can be out of date, and exclusive services can have stopped. Run ctl info on the host of a manager."}
	case len(missed) > 0:
		return lostNodes(s, missed, len(troubled))
	case slices.ContainsFunc(troubled, func(svc *state.Service) bool { return !svc.ServesWhilePaused() }):
		return troubledServices(s, troubled)
	case len(s.Services) == 0 && len(NotableDeployments(s)) > 0:
		return Lines{First: "No services yet.", Second: nodeFaults(s)}
	case len(s.Services) == 0:
		return Lines{First: "No services yet.", Second: sentences(nodeFaults(s), "Create one: "+FirstCommand(s))}
	}
	return running(s)
}

// FirstCommand returns the command that creates a first service.
func FirstCommand(s *state.Swarm) string {
	name := "web"
	if s.InTeams && len(s.Teams) > 0 {
		name = s.Teams[0].GetTeam().GetSpec().GetName() + "_web"
	}
	return "ctl service create --name " + name + " nginx"
}

// missedNodes returns the nodes that are absent against the will of their operators, the one that was lost last first.
func missedNodes(s *state.Swarm) []*state.Node {
	nodes := state.Where(s.Nodes, (*state.Node).Missed)
	age := func(n *state.Node) time.Duration {
		if at := n.Status().GetLostSince(); at != 0 {
			return s.Since(at)
		}
		return 0
	}
	slices.SortStableFunc(nodes, func(a, b *state.Node) int { return int(age(a).Milliseconds() - age(b).Milliseconds()) })
	return nodes
}

// isRefusalWithoutQuorum reports whether a manager runs but cannot serve reads, for example because it was removed.
func isRefusalWithoutQuorum(f state.Failure) bool {
	return rpc.RefusalOf(f.Err) != nil && errdefs.IsUnavailable(f.Err)
}

// refusal returns why a manager refuses a user, and its hint.
func refusal(err error) string {
	text := "Reason: " + period(err.Error())
	if hint := rpc.HintOf(err); hint != "" {
		text += " Hint: " + period(hint)
	}
	return text
}

func noAnswer(failures []state.Failure) string {
	reasons := Names(failures[:min(len(failures), maxListed)], func(f state.Failure) string {
		if f.Host == "" {
			return period(Failure(f))
		}
		return period(f.Host + ": " + Failure(f))
	})
	if more := len(failures) - len(reasons); more > 0 {
		reasons = append(reasons, Count(more, "more manager")+Verb(more, " does", " do")+" not answer.")
	}
	return sentences(reasons...)
}

// Failure returns why a manager has not answered.
func Failure(f state.Failure) string {
	if why, ok := conn.Unreachable(f.Err); ok {
		return why
	}
	if errors.Is(f.Err, context.DeadlineExceeded) {
		return "no answer in time"
	}
	return f.Err.Error()
}

func noLeader(voters int) string {
	until := "a majority of the managers reach each other"
	if voters > 1 {
		until = fmt.Sprintf("%d of the %d managers reach each other", voters/2+1, voters)
	}
	return "Running containers continue. Nothing can be changed and nothing is replaced until " + until + "."
}

func lostNodes(s *state.Swarm, missed []*state.Node, troubled int) Lines {
	n := missed[0]
	alike := Names(state.Where(missed, func(o *state.Node) bool { return o.Presence == n.Presence }), NodeName)
	l := Lines{Level: Alert, Node: n, First: List(alike) + " " + absence(n.Presence, len(alike)) + ".", Second: aftermath(s, n)}
	if len(alike) > 1 {
		l.Second = n.Name + " was lost last. " + l.Second
	}
	if others := state.Where(missed, func(o *state.Node) bool { return o.Presence != n.Presence }); len(others) > 0 {
		l.Second += " " + List(Names(others, NodeName)) + " " + absence(others[0].Presence, len(others)) + "."
	}
	if troubled > 0 {
		l.Second += " " + Count(troubled, "service") + Verb(troubled, " needs", " need") + " attention."
	}
	return l
}

// absence returns what is said about a number of absent nodes.
func absence(p state.Presence, nodes int) string {
	if p == state.Down {
		return Verb(nodes, "is down", "are down")
	}
	return Verb(nodes, "does not answer", "do not answer")
}

// aftermath returns what becomes of the tasks of an absent node.
func aftermath(s *state.Swarm, n *state.Node) string {
	if s.Contact != state.Live {
		return "Its tasks are not replaced until the swarm has a leader."
	}
	if n.Presence == state.Down {
		return recovery(s.Recovery(n))
	}
	status, since := n.Status(), n.GetManager().GetUnreachableSince()
	switch {
	case status.GetState() == modelv1.NodeState_NODE_STATE_READY && s.Since(since) > s.Lease:
		return "The other managers do not reach its manager, but its tasks run."
	case featurelevel.HasOlderAgent(n.GetNode(), featurelevel.Floor):
		return "Its tasks are not replaced until you upgrade or remove the node."
	case status.GetFarewell() == modelv1.Farewell_FAREWELL_RESTARTING:
		return fmt.Sprintf("Its daemon is restarting. If it does not return within %s, its tasks start on other nodes.", Age(clusterspec.RestartLease))
	}
	return fmt.Sprintf("If it does not return within %.0f s, its tasks start on other nodes.", s.Lease.Seconds())
}

func recovery(r *state.Recovery) string {
	all, pending := len(r.Moves), r.Pending()
	switch {
	case all == 0:
		return "No task has to be replaced."
	case len(pending) > 0:
		return fmt.Sprintf("%s of its %s %s running again on other nodes. %s", Number(all-len(pending)), Count(all, "task"), Verb(all-len(pending), "is", "are"), outlook(pending))
	}
	text := Verb(all, "Its task runs on another node", "All its "+Count(all, "task")+" run on other nodes")
	if took := r.Took(); took > 0 {
		text += ", after " + r.Bound.Of(Seconds(took))
	}
	return text + "."
}

// outlook returns which of the slots will run by themselves.
func outlook(pending []state.Move) string {
	var coming, stuck []string
	for _, m := range pending {
		if m.Phase == state.Waiting || m.Phase == state.Failing {
			stuck = append(stuck, m.Name())
		} else {
			coming = append(coming, m.Name())
		}
	}
	text := ""
	if len(coming) > 0 {
		text = List(coming) + Verb(len(coming), " follows", " follow") + " by " + Verb(len(coming), "itself.", "themselves.")
	}
	if len(stuck) > 0 {
		text += " " + List(stuck) + " cannot start yet."
	}
	return sentences(text)
}

func troubledServices(s *state.Swarm, troubled []*state.Service) Lines {
	l := Lines{Level: Attention, First: troubled[0].Name + " " + Trouble(troubled[0]) + "."}
	if len(troubled) > 1 {
		l.First = fmt.Sprintf("%s of %s need attention.", Number(len(troubled)), Count(len(s.Services), "service"))
	}
	shown := troubled[:min(len(troubled), maxListed)]
	l.Second = sentences(Names(shown, cause)...)
	if more := len(troubled) - len(shown); more > 0 {
		l.Second += " " + Number(more) + Verb(more, " more needs", " more need") + " attention."
	}
	return l
}

// cause returns the likeliest cause of a service's trouble.
func cause(s *state.Service) string {
	if slo, failed := s.UpdateFailure(); s.Trouble == state.UpdatePaused && failed != nil { // the finding has only the id of the task
		return fmt.Sprintf("The update of %s is paused, because %s failed on %s: %s", s.Name, slo.Name(), cmp.Or(failed.GetNodeName(), "a former node"), period(cmp.Or(TaskEnd(failed), "no reason is known")))
	}
	if len(s.Findings) > 0 {
		return period(s.Findings[0].GetCause())
	}
	if slots := s.In(state.Failing, state.Waiting); len(slots) > 0 {
		return period(slots[0].Name() + ": " + Slot(slots[0]))
	}
	return s.Name + " " + Trouble(s) + "."
}

// running returns the lines about a swarm without trouble.
func running(s *state.Swarm) Lines {
	l := Lines{First: "All services are running."}
	ended := Names(state.Where(s.Services, hasEnded), ServiceName)
	if len(ended) > 0 {
		l.First = List(ended) + Verb(len(ended), " has", " have") + " completed, and all other services are running."
	}
	if cold := state.Where(s.Services, isStarting); len(cold) > 0 {
		l.First = List(Names(cold, ServiceName)) + Verb(len(cold), " is", " are") + " starting."
	}
	if l.Second = sentences(pausedUpdates(s), restarted(s), leftOut(s), nodeFaults(s), changes(s)); l.Second == "" && len(NotableDeployments(s)) == 0 {
		l.Second = sentences(noChange(s), lastFailure(s))
	}
	return l
}

// pausedUpdates names the services whose tasks all run while their update is paused, or returns "".
func pausedUpdates(s *state.Swarm) string {
	switch paused := state.Where(s.Services, (*state.Service).ServesWhilePaused); len(paused) {
	case 0:
		return ""
	case 1:
		return cause(paused[0])
	default:
		return List(Names(paused, ServiceName)) + " have paused updates."
	}
}

// isStarting reports whether a service that should run has no task that does.
func isStarting(s *state.Service) bool {
	return s.Status.GetDown()
}

// hasEnded reports whether all tasks of a service that is no job have completed, and its restart policy starts no others.
func hasEnded(s *state.Service) bool {
	return !s.IsJob() && s.Status.GetState() == servicestatus.Completed
}

// restarted names the slots whose last task has failed in the last minutes, or returns "".
func restarted(s *state.Swarm) string {
	var names []string
	last := int64(0)
	for _, svc := range s.Services {
		for _, slo := range svc.Slots {
			if at := slo.RecentFailure(s.AsOf); at != 0 && slo.Runs() {
				names, last = append(names, slo.Name()), max(last, at)
			}
		}
	}
	if len(names) == 0 {
		return ""
	}
	return List(names) + Verb(len(names), " runs again after a failure at ", " run again after failures, the last at ") + Minute(last) + " UTC."
}

// leftOut names the services that lack a task of their present version on some node, or returns "".
func leftOut(s *state.Swarm) string {
	names := Names(state.Where(s.Services, func(s *state.Service) bool { return s.Status.GetLeftOut() > 0 && !s.IsJob() }), ServiceName)
	if len(names) == 0 {
		return ""
	}
	return List(names) + Verb(len(names), " leaves", " leave") + " out a node."
}

// changes returns what is being changed, or "".
func changes(s *state.Swarm) string {
	updating, starting := state.Where(s.Services, (*state.Service).Updating), 0
	for _, svc := range s.Services {
		starting += len(svc.In(state.Starting, state.Lost))
	}
	switch {
	case len(updating) > 0:
		return List(Names(updating, ServiceName)) + Verb(len(updating), " is", " are") + " being updated."
	case starting > 0:
		return Count(starting, "task") + Verb(starting, " is", " are") + " starting."
	}
	return ""
}

func lastFailure(s *state.Swarm) string {
	failures := recentFailures(s)
	if len(failures) == 0 {
		return ""
	}
	return fmt.Sprintf("The last node failure was that of %s, at %s UTC.", failures[0].Name, Minute(failures[0].At))
}
