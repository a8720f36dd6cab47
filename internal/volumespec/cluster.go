package volumespec

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The states of a volume attachment.
const (
	Attaching = modelv1.VolumeAttachmentState_VOLUME_ATTACHMENT_STATE_ATTACHING
	Attached  = modelv1.VolumeAttachmentState_VOLUME_ATTACHMENT_STATE_ATTACHED
	Detaching = modelv1.VolumeAttachmentState_VOLUME_ATTACHMENT_STATE_DETACHING
)

const (
	// MaxDrivers limits the CSI drivers of a swarm. The managers refuse a service for one more.
	MaxDrivers = 16
	// MaxNodeAttachments limits the cluster volumes of one node. The scheduler places no task that needs one more.
	MaxNodeAttachments = 256
)

// driverName is the form that CSI prescribes.
var driverName = lazy.Regexp(`^[a-zA-Z0-9]([a-zA-Z0-9.-]{0,61}[a-zA-Z0-9])?$`)

// ValidateCSIDriver returns an error if a CSI driver cannot have the name. A valid name is also a safe file name.
func ValidateCSIDriver(name string) error {
	if !driverName().MatchString(name) || name == LocalDriver {
		return fmt.Errorf("CSI driver %.70q: want a name like nfs.csi.k8s.io, of at most 63 letters, digits, . and -", name)
	}
	return nil
}

// IsCluster reports whether m mounts a cluster volume.
func IsCluster(m *modelv1.Mount) bool { return m.GetType() == modelv1.MountType_MOUNT_TYPE_CLUSTER }

// IsSingle reports whether only one node at a time may have the volume.
func IsSingle(v *modelv1.ClusterVolume) bool {
	return v.GetSpec().GetAccess().GetScope() != modelv1.VolumeAccess_SCOPE_MULTI
}

// AttachmentTo returns the attachment of a volume to a node, or nil.
func AttachmentTo(v *modelv1.ClusterVolume, node []byte) *modelv1.VolumeAttachment {
	return find(v.GetAttachments(), func(a *modelv1.VolumeAttachment) bool { return bytes.Equal(a.GetNode(), node) })
}

// NodePlugin returns the report of a node about the node plugin of a driver, or nil.
func NodePlugin(d *modelv1.NodeDescription, driver string) *modelv1.CSINode {
	return find(d.GetCsiNodes(), func(p *modelv1.CSINode) bool { return p.GetDriver() == driver })
}

// NodeReport returns the report of a node about a cluster volume, or nil.
func NodeReport(d *modelv1.NodeDescription, volume []byte) *modelv1.ClusterVolumeReport {
	return find(d.GetClusterVolumes(), func(r *modelv1.ClusterVolumeReport) bool { return bytes.Equal(r.GetVolume(), volume) })
}

// InTopology reports whether a node plugin is in one of the topologies. Without any, every plugin is.
func InTopology(p *modelv1.CSINode, topologies []*modelv1.Topology) bool {
	return len(topologies) == 0 || slices.ContainsFunc(topologies, func(t *modelv1.Topology) bool {
		for key, value := range t.GetSegments() {
			if got, ok := p.GetTopology()[key]; !ok || got != value {
				return false
			}
		}
		return true
	})
}

func find[T any](list []*T, matches func(*T) bool) *T {
	if i := slices.IndexFunc(list, matches); i >= 0 {
		return list[i]
	}
	return nil
}

// MayAwaitMount reports whether t can be waiting on its node for a cluster volume. A new task is Preparing then. A successor was
// prepared without its volumes, and stays Ready after its release.
func MayAwaitMount(t *modelv1.Task) bool {
	state := t.GetStatus().GetState()
	return len(t.GetClusterVolumes()) > 0 && t.GetDesired() == taskstate.Running && (state == taskstate.Preparing || state == taskstate.Ready)
}
