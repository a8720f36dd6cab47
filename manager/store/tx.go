package store

import (
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Tx is a transaction in progress. It reads a snapshot that includes its own writes,
// and records each write with the version that it relies on. A read alone creates no
// dependency; use Expect for that. To rely on the absence of a name, use Claim, because
// an absent object has no version.
//
// Every write runs on the working view with the code of apply. So the caller gets a
// *Conflict at once, for example for a taken name or an object in use.
type Tx struct {
	// Snapshot is the working view. Versions and times of objects that this transaction
	// wrote are provisional.
	*Snapshot
	base     *Snapshot
	unit     logv1.Unit
	expected map[string]bool // kind and key of the objects whose version is expected
}

func newTx(base *Snapshot) *Tx {
	view := base.Whole().fork()
	view.index++
	view.now = max(view.now, base.Now().UnixNano())
	snap := &Snapshot{state: view, clock: base.clock}
	if base.scope != nil {
		snap = teamScope{base.scope.teams, snap, view.index}.snapshot()
	}
	return &Tx{Snapshot: snap, base: base, expected: make(map[string]bool)}
}

// Try returns the state that the transaction fn would leave. It changes nothing.
func (s *Snapshot) Try(fn func(*Tx) error) (*Snapshot, error) {
	tx := newTx(s)
	err := tx.run(fn)
	return tx.Snapshot, err
}

// finish returns the recorded unit.
func (tx *Tx) finish() *logv1.Unit { return &tx.unit }

// Base returns the snapshot on which the transaction started.
func (tx *Tx) Base() *Snapshot { return tx.base }

// Expect makes the transaction depend on the version of an object, 0 for an absent object
// (see Snapshot.Version).
func (tx *Tx) Expect(kind logv1.Kind, key []byte, version uint64) {
	tx.expected[objectKey(kind, key)] = true
	tx.unit.Expects = append(tx.unit.Expects, &logv1.Expect{Kind: kind, Key: key, Version: version})
}

// expectBase expects the version of the object in the base snapshot, once per object.
func (tx *Tx) expectBase(kind logv1.Kind, key []byte) {
	if !tx.expected[objectKey(kind, key)] {
		tx.Expect(kind, key, tx.base.Whole().Version(kind, key))
	}
}

// write expects the version of the object at key, runs op on the view and records it.
func (tx *Tx) write(kind logv1.Kind, key []byte, op *logv1.Operation) error {
	tx.expectBase(kind, key)
	return tx.do(op)
}

// do runs op on the view and records it. The view keeps its own copy.
func (tx *Tx) do(op *logv1.Operation) error {
	st := tx.Whole().state
	undo, changes := st.mark()
	if c := st.operate(proto.CloneOf(op)); c != nil {
		st.rollback(undo, changes)
		return c
	}
	tx.unit.Operations = append(tx.unit.Operations, op)
	return nil
}

// checkBase returns a Conflict if the caller made the object from another version than the
// transaction reads. Writing it would overwrite changes that the caller has not read.
func (tx *Tx) checkBase(kind logv1.Kind, key []byte, meta *modelv1.Meta) error {
	made, base, view := meta.GetVersion(), tx.base.Version(kind, key), tx.Version(kind, key)
	if made == base || made == view {
		return nil
	}
	if made == 0 {
		return conflictf(kind, key, "exists already, with version %d", base)
	}
	return conflictf(kind, key, "has version %d, this change was made from %d", base, made)
}

// PutCluster writes the cluster. It must be new or made from the object that tx read.
func (tx *Tx) PutCluster(c *modelv1.Cluster) error {
	if err := tx.checkBase(KindCluster, c.GetId(), c.GetMeta()); err != nil {
		return err
	}
	c = proto.CloneOf(c)
	c.Meta = nil
	return tx.write(KindCluster, c.GetId(), &logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
}

// PutNode writes a node. It must be new or made from the object that tx read. For an
// existing node it ignores status and description; only NodeSeen writes them.
func (tx *Tx) PutNode(n *modelv1.Node) error {
	if err := tx.checkBase(KindNode, n.GetId(), n.GetMeta()); err != nil {
		return err
	}
	existed := n.GetMeta() != nil
	n = proto.CloneOf(n)
	n.Meta = nil
	if existed {
		n.Status, n.Description, n.Secrets = nil, nil, nil
	}
	return tx.write(KindNode, n.GetId(), &logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: n}})
}

// PutMember writes a member. It must be new or made from the object that tx read.
func (tx *Tx) PutMember(m *modelv1.Member) error {
	key := MemberKey(m.GetRaftId())
	if err := tx.checkBase(KindMember, key, m.GetMeta()); err != nil {
		return err
	}
	m = proto.CloneOf(m)
	m.Meta = nil
	return tx.write(KindMember, key, &logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: m}})
}

// PutService writes a service, and sets edited_after of a job. It must be new or made from the object that tx read.
func (tx *Tx) PutService(svc *modelv1.Service) error {
	if err := tx.checkBase(KindService, svc.GetId(), svc.GetMeta()); err != nil {
		return err
	}
	svc = proto.CloneOf(svc)
	svc.Meta = nil
	if svc.GetSpec().GetReplicatedJob() != nil || svc.GetSpec().GetGlobalJob() != nil {
		svc.EditedAfter = tx.base.Index()
	}
	return tx.write(KindService, svc.GetId(), &logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
}

// PutUser writes a user. It must be new or made from the object that tx read.
func (tx *Tx) PutUser(u *modelv1.User) error {
	if err := tx.checkBase(KindUser, u.GetId(), u.GetMeta()); err != nil {
		return err
	}
	u = proto.CloneOf(u)
	u.Meta = nil
	return tx.write(KindUser, u.GetId(), &logv1.Operation{Op: &logv1.Operation_PutUser{PutUser: u}})
}

// PutToken writes a join token. It must be new or made from the object that tx read.
func (tx *Tx) PutToken(t *modelv1.JoinToken) error {
	if err := tx.checkBase(KindToken, t.GetId(), t.GetMeta()); err != nil {
		return err
	}
	t = proto.CloneOf(t)
	t.Meta = nil
	return tx.write(KindToken, t.GetId(), &logv1.Operation{Op: &logv1.Operation_PutToken{PutToken: t}})
}

// PutNetwork writes a network. It must be new or made from the object that tx read.
func (tx *Tx) PutNetwork(n *modelv1.Network) error {
	if err := tx.checkBase(KindNetwork, n.GetId(), n.GetMeta()); err != nil {
		return err
	}
	n = proto.CloneOf(n)
	n.Meta = nil
	return tx.write(KindNetwork, n.GetId(), &logv1.Operation{Op: &logv1.Operation_PutNetwork{PutNetwork: n}})
}

// PutFile writes a secret or config. It must be new or made from the object that tx read. For an
// existing one it ignores the data, which never changes.
func (tx *Tx) PutFile(f *modelv1.File) error {
	kind := KindOfFile(f.GetKind())
	if err := tx.checkBase(kind, f.GetId(), f.GetMeta()); err != nil {
		return err
	}
	op := proto.CloneOf(WithoutData(f))
	if op.Meta = nil; f.GetMeta() == nil {
		op.Data = f.GetData()
	}
	return tx.write(kind, f.GetId(), &logv1.Operation{Op: &logv1.Operation_PutFile{PutFile: op}})
}

// PutVolume writes a pinned volume. It must be new or made from the object that tx read.
func (tx *Tx) PutVolume(v *modelv1.Volume) error {
	if err := tx.checkBase(KindVolume, v.GetId(), v.GetMeta()); err != nil {
		return err
	}
	v = proto.CloneOf(v)
	v.Meta = nil
	return tx.write(KindVolume, v.GetId(), &logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: v}})
}

// SetNodeNumber gives a number to a node that has none.
func (tx *Tx) SetNodeNumber(node id.ID, number uint32) error {
	return tx.do(&logv1.Operation{Op: &logv1.Operation_NodeNumber{NodeNumber: &logv1.NodeNumber{Node: node.Bytes(), Number: number}}})
}

// PutRevision adds a revision.
func (tx *Tx) PutRevision(r *modelv1.Revision) error {
	r = proto.CloneOf(r)
	r.Meta = nil
	key := RevisionKey(id.Of(r.GetService()), r.GetNumber())
	return tx.write(KindRevision, key, &logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: r}})
}

// NodeSeen writes the status and description of a node. It depends on no version.
func (tx *Tx) NodeSeen(s *logv1.NodeObservation) error {
	return tx.do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: proto.CloneOf(s)}})
}

// Delete removes the object that tx read, and the claims that it owns. Deleting an absent
// object succeeds. An object in use causes a Conflict. Deleting a node also ends the tasks that were kept for its return.
func (tx *Tx) Delete(kind logv1.Kind, key []byte) error {
	if kind == KindNode {
		if err := tx.EndKeptTasks(id.Of(key), phrase.NodeRemoved, func(*Task) bool { return true }); err != nil {
			return err
		}
	}
	return tx.write(kind, key, &logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: kind, Key: key}}})
}

// Claim makes owner the owner of (kind, key). A claim that exists causes a Conflict.
func (tx *Tx) Claim(kind, key string, owner id.ID) error {
	return tx.do(&logv1.Operation{Op: &logv1.Operation_Claim{Claim: &modelv1.Claim{Kind: kind, Key: key, Owner: owner.Bytes()}}})
}

// Release removes the claim (kind, key). It causes a Conflict if owner does not hold the
// claim.
func (tx *Tx) Release(kind, key string, owner id.ID) error {
	return tx.do(&logv1.Operation{Op: &logv1.Operation_Release{Release: &modelv1.Claim{Kind: kind, Key: key, Owner: owner.Bytes()}}})
}
