package clitest

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/swarmtest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// disks has the local volumes of the nodes.
type disks struct {
	disksMu sync.Mutex // guards the fields below
	volumes map[byte]map[string]*modelv1.NodeVolume
	// created has the pinned volumes that a node has created once, so that deleted data does not come back.
	created map[id.ID]bool
}

// AddVolume puts a volume on the disk of node n, as an earlier container or a restore would have left it. It replaces a volume
// with the same name, and keeps the id of that volume unless v has one. So it also gives a pinned volume a size.
func (s *Swarm) AddVolume(n byte, v *modelv1.NodeVolume) {
	s.disksMu.Lock()
	disk, v := s.disk(n), proto.CloneOf(v)
	if len(v.GetId()) == 0 {
		v.Id = disk[v.GetName()].GetId()
	}
	putVolume(disk, v)
	s.disksMu.Unlock()
	s.Do(s.observation(n, s.Snapshot().Node(swarmtest.Num(n)).GetStatus()))
}

// Volumes returns the names of the volumes on all disks as NODE/NAME, in order.
func (s *Swarm) Volumes() (names []string) {
	s.disksMu.Lock()
	defer s.disksMu.Unlock()
	for n := byte(1); n <= s.cfg.Nodes; n++ {
		for _, name := range slices.Sorted(maps.Keys(s.disk(n))) {
			names = append(names, fmt.Sprintf("dev%02d/%s", n, name))
		}
	}
	return names
}

func putVolume(disk map[string]*modelv1.NodeVolume, v *modelv1.NodeVolume) {
	v.Path, v.CreatedAt = "/var/lib/skep/volumes/"+v.GetName()+"/_data", cmp.Or(v.GetCreatedAt(), time.Now().UnixNano())
	disk[v.GetName()] = v
}

// disk returns the volumes of node n by name, after it has created those that are newly pinned to the node. The caller holds disksMu.
func (s *Swarm) disk(n byte) map[string]*modelv1.NodeVolume {
	if s.volumes == nil {
		s.volumes, s.created = map[byte]map[string]*modelv1.NodeVolume{}, map[id.ID]bool{}
	}
	if s.volumes[n] == nil {
		s.volumes[n] = map[string]*modelv1.NodeVolume{}
	}
	disk := s.volumes[n]
	for v := range s.Snapshot().VolumesByNode(swarmtest.Num(n)) {
		if x := id.Of(v.GetId()); !s.created[x] && v.GetReplacement() == nil {
			s.created[x] = true
			if disk[v.GetName()] == nil {
				putVolume(disk, &modelv1.NodeVolume{Name: v.GetName()})
			}
			if len(disk[v.GetName()].GetId()) == 0 {
				disk[v.GetName()].Id = v.GetId()
			}
		}
	}
	return disk
}

// volumeIDs returns the volumes as node n describes them.
func (s *Swarm) volumeIDs(n byte) map[string][]byte {
	s.disksMu.Lock()
	defer s.disksMu.Unlock()
	ids := map[string][]byte{}
	for name, v := range s.disk(n) {
		if !v.GetAnonymous() {
			ids[name] = v.GetId()
		}
	}
	return ids
}

// answerAboutVolumes answers a request if it is about the volumes of node n, and reports whether they have changed.
func (s *Swarm) answerAboutVolumes(n byte, request, answer proto.Message) (hasChanged bool) {
	s.disksMu.Lock()
	defer s.disksMu.Unlock()
	disk := s.disk(n)
	switch q := request.(type) {
	case *dispatchv1.ListVolumesRequest:
		list := answer.(*dispatchv1.ListVolumesResponse)
		for _, name := range slices.Sorted(maps.Keys(disk)) {
			if len(q.GetNames()) == 0 || slices.Contains(q.GetNames(), name) {
				list.Volumes = append(list.Volumes, proto.CloneOf(disk[name]))
			}
		}
		return false
	case *dispatchv1.CreateVolumeRequest:
		v := cmp.Or(disk[q.GetName()], &modelv1.NodeVolume{})
		proto.Merge(v, &modelv1.NodeVolume{Name: q.GetName(), Id: q.GetId(), Labels: q.GetLabels(), Options: q.GetOptions()})
		putVolume(disk, v)
		answer.(*dispatchv1.CreateVolumeResponse).Volume = proto.CloneOf(v)
	case *dispatchv1.RemoveVolumeRequest:
		delete(disk, q.GetName())
	case *dispatchv1.ReceiveVolumeRequest:
		putVolume(disk, proto.CloneOf(q.GetVolume()))
		proto.Merge(answer, &dispatchv1.ReceiveVolumeResponse{Copied: q.GetVolume().GetSize(), Done: true})
	case *dispatchv1.RenameVolumeRequest:
		answer.(*dispatchv1.RenameVolumeResponse).Kept = renameVolume(disk, q)
	default:
		return false
	}
	return true
}

// renameVolume reports whether other data has the name, and stays under another one.
func renameVolume(disk map[string]*modelv1.NodeVolume, q *dispatchv1.RenameVolumeRequest) (keeps bool) {
	source, other := disk[q.GetSource()], disk[q.GetName()]
	if source == other {
		return false
	}
	if source != nil && !q.GetPrepare() {
		if other != nil {
			other.Name = q.GetKeepAs()
			putVolume(disk, other)
		}
		delete(disk, q.GetSource())
		source.Name, source.Origin = q.GetName(), cmp.Or(q.GetOrigin(), source.GetOrigin())
		putVolume(disk, source)
	}
	return other != nil
}
