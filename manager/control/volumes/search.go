package volumes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Only the nodes know the volumes without a pin. So before a name gets a pin, the managers search the nodes for
// its data. Otherwise the scheduler could choose another node, and the task would start with an empty volume.

// maxSearchedNames limits the names in a request to a node. For more names, the node lists all its volumes.
const maxSearchedNames = 100

// errSearchFirst ends a transaction that has new pins for which the nodes have not been asked.
var errSearchFirst = errors.New("the nodes must be asked for their volumes")

// newPins has the volumes that a change of a service pins, by name.
type newPins map[string]newPin

// A newPin describes the mount that pins a volume.
type newPin struct {
	// known is true if the service had the mount before, and only gets more tasks.
	known bool
	// hasDevice is true if the options of the mount name a file system.
	hasDevice bool
	// hadData is true if a service had the mount without a pin, and its data is on a node. lastNode is that node, if a slot knows it.
	hadData  bool
	lastNode id.ID
	// located is the node on which the changed service has its data. It gets the pin if no node reports a copy.
	located id.ID
	// unanswered are the nodes that have a copy according to the slots, and have not answered.
	unanswered []id.ID
	labels     map[string]string
}

// ChangeService is [request.Change] for a request that creates or updates a service. The same transaction pins the new pinned
// volumes of the service to the nodes that have their data. The warnings are about these volumes.
func (s *Server) ChangeService(ctx context.Context, msg request.Message, prepare func(*store.Snapshot) (id.ID, error), fn func(*store.Tx, id.ID) error) (request.Answer, []string, error) {
	revised, left := false, []string(nil)
	a, aboutData, err := s.changeAndPin(ctx, msg, prepare, func(tx *store.Tx, x id.ID) error {
		err := fn(tx, x)
		revised = tx.Service(x).GetTarget() != tx.Base().Service(x).GetTarget()
		if err == nil && revised {
			left = leftPinWarnings(tx.Base(), tx.Snapshot, x)
		}
		return err
	})
	snap := s.snapshot() // it shows which of the new pins have data, which decides the hints
	if svc := snap.Service(a.Object); err == nil && revised && svc != nil {
		aboutData = slices.Concat(targetWarnings(snap, svc), left, aboutData)
	}
	return a, aboutData, err
}

// PreviewWarnings returns the warnings that ChangeService would give for a change of the service x, except those for which it
// asks the nodes.
func PreviewWarnings(before, after *store.Snapshot, x id.ID) []string {
	if before.Service(x).GetTarget() == after.Service(x).GetTarget() {
		return nil
	}
	return slices.Concat(targetWarnings(after, after.Service(x)), leftPinWarnings(before, after, x))
}

// targetWarnings returns the warnings about the volumes in the target revision of a service.
func targetWarnings(snap *store.Snapshot, svc *modelv1.Service) []string {
	return slices.Concat(pinWarnings(snap, svc), separateVolumeWarnings(snap, svc), unpinnedWarnings(snap, svc))
}

// changeAndPin makes the change of ChangeService. The warnings are those of the search for data.
func (s *Server) changeAndPin(ctx context.Context, msg request.Message, prepare func(*store.Snapshot) (id.ID, error), fn func(*store.Tx, id.ID) error) (request.Answer, []string, error) {
	var service id.ID
	var pins, located newPins
	stack := stackOf(msg)
	a, err := request.Change(ctx, s.cfg.DB, msg, prepare, func(tx *store.Tx, x id.ID) error {
		if err := fn(tx, x); err != nil || s.cfg.CallNode == nil {
			return err
		}
		service = x
		if pins, located = newPinsOf(tx.Base(), tx.Snapshot, x); len(pins) > 0 {
			pins.addGroups(pinGroups(tx.Snapshot, x, stack))
			return errSearchFirst
		}
		return nil
	})
	if !errors.Is(err, errSearchFirst) {
		return a, nil, err
	}
	found, warnings, err := s.searchData(ctx, s.snapshot(), pins)
	if err != nil {
		return request.Answer{}, nil, err
	}
	var pinned []*modelv1.Volume
	a, err = request.Change(ctx, s.cfg.DB, msg, func(*store.Snapshot) (id.ID, error) { return service, nil }, func(tx *store.Tx, x id.ID) (err error) {
		if pinned, err = pinToData(tx, found); err != nil {
			return err
		}
		if err := pinToTasks(tx, located); err != nil {
			return err
		}
		if err := fn(tx, x); err != nil {
			return err
		}
		return pinTogether(tx, x, stack)
	})
	if err != nil || a.Repeated {
		return a, nil, err
	}
	return a, append(warnings, s.markPinned(ctx, pinned)...), nil
}

// stackOf returns the context of a request that is a part of a deployment, or nil.
func stackOf(msg request.Message) *controlv1.StackContext {
	if r, ok := msg.(interface {
		GetStack() *controlv1.StackContext
	}); ok {
		return r.GetStack()
	}
	return nil
}

// newPinsOf returns the volumes that a change of a service pins. The located ones are those whose data the slots of the service know.
func newPinsOf(before, after *store.Snapshot, x id.ID) (pins, located newPins) {
	old, next := withTemplate(before, before.Service(x)), withTemplate(after, after.Service(x))
	pins, located = pinsOfChange(after, old, next), newPins{}
	maps.DeleteFunc(pins, func(name string, _ newPin) bool { return after.VolumeByName(name) != nil })
	if len(pins) == 0 {
		return nil, nil
	}
	// A restored state can be older than the pin and a move of the volume, so its slots prove nothing until all nodes have reported.
	current := !slices.ContainsFunc(slices.Collect(after.Nodes()), after.AwaitsVolumes)
	// Other constraints can be meant to lead to other data.
	keepsConstraints := slices.Equal(old.GetTemplate().GetPlacement().GetConstraints(), next.GetTemplate().GetPlacement().GetConstraints())
	nodes := locatedByTasks(after, next.GetService())
	for name, p := range pins {
		if p.lastNode = nodes[name]; current && keepsConstraints && !p.lastNode.IsZero() {
			p.located = p.lastNode
			located[name] = p
		}
		pins[name] = p
	}
	return pins, located
}

// pinToTasks pins the located volumes that pinToData has not pinned. The record exists before the next task does, so that the
// data is protected also while its node is away. That task has the node write the id beside the data.
func pinToTasks(tx *store.Tx, located newPins) (err error) {
	for _, name := range slices.Sorted(maps.Keys(located)) {
		if p := located[name]; tx.VolumeByName(name) == nil {
			v := &modelv1.Volume{Id: id.New().Bytes(), Name: name, Labels: p.labels, Node: p.located.Bytes()}
			if earlier := tx.Node(p.located).GetDescription().GetVolumes()[name]; !id.Of(earlier).IsZero() { // the node accepts no other id
				v.Id, v.Used = earlier, true
			}
			err = errors.Join(err, tx.PutVolume(v))
		}
	}
	return err
}

// withTemplate returns a view that has only a service and its template. svc can be nil.
func withTemplate(snap *store.Snapshot, svc *modelv1.Service) *controlv1.ServiceView {
	return &controlv1.ServiceView{Service: svc, Template: snap.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate()}
}

// pinsOfChange returns the volumes that a change of a service pins, unless they are pinned already.
func pinsOfChange(snap *store.Snapshot, old, next *controlv1.ServiceView) newPins {
	pins, had, grows := make(newPins), make(map[string]bool), lookup.SlotCount(next.GetService()) > lookup.SlotCount(old.GetService())
	if !slices.ContainsFunc(next.GetTemplate().GetContainer().GetMounts(), func(m *modelv1.Mount) bool { return volumespec.Pins(next.GetService(), m) }) {
		return pins
	}
	for name, m := range slotMounts(old, lookup.Slots(snap, next.GetService())) {
		had[name] = had[name] || volumespec.Pins(old.GetService(), m)
	}
	for name, m := range slotMounts(next, lookup.Slots(snap, next.GetService())) {
		if volumespec.Pins(next.GetService(), m) && (!had[name] || grows) {
			pinned, mounted := had[name]
			pins[name] = newPin{known: pinned, hasDevice: m.GetVolumeOptions()["device"] != "", hadData: mounted && !pinned && !volumespec.IsOnNetwork(m), labels: m.GetVolumeLabels()}
		}
	}
	return pins
}

// slotMounts returns the names of the volumes that a service has in the slots, with their mounts. A name without placeholders
// occurs only once for each mount. Snapshots do not count, because they leave no data.
func slotMounts(v *controlv1.ServiceView, slots iter.Seq[uint64]) iter.Seq2[string, *modelv1.Mount] {
	return func(yield func(string, *modelv1.Mount) bool) {
		for _, m := range v.GetTemplate().GetContainer().GetMounts() {
			if !featurelevel.IsVolume(m) || volumespec.IsSnapshot(m) {
				continue
			}
			for slot := range slots {
				if name, err := placeholder.VolumeName(m, v.GetService(), slot); err == nil && !yield(name, m) {
					return
				}
				if !servicespec.HasPlaceholders(m.GetSource()) {
					break
				}
			}
		}
	}
}

// locatedByTasks returns the node with the data of each volume that a service uses without a pin, by the name of the volume.
func locatedByTasks(snap *store.Snapshot, svc *modelv1.Service) map[string]id.ID {
	nodes := make(map[string]id.ID)
	for name, copies := range reconcile.UnpinnedCopies(snap, id.Of(svc.GetId())) {
		data, _ := copies.Locate()
		nodes[name] = data.Node
	}
	return nodes
}

// searchData asks all nodes for the volumes of pins, and returns those with data. It returns an error if several nodes
// have one of them. For a node that does not answer, the copies that the slots know count.
func (s *Server) searchData(ctx context.Context, snap *store.Snapshot, pins newPins) (found []*controlv1.VolumeView, warnings []string, err error) {
	names, req := slices.Sorted(maps.Keys(pins)), &dispatchv1.ListVolumesRequest{}
	if len(names) <= maxSearchedNames {
		req.Names = names
	}
	views, silent, unanswered := s.askNodes(ctx, snap, req)
	for _, svc := range possibleUsers(snap, names) {
		if used := pins.addUser(snap, withTemplate(snap, svc)); len(used) > 0 {
			pins.addLastNodes(snap, used, locatedByTasks(snap, svc))
		}
	}
	if len(unanswered) > 0 {
		for svc := range snap.Services() { // a slot can know a copy that its service does not mount any more
			pins.addUnanswered(reconcile.UnpinnedCopies(snap, id.Of(svc.GetId())), unanswered)
		}
	}
	pins.addReported(snap, unanswered)
	if found, warnings, err = chooseData(snap, pins, views); err != nil {
		return nil, nil, err
	}
	// A pin can wait for the node with the only copy.
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(pins[name].unanswered, pins[name].located) })
	for _, name := range names {
		if err := pins[name].checkAbsentNodes(snap, name, found, silent); err != nil {
			return nil, nil, err
		}
	}
	return found, append(warnings, silentWarnings(names, silent)...), nil
}

// possibleUsers returns by id the services that may mount one of the volumes.
func possibleUsers(snap *store.Snapshot, volumes []string) []*modelv1.Service {
	services := slices.Collect(snap.ServicesWithVolumePatterns())
	for _, name := range volumes {
		services = slices.AppendSeq(services, snap.ServicesMounting(name))
	}
	slices.SortFunc(services, func(a, b *modelv1.Service) int { return id.Compare(id.Of(a.GetId()), id.Of(b.GetId())) })
	return slices.Compact(services)
}

// askNodes returns the volumes of all nodes. silent has the reasons why nodes have not answered. unanswered has those nodes, unless
// their host has joined again as another node.
func (s *Server) askNodes(ctx context.Context, snap *store.Snapshot, req *dispatchv1.ListVolumesRequest) (views []*controlv1.VolumeView, silent []string, unanswered []id.ID) {
	nodes := slices.Collect(snap.Nodes())
	views, errs := s.listOnNodes(ctx, snap, nodes, req)
	addUsers(snap, views...)
	for _, old := range nodes {
		_, isSilent := errs[id.Of(old.GetId())]
		if (isSilent || hasLeft(old)) && !slices.ContainsFunc(nodes, func(n *modelv1.Node) bool { return isSameHost(n, old) }) {
			unanswered = append(unanswered, id.Of(old.GetId()))
		}
	}
	left := absentHosts(snap, hasLeft, "has left the swarm") // it can join again
	return views, append(inOrderOf(nodes, errs), left...), unanswered
}

// addUnanswered adds those of the nodes to the pins that have one of the copies.
func (n newPins) addUnanswered(copies map[string]reconcile.Copies, nodes []id.ID) {
	for name := range copies {
		for _, c := range copies[name] {
			if p, asked := n[name]; asked && slices.Contains(nodes, c.Node) && !slices.Contains(p.unanswered, c.Node) {
				p.unanswered = append(p.unanswered, c.Node)
				n[name] = p
			}
		}
	}
}

// chooseData returns the volumes in views that have the data for pins. It leaves out names that are pinned already.
func chooseData(snap *store.Snapshot, pins newPins, views []*controlv1.VolumeView) (found []*controlv1.VolumeView, warnings []string, err error) {
	used, pinned := make(map[string][]*controlv1.VolumeView), make(map[string]bool)
	for _, v := range views {
		name := v.GetVolume().GetName()
		pinned[name] = pinned[name] || v.GetPinned()
		if pins[name].takes(v.GetVolume()) {
			used[name] = append(used[name], v)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(pins)) {
		copies := used[name]
		unpinned := slices.DeleteFunc(slices.Clone(copies), func(v *controlv1.VolumeView) bool { return len(v.GetVolume().GetId()) == 0 })
		switch {
		case pinned[name]:
		case pins[name].known && len(unpinned) > 0: // an operator has given up the data of this service
			warnings = append(warnings, fmt.Sprintf("volume %s was unpinned: the service gets an empty volume, not the data on %s", name, listNodes(unpinned)))
		case len(copies)+len(pins[name].unanswered) > 1:
			return nil, nil, refuseSeveralCopies(snap, name, copies, pins[name].unanswered)
		default:
			found = append(found, copies...)
		}
	}
	return found, warnings, nil
}

// takes reports whether v can have data for the pin. The file system in the options of v can have some before the first
// task, and a mount that names none finds it only on that node.
func (p newPin) takes(v *modelv1.NodeVolume) bool {
	return !v.GetUnused() || !p.hasDevice && v.GetOptions()["device"] != ""
}

// silentWarnings returns the warning for the nodes that did not list their volumes. silent has their errors.
func silentWarnings(names, silent []string) []string {
	if len(names) == 0 || len(silent) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("a node that does not answer may have data of %s, which is pinned without that data: %s",
		volumeNames(firstOf(names)), strings.Join(firstOf(silent), "; "))}
}

// firstOf returns as many texts as a message has room for, and then the number of the others.
func firstOf(texts []string) []string {
	if len(texts) <= maxListed {
		return texts
	}
	return append(slices.Clone(texts[:maxListed]), fmt.Sprintf("and %d more", len(texts)-maxListed))
}

// listNodes returns the first nodes of the copies of a volume, for a message.
func listNodes(copies []*controlv1.VolumeView) string {
	return strings.Join(firstOf(slices.Sorted(slices.Values(nodeRefs(copies)))), ", ")
}

func refuseSeveralCopies(snap *store.Snapshot, name string, copies []*controlv1.VolumeView, unanswered []id.ID) error {
	nodes := nodeRefs(copies)
	for _, node := range unanswered {
		nodes = append(nodes, display.NodeRefOf(snap, node)+" (does not answer)")
	}
	slices.Sort(nodes)
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "volume %s cannot be pinned: %d nodes have data with this name: %s", name, len(nodes), strings.Join(firstOf(nodes), ", ")),
		`compare them with "ctl volume ls --size", choose one with "`+UseCommand("NODE", name)+`", and repeat this command`)
}

// pinToData pins the volumes in found to their nodes, and returns the new records. Data that was pinned before keeps its id.
// The other records are not Used, because a node accepts an id for existing data only then.
func pinToData(tx *store.Tx, found []*controlv1.VolumeView) (pinned []*modelv1.Volume, err error) {
	for _, view := range found {
		data := view.GetVolume()
		if tx.VolumeByName(data.GetName()) != nil { // another request was faster
			continue
		}
		if err := checkNotLeftover(tx.Snapshot, data, view.GetNode()); err != nil {
			return nil, err
		}
		v := &modelv1.Volume{Id: data.GetId(), Name: data.GetName(), Labels: data.GetLabels(), Node: view.GetNode(), Used: true, Origin: volumespec.ValidOrigin(data.GetOrigin())}
		if len(v.GetId()) == 0 {
			v.Id, v.Used = id.New().Bytes(), false
		}
		if err := tx.PutVolume(v); err != nil {
			return nil, err
		}
		pinned = append(pinned, v)
	}
	return pinned, nil
}

// markPinned has the nodes write the ids of new pins beside the data, and returns a warning for each pin. It runs after
// the transaction, so that a refused request changes no node. If it fails, the first task writes the id.
func (s *Server) markPinned(ctx context.Context, pinned []*modelv1.Volume) (warnings []string) {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), volumeTimeout)
	defer stop()
	for _, v := range pinned {
		text := pinnedToData(v.GetName(), volumeNode(s.snapshot(), v))
		if err := s.markData(ctx, v); err != nil {
			text += fmt.Sprintf("; the node learns of the pin only with the first task: %v", err)
		}
		warnings = append(warnings, text)
	}
	return warnings
}

func pinnedToData(name, node string) string {
	return fmt.Sprintf("volume %s is now pinned to node %s, which has data with this name", name, node)
}

// markData has the node of v write its id beside the data. From then on, no task starts without this data.
func (s *Server) markData(ctx context.Context, v *modelv1.Volume) error {
	if v.GetUsed() {
		return nil
	}
	req, resp := &dispatchv1.CreateVolumeRequest{Name: v.GetName(), Id: v.GetId()}, &dispatchv1.CreateVolumeResponse{}
	if err := s.cfg.CallNode(ctx, id.Of(v.GetNode()), dispatchv1.StreamKind_STREAM_KIND_CREATE_VOLUME, req, resp); err != nil {
		return err
	}
	_, err := s.cfg.DB.Update(ctx, nil, func(tx *store.Tx) error {
		stored := tx.Volume(id.Of(v.GetId()))
		if stored == nil || stored.GetUsed() || !bytes.Equal(resp.GetVolume().GetId(), v.GetId()) {
			return nil
		}
		stored = proto.CloneOf(stored)
		stored.Used = true
		return tx.PutVolume(stored)
	})
	return err
}

// markOlderData is markData if the node of v has data that is older than the pin, and has no id yet. v can be nil.
func (s *Server) markOlderData(ctx context.Context, snap *store.Snapshot, v *modelv1.Volume) error {
	if v == nil || v.GetUsed() || v.GetRemoving() || !lookup.IsReady(snap.Node(id.Of(v.GetNode()))) {
		return nil
	}
	ctx, stop := context.WithTimeout(ctx, volumeTimeout)
	defer stop()
	req, resp := &dispatchv1.ListVolumesRequest{Names: []string{v.GetName()}}, &dispatchv1.ListVolumesResponse{}
	err := s.cfg.CallNode(ctx, id.Of(v.GetNode()), dispatchv1.StreamKind_STREAM_KIND_LIST_VOLUMES, req, resp)
	if err != nil || !slices.ContainsFunc(resp.GetVolumes(), func(data *modelv1.NodeVolume) bool { return len(data.GetId()) == 0 }) {
		return err
	}
	return s.markData(ctx, v)
}

// nodeForVolume returns the node on which msg creates the volume of a mount. Clients send "self" if the user names no node.
// A new pin then goes to the node that has the data.
func (s *Server) nodeForVolume(ctx context.Context, snap *store.Snapshot, msg *controlv1.CreateVolumeRequest, m *modelv1.Mount) (*modelv1.Node, []string, error) {
	n, err := lookup.LiveNode(ctx, snap, s.cfg.Self, msg.GetNode())
	if err != nil || msg.GetNode() != lookup.Self {
		return n, nil, err
	}
	if n = defaultNode(snap, m.GetSource(), n); msg.GetName() == "" || !volumespec.IsPinned(m) {
		return n, nil, nil
	}
	if v := snap.VolumeByName(msg.GetName()); v != nil {
		answered, _ := request.IsAnswered(ctx, snap, msg) // pinVolume refuses an invalid request
		confirms := (snap.UnpinnedAt(v.GetName()) != 0 || v.GetConfirmed()) && len(v.GetAlsoOn()) == 0
		if chosen := snap.Node(id.Of(v.GetNode())); chosen != nil && (answered || confirms) {
			n = chosen // by an earlier attempt of this request, or by a service
		}
		return n, nil, nil
	}
	found, warnings, err := s.searchData(ctx, snap, newPins{msg.GetName(): {hasDevice: m.GetVolumeOptions()["device"] != ""}})
	if jobs := waitingJobs(snap, msg.GetName()); err == nil && len(found) == 0 && len(jobs) > 0 {
		err = rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "volume %s: no node that answers has data for the runs of %s", msg.GetName(), display.ServiceNames(jobs)),
			"restore the data first, or start empty with: "+phrase.PinCommand(msg.GetName()))
	}
	if err != nil || len(found) == 0 {
		return n, warnings, err
	}
	return snap.Node(id.Of(found[0].GetNode())), append(warnings, pinnedToData(msg.GetName(), found[0].GetNodeName())), nil
}
