package volumes

import (
	"context"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A DryRun checks the volumes of changes that will not be stored. It does not change anything on the nodes. It asks each node
// only once, so that a silent node does not delay every service.
type DryRun struct {
	server Server
	// lists has a func() (*dispatchv1.ListVolumesResponse, error) for each node that was asked.
	lists sync.Map
}

// NewDryRun returns a DryRun for one request.
func (s *Server) NewDryRun() *DryRun {
	d := &DryRun{server: *s}
	if s.cfg.CallNode == nil {
		return d
	}
	d.server.cfg.CallNode = func(ctx context.Context, node id.ID, _ dispatchv1.StreamKind, request, response proto.Message) error {
		list, _ := d.lists.LoadOrStore(node, sync.OnceValues(func() (*dispatchv1.ListVolumesResponse, error) {
			all := &dispatchv1.ListVolumesResponse{}
			return all, s.cfg.CallNode(ctx, node, dispatchv1.StreamKind_STREAM_KIND_LIST_VOLUMES, &dispatchv1.ListVolumesRequest{}, all)
		}))
		all, err := list.(func() (*dispatchv1.ListVolumesResponse, error))()
		names, answer := request.(*dispatchv1.ListVolumesRequest).GetNames(), response.(*dispatchv1.ListVolumesResponse)
		for _, v := range all.GetVolumes() {
			if len(names) == 0 || slices.Contains(names, v.GetName()) {
				answer.Volumes = append(answer.Volumes, proto.CloneOf(v))
			}
		}
		return err
	}
	return d
}

// CheckAndPin does what CheckOptions and ChangeService do around a change. tx has already given svc the template next.
func (d *DryRun) CheckAndPin(ctx context.Context, tx *store.Tx, svc *modelv1.Service, next *modelv1.TaskTemplate, stack *controlv1.StackContext) error {
	if err := d.server.CheckOptions(ctx, tx.Base(), svc, next); err != nil || d.server.cfg.CallNode == nil {
		return err
	}
	pins, located := newPinsOf(tx.Base(), tx.Snapshot, id.Of(svc.GetId()))
	if len(pins) == 0 {
		return nil
	}
	pins.addGroups(pinGroups(tx.Snapshot, id.Of(svc.GetId()), stack))
	found, _, err := d.server.searchData(ctx, tx.Base(), pins)
	if err != nil {
		return err
	}
	if _, err := pinToData(tx, found); err != nil {
		return err
	}
	if err := pinToTasks(tx, located); err != nil {
		return err
	}
	return pinTogether(tx, id.Of(svc.GetId()), stack)
}
