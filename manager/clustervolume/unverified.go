package clustervolume

import (
	"bytes"
	"slices"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// hasReported reports whether the description of n is from this history. Until the node has applied its assignments, it can
// still mount a volume under an attachment of the former one. A node that is Down can keep the description of an agent
// that did not know cluster volumes, and so has mounted none.
func hasReported(snap *store.Snapshot, n *modelv1.Node) bool {
	if c := snap.Cluster(); c.GetHistoryIndex() == 0 || bytes.Equal(n.GetDescription().GetHistory(), c.GetHistory()) {
		return true
	}
	hasNoStorage := len(n.GetDescription().GetCsiNodes()) == 0 && len(n.GetDescription().GetClusterVolumes()) == 0
	return !featurelevel.HasSupportedAgent(n) && hasNoStorage && !snap.AwaitsVolumes(n)
}

// A survey lists the nodes that can have a mount of an unverified volume.
type survey struct {
	// mounted has the nodes that report a mount. silent has those that have not reported, or were lost with a mount.
	mounted, silent []id.ID
}

func (s survey) isUnmounted() bool { return len(s.mounted)+len(s.silent) == 0 }

func (v *volume) survey() (s survey) {
	for n := range v.snap.Nodes() {
		switch mounted := v.report(n).GetMounted(); {
		case n.GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING && n.GetDescription() == nil:
		case !hasReported(v.snap, n), mounted && IsLost(n):
			s.silent = append(s.silent, id.Of(n.GetId()))
		case mounted:
			s.mounted = append(s.mounted, id.Of(n.GetId()))
		}
	}
	for _, a := range v.GetAttachments() {
		if v.node(a) == nil && !a.GetHostOff() {
			s.silent = append(s.silent, id.Of(a.GetNode()))
		}
	}
	if v.GetSilentHostsOff() {
		s.silent = slices.DeleteFunc(s.silent, v.isConfirmedOff)
	}
	return s
}

// isConfirmedOff is false for a recorded node that has reported its mount, and was lost after the operator's confirmation.
func (v *volume) isConfirmedOff(silent id.ID) bool {
	a := volumespec.AttachmentTo(v.ClusterVolume, silent[:])
	return a == nil || a.GetHostOff() || !v.reportOf(a).GetMounted()
}

// verify ends the mark if only the recorded attachment is mounted, under its writer. Before UnpublishAll it makes that attachment
// DETACHING, so that a node which returns during the calls cannot verify it.
func (v *volume) verify(next *modelv1.ClusterVolume) {
	s := v.survey()
	for _, a := range next.GetAttachments() {
		switch {
		case s.isUnmounted():
			a.State = volumespec.Detaching
		case a.GetState() == volumespec.Detaching, !v.reportOf(a).GetMounted(), v.isMountedElsewhere(a):
		case v.hasKeptItsWriter(a):
			next.Unverified, next.SilentHostsOff = false, false
		case !slices.ContainsFunc(v.byNode[id.Of(a.GetNode())], v.isStopping): // the agent kills the users of a vanished attachment
			next.Attachments = nil // so the node unmounts, and UnpublishAll follows
		}
	}
}

// hasKeptItsWriter reports whether a writer can have run on the node of a without a break. Any other mount can have outlasted its
// attachment after the backup: the leader takes a volume from a mount when a lease or a power-off has ended all writers. The
// settings of the volume prove nothing, because they are as old as the backup.
func (v *volume) hasKeptItsWriter(a *modelv1.VolumeAttachment) bool {
	rebooted := v.node(a).GetStatus().GetRebootedAt()
	sameBoot := rebooted == 0 || rebooted < v.snap.Cluster().GetHistoryAt()
	return sameBoot && slices.ContainsFunc(v.byNode[id.Of(a.GetNode())], v.writesWithoutLease)
}

func (v *volume) isStopping(t *store.Task) bool {
	return !t.Terminal() && v.snap.AssignedState(t) > taskstate.Running
}

func (v *volume) isMountedElsewhere(a *modelv1.VolumeAttachment) bool {
	for n := range v.snap.Nodes() {
		off := IsLost(n) && v.GetSilentHostsOff()
		if !off && !bytes.Equal(n.GetId(), a.GetNode()) && v.report(n).GetMounted() {
			return true
		}
	}
	return false
}

// driverNodeIDs returns the driver's ids of all known nodes that can reach the volume.
func (v *volume) driverNodeIDs() (names []string) {
	for _, a := range v.GetAttachments() {
		names = append(names, a.GetDriverNodeId())
	}
	for n := range v.snap.Nodes() {
		if p := v.plugin(n); p.GetNodeId() != "" && volumespec.InTopology(p, v.GetInfo().GetTopology()) {
			names = append(names, p.GetNodeId())
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
