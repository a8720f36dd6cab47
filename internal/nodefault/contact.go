package nodefault

import (
	"net/netip"
	"time"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/featurelevel"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The faults of the contact between a node and the managers.
const (
	Down               Code = "down"
	ManagerUnreachable Code = "manager_unreachable"
	NoContact          Code = "no_contact"
	NeverConnected     Code = "never_connected"
	ShuttingDown       Code = "shutting_down"
)

var contactRows = []*Row{
	{
		Code: Down, Severity: Critical, Name: "down", Contact: true, Effect: NoNewTasks, whileDown: true,
		Meaning: "The node has stopped sending heartbeats, and the managers replace its tasks.",
		applies: isDown,
		describe: func(in Input) Details {
			text, lastReport := "it is down", ""
			if at := in.status().GetLostSince(); at != 0 {
				text += " for " + duration(in.now().Sub(time.Unix(0, at)))
			}
			if stored := StoredConditions(in.status().GetConditions()); len(stored) > 0 {
				lastReport = "its last report was: " + ConditionNames(stored)
			}
			return inDaemonLog(text, in.status().GetMessage(), lastAddress(in), lastReport)
		},
	},
	{
		Code: ManagerUnreachable, Severity: Warning, Name: "manager unreachable", Contact: true, whileDown: true,
		Meaning: "The node is a manager or the witness, and does not answer the other managers.",
		applies: func(in Input) bool {
			return in.Manager.GetReachability() == controlv1.ManagerStatus_REACHABILITY_UNREACHABLE
		},
		describe: func(in Input) Details {
			return inDaemonLog("the other managers do not reach it", since(in.Manager.GetUnreachableSince()), "its address as a manager is "+in.Manager.GetAddress())
		},
	},
	{
		Code: NoContact, Severity: Info, Name: "no contact", Contact: true, Effect: NoNewTasks,
		Meaning:       "The agent has lost its connection. It reconnects, or the node is soon down.",
		applies:       func(in Input) bool { return !isReady(in) && in.status().GetLostSince() != 0 },
		isConsequence: isTooOld,
		describe: func(in Input) Details {
			silence := in.now().Sub(time.Unix(0, in.status().GetLostSince()))
			return inDaemonLog("no contact for "+duration(silence), in.status().GetMessage(), lastAddress(in), LeaseLeft(in.Node, in.Lease, in.now()))
		},
	},
	{
		Code: NeverConnected, Severity: Warning, Name: "not connected yet", Contact: true, Effect: NoNewTasks,
		Meaning: "The node has joined, but its agent has not connected.",
		applies: func(in Input) bool { return !isReady(in) && in.status().GetLostSince() == 0 },
		describe: func(in Input) Details {
			return inDaemonLog("its agent has not connected yet", in.status().GetMessage(), lastAddress(in))
		},
	},
	{
		Code: ShuttingDown, Severity: Info, Name: "shutting down", Effect: NoNewTasks,
		Meaning: "The host is shutting down, and the node is stopping its tasks.",
		applies: func(in Input) bool { return in.status().GetFarewell() == modelv1.Farewell_FAREWELL_HOST_DOWN },
		describe: func(in Input) Details {
			return Details{Text: "its host is shutting down", Command: "ctl node ps " + in.Ref}
		},
	},
}

func isDown(in Input) bool  { return in.status().GetState() == modelv1.NodeState_NODE_STATE_DOWN }
func isReady(in Input) bool { return in.status().GetState() == modelv1.NodeState_NODE_STATE_READY }

// lastAddress names the address from which the node has connected last, or returns "".
func lastAddress(in Input) string {
	at := in.status().GetObservedAddress()
	if at == "" {
		return ""
	}
	if a, err := netip.ParseAddrPort(at); err == nil { // the port was that of a connection
		at = a.Addr().String()
	}
	return "its last address is " + at
}

// LeaseLeft returns the line of evidence that says when the managers replace the tasks of a silent node. now is log time.
// It returns "" without a lease, for a node that is Down already, and for a node below the floor, whose tasks the managers do not replace.
func LeaseLeft(n *modelv1.Node, lease time.Duration, now time.Time) string {
	if lease == 0 || n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN || featurelevel.HasOlderAgent(n, featurelevel.Floor) {
		return ""
	}
	status := n.GetStatus()
	if status.GetFarewell() == modelv1.Farewell_FAREWELL_RESTARTING {
		lease = max(lease, clusterspec.RestartLease)
	}
	return "if it does not return, the managers replace its tasks in " + duration(time.Unix(0, status.GetLostSince()).Add(lease).Sub(now))
}
