package volumes

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/shell"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxListed limits the volumes or nodes that an error or the warnings of a request name. The others are left out.
const maxListed = 5

// checkVolumes returns an error if this manager cannot manage volumes.
func (s *Server) checkVolumes() error {
	if s.cfg.CallNode == nil {
		return rpc.Errorf(errdefs.ErrNotImplemented, "this manager cannot ask nodes")
	}
	return nil
}

// CreateVolume creates a volume on a node. A pinned volume takes over the data that the node has under
// this name.
func (s *Server) CreateVolume(ctx context.Context, msg *controlv1.CreateVolumeRequest) (*controlv1.CreateVolumeResponse, error) {
	snap := s.snapshot()
	if err := s.checkVolumes(); err != nil {
		return nil, err
	}
	mount := &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: msg.GetName(), VolumeDriver: msg.GetDriver(), VolumeOptions: msg.GetOptions()}
	if mount.GetSource() == "" {
		mount.Source = teams.NamePrefix(snap) + randomVolumeName()
	}
	if err := volumespec.ValidateMount(mount); err != nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "%s", strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	if volumespec.AllowsWriters(mount) {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "volume %s: sharing is an option of a mount", mount.GetSource()),
			"add volume-opt=sharing=all to the mount of the service")
	}
	if err := checkNotCluster(snap, "create", mount.GetSource(), "choose another name"); err != nil {
		return nil, err
	}
	if err := checkTeamRules(snap, s.cfg.Self, mount, msg.GetLabels()); err != nil {
		return nil, err
	}
	n, warnings, err := s.nodeForVolume(ctx, snap, msg, mount)
	if err == nil {
		err = checkTeamNode(snap, mount.GetSource(), n)
	}
	if err != nil {
		return nil, err
	}
	if v := snap.VolumeByName(mount.GetSource()); v != nil && !bytes.Equal(v.GetNode(), n.GetId()) && !mayChoose(snap, v, n) {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "volume %s is pinned to node %s", v.GetName(), volumeNode(snap, v)),
			`to keep its data, use "ctl volume move" while that node is ready; for the copy on this node: `+UseCommand(display.NodeRef(n), v.GetName()))
	}
	req := &dispatchv1.CreateVolumeRequest{Name: mount.GetSource(), Labels: msg.GetLabels(), Options: volumespec.DriverOptions(mount)}
	if volumespec.IsPinned(mount) {
		req.Id = idForData(snap.VolumeByName(mount.GetSource()))
	}
	resp := &dispatchv1.CreateVolumeResponse{}
	if err := s.cfg.CallNode(ctx, id.Of(n.GetId()), dispatchv1.StreamKind_STREAM_KIND_CREATE_VOLUME, req, resp); err != nil {
		return nil, err
	}
	if volumespec.IsPinned(mount) {
		if err := s.pinVolume(ctx, msg, n, resp.GetVolume()); err != nil {
			return nil, err
		}
		warnings = slices.Concat(warnings, emptyPinWarnings(snap, resp.GetVolume(), n),
			ownVolumeWarnings(s.snapshot(), mount.GetSource()), continuingJobWarnings(snap, mount.GetSource(), n))
	}
	snap = s.snapshot()
	view := volumeView(snap, n, resp.GetVolume())
	addUsers(snap, view)
	return &controlv1.CreateVolumeResponse{Volume: view, Warnings: warnings}, nil
}

// idForData returns the id that a node writes beside the data of a pinned volume that an operator creates. v is the
// present pin, or nil. A node that must have the data gets no id: if its disk is missing, it would take the empty
// directory for the data.
func idForData(v *modelv1.Volume) []byte {
	switch {
	case v == nil || v.GetRemoving() || len(v.GetAlsoOn()) > 0:
		return id.New().Bytes()
	case v.GetUsed():
		return nil
	}
	return v.GetId()
}

// randomVolumeName returns a name as Docker gives it to a volume without one.
func randomVolumeName() string {
	b := make([]byte, 32)
	_, _ = rand.Read(b) // never fails
	return hex.EncodeToString(b)
}

// pinVolume stores the pin of a volume that a node has. The id is the one beside the data.
func (s *Server) pinVolume(ctx context.Context, msg request.Message, n *modelv1.Node, found *modelv1.NodeVolume) error {
	prepare := func(*store.Snapshot) (id.ID, error) { return id.FromBytes(found.GetId()) }
	_, err := request.Change(ctx, s.cfg.DB, msg, prepare, func(tx *store.Tx, x id.ID) error {
		if err := checkNotLeftover(tx.Snapshot, found, n.GetId()); err != nil {
			return err
		}
		chosen := &modelv1.Volume{Id: x.Bytes(), Name: found.GetName(), Labels: found.GetLabels(), Node: n.GetId(), Used: true}
		chosen.Origin = volumespec.ValidOrigin(cmp.Or(found.GetOrigin(), tx.Volume(x).GetOrigin()))
		chosen.Confirmed = tx.UnpinnedAt(chosen.GetName()) != 0 || tx.VolumeByName(chosen.GetName()).GetConfirmed()
		if err := tx.ClearUnpinned(chosen.GetName()); err != nil {
			return err
		}
		switch v := tx.VolumeByName(found.GetName()); {
		case v == nil:
			if err := tx.PutVolume(chosen); err != nil {
				return err
			}
			return teams.Admit(tx, "volume", chosen.GetName())
		case mayChoose(tx.Snapshot, v, n):
			chosen.Moved = v.GetMoved() || hasOtherCopy(tx.Snapshot, v, n)
			if id.Of(v.GetId()) == x && v.GetReplacement() != nil {
				chosen.Replacement, chosen.Labels = v.GetReplacement(), v.GetLabels()
			}
			return errors.Join(deletePin(tx, v), tx.PutVolume(chosen))
		case id.Of(v.GetId()) == x && (len(v.GetAlsoOn()) > 0 || v.GetRemoving() || !v.GetUsed()):
			v = proto.CloneOf(v)
			v.Found, v.AlsoOn, v.Moved = false, nil, v.GetMoved() || len(v.GetAlsoOn()) > 0
			v.Used, v.Removing = true, false // a removal did not reach the node
			v.Confirmed = chosen.GetConfirmed()
			return tx.PutVolume(v)
		case id.Of(v.GetId()) != x && v.GetRemoving(): // the removal reached the node, but its result not the managers
			return errors.Join(tx.Delete(store.KindVolume, v.GetId()), tx.PutVolume(chosen))
		case id.Of(v.GetId()) != x:
			return rpc.Errorf(errdefs.ErrAlreadyExists, "volume %s is pinned to node %s, with other data", v.GetName(), volumeNode(tx.Snapshot, v))
		case chosen.GetConfirmed() && !v.GetConfirmed():
			v = proto.CloneOf(v)
			v.Confirmed = true
			return tx.PutVolume(v)
		}
		return nil
	})
	return err
}

// mayChoose reports whether an operator can change the node of v to n without ending the pin first.
func mayChoose(snap *store.Snapshot, v *modelv1.Volume, n *modelv1.Node) bool {
	return isAlsoOn(v, n) || succeedsNodeOf(snap, n, v)
}

// isAlsoOn reports whether n is one of several nodes with data for v, of which an operator must choose
// one. v.Node is the first of them.
func isAlsoOn(v *modelv1.Volume, n *modelv1.Node) bool {
	return slices.ContainsFunc(v.GetAlsoOn(), func(x []byte) bool { return bytes.Equal(x, n.GetId()) })
}

// GetVolume returns one volume.
func (s *Server) GetVolume(ctx context.Context, msg *controlv1.GetVolumeRequest) (*controlv1.GetVolumeResponse, error) {
	snap := s.snapshot()
	if err := checkNotCluster(snap, "read", msg.GetRef(), "ctl volume inspect "+msg.GetRef()); err != nil {
		return nil, err
	}
	v, err := s.findVolume(ctx, snap, msg.GetRef())
	if err != nil {
		return nil, err
	}
	addNamingServices(snap, v)
	addBackups(snap, v)
	addNotInUse(snap, v)
	return &controlv1.GetVolumeResponse{Volume: v}, nil
}

// findVolume returns the volume to which ref refers: "NAME", or "NODE/NAME" if several nodes have one. A
// pinned volume is preferred.
func (s *Server) findVolume(ctx context.Context, snap *store.Snapshot, ref string) (*controlv1.VolumeView, error) {
	if err := s.checkVolumes(); err != nil {
		return nil, err
	}
	nodes := slices.Collect(snap.Nodes())
	on, name, found := strings.Cut(ref, "/")
	if !found {
		on, name = "", ref
	}
	if err := volumespec.ValidateName(name); err != nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "%v", err)
	}
	if pinned := snap.VolumeByName(name); on == "" && pinned != nil {
		on = id.Of(pinned.GetNode()).String()
		if snap.Node(id.Of(pinned.GetNode())) == nil {
			view := missingVolume(snap, nil, pinned)
			addUsers(snap, view)
			return view, nil
		}
	}
	if on != "" {
		n, err := lookup.LiveNode(ctx, snap, s.cfg.Self, on)
		if err != nil {
			return nil, err
		}
		nodes = []*modelv1.Node{n}
	}
	views, warnings := s.volumesOf(ctx, snap, nodes, &dispatchv1.ListVolumesRequest{Names: []string{name}})
	return singleVolume(ref, views, warnings)
}

// singleVolume returns the only volume in found. warnings are about nodes that have not answered.
func singleVolume(ref string, found []*controlv1.VolumeView, warnings []string) (*controlv1.VolumeView, error) {
	switch {
	case len(found) == 1:
		return found[0], nil
	case len(found) > 1:
		refs := nodeRefs(found)
		for i, v := range found {
			refs[i] += "/" + v.GetVolume().GetName()
		}
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "volume %s is ambiguous: %d nodes have one", ref, len(found)),
			"name one of "+strings.Join(refs[:min(len(refs), maxListed)], ", "))
	case len(warnings) > 0:
		return nil, rpc.Errorf(errdefs.ErrNotFound, "volume %s not found on the nodes that answer (%s)", ref, warnings[0])
	}
	return nil, lookup.NotFound("volume", ref)
}

// nodeRef returns what names the node of a volume in a command to copy.
func nodeRef(v *controlv1.VolumeView) string {
	return shell.NodeRef(v.GetNodeName(), id.Of(v.GetNode()).String())
}

// nodeRefs returns the nodeRef of each volume, or the ids of all nodes if two have the same name.
func nodeRefs(views []*controlv1.VolumeView) (refs []string) {
	names := make(map[string]bool)
	for _, v := range views {
		refs, names[v.GetNodeName()] = append(refs, nodeRef(v)), true
	}
	if len(names) < len(views) {
		for i, v := range views {
			refs[i] = id.Of(v.GetNode()).String()
		}
	}
	return refs
}

// RemoveVolume deletes a volume that no service uses, with its data. It waits for tasks with the volume that are stopping.
func (s *Server) RemoveVolume(ctx context.Context, msg *controlv1.RemoveVolumeRequest) (*controlv1.RemoveVolumeResponse, error) {
	if err := checkNotCluster(s.snapshot(), "remove", msg.GetRef(), "ctl volume rm "+msg.GetRef()); err != nil {
		return nil, err
	}
	snap, v, err := s.findUnused(ctx, msg.GetRef())
	if err != nil {
		return nil, err
	}
	name := v.GetVolume().GetName()
	if v.GetPinned() {
		err = s.markVolumeRemoving(ctx, msg, snap.VolumeByName(name))
	} else if err = s.endMoveTo(ctx, v); err == nil { // the state has no record of this volume, so apply adds none to the audit trail
		err = s.cfg.RecordUse.Record(ctx, &logv1.AuditObject{Kind: "volume", Name: name, Became: "asked to remove it"}, &logv1.AuditObject{Kind: "node", Id: v.GetNode(), Name: v.GetNodeName()})
	}
	if err != nil {
		return nil, err
	}
	return &controlv1.RemoveVolumeResponse{}, s.deleteVolume(ctx, snap, v)
}

// markVolumeRemoving keeps new tasks from a pinned volume before its data is deleted.
func (s *Server) markVolumeRemoving(ctx context.Context, msg *controlv1.RemoveVolumeRequest, found *modelv1.Volume) error {
	find := func(*store.Snapshot) (id.ID, error) { return id.Of(found.GetId()), nil }
	_, err := request.Change(ctx, s.cfg.DB, msg, find, func(tx *store.Tx, x id.ID) error {
		v := tx.Volume(x)
		if err := checkNotReplaced(tx.Snapshot, x, found.GetName()); err != nil {
			return err
		}
		if v == nil || v.GetRemoving() {
			return nil
		}
		view := &controlv1.VolumeView{Volume: &modelv1.NodeVolume{Name: v.GetName(), Id: v.GetId()}, Node: v.GetNode(), Pinned: true}
		if addUsers(tx.Snapshot, view); len(view.GetServices()) > 0 {
			return refuseUsedVolume(tx.Snapshot, msg.GetRef(), view)
		}
		if store.IsMoving(v, tx.Now()) {
			return refuseMoving(tx.Snapshot, v)
		}
		v = proto.CloneOf(v)
		v.Removing = true
		return tx.PutVolume(v)
	})
	return err
}

// keepVolume takes markVolumeRemoving back.
func (s *Server) keepVolume(ctx context.Context, name string) error {
	_, err := s.cfg.DB.Update(ctx, nil, func(tx *store.Tx) error {
		v := tx.VolumeByName(name)
		if !v.GetRemoving() {
			return nil
		}
		v = proto.CloneOf(v)
		v.Removing = false
		return tx.PutVolume(v)
	})
	return err
}

// endPin deletes the record of a pinned volume whose node has deleted the data, if it exists. If the node was slow, the
// leader has taken the mark back by then.
func (s *Server) endPin(ctx context.Context, deleted *controlv1.VolumeView) error {
	_, err := s.cfg.DB.Update(ctx, nil, func(tx *store.Tx) error {
		if v := tx.Volume(id.Of(deleted.GetVolume().GetId())); v != nil && bytes.Equal(v.GetNode(), deleted.GetNode()) {
			return tx.Delete(store.KindVolume, v.GetId())
		}
		return nil
	})
	return err
}

// UnpinVolume ends the pin of a volume. Its node need not answer.
func (s *Server) UnpinVolume(ctx context.Context, msg *controlv1.UnpinVolumeRequest) (*controlv1.UnpinVolumeResponse, error) {
	resp := &controlv1.UnpinVolumeResponse{}
	find := func(snap *store.Snapshot) (id.ID, error) {
		if err := checkNotCluster(snap, "unpin", msg.GetRef(), "it has no pin; to free it from a lost node: ctl volume detach "+msg.GetRef()); err != nil {
			return id.ID{}, err
		}
		v := snap.VolumeByName(msg.GetRef())
		if v == nil {
			return id.ID{}, rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "volume %s not found among the pinned volumes", msg.GetRef()), `"ctl volume ls" lists them`)
		}
		return id.Of(v.GetId()), nil
	}
	_, err := request.Change(ctx, s.cfg.DB, msg, find, func(tx *store.Tx, x id.ID) error {
		resp.Warnings = nil
		v := tx.Volume(x)
		if err := checkNotReplaced(tx.Snapshot, x, msg.GetRef()); err != nil || v == nil {
			return err
		}
		if err := tx.MarkUnpinned(v.GetName()); err != nil {
			return err
		}
		resp.Warnings = []string{fmt.Sprintf("volume %s: its data stays on node %s; the next task can start on another node, with an empty volume", v.GetName(), volumeNode(tx.Snapshot, v))}
		resp.Warnings = slices.Concat(resp.Warnings, lostPinWarnings(tx.Snapshot, v.GetName()), waitingJobWarnings(tx.Snapshot, v.GetName()),
			runningCopyWarnings(tx.Snapshot, v), runningUserWarnings(tx.Snapshot, v))
		return errors.Join(releaseVolume(tx, v.GetName()), deletePin(tx, v))
	})
	return resp, err
}

// releaseVolume lets the services that need a pinned volume start with an empty one. Without this, those that are
// older than the last restore would wait for its data.
func releaseVolume(tx *store.Tx, name string) error {
	restored := tx.Cluster().GetHistoryIndex()
	for _, svc := range slices.Collect(tx.Services()) {
		if svc.GetMeta().GetCreatedIndex() >= restored || svc.GetRemoving() || !needsPinned(tx.Snapshot, svc, name) {
			continue
		}
		svc = proto.CloneOf(svc)
		maps.DeleteFunc(svc.GetReleasedVolumes(), func(other string, history uint64) bool { return history != restored || tx.VolumeByName(other) != nil })
		if svc.ReleasedVolumes == nil {
			svc.ReleasedVolumes = make(map[string]uint64)
		}
		svc.ReleasedVolumes[name] = restored
		if err := tx.PutService(svc); err != nil {
			return err
		}
	}
	return nil
}

// volumeNode returns the name of the node that has the data of a pinned volume.
func volumeNode(snap *store.Snapshot, v *modelv1.Volume) string {
	return display.NodeNameOf(snap, id.Of(v.GetNode()))
}

// volumesOn returns the names of the pinned volumes whose data is on a node.
func volumesOn(snap *store.Snapshot, node id.ID) (names []string) {
	for v := range snap.VolumesByNode(node) {
		names = append(names, v.GetName())
	}
	slices.Sort(names)
	return names
}

func volumeNames(names []string) string {
	if len(names) == 1 {
		return "volume " + names[0]
	}
	return "volumes " + strings.Join(names, ", ")
}
