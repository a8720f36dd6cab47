package volumes

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A host that leaves the swarm and joins again, or restores it, becomes a new node. Its former record stays, and still
// lists the volumes of the host.

// succeeds reports whether n is the host of old as a new node, and has the data with this name and id.
func succeeds(n, old *modelv1.Node, name string, data []byte) bool {
	return isSameHost(n, old) && len(data) > 0 && bytes.Equal(n.GetDescription().GetVolumes()[name], data)
}

// isSameHost reports whether n is the host of old as a new node.
func isSameHost(n, old *modelv1.Node) bool {
	host := n.GetDescription().GetHostname()
	return lookup.IsReady(n) && lookup.IsDown(old) && host != "" && host == cmp.Or(old.GetDescription().GetRename().GetHostname(), old.GetDescription().GetHostname())
}

// succeedsNodeOf reports whether n is the host with the data of v as a new node. Before the first task of a pin, no id is
// beside the data, so the name of the host must do.
func succeedsNodeOf(snap *store.Snapshot, n *modelv1.Node, v *modelv1.Volume) bool {
	old := snap.Node(id.Of(v.GetNode()))
	return succeeds(n, old, v.GetName(), v.GetId()) || !v.GetUsed() && isSameHost(n, old)
}

// mergeVolumeCopies counts a copy of a pinned volume once if a restored swarm has found it on two records of one host.
// The ready node replaces the one that is down.
//
// Only the nodes in AlsoOn can get a pin in this way. They had the data in their first list after the restore, so no node
// can take a volume by changing its host name later.
func (s *Server) mergeVolumeCopies(ctx context.Context) error {
	var errs []error
	snap := s.snapshot()
	for v := range snap.Volumes() {
		if withoutFormerNodes(snap, v) == nil {
			continue
		}
		_, err := s.cfg.DB.Update(ctx, nil, func(tx *store.Tx) error {
			merged := withoutFormerNodes(tx.Snapshot, tx.Volume(id.Of(v.GetId())))
			if merged == nil {
				return nil
			}
			return errors.Join(tx.Delete(store.KindVolume, v.GetId()), tx.PutVolume(merged)) // only a move changes the node of a record
		})
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// withoutFormerNodes returns v without the nodes that have a successor in AlsoOn, or nil if there are none. v can be nil.
func withoutFormerNodes(snap *store.Snapshot, v *modelv1.Volume) *modelv1.Volume {
	if len(v.GetAlsoOn()) == 0 || v.GetRemoving() {
		return nil
	}
	successor := func(old, data []byte) int {
		return slices.IndexFunc(v.GetAlsoOn(), func(x []byte) bool { return succeeds(snap.Node(id.Of(x)), snap.Node(id.Of(old)), v.GetName(), data) })
	}
	merged := proto.CloneOf(v)
	if i := successor(v.GetNode(), v.GetId()); i >= 0 {
		merged.Node, merged.Move = v.GetAlsoOn()[i], nil
	}
	merged.AlsoOn = slices.DeleteFunc(merged.GetAlsoOn(), func(x []byte) bool {
		data := snap.Node(id.Of(x)).GetDescription().GetVolumes()[v.GetName()]
		return bytes.Equal(x, merged.GetNode()) || successor(x, data) >= 0
	})
	if len(merged.GetAlsoOn()) == len(v.GetAlsoOn()) || snap.Node(id.Of(merged.GetNode())) == nil {
		return nil
	}
	return merged
}

// Rejoined returns the node that is the host of v as a new node and has its data, or nil. command pins v to it.
func Rejoined(snap *store.Snapshot, v *modelv1.Volume) (node *modelv1.Node, command string) {
	for n := range snap.Nodes() {
		if succeedsNodeOf(snap, n, v) {
			return n, repinCommand(snap, v, n)
		}
	}
	return nil, ""
}

// hasOtherCopy reports whether another host than that of n keeps data of v when an operator chooses n.
func hasOtherCopy(snap *store.Snapshot, v *modelv1.Volume, n *modelv1.Node) bool {
	return !succeedsNodeOf(snap, n, v) ||
		slices.ContainsFunc(v.GetAlsoOn(), func(x []byte) bool { return !bytes.Equal(x, n.GetId()) })
}

// repinCommand returns the command that pins v to n.
func repinCommand(snap *store.Snapshot, v *modelv1.Volume, n *modelv1.Node) string {
	ref := display.NodeRef(n)
	if len(lookup.LiveNodesNamed(snap, ref)) > 1 {
		ref = id.Of(n.GetId()).String()
	}
	return fmt.Sprintf("ctl volume create --opt pin=true --node %s %s", ref, v.GetName())
}

// rejoinedHint returns the next step if the host of v has joined again with the data, or "".
func rejoinedHint(snap *store.Snapshot, v *modelv1.Volume) string {
	n, command := Rejoined(snap, v)
	if n == nil {
		return ""
	}
	return fmt.Sprintf("a ready node with the same host name has volume %s; pin it there first: %s", v.GetName(), command)
}

// CheckNodeRemoval returns an error if a node has the data of pinned volumes. force gives up only the data that replicas
// have in other volumes. ref names the node in the error.
func CheckNodeRemoval(snap *store.Snapshot, node id.ID, ref string, force bool) error {
	if names := volumesOn(snap, node); len(names) > 0 {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s has the data of %s", ref, volumeNames(names)), keepDataHint(snap, names))
	}
	if names := reconcile.DataOn(snap, node); len(names) > 0 && !force {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "node %s has the data of replicas in %s", ref, volumeNames(firstOf(names))),
			"to let them start on other nodes without that data: ctl node rm --force "+ref)
	}
	return nil
}

// keepDataHint returns the next step for a node that cannot be removed because of the pinned volumes with these names.
func keepDataHint(snap *store.Snapshot, names []string) string {
	for _, name := range names {
		v := snap.VolumeByName(name)
		if hint := rejoinedHint(snap, v); hint != "" {
			return hint
		}
		if len(v.GetAlsoOn()) > 0 {
			return fmt.Sprintf("another node has data of volume %s; choose it with: ctl volume create --opt pin=true --node NODE %[1]s", name)
		}
	}
	for _, name := range names {
		if command := RestoreCommand(snap, name); command != "" {
			return "to keep the data, let its host join the swarm again; to use its backup: " + command
		}
	}
	return "to keep the data, let its host join the swarm again; to give it up, use: ctl volume unpin " + strings.Join(names, " ")
}
