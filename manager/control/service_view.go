package control

import (
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicestatus"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/status"
	"github.com/skep-project/skep/manager/control/volumes"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A serviceViewer creates the views of the services of one snapshot. It reads the nodes once for all of them.
type serviceViewer struct {
	snap      *store.Snapshot
	statuses  *status.Reader
	misplaced volumes.Misplacements
}

func newServiceViewer(snap *store.Snapshot) serviceViewer {
	return serviceViewer{snap, status.NewReader(snap), volumes.FindMisplacements(snap)}
}

// view returns a service with its templates and its status, but without the status of each slot.
func (v serviceViewer) view(svc *modelv1.Service) *controlv1.ServiceView {
	return v.viewOf(svc, v.statuses.Of(svc))
}

// viewWithSlots is view with the worst slots, at most limit.
func (v serviceViewer) viewWithSlots(svc *modelv1.Service, limit int) *controlv1.ServiceView {
	s := v.statuses.WithSlots(svc)
	servicestatus.Shorten(s.ServiceStatus, limit)
	return v.viewOf(svc, s)
}

func (v serviceViewer) viewOf(svc *modelv1.Service, s servicestatus.Status) *controlv1.ServiceView {
	snap, x := v.snap, id.Of(svc.GetId())
	view := &controlv1.ServiceView{
		Service:          withoutAuths(svc),
		Template:         volumespec.VisibleTemplate(snap.Revision(x, svc.GetTarget()).GetTemplate()),
		PreviousTemplate: volumespec.VisibleTemplate(snap.Revision(x, svc.GetPrevious()).GetTemplate()),
		Status:           s.ServiceStatus,
		Running:          s.GetRunning(),
		Desired:          s.GetDesired(),
	}
	if servicemode.HasNodeSlots(svc.GetSpec()) {
		view.Desired, view.LeftOut = s.GetDesired()-s.Absent, s.Absent
	}
	view.Rollback = rollbackView(snap, svc)
	view.Networks = networkSummaries(snap, svc, view.GetTemplate())
	view.Identity = namesInCertificates(snap, svc, view.GetTemplate())
	view.Images = lookup.ImageVerdicts(snap, svc)
	view.MountFault = v.misplaced.Fault(snap, svc)
	for _, n := range lookup.UnconfirmedNodes(snap, svc) {
		view.UnconfirmedNodes = append(view.UnconfirmedNodes, &controlv1.UnconfirmedNode{
			Name: display.NodeName(n), Down: n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN,
		})
	}
	countRun(view)
	if svc.GetRemoving() {
		view.Desired = 0
	}
	return view
}

// rollbackView describes the rollback of a service. It returns nil if the previous template says everything.
func rollbackView(snap *store.Snapshot, svc *modelv1.Service) *controlv1.RollbackView {
	if svc.GetPrevious() == 0 && svc.GetPreviousRelease() == 0 {
		return nil
	}
	r, err := lookup.RollbackOf(snap, svc)
	if err == nil && !r.NeedsCopy && len(r.Rotations) == 0 {
		return nil
	}
	return &controlv1.RollbackView{Template: volumespec.VisibleTemplate(r.Template), Rotations: r.Rotations}
}
