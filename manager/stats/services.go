package stats

import (
	"github.com/skep-project/skep/manager/control/status"
	"github.com/skep-project/skep/manager/store"
)

// services sets the counts by service. Each leaves out the services for which it would be 0.
func (c *ObjectCounts) services(snap *store.Snapshot) {
	c.MissingTasks, c.DownServices, c.LoopbackTasks, c.WithdrawnTasks = map[string]int{}, map[string]int{}, map[string]int{}, map[string]int{}
	statuses := status.NewReader(snap)
	for svc := range snap.Services() {
		s, name := statuses.Of(svc), svc.GetSpec().GetName()
		add := func(counts map[string]int, n uint64) {
			if n > 0 {
				counts[name] += int(n) //nolint:gosec // at most the number of replicas
			}
		}
		add(c.MissingTasks, s.Missing)
		add(c.LoopbackTasks, s.OnLoopback)
		add(c.WithdrawnTasks, s.GetWithdrawn())
		if s.GetDown() {
			add(c.DownServices, 1)
		}
	}
}
