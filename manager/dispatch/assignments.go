package dispatch

import (
	"bytes"
	"slices"

	"github.com/distribution/reference"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca/serviceca"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/dispatch/netstate"
	"github.com/skep-project/skep/manager/store"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// assignedWork has the assignments that one session has sent. It keeps only the data that the
// next message is compared with, and only while the node has the task.
type assignedWork struct {
	node      id.ID
	tasks     map[id.ID]sentTask
	objects   objects
	templates *templates
	// starting has the secrets and configs that tasks need to start, until they have started.
	starting map[id.ID][]objectKey
	// attachments are the volume attachments that the agent has.
	attachments []*dispatchv1.AssignedAttachment
}

// sentTask is a task that the agent has received.
type sentTask struct {
	desired modelv1.TaskState
	objects []objectKey       // the objects to which it refers
	team    *modelv1.TeamSpec // see assignedTeam
}

// newAssignedWork returns the state of a new session.
func newAssignedWork(node id.ID, t *templates) *assignedWork {
	return &assignedWork{
		node: node, tasks: make(map[id.ID]sentTask), starting: make(map[id.ID][]objectKey), objects: newObjects(), templates: t,
	}
}

// complete returns all assignments of the node in snap, which replace those sent before.
func (w *assignedWork) complete(snap *store.Snapshot) *dispatchv1.Assignments {
	clear(w.tasks)
	clear(w.starting)
	w.objects, w.attachments = newObjects(), nil
	a := &dispatchv1.Assignments{
		History: snap.Cluster().GetHistory(), Index: snap.Index(), Complete: true,
		// A session starts after a barrier, so a leader has confirmed this history.
		Confirmed: true, Volumes: knownGenerations(snap, w.node),
	}
	for t := range snap.TasksByNode(w.node) {
		w.put(snap, a, t)
	}
	w.putAttachments(snap, a)
	w.attach(snap, a)
	return a
}

// diff returns the node's changed assignments, or nil. The changes only show which tasks
// to check; the content comes from snap.
func (w *assignedWork) diff(snap *store.Snapshot, changes []store.Change) *dispatchv1.Assignments {
	if len(changes) == 0 && len(w.starting) == 0 {
		return nil
	}
	a := newIncrement(snap)
	for _, c := range changes {
		if c.Kind != logv1.Kind_KIND_TASK {
			continue
		}
		task, err := id.FromBytes(c.Key)
		if err != nil {
			continue
		}
		was, sent := w.tasks[task]
		t := snap.Task(task)
		switch {
		case t != nil && t.Node == w.node && (!sent || was.desired != snap.AssignedState(t)):
			w.put(snap, a, t)
		case sent && (t == nil || t.Node != w.node):
			delete(w.tasks, task)
			w.objects.release(was.objects)
			a.Drop = append(a.Drop, task.Bytes())
		}
	}
	if slices.ContainsFunc(changes, func(c store.Change) bool { return w.concernsAttachments(snap, c) }) {
		w.putAttachments(snap, a)
	}
	w.followTeams(snap, a, changes)
	w.releaseStarted(snap)
	w.attach(snap, a)
	if len(a.GetPut())+len(a.GetDrop())+len(a.GetDropObjects()) == 0 && a.GetVolumeAttachments() == nil {
		return nil
	}
	return a
}

// longerStopGrace returns the grace period of the target revision if t must stop and has a shorter one, or 0. An operator
// raises the period because the program needs it, also for this stop.
func longerStopGrace(snap *store.Snapshot, t *store.Task) int64 {
	if t.Desired <= taskstate.Running {
		return 0
	}
	graceOf := func(revision uint64) int64 {
		return snap.Revision(t.Service, revision).GetTemplate().GetContainer().GetStopGracePeriod()
	}
	if next := graceOf(snap.Service(t.Service).GetTarget()); next > graceOf(t.Revision) {
		return next
	}
	return 0
}

// put adds one task. It also adds the task's template if the agent does not have it with
// the current registry credentials.
func (w *assignedWork) put(snap *store.Snapshot, a *dispatchv1.Assignments, t *store.Task) {
	sent, known := w.tasks[t.ID]
	desired, team := snap.AssignedState(t), assignedTeam(snap, t)
	if known && sent.desired == desired && proto.Equal(sent.team, team) {
		return // the agent has this assignment, or it is already in the message
	}
	a.Put = append(a.Put, &dispatchv1.Assignment{
		Task: t.ID.Bytes(), Service: t.Service.Bytes(), Revision: t.Revision, Slot: t.Slot, Team: team,
		Desired: desired, CreatedIndex: t.CreatedIndex, Volumes: assignedVolumes(snap, t), OnlyContinue: onlyContinues(snap, t),
		StopGrace: longerStopGrace(snap, t), ClusterVolumes: assignedClusterVolumes(snap, t), MustBeReachable: snap.MustBeReachable(t),
		UnpacksEarly: canStart(t) && imagetrust.IsOff(snap.Cluster().GetImageTrust()),
		NodeHostname: snap.Node(t.Node).GetDescription().GetHostname(),
	})
	template, rev := templateOf(t), snap.Revision(t.Service, t.Revision)
	// The template of an ended task may be deleted, but the node has what it needs.
	if !known && (rev != nil || w.objects.sent[template] != nil) {
		sent.objects = []objectKey{template}
		w.objects.refer(template)
	}
	if !known && canStart(t) {
		w.referToFiles(t, rev)
	}
	w.tasks[t.ID] = sentTask{desired, sent.objects, team}
	if rev == nil {
		return
	}
	if auth := authFor(snap.Service(t.Service), rev, t); auth != nil && !proto.Equal(w.objects.sent[template].auth, auth) {
		w.objects.sent[template].auth = auth
		w.objects.send(template)
	}
}

// assignedVolumes returns the pinned volumes of a task. It leaves out those whose pin has ended.
func assignedVolumes(snap *store.Snapshot, t *store.Task) (out []*dispatchv1.AssignedVolume) {
	for _, x := range t.Volumes {
		if v := snap.Volume(x); v != nil {
			out = append(out, assignedVolume(v))
		}
	}
	return out
}

// templateOf returns the key of a task's template.
func templateOf(t *store.Task) objectKey {
	return objectKey{kind: dispatchv1.ObjectKind_OBJECT_KIND_TEMPLATE, id: t.Service, number: t.Revision}
}

// onlyContinues reports whether the agent must not start a container for a task. If the task has run, its container is
// missing only because the node's disk has returned to an earlier state, and the task needs a successor.
func onlyContinues(snap *store.Snapshot, t *store.Task) bool {
	return t.Observed == taskstate.Running || snap.OnlyContinues(t)
}

// canStart reports whether the container of a task may still have to start.
func canStart(t *store.Task) bool {
	return t.Observed < taskstate.Running && t.Desired <= taskstate.Complete
}

// referToFiles adds the references of a new task to the secrets and configs of its revision.
func (w *assignedWork) referToFiles(t *store.Task, rev *modelv1.Revision) {
	for _, r := range filespec.References(rev.GetTemplate()) {
		if x, err := id.FromBytes(r.GetFile()); err == nil {
			k := objectKey{kind: dispatchv1.ObjectKind_OBJECT_KIND_FILE, id: x}
			w.objects.refer(k)
			w.starting[t.ID] = append(w.starting[t.ID], k)
		}
	}
}

// releaseStarted removes the references of tasks that have started, were stopped or have left the
// node. Changes do not include the observed state of tasks, so each message checks all tasks that
// have such references.
func (w *assignedWork) releaseStarted(snap *store.Snapshot) {
	for x, keys := range w.starting {
		if t := snap.Task(x); t == nil || t.Node != w.node || !canStart(t) {
			w.objects.release(keys)
			delete(w.starting, x)
		}
	}
}

// attach adds the objects that the tasks in a need and the agent lacks. It drops those
// without a task.
func (w *assignedWork) attach(snap *store.Snapshot, a *dispatchv1.Assignments) {
	for _, k := range w.objects.takeDue() {
		if k.kind == dispatchv1.ObjectKind_OBJECT_KIND_FILE {
			// Sessions do not share this message, as they share templates: encoding it is one copy
			// of its data, which sending an encoded message costs as well.
			a.Files = append(a.Files, &dispatchv1.FileData{Id: k.id.Bytes(), Data: snap.File(k.id).GetData()})
			continue
		}
		a.Templates = append(a.Templates, w.templates.get(k, withSourceLabels(snap, snap.Service(k.id)), snap.Revision(k.id, k.number), w.objects.sent[k].auth))
	}
	for _, k := range w.objects.takeIdle() {
		a.DropObjects = append(a.DropObjects, k.ref())
	}
}

// authFor returns the service's credentials for the registry of the image. It returns nil
// if there are none, or if the node does not need to pull the image, because then it must
// not have the secret. A READY task can be without a container, and another program can remove its image.
func authFor(svc *modelv1.Service, rev *modelv1.Revision, t *store.Task) *modelv1.RegistryAuth {
	if t.Desired > taskstate.Running || t.Observed > taskstate.Ready || len(svc.GetRegistryAuths()) == 0 {
		return nil
	}
	named, err := reference.ParseNormalizedNamed(rev.GetTemplate().GetContainer().GetImage())
	if err != nil {
		return nil // package control has stored no credentials
	}
	for _, auth := range svc.GetRegistryAuths() {
		if auth.GetRegistry() == reference.Domain(named) {
			return auth
		}
	}
	return nil
}

// sessionWriter composes the messages to one agent.
type sessionWriter struct {
	session        *session
	work           *assignedWork
	networks       *netstate.Session
	parameters     func() *dispatchv1.SessionParameters // without the heartbeat period
	slowHeartbeats func() bool                          // the same as sessions.slowHeartbeats

	sentParameters *dispatchv1.SessionParameters
	slow           bool // the heartbeat period is that for many sessions
	confirmed      uint64
	desired        *dispatchv1.DesiredNodeState
	heldManagers   uint64
	heldHistory    []byte
	spares         *dispatchv1.SpareImages // the list that the agent has
}

// compose returns the next message, or nil if there is nothing to send. Most messages
// only confirm a heartbeat. The desired node state and the heartbeat period are computed
// only after a change of their records.
func (w *sessionWriter) compose(snap *store.Snapshot, list *cav1.ManagerList, changes []store.Change, whole bool) *dispatchv1.SessionResponse {
	resp := &dispatchv1.SessionResponse{}
	some := w.addConfirmations(resp)
	if resp.Assignments = w.nextAssignments(snap, changes, whole); resp.Assignments != nil {
		some = true
	}
	recorded := whole || slices.ContainsFunc(changes, func(c store.Change) bool { return c.Kind != store.KindTask && c.Kind != store.KindClusterVolume })
	if recorded {
		some = w.addDesiredState(snap, resp) || some
	}
	if recorded || w.slowHeartbeats() != w.slow {
		some = w.addParameters(snap, resp) || some
	}
	if list != nil && (list.GetIndex() > w.heldManagers || !bytes.Equal(list.GetHistory(), w.heldHistory)) {
		w.heldManagers, w.heldHistory = list.GetIndex(), list.GetHistory()
		resp.Managers, some = list, true
	}
	if !w.addAcks(resp, some) {
		return nil
	}
	return resp
}

// nextAssignments returns the changed assignments and networks, or nil. With whole it returns
// all of them.
func (w *sessionWriter) nextAssignments(snap *store.Snapshot, changes []store.Change, whole bool) *dispatchv1.Assignments {
	var a *dispatchv1.Assignments
	if whole {
		a = w.work.complete(snap)
	} else {
		a = w.work.diff(snap, changes)
	}
	state, drop := w.networks.Next(snap, whole)
	if state == nil && len(drop) == 0 {
		return a
	}
	if a == nil {
		a = newIncrement(snap)
	}
	a.Networks, a.DropObjects = state, append(a.DropObjects, drop...)
	return a
}

// newIncrement returns a message for changes up to snap.
func newIncrement(snap *store.Snapshot) *dispatchv1.Assignments {
	return &dispatchv1.Assignments{History: snap.Cluster().GetHistory(), Index: snap.Index(), Confirmed: true}
}

// addAcks adds the acknowledgement of reports if there is another message, or if it has
// waited long enough. It reports whether there is anything to send.
func (w *sessionWriter) addAcks(resp *dispatchv1.SessionResponse, some bool) bool {
	s := w.session
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.committed > s.acked && (some || s.ackNow) {
		s.acked, resp.Reports, some = s.committed, s.committed, true
	}
	s.ackNow = false
	return some
}

// addDesiredState adds the desired state of the node if it has changed.
func (w *sessionWriter) addDesiredState(snap *store.Snapshot, resp *dispatchv1.SessionResponse) (some bool) {
	desired := desiredState(snap, w.work.node, w.session.certGeneration)
	if proto.Equal(desired, w.desired) {
		return false
	}
	w.desired = desired
	if resp.Desired = proto.CloneOf(desired); resp.Desired != nil {
		resp.Desired.Index = snap.Index()
	}
	return true
}

// addParameters adds the heartbeat period if it has changed or was not sent yet. With many
// sessions the period is at least a third of the lease, which is also the longest one
// that the settings allow.
func (w *sessionWriter) addParameters(snap *store.Snapshot, resp *dispatchv1.SessionResponse) (some bool) {
	spec := snap.Cluster().GetSpec()
	period, lease := int64(orDefault(spec.GetHeartbeatPeriod(), defaultHeartbeat)), int64(orDefault(spec.GetLease(), defaultLease))
	if w.slow = w.slowHeartbeats(); w.slow {
		period = max(period, lease/3)
	}
	if w.sentParameters != nil && w.sentParameters.GetHeartbeatPeriod() == period && w.sentParameters.GetLease() == lease {
		return false
	}
	w.sentParameters = w.parameters()
	w.sentParameters.HeartbeatPeriod, w.sentParameters.Lease = period, lease
	resp.Parameters = w.sentParameters
	return true
}

// addConfirmations adds the confirmed heartbeat, the end of the session if there is one, and the
// requests for streams and for a heartbeat.
func (w *sessionWriter) addConfirmations(resp *dispatchv1.SessionResponse) (some bool) {
	s := w.session
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.confirmed > w.confirmed {
		w.confirmed, resp.Heartbeat, resp.Exclusive, some = s.confirmed, s.confirmed, s.exclusive, true
	}
	if s.ended != nil {
		resp.End, some = s.ended, true
	}
	if s.announcementCommitted {
		resp.FarewellCommitted, some = true, true
	}
	if len(s.dials) > 0 {
		resp.Dials, s.dials, some = s.dials, nil, true
	}
	if s.wantsHeartbeat {
		resp.WantsHeartbeat, s.wantsHeartbeat, some = true, false, true
	}
	return some
}

// desiredState returns the desired state of a node. shown is the generation of the certificate
// with which its session was opened, because the node may not have received a newer one.
func desiredState(snap *store.Snapshot, node id.ID, shown uint64) *dispatchv1.DesiredNodeState {
	n := snap.Node(node)
	if n == nil {
		return nil
	}
	root, member := snap.Cluster().GetRoot(), snap.MemberByNode(node)
	desired := &dispatchv1.DesiredNodeState{
		Role:       n.GetSpec().GetRole(),
		Renew:      roleOfGeneration(n, shown) != n.GetSpec().GetRole(),
		Roots:      slices.Clone(root.GetCertificates()),
		Member:     member.GetRaftId(),
		Trust:      root.GetTrust(),
		History:    snap.Cluster().GetHistory(),
		ClockAhead: n.GetStatus().GetClockAhead(), ClockBy: n.GetStatus().GetClockBy(),
		WireguardSharedKey: n.GetStatus().GetWireguardSharedKey(), Witness: witnessState(snap, n, member), ServiceTrust: serviceca.Bundle(snap.Cluster()),
	}
	if r := root.GetRotation(); r.GetPhase() > modelv1.RootPhase_ROOT_PHASE_TRUST {
		// Nodes with a certificate of another root renew it.
		signer := store.Signer(root)
		desired.Issuer, desired.Spread = signer[:], r.GetSpread()
	}
	return desired
}

// roleOfGeneration returns the role in the node's certificate with that generation, or
// ROLE_UNSPECIFIED if the record does not have it.
func roleOfGeneration(n *modelv1.Node, shown uint64) modelv1.Role {
	switch shown {
	case 0, n.GetCurrent().GetGeneration(): // 0: the generation is unknown
		return n.GetCurrent().GetRole()
	case n.GetPrevious().GetGeneration():
		return n.GetPrevious().GetRole()
	}
	return modelv1.Role_ROLE_UNSPECIFIED
}
