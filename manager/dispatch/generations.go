package dispatch

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The generations of pinned volumes arrive with the description of a node, and change each minute. They get a small operation
// of their own, so that the log does not repeat the description.

// sanitizeGenerations returns the valid entries, up to the number of pinned volumes that a node can have.
func sanitizeGenerations(reported []*modelv1.VolumeGeneration) (out []*modelv1.VolumeGeneration) {
	for _, g := range reported[:min(maxVolumes, len(reported))] {
		if len(g.GetId()) == id.Size && volumespec.ValidateName(g.GetName()) == nil {
			out = append(out, &modelv1.VolumeGeneration{Id: g.GetId(), Name: g.GetName(), Generation: g.GetGeneration()})
		}
	}
	return out
}

// queueGenerations lets the next commit write the generations in desc, unless this leader has written the same ones last. It
// returns desc without them. The caller holds agg.mu.
func (agg *aggregator) queueGenerations(snap *store.Snapshot, node id.ID, desc *modelv1.NodeDescription) *modelv1.NodeDescription {
	reported := desc.GetVolumeGenerations()
	if len(reported) > 0 {
		desc = proto.CloneOf(desc)
		desc.VolumeGenerations = nil
	}
	if snap.FeatureLevel() < featurelevel.Seventh {
		return desc
	}
	pinned := slices.DeleteFunc(slices.Clone(reported), func(g *modelv1.VolumeGeneration) bool {
		x, _ := id.FromBytes(g.GetId()) // the manager of the session has checked it
		return snap.Volume(x) == nil
	})
	isEqual := func(a, b *modelv1.VolumeGeneration) bool { return proto.Equal(a, b) }
	if ls := agg.leases.nodes[node]; !slices.EqualFunc(pinned, ls.generations, isEqual) {
		ls.generations, agg.generations[node] = pinned, pinned
	}
	return desc
}

// generationOps returns the operations for the queued generations. They must follow the descriptions, which can move a
// volume to its node. The caller holds agg.mu.
func (agg *aggregator) generationOps() (ops []*logv1.Operation) {
	for node, reported := range agg.generations {
		if len(reported) > 0 {
			ops = append(ops, &logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
				Node: node.Bytes(), VolumeGenerations: reported,
			}}})
		}
	}
	clear(agg.generations)
	return ops
}

// knownGenerations returns the pinned volumes of a node that have a generation.
func knownGenerations(snap *store.Snapshot, node id.ID) (out []*dispatchv1.AssignedVolume) {
	for v := range snap.VolumesByNode(node) {
		if v.GetGeneration() != 0 {
			out = append(out, assignedVolume(v))
		}
	}
	return out
}

func assignedVolume(v *modelv1.Volume) *dispatchv1.AssignedVolume {
	return &dispatchv1.AssignedVolume{Id: v.GetId(), Name: v.GetName(), Used: v.GetUsed(), Generation: v.GetGeneration()}
}
