package stats

import (
	"github.com/skep-project/skep/manager/floating"
	"github.com/skep-project/skep/manager/store"
)

// failingAddresses returns a 1 for each floating address at which the requests of clients fail.
func failingAddresses(snap *store.Snapshot) map[string]int {
	failing := map[string]int{}
	for _, address := range floating.FailingAddresses(snap) {
		failing[address] = 1
	}
	return failing
}
