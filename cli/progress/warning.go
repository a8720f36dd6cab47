package progress

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// warnings returns what is wrong with a service although it has converged.
func (v *View) warnings() []string { return append(v.outdatedNodes(), v.loopbackPorts()...) }

// outdatedNodes names the nodes that still run an earlier revision of a global service after its update has ended.
func (v *View) outdatedNodes() []string {
	var nodes []string
	for _, view := range v.tasks {
		if t := view.GetTask(); v.isLeftOut(t) && t.GetDesired() == taskstate.Running && t.GetStatus().GetState() == taskstate.Running {
			nodes = append(nodes, slotKey(view))
		}
	}
	if len(nodes) == 0 {
		return nil
	}
	slices.SortFunc(nodes, formatter.CompareNatural)
	service := v.service.GetService().GetSpec().GetName()
	return []string{fmt.Sprintf(`service %s is not updated on %s, where an earlier version keeps running; "ctl explain %s" shows the reason`, service, strings.Join(nodes, ", "), service)}
}

func (v *View) loopbackPorts() []string {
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
