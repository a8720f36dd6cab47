package progress

import (
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// warnings returns what is wrong with a service although it has converged.
func (v *View) warnings() []string {
	svc := v.service.GetService()
	port := containerspec.PublishedProbePort(svc.GetSpec(), v.service.GetTemplate())
	if port == 0 {
		return nil
	}
	for _, view := range v.tasks {
		t := view.GetTask()
		serves := t.GetRevision() == svc.GetTarget() && t.GetDesired() == taskstate.Running && t.GetStatus().GetState() == taskstate.Running
		if serves && t.GetStatus().GetProbeAnswer() == modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK {
			return []string{"service " + svc.GetSpec().GetName() + ": " + containerspec.DescribeOnlyLoopback(port)}
		}
	}
	return nil
}

// Warnings returns what is wrong with the services that had converged at the last read.
func (g *Group) Warnings() (all []string) {
	for _, m := range g.members {
		if m.stable {
			all = append(all, m.view.warnings()...)
		}
	}
	return all
}
