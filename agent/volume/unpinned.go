package volume

import (
	"slices"

	"github.com/skep-project/skep/agent/exec"
)

// maxUnpinned limits the result of Unpinned. It leaves out the newest volumes, so that a service with a new name for each task does not
// keep changing the description of the node.
const maxUnpinned = 1000

// Unpinned returns the named volumes without a pin that a replica has written or that have driver options: the option type, by name. It
// leaves out what it cannot read, because the managers only prefer the nodes with these volumes.
func (m *Manager) Unpinned() map[string]string {
	names, _ := m.names() // Pinned reports the error
	records := make(map[string]record)
	names = slices.DeleteFunc(names, func(name string) bool {
		r, err := m.read(name)
		records[name] = r
		return err != nil || r.ID != "" || r.Anonymous || !m.mayHaveReplicaData(name, r)
	})
	slices.SortStableFunc(names, func(a, b string) int { return records[a].CreatedAt.Compare(records[b].CreatedAt) })
	out := make(map[string]string)
	for _, name := range names[:min(len(names), maxUnpinned)] {
		out[name] = records[name].Options["type"]
	}
	return out
}

// mayHaveReplicaData looks at the directory only if the record does not say who has had the volume.
func (m *Manager) mayHaveReplicaData(name string, r record) bool {
	if r.HadReplica != nil {
		return *r.HadReplica
	}
	return len(r.Options) > 0 || !r.Unused && !m.isBare(name)
}

func isUnpinned(v exec.Volume) bool { return v.Name != "" && v.Pin == nil }

func isWritingReplica(v exec.Volume) bool { return v.Slot != 0 && !v.ReadOnly }
