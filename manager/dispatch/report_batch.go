package dispatch

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// maxBatchTasks is the number of tasks at which a batch is full. The message that reaches
// it is still added completely.
const maxBatchTasks = 2000

// A reportBatch is a batch of reports for one commit. For each task it has only the highest
// state, because apply would keep that one too. It is not safe for concurrent use.
type reportBatch struct {
	since  time.Time // arrival of its first report
	urgent bool      // a task has ended, runs or is a prepared successor, and the reconcile loop waits for that
	tasks  int
	nodes  map[id.ID]*nodeBatch
	order  []*nodeBatch
	acks   []ack
}

// nodeBatch has the reports of one node.
type nodeBatch struct {
	node        id.ID
	reports     []*dispatchv1.TaskReport
	indexByTask map[id.ID]int // index in reports by task
}

// ack is an acknowledgement to send after the commit.
type ack struct {
	conn     *relayConn
	sequence uint64
}

func newReportBatch(now time.Time) *reportBatch {
	return &reportBatch{since: now, nodes: make(map[id.ID]*nodeBatch)}
}

// add adds the reports of a node. Like apply, it drops reports without a valid id.
func (b *reportBatch) add(r *dispatchv1.NodeReports) {
	node, err := id.FromBytes(r.GetNode())
	if err != nil {
		return
	}
	n := b.nodes[node]
	if n == nil {
		n = &nodeBatch{node: node, indexByTask: make(map[id.ID]int)}
		b.nodes[node], b.order = n, append(b.order, n)
	}
	for _, tr := range r.GetReports() {
		task, err := id.FromBytes(tr.GetTask())
		if err != nil || tr.GetStatus() == nil {
			continue
		}
		if n.merge(task, tr) {
			b.tasks++
		}
		b.urgent = b.urgent || tr.GetStatus().GetState() >= taskstate.Running
	}
}

// preparesSuccessor reports whether r has a held task that is prepared.
func preparesSuccessor(snap *store.Snapshot, r *dispatchv1.NodeReports) bool {
	return slices.ContainsFunc(r.GetReports(), func(tr *dispatchv1.TaskReport) bool {
		if tr.GetStatus().GetState() != taskstate.Ready {
			return false
		}
		task, _ := id.FromBytes(tr.GetTask()) // a zero id matches no task
		t := snap.Task(task)
		return t != nil && t.Desired == taskstate.Ready
	})
}

// merge adds one report. It reports whether the task is new in the batch.
func (n *nodeBatch) merge(task id.ID, tr *dispatchv1.TaskReport) bool {
	if i, ok := n.indexByTask[task]; ok {
		if taskstate.Supersedes(tr.GetStatus(), n.reports[i].GetStatus()) {
			n.reports[i] = tr
		}
		return false
	}
	n.indexByTask[task] = len(n.reports)
	n.reports = append(n.reports, tr)
	return true
}

// due returns the time at which to commit b. last is the start of the last commit, and
// underWay the number of tasks that are starting or stopping. Reports wait for others
// only while more are expected.
func (b *reportBatch) due(last time.Time, underWay int) time.Time {
	at, paced := b.since, last.Add(commitInterval)
	if b.urgent && b.tasks >= underWay {
		return at
	}
	if !b.urgent {
		at = at.Add(batchDelay)
	}
	if paced.After(at) {
		return paced
	}
	return at
}

// operations returns the reports that would change the state. A task ends only once: an agent that has lost its
// journal reports SHUTDOWN for each task that has ended. It keeps reports of tasks
// that this replica does not have, or has on another node. Another manager may have
// applied the assignment earlier, and its agent may already have reported. Apply drops
// the report if the task is still unknown then.
func (b *reportBatch) operations(snap *store.Snapshot) []*logv1.Operation {
	known := &logv1.Reports{At: b.since.UnixNano()}
	var ops []*logv1.Operation
	for _, n := range b.order {
		unknown := &logv1.Reports{Node: n.node.Bytes(), At: known.GetAt()}
		for _, tr := range n.reports {
			task, _ := id.FromBytes(tr.GetTask()) // add has checked it
			switch t := snap.Task(task); {
			case t == nil || t.Node.IsZero():
				unknown.Observations = append(unknown.Observations, taskObservation(tr, known.GetAt()))
			case t.Node == n.node && taskstate.Supersedes(tr.GetStatus(), t.Status()) && !t.Terminal():
				known.Observations = append(known.Observations, taskObservation(tr, known.GetAt()))
			}
		}
		ops = appendReports(ops, unknown)
	}
	return appendReports(ops, known)
}

// appendReports adds r as operations that are small enough for a unit.
func appendReports(ops []*logv1.Operation, r *logv1.Reports) []*logv1.Operation {
	from, size := 0, 0
	add := func(to int) {
		if from < to {
			part := &logv1.Reports{Node: r.GetNode(), At: r.GetAt(), Observations: r.GetObservations()[from:to]}
			ops = append(ops, &logv1.Operation{Op: &logv1.Operation_Reports{Reports: part}})
		}
		from, size = to, 0
	}
	for i, seen := range r.GetObservations() {
		if size >= unitBytes/2 {
			add(i)
		}
		size += proto.Size(seen)
	}
	add(len(r.GetObservations()))
	return ops
}

// taskObservation returns a report in the format of the log, with times relative to at.
func taskObservation(tr *dispatchv1.TaskReport, at int64) *logv1.TaskObservation {
	st := tr.GetStatus()
	hasHealth := st.GetProbeAnswer() != 0 || st.GetReadiness() != nil
	if st.GetError() != "" || st.GetAgentAt() == 0 || hasHealth {
		return &logv1.TaskObservation{Task: tr.GetTask(), Status: st}
	}
	return &logv1.TaskObservation{Task: tr.GetTask(), State: st.GetState(), AgentAt: st.GetAgentAt() - at, ExitCode: st.ExitCode}
}

// acknowledge sends the acknowledgements of all reports in b.
func (b *reportBatch) acknowledge() {
	for _, a := range b.acks {
		a.conn.acknowledge(a.sequence)
	}
}
