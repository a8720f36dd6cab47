package plan

import (
	"fmt"
	"hash/crc32"

	"github.com/skep-project/skep/agent/network/state"
)

// addDraining passes new connections to stopping tasks of this node on to ready tasks. They come
// from nodes that have an older state, and from proxies that poll the addresses of tasks.
func (o *Objects) addDraining(s *state.State) {
	for _, g := range s.Groups {
		// The rules only compare two such numbers. If two services have the same one, their connections are not passed on.
		number, drains := crc32.ChecksumIEEE(g.ID[:]), false
		for _, r := range g.Value.Tasks {
			if t := r.Value; t.Stopping && t.Node == s.Self && !t.Distinct {
				for from, to := range s.Successors(*t) {
					o.Router.Elements[Element{"draining", from.String()}] = to.String()
					o.Router.Elements[Element{"draining_services", fmt.Sprintf("%s . %d", from, number)}] = ""
					drains = true
				}
			}
		}
		for i := 0; drains && i < len(g.Value.Tasks); i++ {
			for _, a := range g.Value.Tasks[i].Value.Addresses() {
				o.Router.Elements[Element{"task_services", a.String()}] = fmt.Sprint(number)
			}
		}
	}
}
