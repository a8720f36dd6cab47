package reconcile

import (
	"fmt"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/teamspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// brokenRules returns why a revision may not run under the present rules of its team, or "". Package control checks the revisions
// in use. But during a paused update, a slot can return to an older one that only an ended task has.
func (r *round) brokenRules(rev revision, team *modelv1.Team) string {
	svc := r.snap.Service(rev.service)
	if team == nil || rev.number == svc.GetTarget() {
		return ""
	}
	check := teamspec.NewCheck(team.GetSpec(), svc.GetSpec().GetName(), func(x []byte) string { return r.snap.Network(id.Of(x)).GetSpec().GetName() })
	if check.Settings(r.snap.Revision(rev.service, rev.number).GetTemplate()); check.Failed() {
		return check.Text()
	}
	return ""
}

// startable returns how many of n new tasks of a revision may get a node. If this is less than n, it also returns the reason.
func (sp *servicePlanner) startable(number uint64, n int, o *outcome) (possible int, shortage string) {
	if team := sp.snap.TeamOfService(sp.id); team != nil && n > 0 {
		if reason := sp.stoppingExcess(team); reason != "" {
			o.unplaced, o.lacksResources = true, true
			return 0, reason
		}
	}
	return sp.attachable(sp.templateNetworks(number), n, o)
}

// stoppingExcess returns a reason if the stopping tasks of a team alone are above its limits, or "". The limits count settings, so
// without this rule a team could fill the nodes with tasks that ignore their stop signal.
func (r *round) stoppingExcess(team *modelv1.Team) string {
	name := team.GetSpec().GetName()
	reason, known := r.stoppingExcesses[name]
	if known {
		return reason
	}
	var stopping teamspec.Use
	for svc := range r.snap.ForTeams([]string{name}).Services() {
		for t := range r.snap.TasksByService(id.Of(svc.GetId())) {
			if f := r.nodes[t.Node]; f != nil && !f.reap.Down && t.Desired > taskstate.Running && !t.Terminal() && !t.Held() {
				stopping.AddTasks(1, r.snap.Revision(t.Service, t.Revision).GetTemplate())
			}
		}
	}
	if above := stopping.Above(team.GetSpec().GetLimits()); len(above) > 0 {
		reason = fmt.Sprintf("waits until tasks of team %s have stopped: they alone exceed its limit for %s", name, above[0].Noun)
	}
	r.stoppingExcesses[name] = reason
	return reason
}
