package volumes

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A restore ends with these steps, and the choice of a copy consists of them. A repeated request continues after each of them.
//
//  1. The leader checks that no task uses the volumes.
//  2. The node checks that it can rename them, and writes the sources to its disk.
//  3. One entry gives each name the id and the node of its source. It ends the tasks that nodes which are Down have kept.
//     No task gets the volumes yet.
//  4. The node renames its directories, and another entry records that. Without a caller, KeepVolumes does this.

// A replacement is one request of ReplaceVolumes or UseVolume.
type replacement struct {
	*Server
	wording
	// msg describes the work, and called is the request that the caller has sent.
	msg    *controlv1.ReplaceVolumesRequest
	called request.Message
	node   *modelv1.Node
	// names are those that the sources get, sorted.
	names []string
	// off has the nodes that the caller has switched off.
	off map[id.ID]bool
	// isChoice is true for UseVolume, whose only source need not be pinned. chosen is that source, or nil if the node lacks it.
	isChoice bool
	chosen   *modelv1.NodeVolume
	// isAnswered is true if an earlier attempt of the request has written its entry.
	isAnswered bool
}

// ReplaceVolumes gives pinned volumes the names of others, whose data stays.
func (s *Server) ReplaceVolumes(ctx context.Context, msg *controlv1.ReplaceVolumesRequest) (*controlv1.ReplaceVolumesResponse, error) {
	snap := s.snapshot()
	if msg.GetOrigin() != nil && volumespec.ValidOrigin(msg.GetOrigin()) == nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "restore volumes: want 64 hexadecimal digits as the id of the backup")
	}
	isAnswered, err := request.IsAnswered(ctx, snap, msg)
	if err != nil {
		return nil, err
	}
	r := &replacement{Server: s, wording: ofRestore, msg: msg, called: msg, isAnswered: isAnswered}
	if err := r.resolve(ctx, snap); err != nil {
		return nil, err
	}
	return r.answer(r.run(ctx))
}

// answer returns the response for the result of a step. An error that ends without an operator makes the caller wait.
func (r *replacement) answer(kept []string, err error) (*controlv1.ReplaceVolumesResponse, error) {
	if awaited, waits := errors.AsType[stoppingTaskError](err); waits {
		return &controlv1.ReplaceVolumesResponse{Awaited: awaited.Error()}, nil
	}
	if _, silent := errors.AsType[silentNode](err); silent && !r.msg.GetDryRun() && !lookup.IsDown(r.node) {
		return &controlv1.ReplaceVolumesResponse{Awaited: fmt.Sprintf("an answer (%v)", err)}, nil
	}
	if err != nil {
		return nil, err
	}
	return &controlv1.ReplaceVolumesResponse{Kept: kept, Warnings: r.warnings(r.snapshot())}, nil
}

// run takes the steps that are left, and returns the volumes with the former data.
func (r *replacement) run(ctx context.Context) (kept []string, err error) {
	snap := r.snapshot()
	if open := slices.DeleteFunc(slices.Clone(r.names), func(name string) bool { return r.isRecorded(snap, name) }); len(open) > 0 {
		if kept, err = r.begin(ctx, snap, open); err != nil || r.msg.GetDryRun() {
			return kept, err
		}
	}
	return r.finish(ctx)
}

// isRecorded reports whether an earlier request has given the name to its source. The name of the source does not prove that, because
// other data can have had that name. Only version 0.3.0, which sends no origin, gives each download a random name.
func (r *replacement) isRecorded(snap *store.Snapshot, name string) bool {
	v := snap.VolumeByName(name)
	if r.isChoice || r.msg.GetOrigin() != nil {
		return r.isAnswered || r.isResult(v) && store.AwaitsRename(v)
	}
	return r.isResult(v) && snap.VolumeByName(v.GetReplacement().GetSource()) == nil
}

// isResult reports whether the record v, which can be nil, has got its name from the source of the request.
func (r *replacement) isResult(v *modelv1.Volume) bool {
	if r.chosen != nil && !bytes.Equal(v.GetId(), r.chosen.GetId()) {
		return false
	}
	return bytes.Equal(v.GetNode(), r.node.GetId()) && v.GetReplacement().GetSource() == r.msg.GetSources()[v.GetName()]
}

// begin takes the steps 1 to 3 for some names. A dry run ends before the entry.
func (r *replacement) begin(ctx context.Context, snap *store.Snapshot, names []string) (kept []string, err error) {
	if err := cmp.Or(r.checkNew(ctx, snap, names), r.check(snap, names)); err != nil {
		return nil, err
	}
	if err := r.identifyChosen(ctx); err != nil {
		return nil, err
	}
	var planned []*modelv1.Volume
	for _, name := range names {
		v := r.plan(snap, name)
		keeps, err := r.askRename(ctx, v, true)
		if err != nil {
			return nil, err
		}
		planned, kept = append(planned, v), append(kept, formerData(snap, v, keeps)...)
	}
	if r.msg.GetDryRun() {
		return kept, nil
	}
	first := func(*store.Snapshot) (id.ID, error) { return id.Of(planned[0].GetId()), nil }
	_, err = request.Change(ctx, r.cfg.DB, r.called, first, func(tx *store.Tx, _ id.ID) error {
		err := r.check(tx.Snapshot, names)
		for _, v := range planned {
			if err == nil {
				err = recordReplacement(tx, v)
			}
		}
		return err
	})
	return kept, err
}

// plan returns the record that a name gets. In a dry run it has no id, so that the node expects no source.
func (r *replacement) plan(snap *store.Snapshot, name string) *modelv1.Volume {
	sourceName := r.msg.GetSources()[name]
	old, source := snap.VolumeByName(name), snap.VolumeByName(sourceName)
	if r.isChoice {
		known := snap.Volume(id.Of(r.chosen.GetId()))
		source = &modelv1.Volume{Id: r.chosen.GetId(), Labels: r.chosen.GetLabels(), Origin: cmp.Or(r.chosen.GetOrigin(), known.GetOrigin())}
	}
	v := &modelv1.Volume{
		Name: name, Labels: cmp.Or(old, source).GetLabels(), Node: r.node.GetId(), Used: true, Moved: true, Confirmed: true,
		Origin:      volumespec.ValidOrigin(cmp.Or(r.msg.GetOrigin(), source.GetOrigin())),
		Replacement: &modelv1.VolumeReplacement{Source: sourceName, KeepAs: r.keptName(snap, name), FormerNode: old.GetNode(), Chosen: r.isChoice},
	}
	if !r.msg.GetDryRun() {
		v.Id = source.GetId()
	}
	return v
}

// keptName returns the name for the former data of a volume. It belongs to the same team. If a replacement in the same second has
// taken that name, it has a later time.
func (r *replacement) keptName(snap *store.Snapshot, name string) string {
	for at := snap.Now(); ; at = at.Add(time.Second) {
		kept := volumespec.KeptName(name, "-", at)
		if snap.TeamOf(kept) != snap.TeamOf(name) { // the volume has the very name of a team or stack
			kept = volumespec.KeptName(name, "_", at)
		}
		isTaken := kept == snap.VolumeByName(name).GetReplacement().GetKeepAs() || r.node.GetDescription().GetVolumes()[kept] != nil
		if !isTaken && kept != r.msg.GetSources()[name] {
			return kept
		}
	}
}

// recordReplacement writes v in place of the volume with its name, and of the record of its source.
func recordReplacement(tx *store.Tx, v *modelv1.Volume) error {
	source := v.GetReplacement().GetSource()
	if !v.GetReplacement().GetChosen() && !bytes.Equal(tx.VolumeByName(source).GetId(), v.GetId()) {
		return ofRestore.refuse(v.GetName(), "repeat the command", "volume %s has changed in the meantime", source)
	}
	if err := cmp.Or(endFormerUsers(tx, v.GetName()), deleteUnused(tx, tx.VolumeByName(v.GetName()))); err != nil {
		return err
	}
	if err := cmp.Or(deleteUnused(tx, tx.Volume(id.Of(v.GetId()))), tx.ClearUnpinned(v.GetName()), tx.PutVolume(v)); err != nil {
		return err
	}
	return teams.Admit(tx, "volume", v.GetName())
}

// deleteUnused deletes the record v, which can be nil. The entry conflicts with one that has just placed a task with v.
func deleteUnused(tx *store.Tx, v *modelv1.Volume) error {
	if v == nil {
		return nil
	}
	if !isSilent(tx.Snapshot, tx.Node(id.Of(v.GetNode()))) {
		v = proto.CloneOf(v)
		v.Removing = true // the store refuses this mark while a task has the volume
		if err := tx.PutVolume(v); err != nil {
			return err
		}
	}
	return tx.Delete(store.KindVolume, v.GetId())
}

// finish takes step 4, and returns the volumes with the former data.
func (r *replacement) finish(ctx context.Context) (kept []string, err error) {
	snap := r.snapshot()
	for _, name := range r.names {
		v, keeps := snap.VolumeByName(name), false
		switch {
		case !r.isResult(v):
			return nil, r.refuse(name, "see: ctl volume ls", "another command has changed it in the meantime")
		case store.AwaitsRename(v) && !r.msg.GetDryRun():
			if keeps, err = r.rename(ctx, v); err != nil {
				return nil, err
			}
		default:
			keeps, _ = r.askRename(ctx, v, true) // the answer only completes the list
		}
		kept = append(kept, formerData(snap, v, keeps)...)
	}
	return kept, nil
}

// formerData returns the volumes with the data that v replaces, as NODE/NAME. keeps is the answer of the node of v.
func formerData(snap *store.Snapshot, v *modelv1.Volume, keeps bool) (refs []string) {
	if n := snap.Node(id.Of(v.GetReplacement().GetFormerNode())); n != nil && !bytes.Equal(n.GetId(), v.GetNode()) {
		ref := display.NodeRef(n)
		if slices.ContainsFunc(lookup.LiveNodesNamed(snap, ref), func(other *modelv1.Node) bool { return other != n }) {
			ref = id.Of(n.GetId()).String() // the name means another node, which can be the one with the restored data
		}
		refs = append(refs, ref+"/"+v.GetName())
	}
	if keeps {
		refs = append(refs, display.NodeRefOf(snap, id.Of(v.GetNode()))+"/"+v.GetReplacement().GetKeepAs())
	}
	return refs
}

// askRename sends the replacement in v to its node, and reports whether the node keeps other data with the name.
func (s *Server) askRename(ctx context.Context, v *modelv1.Volume, prepare bool) (keeps bool, err error) {
	ctx, stop := context.WithTimeout(ctx, moveCallTimeout)
	defer stop()
	names, resp := v.GetReplacement(), &dispatchv1.RenameVolumeResponse{}
	req := &dispatchv1.RenameVolumeRequest{
		Id: v.GetId(), Name: v.GetName(), Source: names.GetSource(), KeepAs: names.GetKeepAs(), Prepare: prepare, Origin: v.GetOrigin(),
	}
	switch err = s.cfg.CallNode(ctx, id.Of(v.GetNode()), dispatchv1.StreamKind_STREAM_KIND_RENAME_VOLUME, req, resp); {
	case errdefs.IsAborted(err):
		words, hint := ofRestore, "fix that on the node; the managers then continue"
		if names.GetChosen() {
			words = ofChoice
		}
		if prepare {
			hint = "try again; if the cause stays, fix it, or " + words.elsewhere
		}
		err = words.refuse(v.GetName(), hint, "node %s: %v", volumeNode(s.snapshot(), v), err)
	case errdefs.IsFailedPrecondition(err):
		err = silentNode{err}
	}
	return resp.GetKept(), err
}

// rename has the node of v rename its directories, and then lets tasks use v.
func (s *Server) rename(ctx context.Context, v *modelv1.Volume) (keeps bool, err error) {
	if keeps, err = s.askRename(ctx, v, false); err != nil {
		return false, err
	}
	_, err = s.cfg.DB.Update(unattributed{ctx}, nil, func(tx *store.Tx) error {
		stored := proto.CloneOf(tx.Volume(id.Of(v.GetId())))
		if !proto.Equal(stored.GetReplacement(), v.GetReplacement()) {
			return nil
		}
		stored.Replacement.Renamed = true
		return tx.PutVolume(stored)
	})
	return keeps, err
}

// finishReplacements takes the last step of replacements whose requests were interrupted.
func (s *Server) finishReplacements(ctx context.Context) error {
	snap := s.snapshot()
	due := slices.DeleteFunc(slices.Collect(snap.Volumes()), func(v *modelv1.Volume) bool {
		return !store.AwaitsRename(v) || !lookup.IsReady(snap.Node(id.Of(v.GetNode())))
	})
	errs := make([]error, len(due))
	var asked sync.WaitGroup
	for i, v := range due {
		asked.Go(func() { _, errs[i] = s.rename(ctx, v) })
	}
	asked.Wait()
	return errors.Join(errs...)
}
