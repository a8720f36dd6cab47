package agent

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/skep-project/skep/agent/session"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// conditions holds the node's conditions and sends each change to the managers. The zero
// value is an empty list.
type conditions struct {
	mu      sync.Mutex // guards the fields below; held for memory only
	list    []*modelv1.NodeCondition
	tasks   []*modelv1.UnresponsiveTask
	peers   *dispatchv1.PeerReport
	logDisk *modelv1.LogDiskFault
	// misplaced and deletions are the findings about anonymous volumes.
	misplaced []*modelv1.MisplacedData
	deletions *dispatchv1.VolumeDeletions
	session   *session.Client // nil while the agent does not run
}

// set adds a condition, or changes its message.
func (c *conditions) set(kind modelv1.NodeConditionType, message string) {
	c.change(kind, &modelv1.NodeCondition{Type: kind, Message: message, Since: time.Now().UnixNano()})
}

// clear removes a condition.
func (c *conditions) clear(kind modelv1.NodeConditionType) { c.change(kind, nil) }

func (c *conditions) change(kind modelv1.NodeConditionType, next *modelv1.NodeCondition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	at := slices.IndexFunc(c.list, func(o *modelv1.NodeCondition) bool { return o.GetType() == kind })
	var list []*modelv1.NodeCondition
	switch {
	case at < 0 && next == nil, at >= 0 && next != nil && c.list[at].GetMessage() == next.GetMessage():
		return
	case at < 0:
		list = slices.Clone(c.list)
	default:
		list = slices.Concat(c.list[:at], c.list[at+1:])
	}
	if next != nil {
		if at >= 0 {
			next.Since = c.list[at].GetSince()
		}
		list = append(list, next)
		slices.SortFunc(list, func(a, b *modelv1.NodeCondition) int { return cmp.Compare(a.GetType(), b.GetType()) })
	}
	c.list = list // a copy, because sessions and callers hold the old list
	c.send()
}

// send passes the current state to the session, if there is one. The caller holds c.mu.
func (c *conditions) send() {
	if c.session != nil {
		c.session.SetConditions(&dispatchv1.NodeConditions{
			Conditions: c.list, UnresponsiveTasks: c.tasks, Peers: c.peers, LogDiskFault: c.logDisk, MisplacedData: c.misplaced, Deletions: c.deletions,
		})
	}
}

// setTasks replaces the unresponsive tasks.
func (c *conditions) setTasks(tasks []*modelv1.UnresponsiveTask) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tasks = tasks
	c.send()
}

// reset removes all conditions before the agent runs. The report on the peers stays, because the network outlives a run.
func (c *conditions) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.list, c.tasks = nil, nil
}

// sendTo sends the conditions and their changes through client from now on. A nil client stops
// that.
func (c *conditions) sendTo(client *session.Client) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.session = client
	c.send()
}

// SetPeers sends the results of the node's probes on the data path to the managers. The caller must not change report afterwards.
func (a *Agent) SetPeers(report *dispatchv1.PeerReport) {
	a.conditions.mu.Lock()
	defer a.conditions.mu.Unlock()
	a.conditions.peers = report
	a.conditions.send()
}

// Conditions returns the conditions that keep new tasks from this node, ordered by type.
// Their times use this host's clock. The caller must not change the list.
func (a *Agent) Conditions() []*modelv1.NodeCondition {
	a.conditions.mu.Lock()
	defer a.conditions.mu.Unlock()
	return a.conditions.list
}

// onJournal sets or clears the condition for a journal that cannot be written.
func (a *Agent) onJournal(err error) {
	const kind = modelv1.NodeConditionType_NODE_CONDITION_TYPE_JOURNAL_UNWRITABLE
	if err == nil {
		a.conditions.clear(kind)
		return
	}
	a.conditions.set(kind, err.Error())
}

// onUnresponsive passes on the findings of the worker.
func (a *Agent) onUnresponsive(diskHangs bool, tasks []*modelv1.UnresponsiveTask) {
	const kind = modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_UNRESPONSIVE
	if diskHangs {
		a.conditions.set(kind, "a write of the agent or of containerd does not end")
	} else {
		a.conditions.clear(kind)
	}
	a.conditions.setTasks(tasks)
}
