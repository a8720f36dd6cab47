package network_test

import (
	"strings"
	"testing"

	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

	"github.com/skep-project/skep/cli/clitest"
)

// numberNodes gives the nodes the numbers by which the data path knows them, as the first network does.
func numberNodes(s *clitest.Swarm) {
	s.Network("front")
	s.Await("the numbers of the nodes", func() bool { return s.Snapshot().CountNodesWithoutNumber() == 0 })
}

func TestACheckOnAManagerNamesThePeersThatAreDown(t *testing.T) {
	t.Parallel()
	const down = `dev03 (192.0.2.3) is down: see "ctl explain dev03"` + "\n"
	for _, tt := range []struct {
		name              string
		worker            bool
		faults, unchecked []string
		code              int
		want              string
	}{
		{"it got no ping", false, nil, []string{"node 3"}, 1, down + "not checked: node 3\n"},
		{"its handshake is old", false, []string{"node 3 has not answered"}, nil, 1, down + "node 3 has not answered\n"},
		{"a worker has no list of nodes", true, nil, []string{"node 3"}, 0, "not checked: node 3\nno fault found in the rest\n"},
	} {
		clitest.InSwarm(t, clitest.Config{Nodes: 4, OnWorker: tt.worker}, func(s *clitest.Swarm) {
			numberNodes(s)
			s.PowerOff(3)
			s.PowerOff(4) // it is no peer
			s.Daemon.Network = &localv1.CheckNetworkResponse{
				Links: []*localv1.NetworkLink{{Node: 2, Address: "192.0.2.2"}, {Node: 3, Address: "192.0.2.3"}}, Faults: tt.faults, Unchecked: tt.unchecked,
			}
			r := s.RunLine("network check")
			if lines := strings.SplitAfterN(r.Out, "\n", 4); r.Code != tt.code || lines[len(lines)-1] != tt.want {
				s.Errorf("%s: exit code %d, output\n%swant %d, and below the links\n%s", tt.name, r.Code, r.Out, tt.code, tt.want)
			}
		})
	}
}

func TestACheckOnAManagerShowsTheNamesOfNodesAndTheStoredFaults(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		numberNodes(s)
		s.Observe(3, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, DataPathFault: &modelv1.DataPathFault{Unreachable: true}})
		s.Daemon.Network = &localv1.CheckNetworkResponse{Links: []*localv1.NetworkLink{{Node: 2, Address: "192.0.2.2"}, {Node: 9, Address: "192.0.2.9"}}}
		const fault = "dev03: other nodes cannot reach it on the data path"
		for args, want := range map[string][]string{
			"network check":               {"\ndev02 ", "\n9 ", "\n" + fault},
			"network check --format json": {`{"Node":2,"Address":"192.0.2.2"`, `"NodeName":"dev02"`, `"Faults":["` + fault},
		} {
			r := s.RunLine(args)
			for _, text := range want {
				if r.Code != 1 || !strings.Contains(r.Out, text) || strings.Contains(r.Err, "corrects") {
					s.Errorf("%s: exit code %d, output\n%s%swant 1 and %q, without the hint that the daemon corrects it", args, r.Code, r.Out, r.Err, text)
				}
			}
		}
	})
}
