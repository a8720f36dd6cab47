package control

import (
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/volumes"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A serviceViewer creates the views of the services of one snapshot. It reads the nodes once for all of them.
type serviceViewer struct {
	snap *store.Snapshot
	// lost has, by service, the number of tasks that count as running in the store but are on a lost node.
	lost      map[id.ID]int
	coverage  display.Coverage
	misplaced volumes.Misplacements
}

func newServiceViewer(snap *store.Snapshot) serviceViewer {
	return serviceViewer{snap, countLostTasks(snap), display.NewCoverage(snap), volumes.FindMisplacements(snap)}
}

// view returns a service with its templates and the numbers of its tasks.
func (v serviceViewer) view(svc *modelv1.Service) *controlv1.ServiceView {
	snap, x := v.snap, id.Of(svc.GetId())
	count, lost := snap.ServiceCount(x), v.lost[x]
	view := &controlv1.ServiceView{
		Service:          withoutAuths(svc),
		Template:         volumespec.VisibleTemplate(snap.Revision(x, svc.GetTarget()).GetTemplate()),
		PreviousTemplate: volumespec.VisibleTemplate(snap.Revision(x, svc.GetPrevious()).GetTemplate()),
		Desired:          svc.GetSpec().GetReplicated().GetReplicas(),
		Running:          uint64(count.Running - lost), //nolint:gosec // lost is at most count.Running
	}
	view.Networks = networkSummaries(snap, svc, view.GetTemplate())
	if servicemode.HasNodeSlots(svc.GetSpec()) {
		view.Desired = uint64(count.Wanted - v.awaitingNodes(x)) //nolint:gosec // never negative
		view.LeftOut = v.leftOut(svc)
	}
	view.Identity = namesInCertificates(snap, svc, view.GetTemplate())
	view.Images = lookup.ImageVerdicts(snap, svc)
	view.MountFault = v.misplaced.Fault(snap, svc)
	for _, n := range lookup.UnconfirmedNodes(snap, svc) {
		view.UnconfirmedNodes = append(view.UnconfirmedNodes, &controlv1.UnconfirmedNode{
			Name: display.NodeName(n), Down: n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN,
		})
	}
	countRun(snap, view)
	if svc.GetRemoving() {
		view.Desired = 0
	}
	return view
}

// awaitingNodes counts the tasks of a service for which display.AwaitsNode is true.
func (v serviceViewer) awaitingNodes(service id.ID) (count int) {
	if count := v.snap.ServiceCount(service); v.lost[service] == 0 && count.Running == count.Wanted { // else a withdrawn task can wait
		return 0
	}
	for t := range v.snap.TasksByService(service) {
		if display.AwaitsNode(v.snap, t) {
			count++
		}
	}
	return count
}

// leftOut counts the nodes that a global service or job leaves out. They are no part of the desired tasks, because
// clients wait until all of those run.
func (v serviceViewer) leftOut(svc *modelv1.Service) uint64 {
	if run := servicemode.LastRun(svc); run.GetState() == modelv1.JobRunState_JOB_RUN_STATE_COMPLETED {
		return run.GetLeftOut() // later changes of nodes do not concern it
	}
	return uint64(len(v.coverage.LeftOut(svc)))
}

// countLostTasks counts, for each service, the tasks that were last reported as available, although
// their node is down, has rebooted since, or has seen the end of their program.
func countLostTasks(snap *store.Snapshot) map[id.ID]int {
	var counts map[id.ID]int
	for n := range snap.Nodes() {
		down, reboot := n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN, display.LastReboot(snap, n)
		if !down && reboot == 0 && len(n.GetStatus().GetUnresponsiveTasks()) == 0 {
			continue
		}
		for t := range snap.TasksByNode(id.Of(n.GetId())) {
			gone := down || t.EndedByReboot(reboot) || sickness.OfTask(n.GetStatus(), t.ID).GetProgramEnded()
			if t.Available() && gone {
				if counts == nil {
					counts = make(map[id.ID]int)
				}
				counts[t.Service]++
			}
		}
	}
	return counts
}
