package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

const (
	// managerStateFile stores the state of this node's manager.
	managerStateFile = "manager.json"
	// managerStateFormat is the format that this version writes, and the newest that it reads.
	managerStateFormat = 1
)

// managerState is the part of the manager's or witness's state that survives a restart. The zero
// value belongs to a worker.
type managerState struct {
	Format int `json:"format"`
	// Installed is true once keyring and log are on disk. The raft group may not have the
	// member yet; the log contains its raft id.
	Installed bool `json:"installed,omitempty"`
	// Member is the index of an entry at which the raft group has this member; 0 while
	// the node is still joining.
	Member uint64 `json:"member,omitempty"`
	// Peers are the members from which a learner accepts messages before it has their
	// records.
	Peers []peer `json:"peers,omitempty"`
	// OldestDataKey, SnapshotInterval and OldSnapshots belong to a witness, see
	// dispatchv1.WitnessState. Peers are then all members.
	OldestDataKey    uint32 `json:"oldest_data_key,omitempty"`
	SnapshotInterval uint64 `json:"snapshot_interval,omitempty"`
	OldSnapshots     uint64 `json:"old_snapshots,omitempty"`
}

// peer is a member of the raft group at the time of the join.
type peer struct {
	RaftID  uint64 `json:"raft_id,string"`
	Node    string `json:"node"`
	Address string `json:"address"`
	// Generation is set for a witness, see dispatchv1.WitnessPeer.
	Generation uint64 `json:"generation,omitempty"`
	// Keys are as Generation.
	Keys [][]byte `json:"keys,omitempty"`
}

func readManagerState(dir *os.Root) (managerState, error) {
	return readRaftState(dir, managerStateFile)
}

// readRaftState reads the state of this node's manager or witness from its file.
func readRaftState(dir *os.Root, file string) (managerState, error) {
	data, err := durable.ReadFile(dir, file)
	if errors.Is(err, fs.ErrNotExist) {
		return managerState{}, nil
	}
	if err != nil {
		return managerState{}, err
	}
	var ms managerState
	if err := json.Unmarshal(data, &ms); err != nil {
		return managerState{}, fmt.Errorf("read %s: %w", file, err)
	}
	if ms.Format > managerStateFormat {
		return managerState{}, fmt.Errorf("read %s: written in format %d by a newer version, this one reads up to %d: install that version again", file, ms.Format, managerStateFormat)
	}
	return ms, nil
}

func (ms managerState) write(dir *os.Root, file string) error {
	ms.Format = managerStateFormat
	data, err := json.MarshalIndent(ms, "", "  ")
	if err != nil {
		return fmt.Errorf("write %s: %w", file, err)
	}
	return durable.WriteFile(dir, file, append(data, '\n'))
}

// setWitnessState sets the fields of a witness.
func (ms *managerState) setWitnessState(s *dispatchv1.WitnessState) {
	ms.OldestDataKey, ms.SnapshotInterval, ms.OldSnapshots, ms.Peers = s.GetOldestDataKey(), s.GetSnapshotInterval(), s.GetOldSnapshots(), nil
	for _, m := range s.GetMembers() {
		if node, err := id.FromBytes(m.GetNode()); err == nil {
			ms.Peers = append(ms.Peers, peer{RaftID: m.GetRaftId(), Node: node.String(), Address: m.GetAddress(), Generation: m.GetGeneration(), Keys: m.GetKeys()})
		}
	}
}

// witnessState returns what setWitnessState has set.
func (ms managerState) witnessState() *dispatchv1.WitnessState {
	s := &dispatchv1.WitnessState{OldestDataKey: ms.OldestDataKey, SnapshotInterval: ms.SnapshotInterval, OldSnapshots: ms.OldSnapshots}
	for _, p := range ms.Peers {
		if node, err := id.Parse(p.Node); err == nil {
			s.Members = append(s.Members, &dispatchv1.WitnessPeer{RaftId: p.RaftID, Node: node.Bytes(), Address: p.Address, Generation: p.Generation, Keys: p.Keys})
		}
	}
	return s
}
