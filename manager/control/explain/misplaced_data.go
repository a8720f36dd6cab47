package explain

import (
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/volumes"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// misplacedData adds the tasks of a service that have filled a VOLUME of their image while a named volume is empty. Tasks with
// the same paths share one finding.
func (e *explainer) misplacedData(svc *modelv1.Service, tasks []*store.Task) {
	if e.misplaced == nil {
		e.misplaced = volumes.FindMisplacements(e.snap)
	}
	var first []volumes.Misplacement
	concerned := make(map[[2]string][]*store.Task)
	paths := func(m volumes.Misplacement) [2]string { return [2]string{m.Data.GetFilled(), m.Data.GetTarget()} }
	for _, m := range e.misplaced[id.Of(svc.GetId())] {
		if !slices.ContainsFunc(tasks, func(t *store.Task) bool { return t.ID == m.Task.ID }) {
			continue
		}
		if concerned[paths(m)] = append(concerned[paths(m)], m.Task); len(concerned[paths(m)]) == 1 {
			first = append(first, m)
		}
	}
	for _, m := range first {
		all, name, filled := concerned[paths(m)], svc.GetSpec().GetName(), m.Data.GetFilled()
		command, steps := m.Command(e.snap), `the next task starts without these files, and "ctl volume ls" lists their copy for seven days`
		if svc.GetSpec().GetReplicated() != nil {
			command = "ctl service scale " + name + "=0"
			steps = fmt.Sprintf(`to take the data along, stop the service, run "ctl volume use NODE/COPY %s" with the copy that "ctl volume ls" then lists, run "%s", and scale up again`,
				m.Data.GetVolume(), m.Command(e.snap))
		}
		e.add(rankDegraded, display.TaskNames(e.snap, all)+": "+m.Cause(), command,
			fmt.Sprintf("the image declares %s as a VOLUME, and the service has no mount there", filled), steps,
			fmt.Sprintf("if the files in %s need not last: %s", filled, m.ConsentCommand(e.snap)))
		e.found[len(e.found)-1].concern(e, all)
	}
}
