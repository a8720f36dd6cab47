package reconcile

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// silentNodes are the nodes that have not reported something since the swarm was restored, by name. They may have
// objects that the restored state does not know.
type silentNodes struct {
	// expected nodes may still report. lost ones have been down for a lease.
	expected, lost []string
	// change is when the next expected node becomes a lost one, unless it reports. It is zero if none is
	// down.
	change time.Time
}

// nodesWithUnknownVolumes returns the nodes that have not listed their pinned volumes since the swarm was restored.
func (r *round) nodesWithUnknownVolumes() *silentNodes {
	if r.withUnknownVolumes == nil {
		r.withUnknownVolumes = r.silentNodes(r.snap.AwaitsVolumes)
	}
	return r.withUnknownVolumes
}

// silentNodes returns the nodes for which isSilent is true.
func (r *round) silentNodes(isSilent func(*modelv1.Node) bool) *silentNodes {
	s, cluster := &silentNodes{}, r.snap.Cluster()
	for n := range r.snap.Nodes() {
		if n.GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING || !isSilent(n) {
			continue
		}
		f := nodeFactsOf(n)
		lostAt := time.Unix(0, max(f.reap.LostSince, cluster.GetHistoryAt())).Add(clusterspec.Lease(cluster.GetSpec()))
		if f.reap.Down && !r.now.Before(lostAt) {
			s.lost = append(s.lost, f.plan.Name)
			continue
		}
		s.expected = append(s.expected, f.plan.Name)
		if f.reap.Down && (s.change.IsZero() || lostAt.Before(s.change)) {
			s.change = lostAt
		}
	}
	return s
}

// await returns the reason of a task that waits for the expected nodes to report a volume, and sets the wake time.
func (s *silentNodes) await(volume string, o *outcome) string {
	if !s.change.IsZero() {
		o.wakeAt(s.change)
	}
	return fmt.Sprintf("volume %s may be on a node that has not reported its volumes since the swarm was restored: %s", volume, joinNames(s.expected))
}

// placeRestored places tasks without pinned volumes in a restored swarm. A volume that they name can have been pinned after
// the backup, so they wait for the expected nodes. They do not wait for a node that cannot list its volumes, which can last.
func (sp *servicePlanner) placeRestored(number uint64, requests []placementRequest, o *outcome) []placement {
	mounts := sp.snap.Revision(sp.id, number).GetTemplate().GetContainer().GetMounts()
	i := slices.IndexFunc(mounts, needsLocalVolume)
	if i < 0 {
		return sp.placeRevision(number, requests, o)
	}
	silent := sp.silentNodes(func(n *modelv1.Node) bool { return sp.snap.AwaitsVolumes(n) && !n.GetDescription().GetVolumesUnknown() })
	if len(silent.expected) == 0 {
		return sp.placeRevision(number, requests, o)
	}
	reason := silent.await(mounts[i].GetSource(), o)
	o.addRefusal(schedule.Outcome{Reason: reason})
	return slices.Repeat([]placement{{reason: reason}}, len(requests))
}

// unknownLocation explains why it is not known yet which node has the data of one of the volumes, or
// returns "". A restored state can be older than a volume. If a task then started on any node, it would
// start without its data.
func (sp *servicePlanner) unknownLocation(volumes []schedule.Volume, o *outcome) string {
	restored := sp.snap.Cluster().GetHistoryIndex()
	if restored == 0 {
		return ""
	}
	for _, v := range volumes {
		found := sp.snap.Volume(v.ID)
		silent := sp.nodesWithUnknownVolumes()
		// A state that was restored can also be older than the move of a volume.
		isCurrent := found.GetMeta().GetVersion() >= restored || len(silent.expected) == 0
		if !v.Node.IsZero() && !found.GetFound() && isCurrent {
			continue
		}
		nodes := sp.nodesWith(found)
		switch names := nodeNames(nodes); {
		case len(silent.expected) > 0:
			return silent.await(v.Name, o)
		case len(nodes) > 1, len(nodes) == 1 && !bytes.Equal(nodes[0].GetId(), found.GetNode()): // the other one can be an older copy
			return awaitsChoice(v.Name, strings.Join(names, " and "))
		case found == nil && sp.mayHaveLostData(v.Name, silent):
			sp.missesVolume = true
			place := "on a host that joined after the backup; let that host join again"
			if len(silent.lost) > 0 {
				place = fmt.Sprintf("on a node that has been down since then: %s; start the node", joinNames(silent.lost))
			}
			return fmt.Sprintf("volume %s is unknown since the swarm was restored, and may be %s, or start empty with: %s", v.Name, place, phrase.PinCommand(v.Name))
		}
	}
	return ""
}

// searchTime covers the changes that operators repeat after a restore. A service can need a volume only after such a
// change, for example if it has more replicas.
const searchTime = store.SearchTime

// mayHaveLostData reports whether a pinned volume that the state does not know can have data on a host that does not
// report it. That is so if the service is older than the restore. silent are the nodes that may have volumes.
func (sp *servicePlanner) mayHaveLostData(name string, silent *silentNodes) bool {
	cluster := sp.snap.Cluster()
	restored, restoredAt := cluster.GetHistoryIndex(), time.Unix(0, cluster.GetHistoryAt())
	switch {
	case sp.service.GetMeta().GetCreatedIndex() >= restored, sp.service.GetReleasedVolumes()[name] == restored:
		return false
	case len(sp.unpinnedCopies(name)) > 0: // the slots know where the data is
		return false
	}
	return len(silent.lost) > 0 || sp.now.Before(restoredAt.Add(searchTime)) || sp.service.GetMissingVolumeHistory() == restored
}

// recordMissingVolume returns svc with a mark if a task waits for data that may be on another host, or svc itself
// if that is unchanged. The mark holds after searchTime too, so that no task starts without its data later.
func (sp *servicePlanner) recordMissingVolume(svc *modelv1.Service) *modelv1.Service {
	restored := sp.snap.Cluster().GetHistoryIndex()
	if !sp.missesVolume || svc.GetMissingVolumeHistory() == restored {
		return svc
	}
	svc = proto.CloneOf(svc)
	svc.MissingVolumeHistory = restored
	return svc
}

// nodesWith returns the nodes that have data for a volume. Nodes that were removed do not count, and neither does the node in
// the restored state if it has reported that it has no data.
func (sp *servicePlanner) nodesWith(v *modelv1.Volume) (nodes []*modelv1.Node) {
	if n := sp.snap.Node(id.Of(v.GetNode())); n != nil && (sp.snap.AwaitsVolumes(n) || n.GetDescription().GetVolumesUnknown() || bytes.Equal(n.GetDescription().GetVolumes()[v.GetName()], v.GetId())) {
		nodes = append(nodes, n)
	}
	for _, b := range v.GetAlsoOn() {
		if n := sp.snap.Node(id.Of(b)); n != nil {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

func nodeNames(nodes []*modelv1.Node) (names []string) {
	for _, n := range nodes {
		names = append(names, nodeFactsOf(n).plan.Name)
	}
	return names
}

// maxNamedNodes is the number of nodes that a reason names, because each waiting task stores its reason.
const maxNamedNodes = 5

func joinNames(names []string) string {
	if more := len(names) - maxNamedNodes; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNamedNodes], ", "), more)
	}
	return strings.Join(names, ", ")
}
