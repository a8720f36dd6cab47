package manager

import (
	"log/slog"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/consensus"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// RaftLog describes the raft log of a new or rebuilt member. Only Initiator is optional.
type RaftLog struct {
	// Dir is the state directory.
	Dir string
	// RaftID must be a new random id, so that a member with an old log cannot vote again.
	RaftID                 uint64
	Cluster, History, Node id.ID
	Ring                   *sealed.Keyring
	// Initiator is the initiator for the audit trail. Bootstrap does not use it: its first
	// transaction names the initiator.
	Initiator *logv1.Initiator
	Log       *slog.Logger
}

func (l RaftLog) config(s *store.Store) consensus.Config {
	return consensus.Config{
		Dir: l.Dir, RaftID: l.RaftID, Cluster: l.Cluster, History: l.History, Node: l.Node,
		Ring: l.Ring, Machine: machine{s}, Log: l.Log,
	}
}

// ErrRolledBack is the error of a log that has lost entries, for example after the disk
// was restored from an old image.
var ErrRolledBack = consensus.ErrRolledBack

// NewRaftID returns a random id for a new member.
func NewRaftID() uint64 { return consensus.NewRaftID() }

// Bootstrap creates the log of the first manager of a new cluster. first is its first
// transaction.
func Bootstrap(l RaftLog, first *logv1.Transaction) error {
	return consensus.Bootstrap(l.config(store.New()), first)
}

// JoinLog creates the empty log of a manager that joins.
func JoinLog(l RaftLog) error { return consensus.JoinDir(l.config(store.New())) }

// Remove deletes the log and snapshots in dir. It succeeds if they do not exist.
func Remove(dir string) error { return consensus.Wipe(dir) }

// ForceNew makes this manager the only one of a cluster with a new history. The cluster
// keeps its state, ids, tokens and root CA. The other managers become workers. ForceNew
// returns the first index of the new history.
//
// certify gets the recorded certificate of this manager, and returns the one that replaces it, or nil.
func ForceNew(l RaftLog, address string, certify func(*modelv1.Cluster, *modelv1.Certificate) (*modelv1.Certificate, error)) (uint64, error) {
	s := store.New()
	var began uint64
	err := consensus.ForceNew(l.config(s), func(index uint64) ([][]byte, error) {
		began = index
		snap := s.Snapshot()
		self := proto.CloneOf(snap.Node(l.Node))
		if self != nil {
			next, err := certify(snap.Cluster(), self.GetCurrent())
			if err != nil {
				return nil, err
			}
			if next != nil {
				self.Current, self.Previous, self.Wait = next, nil, nil
			}
		}
		return encodeTransaction(l.Initiator, newClusterOperations(snap, proto.CloneOf(snap.Cluster()), l, address, self))
	})
	return began, err
}

// encodeTransaction encodes a transaction with one unit of operations.
func encodeTransaction(by *logv1.Initiator, ops []*logv1.Operation) ([][]byte, error) {
	tx, err := proto.Marshal(&logv1.Transaction{Units: []*logv1.Unit{{Operations: ops}}, Initiator: by})
	return [][]byte{tx}, err
}

// newClusterOperations returns the operations that turn the old cluster into the new one. cluster is a copy of the
// old record, which it changes. self is the record of the only manager's node, nil if there is none.
func newClusterOperations(snap *store.Snapshot, cluster *modelv1.Cluster, l RaftLog, address string, self *modelv1.Node) []*logv1.Operation {
	cluster.History = l.History.Bytes()
	if _, held := l.Ring.Key(store.ActiveKey(cluster)); !held {
		cluster.DataKey, cluster.KeyHolders = nil, nil // the keyring is as new as the log
	}
	var ops []*logv1.Operation
	if isBelowFloor(snap) { // first, so that the new history begins with the safeguards of the floor
		ops, cluster.FeatureLevel = append(ops, riseToFloor()), featurelevel.Floor
	}
	ops = append(ops, &logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: cluster}})
	for m := range snap.Members() {
		ops = append(ops, &logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{
			Kind: store.KindMember, Key: store.MemberKey(m.GetRaftId()),
		}}})
	}
	for n := range snap.Nodes() {
		if string(n.GetId()) == string(l.Node.Bytes()) || n.GetSpec().GetRole() != modelv1.Role_ROLE_MANAGER && !n.GetSpec().GetWitness() {
			continue
		}
		worker := proto.CloneOf(n)
		worker.Role, worker.Spec.Role, worker.Spec.Witness = modelv1.Role_ROLE_WORKER, modelv1.Role_ROLE_WORKER, false
		ops = append(ops, &logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: worker}})
	}
	if self != nil {
		leader := proto.CloneOf(self)
		leader.Role, leader.Spec.Role, leader.Spec.Witness = modelv1.Role_ROLE_MANAGER, modelv1.Role_ROLE_MANAGER, false
		ops = append(ops, &logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: leader}})
	}
	return append(ops, &logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: &modelv1.Member{
		RaftId: l.RaftID, Node: l.Node.Bytes(), Address: address,
		Kind: modelv1.MemberKind_MEMBER_KIND_FULL, Voter: true, FeatureLevel: cluster.GetFeatureLevel(),
	}}})
}
