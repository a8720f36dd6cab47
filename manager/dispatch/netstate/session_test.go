package netstate

import (
	"fmt"
	"slices"
	"testing"

	"github.com/skep-project/skep/manager/dispatch/clustertest"
)

func TestANodeThatJoinsANetworkEncodesNoTaskOfItsOtherNetworks(t *testing.T) {
	t.Parallel()
	const networks, firstNetwork, firstService, firstTask = 20, 100, 200, 300
	c := clustertest.New(t.Fatalf, 1, 0, 0)
	for n := range networks {
		c.Must(clustertest.PutNetwork(firstNetwork+n, false), clustertest.PutService(firstService+n, fmt.Sprint("web", n), 1),
			clustertest.CreateTask(firstTask+n, firstService+n, 1, firstNetwork+n))
	}
	s := New(c.Store).Open(clustertest.ID(1), make(chan struct{}, 1))
	defer s.Close()
	snap := s.Refresh(nil, true)
	s.sent = slices.DeleteFunc(slices.Clone(s.current), func(n nodeNetwork) bool { return n.scope.network == clustertest.ID(firstNetwork) })
	s.Next(snap, false)
	for n := range networks {
		if encoded := s.current.find(taskKey(clustertest.ID(firstTask+n))).encoded != nil; encoded != (n == 0) {
			t.Errorf("the node joins network 0, and the task in network %d is encoded: %v", n, encoded)
		}
	}
}
