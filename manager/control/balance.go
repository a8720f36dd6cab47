package control

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// maxServiceMoves limits the moves of one service, because its record contains them.
	maxServiceMoves = 1000
	// maxMovedBytes limits the service records that a request writes, because they share a log entry
	// of at most 1 MiB. The response has the number of the moves that are left.
	maxMovedBytes = 512 << 10
)

// BalanceServices moves tasks to nodes where they have a better place. Package orchestrate makes the moves.
func (s *Server) BalanceServices(ctx context.Context, msg *controlv1.BalanceServicesRequest) (resp *controlv1.BalanceServicesResponse, err error) {
	if msg.GetDryRun() {
		return planBalance(s.snapshot(), msg)
	}
	swarm := func(*store.Snapshot) (id.ID, error) { return id.ID{}, nil }
	a, err := s.change(ctx, msg, swarm, func(tx *store.Tx, _ id.ID) error {
		if resp, err = planBalance(tx.Base(), msg); err != nil {
			return err
		}
		return startMoves(tx, resp)
	})
	switch {
	case err != nil:
		return nil, err
	case a.Repeated:
		resp = movesInProgress(s.snapshot())
	}
	if len(resp.GetMoves()) > 0 {
		resp.Version = a.Index
	}
	return resp, nil
}

// planBalance returns the moves that a request asks for.
func planBalance(snap *store.Snapshot, msg *controlv1.BalanceServicesRequest) (*controlv1.BalanceServicesResponse, error) {
	services, err := balancedServices(snap, msg.GetServices())
	if err != nil {
		return nil, err
	}
	resp := &controlv1.BalanceServicesResponse{}
	moves, skipped := reconcile.NewPreview(snap).Balance(services)
	for _, x := range services {
		resp.Tasks += uint64(snap.ServiceCount(x).Wanted)
		if reason := skipped[x]; reason != "" {
			resp.Skipped = append(resp.Skipped, &controlv1.SkippedService{Name: snap.Service(x).GetSpec().GetName(), Reason: reason})
		}
	}
	if len(msg.GetServices()) == 0 {
		resp.Skipped = append(resp.Skipped, unevenUnlessNamed(snap)...)
	}
	slices.SortFunc(resp.GetSkipped(), func(a, b *controlv1.SkippedService) int { return cmp.Compare(a.GetName(), b.GetName()) })
	c := taskCounter{snap: snap, nodes: make(map[id.ID]map[id.ID]uint64)}
	for _, m := range moves {
		resp.Moves = append(resp.Moves, c.moveView(m.Task, m.To))
	}
	sortMoves(resp)
	if most := msg.GetMaxMoves(); most > 0 && uint64(len(resp.GetMoves())) > most {
		resp.Remaining = uint64(len(resp.GetMoves())) - most
		resp.Moves = resp.GetMoves()[:most]
	}
	resp.Services = movedServices(snap, resp.GetMoves())
	return resp, nil
}

// movedServices returns how the services with moves replace their tasks. The moves are sorted.
func movedServices(snap *store.Snapshot, moves []*controlv1.TaskMoveView) (services []*controlv1.MovedService) {
	for i, m := range moves {
		if i == 0 || !bytes.Equal(m.GetService(), moves[i-1].GetService()) {
			spec := snap.Service(id.Of(m.GetService())).GetSpec()
			services = append(services, &controlv1.MovedService{
				Name: m.GetServiceName(), StartFirst: spec.GetUpdate().GetOrder() == modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST && !spec.GetExclusive(),
			})
		}
		v := services[len(services)-1]
		if most := snap.Service(id.Of(m.GetService())).GetSpec().GetUpdate().GetParallelism(); most == 0 || v.GetAtOnce() < most {
			v.AtOnce++
		}
	}
	return services
}

// balancedServices returns the services that a request names. If it names none, these are all that can
// have several tasks on a node, without those that move only if a request names them.
func balancedServices(snap *store.Snapshot, refs []string) (services []id.ID, err error) {
	if err := lookup.CheckRefs("balance", refs); err != nil {
		return nil, err
	}
	for _, ref := range refs {
		x, err := idOrError(lookup.Service(snap, ref))
		if err != nil {
			return nil, err
		}
		if !slices.Contains(services, x) {
			services = append(services, x)
		}
	}
	if len(refs) > 0 {
		return services, nil
	}
	for svc := range snap.Services() {
		if svc.GetSpec().GetReplicated() != nil && !svc.GetRemoving() && whyOnlyIfNamed(snap, svc) == "" {
			services = append(services, id.Of(svc.GetId()))
		}
	}
	return services, nil
}

// whyOnlyIfNamed returns why the tasks of a service move only if a request names it, or "". The slot of an exclusive service has
// no task during a move. Only an operator knows whether the source of a bind mount has the same files on each node.
func whyOnlyIfNamed(snap *store.Snapshot, svc *modelv1.Service) string {
	mounts := snap.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate().GetContainer().GetMounts()
	switch {
	case slices.ContainsFunc(mounts, isWritableBind):
		return "it would leave the files of a bind mount behind, and moves only if you name it"
	case svc.GetSpec().GetExclusive():
		return "it is exclusive, and moves only if you name it"
	}
	return ""
}

func isWritableBind(m *modelv1.Mount) bool {
	return m.GetType() == modelv1.MountType_MOUNT_TYPE_BIND && !m.GetReadOnly()
}

// unevenUnlessNamed returns the services that move only if a request names them, and have tasks with a better place on another node.
func unevenUnlessNamed(snap *store.Snapshot) (skipped []*controlv1.SkippedService) {
	var services []id.ID
	for svc := range snap.Services() {
		if !svc.GetRemoving() && whyOnlyIfNamed(snap, svc) != "" {
			services = append(services, id.Of(svc.GetId()))
		}
	}
	if len(services) == 0 {
		return nil // saves the preview
	}
	moves, _ := reconcile.NewPreview(snap).Balance(services)
	for i, m := range moves { // by service
		if i == 0 || m.Task.Service != moves[i-1].Task.Service {
			svc := snap.Service(m.Task.Service)
			skipped = append(skipped, &controlv1.SkippedService{Name: svc.GetSpec().GetName(), Reason: whyOnlyIfNamed(snap, svc)})
		}
	}
	return skipped
}

// A taskCounter counts the tasks that should run on nodes. It walks the tasks of each node once.
type taskCounter struct {
	snap *store.Snapshot
	// nodes contains the number of tasks by node and service. The zero id stands for all services.
	nodes map[id.ID]map[id.ID]uint64
}

func (c taskCounter) on(node id.ID) map[id.ID]uint64 {
	if counts := c.nodes[node]; counts != nil {
		return counts
	}
	counts := make(map[id.ID]uint64)
	for t := range c.snap.TasksByNode(node) {
		if t.HoldsReplica() && !t.Held() {
			counts[t.Service]++
			counts[id.ID{}]++
		}
	}
	c.nodes[node] = counts
	return counts
}

func (c taskCounter) moveView(t *store.Task, to id.ID) *controlv1.TaskMoveView {
	snap, from, there := c.snap, c.on(t.Node), c.on(to)
	view := &controlv1.TaskMoveView{
		FromTasks: from[t.Service], ToTasks: there[t.Service],
		Service: t.Service.Bytes(), ServiceName: snap.Service(t.Service).GetSpec().GetName(), Task: t.ID.Bytes(), Slot: t.Slot,
		From: t.Node.Bytes(), FromName: display.NodeNameOf(snap, t.Node), To: to.Bytes(), ToName: display.NodeNameOf(snap, to),
	}
	if view.FromTasks < view.ToTasks+2 && len(snap.Revision(t.Service, t.Revision).GetTemplate().GetPlacement().GetSpread()) == 0 {
		view.FromTasks, view.ToTasks, view.ByNode = from[id.ID{}], there[id.ID{}], true
	}
	return view
}

func sortMoves(resp *controlv1.BalanceServicesResponse) {
	slices.SortFunc(resp.GetMoves(), func(a, b *controlv1.TaskMoveView) int {
		return cmp.Or(cmp.Compare(a.GetServiceName(), b.GetServiceName()), bytes.Compare(a.GetService(), b.GetService()), cmp.Compare(a.GetSlot(), b.GetSlot()))
	})
}

// startMoves starts the moves in resp. It removes those that do not fit into one entry.
func startMoves(tx *store.Tx, resp *controlv1.BalanceServicesResponse) error {
	all, size := resp.GetMoves(), 0
	resp.Moves = nil
	for len(all) > 0 {
		service := all[0].GetService()
		end := slices.IndexFunc(all, func(m *controlv1.TaskMoveView) bool { return !bytes.Equal(m.GetService(), service) })
		if end < 0 {
			end = len(all)
		}
		own := all[:min(end, maxServiceMoves)]
		svc := proto.CloneOf(tx.Service(id.Of(service)))
		orchestrate.MoveTasks(svc, taskMoves(own), now(tx.Snapshot))
		if size += proto.Size(svc); size > maxMovedBytes && len(resp.GetMoves()) > 0 {
			break
		}
		if err := tx.PutService(svc); err != nil {
			return err
		}
		resp.Moves = append(resp.Moves, own...)
		resp.Remaining += uint64(end - len(own))
		all = all[end:]
	}
	resp.Remaining += uint64(len(all))
	return nil
}

func taskMoves(views []*controlv1.TaskMoveView) []*modelv1.TaskMove {
	moves := make([]*modelv1.TaskMove, len(views))
	for i, m := range views {
		moves[i] = &modelv1.TaskMove{Task: m.GetTask(), Node: m.GetTo()}
	}
	return moves
}

// movesInProgress returns the moves that have not ended, for a request that has already started them.
func movesInProgress(snap *store.Snapshot) *controlv1.BalanceServicesResponse {
	resp, c := &controlv1.BalanceServicesResponse{}, taskCounter{snap: snap, nodes: make(map[id.ID]map[id.ID]uint64)}
	for svc := range snap.Services() {
		resp.Tasks += uint64(snap.ServiceCount(id.Of(svc.GetId())).Wanted)
		for _, m := range svc.GetMoves() {
			if t := snap.Task(id.Of(m.GetTask())); t != nil {
				resp.Moves = append(resp.Moves, c.moveView(t, id.Of(m.GetNode())))
			}
		}
	}
	sortMoves(resp)
	return resp
}
