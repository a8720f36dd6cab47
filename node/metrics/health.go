package metrics

import (
	"fmt"
	"time"
)

// stuckAfter is how long the step loop of consensus may stand still before the process
// counts as hung. The loop runs twenty times a second.
const stuckAfter = 10 * time.Second

// A Condition describes the health of a node.
type Condition struct {
	// State is as in Sample. Fault is the error of the node or its manager; empty if there
	// is none.
	State, Fault string
	// Session is true while the node has a session with a manager.
	Session bool
	// RunsTasks is true if a task runs on the node.
	RunsTasks bool
	// Member is true if the node is a manager or becomes one.
	Member bool
	// The other fields describe the manager while it runs. Leader is true if the leader
	// is known. Unwritable is the error of the raft log, if any. Ticked is the time of
	// the last raft tick; zero before the first.
	Running, Leader, InContact bool
	Unwritable                 string
	Ticked                     time.Time
}

// A Check is the result of one health check.
type Check struct {
	Name string `json:"name"`
	OK   bool   `json:"ok"`
	// Why is the reason of a failed check.
	Why string `json:"why,omitempty"`
}

func check(name string, ok bool, why string) Check {
	if ok {
		why = ""
	}
	return Check{Name: name, OK: ok, Why: why}
}

// alive returns the liveness checks. Only a restart of the daemon can repair a failure.
func (c Condition) alive(now time.Time) []Check {
	if c.Ticked.IsZero() {
		return []Check{check("answers", true, "")}
	}
	still := now.Sub(c.Ticked)
	return []Check{
		check("answers", true, ""),
		check("consensus", still < stuckAfter, fmt.Sprintf("the raft loop has not run for %v", still.Round(time.Second))),
	}
}

// ready returns the readiness checks: whether the node can do its work in the cluster.
func (c Condition) ready() []Check {
	out := []Check{
		check("swarm", c.State != "inactive", `this node is not part of a swarm: "ctl swarm init" or "ctl swarm join"`),
		check("node", c.Fault == "" && c.State != "error", orDefault(c.Fault, "the node cannot start, see its log")),
		check("session", c.Session, c.noSession()),
	}
	if c.Member {
		out = append(out, check("quorum", c.Running && c.InContact, c.noQuorum()))
	}
	return out
}

func (c Condition) noSession() string {
	if c.RunsTasks {
		return "no manager serves this node's session; its tasks continue to run"
	}
	return "no manager serves this node's session"
}

func (c Condition) noQuorum() string {
	switch {
	case !c.Running:
		return "the manager side is starting or cannot start"
	case c.Unwritable != "":
		return "this manager left the quorum: " + c.Unwritable
	case !c.Leader:
		return "this manager knows no leader: too few managers can reach each other"
	}
	return "this manager has no quorum contact"
}

func orDefault(s, otherwise string) string {
	if s == "" {
		return otherwise
	}
	return s
}
