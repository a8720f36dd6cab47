package clustervolume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/csicall"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// maxHandle and maxContext limit the id of a volume and a context, in bytes. An answer with more is a fault. CSI allows only
	// 128 bytes and 4 KiB, but the id of an NFS volume contains its server and path.
	maxHandle  = 1 << 10
	maxContext = 8 << 10
	// maxTopologies limits the topologies of nodes in a request. The driver does not get the others.
	maxTopologies = 256
)

// errNoTopology delays a creation, because a volume may never reach a topology that its request has left out.
var errNoTopology = errors.New("the driver needs the topology of the nodes, and a node plugin has not answered yet")

// concernsAttachments reports whether an action is only for drivers that attach volumes.
func (a Action) concernsAttachments() bool {
	return a == Publish || a == Unpublish || a == UnpublishAll
}

// perform makes a call, as far as the capabilities of the plugin need one.
func (p *plugin) perform(ctx context.Context, snap *store.Snapshot, c Call) (Result, error) {
	if c.Action.concernsAttachments() && !p.can.attaches {
		return Result{}, nil
	}
	switch v := c.Volume; c.Action {
	case Create:
		return p.createOrFind(ctx, snap, v)
	case Adopt:
		return Result{}, p.validate(ctx, v)
	case Publish:
		return p.publish(ctx, v, c.Attachment.GetDriverNodeId())
	case Unpublish:
		return Result{}, p.unpublish(ctx, v, c.Attachment.GetDriverNodeId())
	case UnpublishAll:
		return Result{}, p.unpublishAll(ctx, v, c.DriverNodeIDs)
	case Expand:
		return p.expand(ctx, v)
	case Delete:
		return Result{}, p.delete(ctx, v)
	}
	return Result{}, fmt.Errorf("unknown action %d", c.Action)
}

// needsChange reports whether CSI forbids repeating a call after this error.
func needsChange(err error) bool {
	return slices.Contains([]codes.Code{codes.InvalidArgument, codes.AlreadyExists, codes.OutOfRange, codes.Unimplemented}, status.Code(err))
}

// leavesNoVolume reports whether CreateVolume has ended without a volume. After other errors one can exist, now or later.
func leavesNoVolume(err error) bool {
	answer, fromDriver := status.FromError(err)
	open := []codes.Code{codes.OK, codes.Canceled, codes.DeadlineExceeded, codes.Unavailable, codes.Aborted, codes.AlreadyExists}
	return fromDriver && !slices.Contains(open, answer.Code())
}

func (p *plugin) createOrFind(ctx context.Context, snap *store.Snapshot, v *modelv1.ClusterVolume) (Result, error) {
	r, err := p.create(ctx, snap, v)
	if v.GetRemoving() && leavesNoVolume(err) {
		return Result{}, nil
	}
	return r, err
}

func (p *plugin) create(ctx context.Context, snap *store.Snapshot, v *modelv1.ClusterVolume) (Result, error) {
	if !p.can.creates {
		return Result{}, status.Error(codes.Unimplemented, "the driver creates no volumes; --handle adopts an existing one")
	}
	where, err := p.requirement(snap, v)
	if err != nil {
		return Result{}, err
	}
	var answer csi.CreateVolumeResponse
	err = p.invoke(ctx, csi.Controller_CreateVolume_FullMethodName, &csi.CreateVolumeRequest{
		Name: NameInDriver(v), CapacityRange: capacityRange(v), VolumeCapabilities: []*csi.VolumeCapability{capability(v)},
		Parameters: v.GetSpec().GetOptions(), Secrets: p.secrets, AccessibilityRequirements: where,
	}, &answer)
	if err != nil {
		return Result{}, err
	}
	return created(answer.GetVolume())
}

// created checks the volume in a driver's answer. Its handle and topology reach the terminals of operators.
func created(v *csi.Volume) (Result, error) {
	r := Result{Handle: v.GetVolumeId(), Context: v.GetVolumeContext(), CapacityBytes: max(0, v.GetCapacityBytes())}
	if r.Handle == "" || len(r.Handle) > maxHandle || strings.ContainsFunc(r.Handle, unicode.IsControl) {
		return Result{}, fmt.Errorf("the driver's answer has the volume id %.70q, want one line of 1 to %d bytes", r.Handle, maxHandle)
	}
	for _, t := range v.GetAccessibleTopology() {
		if strings.ContainsFunc(fmt.Sprint(t.GetSegments()), unicode.IsControl) {
			return Result{}, errors.New("the driver's answer has a topology with a control character")
		}
		r.Topology = append(r.Topology, &modelv1.Topology{Segments: t.GetSegments()})
	}
	return r, checkContext(r.Context)
}

func checkContext(values map[string]string) error {
	if size := proto.Size(&modelv1.VolumeAttachment{Context: values}); size > maxContext {
		return fmt.Errorf("the driver's answer has a context of %d bytes, at most %d", size, maxContext)
	}
	return nil
}

// requirement returns the topologies of the spec, or else those of the nodes. Many drivers read only the preferred ones, so it
// lists each in both fields.
func (p *plugin) requirement(snap *store.Snapshot, v *modelv1.ClusterVolume) (*csi.TopologyRequirement, error) {
	var all []*csi.Topology
	for _, t := range v.GetSpec().GetRequiredTopology() {
		all = append(all, &csi.Topology{Segments: t.GetSegments()})
	}
	switch {
	case !p.can.topology && len(all) > 0:
		return nil, status.Error(codes.InvalidArgument, "the driver has no topology, so it cannot fulfil --topology-required")
	case p.can.topology && len(all) == 0:
		known := nodeTopologies(snap, p.driver)
		if (len(known) == 0 || len(awaitedPlugins(snap, p.driver)) > 0) && !v.GetRemoving() {
			return nil, errNoTopology
		}
		for _, segments := range known {
			if len(segments) > 0 {
				all = append(all, &csi.Topology{Segments: segments})
			}
		}
	}
	if len(all) == 0 {
		return nil, nil
	}
	return &csi.TopologyRequirement{Requisite: all, Preferred: all}, nil
}

// nodeTopologies returns the topologies of a driver's node plugins, each once. The order does not depend on the volume or on the
// states of the nodes. So a repeated call has the same values, and two volumes of one task are in the same zone.
func nodeTopologies(snap *store.Snapshot, driver string) (all []map[string]string) {
	byText := map[string]map[string]string{}
	for n := range snap.Nodes() {
		if p := volumespec.NodePlugin(n.GetDescription(), driver); p.GetNodeId() != "" {
			byText[fmt.Sprintf("%q", p.GetTopology())] = p.GetTopology()
		}
	}
	for _, text := range slices.Sorted(maps.Keys(byText))[:min(len(byText), maxTopologies)] {
		all = append(all, byText[text])
	}
	return all
}

func (p *plugin) validate(ctx context.Context, v *modelv1.ClusterVolume) error {
	if !p.can.controller {
		return nil
	}
	var answer csi.ValidateVolumeCapabilitiesResponse
	err := p.invoke(ctx, csi.Controller_ValidateVolumeCapabilities_FullMethodName, &csi.ValidateVolumeCapabilitiesRequest{
		VolumeId: v.GetSpec().GetHandle(), VolumeContext: v.GetSpec().GetOptions(), VolumeCapabilities: []*csi.VolumeCapability{capability(v)}, Secrets: p.secrets,
	}, &answer)
	if err == nil && answer.GetConfirmed() == nil {
		return fmt.Errorf("the driver does not confirm the scope and file system: %s", cmp.Or(answer.GetMessage(), "it gives no reason"))
	}
	return ignore(err, codes.Unimplemented)
}

func (p *plugin) publish(ctx context.Context, v *modelv1.ClusterVolume, node string) (Result, error) {
	var answer csi.ControllerPublishVolumeResponse
	err := p.invoke(ctx, csi.Controller_ControllerPublishVolume_FullMethodName, &csi.ControllerPublishVolumeRequest{
		VolumeId: v.GetInfo().GetHandle(), NodeId: node, VolumeCapability: capability(v), VolumeContext: v.GetInfo().GetContext(), Secrets: p.secrets,
	}, &answer)
	if err != nil {
		return Result{}, err
	}
	return Result{Context: answer.GetPublishContext()}, checkContext(answer.GetPublishContext())
}

// unpublish also fails with NotFound, which in CSI means that the volume can still be attached.
func (p *plugin) unpublish(ctx context.Context, v *modelv1.ClusterVolume, node string) error {
	return p.invoke(ctx, csi.Controller_ControllerUnpublishVolume_FullMethodName,
		&csi.ControllerUnpublishVolumeRequest{VolumeId: v.GetInfo().GetHandle(), NodeId: node, Secrets: p.secrets}, &csi.ControllerUnpublishVolumeResponse{})
}

// unpublishAll accepts NotFound: a backup can name hosts and volumes that were deleted since, and no node has a mount.
func (p *plugin) unpublishAll(ctx context.Context, v *modelv1.ClusterVolume, nodes []string) error {
	for _, node := range nodes {
		if err := ignore(p.unpublish(ctx, v, node), codes.NotFound); err != nil {
			return err
		}
	}
	return nil
}

// expand also calls a plugin that declares neither ONLINE nor OFFLINE, as the NFS driver does.
func (p *plugin) expand(ctx context.Context, v *modelv1.ClusterVolume) (Result, error) {
	switch {
	case !p.can.grows && p.can.growsOnline:
		return Result{NodeExpansion: true}, nil
	case !p.can.grows:
		return Result{}, status.Error(codes.Unimplemented, "the driver cannot grow volumes")
	case p.can.growsOffline && !p.can.growsOnline && len(v.GetAttachments()) > 0:
		return Result{}, errors.New("the driver grows only volumes that no task uses; scale the services of the volume to 0")
	}
	var answer csi.ControllerExpandVolumeResponse
	err := p.invoke(ctx, csi.Controller_ControllerExpandVolume_FullMethodName, &csi.ControllerExpandVolumeRequest{
		VolumeId: v.GetInfo().GetHandle(), CapacityRange: capacityRange(v), VolumeCapability: capability(v), Secrets: p.secrets,
	}, &answer)
	if got, want := answer.GetCapacityBytes(), v.GetSpec().GetRequiredBytes(); got != 0 && got < want {
		return Result{}, fmt.Errorf("the driver's answer has a capacity of %d bytes, want at least %d", got, want)
	}
	return Result{CapacityBytes: answer.GetCapacityBytes(), NodeExpansion: answer.GetNodeExpansionRequired()}, err
}

func (p *plugin) delete(ctx context.Context, v *modelv1.ClusterVolume) error {
	if !p.can.creates {
		return status.Error(codes.Unimplemented, "the driver deletes no volumes; --keep-data removes only the record")
	}
	return ignore(p.invoke(ctx, csi.Controller_DeleteVolume_FullMethodName,
		&csi.DeleteVolumeRequest{VolumeId: v.GetInfo().GetHandle(), Secrets: p.secrets}, &csi.DeleteVolumeResponse{}), codes.NotFound)
}

func ignore(err error, code codes.Code) error {
	if status.Code(err) == code {
		return nil
	}
	return err
}

func capability(v *modelv1.ClusterVolume) *csi.VolumeCapability {
	return csicall.Capability(v.GetSpec().GetAccess())
}

func capacityRange(v *modelv1.ClusterVolume) *csi.CapacityRange {
	spec := v.GetSpec()
	if spec.GetRequiredBytes() == 0 && spec.GetLimitBytes() == 0 {
		return nil
	}
	return &csi.CapacityRange{RequiredBytes: spec.GetRequiredBytes(), LimitBytes: spec.GetLimitBytes()}
}

func secretsOf(snap *store.Snapshot, v *modelv1.ClusterVolume) map[string]string {
	secrets := map[string]string{}
	for _, s := range v.GetSpec().GetSecrets() {
		secrets[s.GetKey()] = string(snap.File(id.Of(s.GetSecret())).GetData())
	}
	return secrets
}
