package volumes

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// moveTime is how long a move waits for the next request of its command. After it, tasks can use the
	// volume again, where it is.
	moveTime = 30 * time.Second
	// moveExtension is the rest of this time at which a request extends it, so that not every request
	// writes an entry.
	moveExtension = moveTime * 2 / 3
	// moveCallTimeout limits the wait for the nodes in one request.
	moveCallTimeout = moveTime / 2
)

// A volumeMove is one request of a move.
type volumeMove struct {
	*Server
	msg      *controlv1.MoveVolumeRequest
	volume   *modelv1.Volume // with the current VolumeMove
	from, to *modelv1.Node
}

// MoveVolume moves a pinned volume to another node. The first request starts the move. Each further one
// continues it and returns after a few seconds. Package agent/volume describes the steps. While tasks with the
// volume are stopping or back it up, the move does not start, and the warning of the response names what it waits for.
func (s *Server) MoveVolume(ctx context.Context, msg *controlv1.MoveVolumeRequest) (*controlv1.MoveVolumeResponse, error) {
	snap := s.snapshot()
	if err := s.checkVolumes(); err != nil {
		return nil, err
	}
	if err := checkNotCluster(snap, "move", msg.GetRef(), "it follows its task; to move that: ctl service update --constraint-add node.hostname==NODE SERVICE"); err != nil {
		return nil, err
	}
	answered, err := request.IsAnswered(ctx, snap, msg)
	if err != nil {
		return nil, err
	}
	m := volumeMove{Server: s, msg: msg}
	if answered { // the answer was lost, for example with the leader
		return &controlv1.MoveVolumeResponse{Done: true, Warnings: m.removeOld(ctx)}, nil
	}
	if m.to, err = lookup.LiveNode(ctx, snap, s.cfg.Self, msg.GetNode()); err != nil {
		return nil, err
	}
	if err := s.markOlderData(ctx, snap, snap.VolumeByName(msg.GetRef())); err != nil {
		return nil, err
	}
	started, err := m.begin(ctx)
	if awaited, waits := errors.AsType[stoppingTaskError](err); waits {
		return &controlv1.MoveVolumeResponse{Warnings: []string{awaited.Error()}}, nil
	}
	if err != nil {
		return nil, err
	}
	copied, done, err := m.transfer(ctx)
	_, silent := errors.AsType[silentNode](err)
	switch {
	case silent && !started:
		// The nodes continue without the managers, for example during an election. If it takes longer than
		// moveTime, the next request starts a new move, and returns the error.
		return &controlv1.MoveVolumeResponse{}, nil
	case err != nil:
		return nil, m.abandon(ctx, err)
	case !done:
		return &controlv1.MoveVolumeResponse{Copied: copied}, m.extend(ctx)
	}
	warnings, err := m.finish(ctx)
	return &controlv1.MoveVolumeResponse{Done: true, Copied: copied, Warnings: warnings}, err
}

// begin fills in m. It keeps tasks from the volume, and reports whether this request starts a move.
func (m *volumeMove) begin(ctx context.Context) (started bool, err error) {
	move := id.New().Bytes()
	_, err = m.cfg.DB.Update(ctx, nil, func(tx *store.Tx) error {
		v := tx.VolumeByName(m.msg.GetRef())
		if err := m.check(tx.Snapshot, v); err != nil {
			return err
		}
		m.volume, m.from = proto.CloneOf(v), tx.Node(id.Of(v.GetNode()))
		if started = !m.owns(v) || !store.IsMoving(v, tx.Now()); !started {
			return nil
		}
		// A task may have changed the data since an earlier move, so the copy begins again.
		m.volume.Move = &modelv1.VolumeMove{Id: move, Request: m.msg.GetRequestId(), To: m.to.GetId(), Until: tx.Now().Add(moveTime).UnixNano()}
		return tx.PutVolume(m.volume)
	})
	return started, err
}

// extend keeps tasks from the volume until the next request.
func (m *volumeMove) extend(ctx context.Context) error {
	return m.update(ctx, func(tx *store.Tx, v *modelv1.Volume) {
		if store.IsMoving(v, tx.Now()) && !store.IsMoving(v, tx.Now().Add(moveExtension)) {
			v.Move.Until = tx.Now().Add(moveTime).UnixNano()
		}
	})
}

// update changes the record of the volume, unless the move has ended. The audit trail has the first request
// of the move and its end.
func (m *volumeMove) update(ctx context.Context, change func(*store.Tx, *modelv1.Volume)) error {
	_, err := m.cfg.DB.Update(unattributed{ctx}, nil, func(tx *store.Tx) error {
		old := tx.Volume(id.Of(m.volume.GetId()))
		v := proto.CloneOf(old)
		if !m.isCurrent(v) {
			return nil
		}
		if change(tx, v); proto.Equal(old, v) {
			return nil
		}
		return tx.PutVolume(v)
	})
	return err
}

// isCurrent reports whether v has the move of this request.
func (m *volumeMove) isCurrent(v *modelv1.Volume) bool {
	return v.GetMove() != nil && bytes.Equal(v.GetMove().GetId(), m.volume.GetMove().GetId())
}

// owns reports whether the current or last move of v belongs to this command.
func (m *volumeMove) owns(v *modelv1.Volume) bool {
	return v.GetMove() != nil && bytes.Equal(v.GetMove().GetRequest(), m.msg.GetRequestId())
}

// check returns an error if v cannot be moved now.
func (m *volumeMove) check(snap *store.Snapshot, v *modelv1.Volume) error {
	name, refuse := m.msg.GetRef(), func(hint, format string, args ...any) error {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, format, args...), hint)
	}
	switch {
	case v == nil:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "volume %s not found among the pinned volumes", name), `"ctl volume ls" lists them`)
	case v.GetRemoving():
		return refuse("", "volume %s is being removed", name)
	case len(v.GetAlsoOn()) > 0:
		return refuse("choose one with: ctl volume create --opt pin=true --node NODE "+name, "several nodes have data of volume %s", name)
	case store.IsMoving(v, snap.Now()) && !m.owns(v):
		return refuseMoving(snap, v)
	case bytes.Equal(v.GetNode(), m.to.GetId()):
		return refuse("", "volume %s is already on node %s", name, display.NodeName(m.to))
	case snap.Node(id.Of(v.GetNode())) == nil:
		return refuse("to give up its data, use: ctl volume unpin "+name, "volume %s cannot be moved: its node was removed from the swarm", name)
	}
	if err := cmp.Or(checkTeamNode(snap, name, m.to), checkUsers(snap, v)); err != nil {
		return err
	}
	for _, n := range []*modelv1.Node{snap.Node(id.Of(v.GetNode())), m.to} {
		if lookup.IsDown(n) && !m.owns(v) { // after the beginning of a move, the managers must assume that there are two copies
			return refuse(cmp.Or(rejoinedHint(snap, v), "try again when the node is back"), "volume %s cannot be moved: node %s is down", name, display.NodeName(n))
		}
	}
	return checkEarlierUsers(snap, v)
}

// checkUsers returns an error if a task may use v. It is a stoppingTaskError if all such tasks end without an operator.
func checkUsers(snap *store.Snapshot, v *modelv1.Volume) error {
	var stopping *store.Task
	for t := range snap.TasksByNode(id.Of(v.GetNode())) {
		switch {
		case t.Terminal() || !mountsVolume(snap, t, v):
		case !isMeantToStop(snap, t) && !reconcile.HasSnapshot(snap, t, v.GetName()):
			return refuseRunning(snap, v.GetName(), t)
		default:
			stopping = t
		}
	}
	switch n := snap.Node(id.Of(v.GetNode())); {
	case stopping == nil:
		return nil
	case lookup.IsDown(n):
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "volume %s cannot be moved: its node %s is down", v.GetName(), display.NodeName(n)),
			cmp.Or(rejoinedHint(snap, v), "try again when the node is back"))
	}
	return awaitTask(snap, stopping)
}

// mountsVolume reports whether t, a task on the node of v, has the volume with a pin or without one.
func mountsVolume(snap *store.Snapshot, t *store.Task, v *modelv1.Volume) bool {
	return slices.Contains(t.Volumes, id.Of(v.GetId())) || slices.ContainsFunc(snap.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetMounts(), func(m *modelv1.Mount) bool {
		return reconcile.NamedVolume(snap, snap.Service(t.Service), m, t.Slot).GetName() == v.GetName()
	})
}

// isMeantToStop reports whether the managers have told t to stop, or will because its service wants no tasks.
func isMeantToStop(snap *store.Snapshot, t *store.Task) bool {
	svc := snap.Service(t.Service)
	replicated := svc.GetSpec().GetReplicated()
	return t.Desired > taskstate.Complete || svc.GetRemoving() || replicated != nil && replicated.GetReplicas() == 0
}

// A stoppingTaskError delays a move or a replacement. Its text names what the request waits for.
type stoppingTaskError string

func (s stoppingTaskError) Error() string { return string(s) }

func awaitTask(snap *store.Snapshot, t *store.Task) error {
	if !isMeantToStop(snap, t) {
		return stoppingTaskError(fmt.Sprintf("the run of job %s to end", snap.Service(t.Service).GetSpec().GetName()))
	}
	return stoppingTaskError(fmt.Sprintf("task %s of service %s to stop", t.ID.Short(), snap.Service(t.Service).GetSpec().GetName()))
}

// refuseMoving returns the error for a volume that another command moves.
func refuseMoving(snap *store.Snapshot, v *modelv1.Volume) error {
	to := id.Of(v.GetMove().GetTo()).Short()
	if n := snap.Node(id.Of(v.GetMove().GetTo())); n != nil {
		to = display.NodeName(n)
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "volume %s is being moved to node %s", v.GetName(), to),
		fmt.Sprintf("wait for the other command; if it was interrupted, its move ends after %v", moveTime))
}

func refuseRunning(snap *store.Snapshot, volume string, t *store.Task) error {
	name := snap.Service(t.Service).GetSpec().GetName()
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s of service %s", phrase.VolumeInUse(volume, "task "+t.ID.Short()), name),
		fmt.Sprintf("stop the service with: ctl service scale %s=0", name))
}

// silentNode is the error of a node that has not answered. It may continue the transfer.
type silentNode struct{ error }

func (s silentNode) Unwrap() error { return s.error }

// ask sends a request to a node.
func (m *volumeMove) ask(ctx context.Context, n *modelv1.Node, kind dispatchv1.StreamKind, req, resp proto.Message) error {
	err := m.cfg.CallNode(ctx, id.Of(n.GetId()), kind, req, resp)
	if err == nil || errdefs.IsAborted(err) {
		return err
	}
	return silentNode{err}
}

// transfer lets the nodes copy the data, and returns their progress.
func (m *volumeMove) transfer(ctx context.Context) (copied int64, done bool, err error) {
	ctx, stop := context.WithTimeout(ctx, moveCallTimeout)
	defer stop()
	original, ended, err := m.original(ctx)
	if err != nil {
		return 0, false, err
	}
	move, port := m.volume.GetMove().GetId(), &dispatchv1.SendVolumeResponse{}
	send := &dispatchv1.SendVolumeRequest{Move: move, Name: m.volume.GetName(), Id: m.volume.GetId(), To: volumePeer(m.to), Ended: ended}
	if err := m.ask(ctx, m.from, dispatchv1.StreamKind_STREAM_KIND_SEND_VOLUME, send, port); err != nil {
		return 0, false, err
	}
	receive, progress := &dispatchv1.ReceiveVolumeRequest{Move: move, Volume: original, From: volumePeer(m.from), Port: port.GetPort()}, &dispatchv1.ReceiveVolumeResponse{}
	receive.Generation = m.snapshot().Volume(id.Of(m.volume.GetId())).GetGeneration() // it does not change during the move
	err = m.ask(ctx, m.to, dispatchv1.StreamKind_STREAM_KIND_RECEIVE_VOLUME, receive, progress)
	return progress.GetCopied(), progress.GetDone(), err
}

// endSending lets the old node stop. The error is the reason for a failure, if the node knows it.
func (m *volumeMove) endSending(ctx context.Context) error {
	ctx, stop := context.WithTimeout(ctx, moveCallTimeout)
	defer stop()
	end := &dispatchv1.SendVolumeRequest{Move: m.volume.GetMove().GetId(), End: true}
	return m.ask(ctx, m.from, dispatchv1.StreamKind_STREAM_KIND_SEND_VOLUME, end, &dispatchv1.SendVolumeResponse{})
}

// copyOn returns the volume as a node describes it, or nil if the node does not have the data.
func (m *volumeMove) copyOn(ctx context.Context, n *modelv1.Node, v *modelv1.Volume) (*modelv1.NodeVolume, error) {
	resp := &dispatchv1.ListVolumesResponse{}
	err := m.ask(ctx, n, dispatchv1.StreamKind_STREAM_KIND_LIST_VOLUMES, &dispatchv1.ListVolumesRequest{Names: []string{v.GetName()}}, resp)
	for _, found := range resp.GetVolumes() {
		if bytes.Equal(found.GetId(), v.GetId()) {
			return found, err
		}
	}
	return nil, err
}

// original returns the volume on the old node, and the tasks that have ended. Tasks of services that do not
// pin the volume can use it, too.
func (m *volumeMove) original(ctx context.Context) (v *modelv1.NodeVolume, ended [][]byte, err error) {
	name := m.volume.GetName()
	switch v, err = m.copyOn(ctx, m.from, m.volume); {
	case err != nil:
		return nil, nil, err
	case v == nil:
		return nil, nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "volume %s cannot be moved: its data is missing on node %s", name, display.NodeName(m.from))
	}
	snap := m.snapshot()
	for _, x := range v.GetTasks() {
		switch t := snap.Task(id.Of(x)); {
		case t == nil: // its container may still exist
		case !t.Terminal():
			return nil, nil, refuseRunning(snap, name, t)
		default:
			ended = append(ended, x)
		}
	}
	return v, ended, nil
}

// volumePeer describes a node for the other one. Certificates that were revoked do not count.
func volumePeer(n *modelv1.Node) *dispatchv1.VolumePeer {
	p := &dispatchv1.VolumePeer{Node: n.GetId(), Address: store.AddressOf(n)}
	for _, c := range []*modelv1.Certificate{n.GetCurrent(), n.GetPrevious()} {
		if c.GetGeneration() > n.GetRevoked() {
			p.Keys = append(p.Keys, c.GetKeySha256())
		}
	}
	return p
}

// abandon ends a move that has failed, so that tasks can use the volume at once. If the nodes do not answer,
// the move ends after moveTime. It returns the error for the user.
func (m *volumeMove) abandon(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return err
	}
	if reason := m.endSending(ctx); errdefs.IsAborted(reason) {
		err = reason // the new node only knows that the connection broke
	}
	_ = m.update(ctx, func(_ *store.Tx, v *modelv1.Volume) { v.Move = nil })
	if !errdefs.IsAborted(err) {
		return err
	}
	remedy := "mend the cause"
	if name := m.volume.GetName(); m.to.GetDescription().GetVolumes()[name] != nil {
		remedy = fmt.Sprintf(`compare the copy on node %s, which can be the newer one; if it is old, delete it with "ctl volume rm %s/%s"`, display.NodeName(m.to), display.NodeRef(m.to), name)
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "move volume %s from node %s to node %s: %v", m.volume.GetName(), display.NodeName(m.from), display.NodeName(m.to), err),
		fmt.Sprintf("the volume is unchanged on node %s; %s, then repeat the command", display.NodeName(m.from), remedy))
}

// finish pins the volume to the new node and deletes the original.
func (m *volumeMove) finish(ctx context.Context) (warnings []string, err error) {
	find := func(*store.Snapshot) (id.ID, error) { return id.Of(m.volume.GetId()), nil }
	_, err = request.Change(ctx, m.cfg.DB, m.msg, find, func(tx *store.Tx, x id.ID) error {
		v := proto.CloneOf(tx.Volume(x))
		if !m.isCurrent(v) || !store.IsMoving(v, tx.Now()) || len(v.GetAlsoOn()) > 0 {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "the move of volume %s was interrupted: its data is still on node %s", m.volume.GetName(), display.NodeName(m.from)),
				fmt.Sprintf("delete the incomplete move with: ctl volume rm %s/%s", display.NodeRef(m.to), m.volume.GetName()))
		}
		v.Node, v.Move = m.to.GetId(), nil
		return tx.PutVolume(v)
	})
	if err != nil {
		return nil, err
	}
	_ = m.endSending(ctx) // otherwise the node refuses the removal, which causes a warning
	return m.removeOld(ctx), nil
}

// removeOld deletes the data of the volume on the node where it was before.
func (m *volumeMove) removeOld(ctx context.Context) (warnings []string) {
	snap, name := m.snapshot(), m.msg.GetRef()
	v := snap.VolumeByName(name)
	for n := range snap.Nodes() {
		if v == nil || len(v.GetAlsoOn()) > 0 || bytes.Equal(n.GetId(), v.GetNode()) || !bytes.Equal(n.GetDescription().GetVolumes()[name], v.GetId()) {
			continue
		}
		if !m.mayComeFrom(n, v) {
			continue
		}
		if live, _ := lookup.LiveNode(ctx, snap, m.cfg.Self, display.NodeName(n)); live != nil && live != n { // a former record of that host, whose name now means the live one
			continue
		}
		if err := m.removeCopy(ctx, n, v); err != nil {
			warnings = append(warnings, fmt.Sprintf("volume %s: node %s still has the old data (%v); delete it with: ctl volume rm %s/%s", name, display.NodeName(n), err, display.NodeRef(n), name))
		}
	}
	return warnings
}

// mayComeFrom reports whether the move can have taken v from n. A copy on another node can have the same id and newer files, if an operator
// has chosen the leftover of an earlier move. After a lost answer, only the record of that choice tells these nodes apart.
func (m *volumeMove) mayComeFrom(n *modelv1.Node, v *modelv1.Volume) bool {
	if m.from != nil {
		return bytes.Equal(n.GetId(), m.from.GetId())
	}
	return !bytes.Equal(n.GetId(), v.GetReplacement().GetFormerNode())
}

func (m *volumeMove) removeCopy(ctx context.Context, n *modelv1.Node, v *modelv1.Volume) error {
	if found, err := m.copyOn(ctx, n, v); err != nil || found == nil {
		return err
	}
	_, err := m.RemoveVolume(ctx, &controlv1.RemoveVolumeRequest{RequestId: m.msg.GetRequestId(), Ref: id.Of(n.GetId()).String() + "/" + v.GetName()})
	return err
}

// endMoveTo ends a move to the node of v that was interrupted, before the copy is deleted there. It returns an
// error if the volume is being moved to this node, or has been since v was read.
func (s *Server) endMoveTo(ctx context.Context, v *controlv1.VolumeView) error {
	_, err := s.cfg.DB.Update(ctx, nil, func(tx *store.Tx) error {
		pinned := proto.CloneOf(tx.Volume(id.Of(v.GetVolume().GetId())))
		switch {
		case pinned == nil:
			return nil
		case bytes.Equal(pinned.GetNode(), v.GetNode()):
			return rpc.Errorf(errdefs.ErrFailedPrecondition, "volume %s was moved to node %s in the meantime", pinned.GetName(), v.GetNodeName())
		case !bytes.Equal(pinned.GetMove().GetTo(), v.GetNode()):
			return nil
		case store.IsMoving(pinned, tx.Now()):
			return refuseMoving(tx.Snapshot, pinned)
		}
		pinned.Move = nil
		return tx.PutVolume(pinned)
	})
	return err
}

// unattributed is a context without a caller. Its changes are not in the audit trail.
type unattributed struct{ context.Context } //nolint:containedctx // it is one

// Value implements [context.Context].
func (unattributed) Value(any) any { return nil }
