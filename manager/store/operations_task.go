package store

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// createTask adds a task. Its state is at least ASSIGNED with a node, and PENDING without
// one.
func (s *state) createTask(p *modelv1.Task) *Conflict {
	if bad := checkID(KindService, p.GetService()); bad != nil {
		return bad
	}
	if _, ok := s.services.get(&modelv1.Service{Id: p.GetService()}); !ok {
		return conflictf(KindService, p.GetService(), "does not exist, a task of it cannot be created")
	}
	if bad := checkID(KindTask, p.GetId()); bad != nil {
		return bad
	}
	return s.addTask(TaskFromProto(p), nil)
}

// addTask adds t. The caller has checked that its service exists. volumes are those of the plan, see
// useVolumes.
func (s *state) addTask(t *Task, volumes []*modelv1.Volume) *Conflict {
	if bad := checkID(KindTask, t.ID[:]); bad != nil {
		return bad
	}
	if _, had := s.tasks.get(t); had {
		return conflictf(KindTask, t.ID.Bytes(), "exists already")
	}
	first := taskstate.Pending
	if !t.Node.IsZero() {
		if c := s.placeTask(t, t.Node); c != nil {
			return c
		}
		first = taskstate.Assigned
	}
	if t.Observed < first {
		t.observe(&modelv1.TaskStatus{State: first})
	}
	if c := s.holdAddresses(t.ID, t.Attachments); c != nil {
		return c
	}
	if c := s.useVolumes(t, volumes); c != nil {
		return c
	}
	t.CreatedIndex, t.DecidedIndex = s.index, s.index
	t.CreatedAt, t.DesiredAt = s.now, s.now
	if c := s.useClusterVolumes(t); c != nil {
		return c
	}
	s.setTask(t, s.now, taskChange(t, nil))
	return nil
}

// placeable returns a Conflict if the node does not exist.
func (s *state) placeable(node id.ID) *Conflict {
	if _, ok := s.nodes.get(&modelv1.Node{Id: node[:]}); !ok {
		return conflictf(KindNode, node[:], "does not exist, no task can be placed on it")
	}
	return nil
}

// placeTask returns a Conflict if t cannot run on the node, because the node does not exist,
// another task has a host port of t there, or another container of an exclusive slot may run. The
// scheduler avoids that, but plans of two services can come from the same state.
func (s *state) placeTask(t *Task, node id.ID) *Conflict {
	if c := s.placeable(node); c != nil {
		return c
	}
	if c := s.checkExclusive(t); c != nil {
		return c
	}
	snap := Snapshot{state: s}
	ports := snap.hostPorts(t)
	if len(ports) == 0 || t.Terminal() {
		return nil
	}
	for other := range snap.TasksByNode(node) {
		if other.ID == t.ID || other.Terminal() || sharePorts(t, other) {
			continue
		}
		for _, p := range snap.hostPorts(other) {
			if slices.ContainsFunc(ports, func(q *modelv1.PublishedPort) bool { return PortKey(p) == PortKey(q) }) {
				return conflictf(KindNode, node[:], "has port %s in use by task %s", PortKey(p), other.ID)
			}
		}
	}
	return nil
}

// sharePorts reports whether t may have the host ports of another task of its node. A held task uses none before
// its release, and its ports are reserved only against other slots.
func sharePorts(t, other *Task) bool {
	sameSlot := t.Service == other.Service && t.Slot == other.Slot
	return sameSlot && (t.Held() || other.Held()) || other.Held() && !other.HoldsReplica()
}

// hostPorts returns the ports of its own node that lead to a task.
func (s *Snapshot) hostPorts(t *Task) []*modelv1.PublishedPort {
	return s.Revision(t.Service, t.Revision).GetTemplate().GetHostPorts()
}

// setTask writes t, whose state was observed at the log time at. c describes the change.
func (s *state) setTask(t *Task, at int64, c Change) {
	t.ObservedAt = at
	if t.Detail != nil && t.Detail.GetAt() != at {
		t.Detail = proto.CloneOf(t.Detail)
		t.Detail.At = at
	}
	if t.Terminal() && (c.Was == nil || !c.Was.Terminal()) {
		s.releaseAddresses(t.ID, t.Attachments)
	}
	if isPlacedNow := !t.Node.IsZero() && (c.Was == nil || c.Was.Node.IsZero()); isPlacedNow {
		s.recordSecrets(t.Node[:], s.secretsOfTask(t))
	}
	put(s, &s.tasks, t, c)
	s.count(c.Was, t)
}

// removeTask deletes a task, unless its slot depends on its end.
func (s *state) removeTask(t *Task) *Conflict {
	if s.mayRun(t) {
		return mayRunConflict(t)
	}
	s.dropTask(t)
	return nil
}

// dropTask deletes a task.
func (s *state) dropTask(t *Task) {
	s.releaseAddresses(t.ID, t.Attachments)
	drop(s, &s.tasks, t, taskChange(t, t))
	s.count(t, nil)
}

func taskChange(t, was *Task) Change {
	return Change{Kind: KindTask, Key: t.ID.Bytes(), Service: t.Service, Node: t.Node, Was: was}
}

// decide writes the fields of a task that managers decide. The desired state never
// decreases; a lower one is ignored. A placed task never moves to another node.
func (s *state) decide(d *logv1.Decide) *Conflict {
	old, ok := s.task(id.Of(d.GetTask()))
	if !ok {
		return conflictf(KindTask, d.GetTask(), "does not exist")
	}
	return s.decideTask(old, taskDecision{desired: d.GetDesired(), node: id.Of(d.GetNode()), reason: d.Reason})
}

// A taskDecision changes the fields of a task that managers control. A nil reason and a zero node keep
// the current values. The task gets the attachments and volumes with its node.
type taskDecision struct {
	desired     modelv1.TaskState
	node        id.ID
	attachments []Attachment
	volumes     []*modelv1.Volume
	reason      *string
	takesOver   bool
	interrupted bool

	clusterVolumes []id.ID
}

// decideTask is decide for the task old.
func (s *state) decideTask(old *Task, d taskDecision) *Conflict {
	t, node := *old, d.node
	changed := false
	if d.takesOver || t.Held() && d.desired == taskstate.Running {
		if c := s.makeIncumbent(&t); c != nil {
			return c
		}
		d.desired, changed = taskstate.Running, true
	}
	if d.desired > t.Desired {
		t.Desired, t.DesiredAt, t.DecidedIndex, changed = d.desired, s.now, s.index, true
	}
	if d.reason != nil && *d.reason != t.Reason {
		t.Reason, changed = *d.reason, true
	}
	at := t.ObservedAt
	if !node.IsZero() && node != t.Node {
		if !t.Node.IsZero() {
			return conflictf(KindTask, t.ID.Bytes(), "is placed on node %s already", t.Node)
		}
		if c := s.placeTask(&t, node); c != nil {
			return c
		}
		if c := s.holdAddresses(t.ID, d.attachments); c != nil {
			return c
		}
		t.Node, t.Attachments, t.ClusterVolumes, t.DecidedIndex, changed = node, d.attachments, d.clusterVolumes, s.index, true
		if c := s.useVolumes(&t, d.volumes); c != nil {
			return c
		}
		if c := s.useClusterVolumes(&t); c != nil {
			return c
		}
		if t.Observed < taskstate.Assigned {
			t.observe(&modelv1.TaskStatus{State: taskstate.Assigned})
			at = s.now
		}
	}
	if !changed {
		return nil
	}
	t.Interrupted = (t.Interrupted || d.interrupted) && !t.serves()
	s.setTask(&t, at, taskChange(&t, old))
	return nil
}

// serves reports whether t is available and meant to run now.
func (t *Task) serves() bool {
	return t.Available() && t.Desired == taskstate.Running
}

// makeIncumbent makes t, which is not published yet, the incumbent of its slot. It returns a Conflict if t has ended since the
// plan was made, or if a held task cannot start yet.
func (s *state) makeIncumbent(t *Task) *Conflict {
	if !t.HoldsReplica() {
		return conflictf(KindTask, t.ID.Bytes(), "has ended or must stop, so it cannot take over its slot")
	}
	held := t.Held()
	t.Role, t.DecidedIndex = modelv1.TaskRole_TASK_ROLE_INCUMBENT, s.index
	if held && !t.Node.IsZero() {
		return s.placeTask(t, t.Node)
	}
	return nil
}

// report merges an agent's report into a task. It never conflicts: it ignores reports for
// unknown tasks, for tasks of other nodes, and without a change.
func (s *state) report(r *logv1.Report) {
	if node := id.Of(r.GetNode()); !node.IsZero() {
		s.mergeReport(id.Of(r.GetTask()), node, r.GetStatus())
	}
}

// mergeReport merges a node's report into a task. With a zero node it does not check the
// task's node.
func (s *state) mergeReport(task, node id.ID, news *modelv1.TaskStatus) {
	old, ok := s.task(task)
	if !ok || old.Node.IsZero() || !node.IsZero() && old.Node != node {
		return
	}
	if !taskstate.Supersedes(news, old.Status()) || news.GetState() == taskstate.Remove {
		return
	}
	t, at := *old, s.now
	readiness := s.mergeReadiness(old.Readiness(), news.GetReadiness())
	if news.GetState() == old.Observed { // only the answer or the readiness is new, so the task keeps its times
		t.observe(withReadiness(withAnswer(old.Status(), news.GetProbeAnswer()), readiness))
		t.Interrupted = t.Interrupted && !t.serves()
		at = old.ObservedAt
	} else {
		t.observe(withReadiness(withAnswer(news, old.ProbeAnswer()), readiness))
		s.recordRun(&t)
		s.markVolumesUsed(&t)
	}
	c := taskChange(&t, old)
	c.Observed = true
	s.setTask(&t, at, c)
}

// withAnswer returns a status whose answer to the probe is at least the given one. It does not change st.
func withAnswer(st *modelv1.TaskStatus, answer modelv1.ProbeAnswer) *modelv1.TaskStatus {
	if answer <= st.GetProbeAnswer() {
		return st
	}
	st = proto.CloneOf(st)
	st.ProbeAnswer = answer
	return st
}

// mergeReadiness returns the newer readiness, with the time at which the task was last withdrawn or returned. An agent repeats the
// readiness after each restart, which does not change that time. Either may be nil.
func (s *state) mergeReadiness(old, news *modelv1.Readiness) *modelv1.Readiness {
	if news.GetSequence() <= old.GetSequence() {
		return old
	}
	news = proto.CloneOf(news)
	if news.At = s.now; old != nil && old.GetWithdrawn() == news.GetWithdrawn() {
		news.At = old.GetAt()
	}
	return news
}

// withReadiness returns a status with the given readiness. It does not change st.
func withReadiness(st *modelv1.TaskStatus, r *modelv1.Readiness) *modelv1.TaskStatus {
	if r == st.GetReadiness() {
		return st
	}
	st = proto.CloneOf(st)
	st.Readiness = r
	return st
}

// recordRun stores the facts of a new report in t that later reports and reboots would hide.
func (s *state) recordRun(t *Task) {
	if !recordsRuns(s.cluster) {
		return
	}
	switch t.ObservedAt = s.now; t.Observed {
	case taskstate.Running:
		t.RanAt, t.Interrupted = s.now, t.Interrupted && !t.serves()
	case taskstate.Failed:
		t.HostLost = t.LostToReboot(s.node(t.Node[:]).GetStatus().GetRebootedAt())
	}
}
