package network_test

import (
	"strings"
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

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
		s := clitest.ThreeManagers()
		for i := range uint32(4) {
			s.Nodes[i].Node.Number = i + 1
		}
		for _, n := range s.Nodes[2:] { // the last one is no peer
			n.Node.Status.State = modelv1.NodeState_NODE_STATE_DOWN
		}
		s.Worker, s.NetworkCheck = tt.worker, &localv1.CheckNetworkResponse{
			Links: []*localv1.NetworkLink{{Node: 2, Address: "192.0.2.2"}, {Node: 3, Address: "192.0.2.3"}}, Faults: tt.faults, Unchecked: tt.unchecked,
		}
		r := clitest.Run(t, s, "network", "check")
		if lines := strings.SplitAfterN(r.Out, "\n", 4); r.Code != tt.code || lines[len(lines)-1] != tt.want {
			t.Errorf("%s: exit code %d, output\n%swant %d, and below the links\n%s", tt.name, r.Code, r.Out, tt.code, tt.want)
		}
	}
}

func TestACheckOnAManagerShowsTheNamesOfNodesAndTheStoredFaults(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	for i := range uint32(4) {
		s.Nodes[i].Node.Number = i + 1
	}
	s.Nodes[2].Node.Status = &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, DataPathFault: &modelv1.DataPathFault{Unreachable: true}}
	s.NetworkCheck = &localv1.CheckNetworkResponse{Links: []*localv1.NetworkLink{{Node: 2, Address: "192.0.2.2"}, {Node: 9, Address: "192.0.2.9"}}}
	const fault = "dev03: other nodes cannot reach it on the data path"
	for args, want := range map[string][]string{
		"network check":               {"\ndev02 ", "\n9 ", "\n" + fault},
		"network check --format json": {`{"Node":2,"Address":"192.0.2.2"`, `"NodeName":"dev02"`, `"Faults":["` + fault},
	} {
		r := clitest.Run(t, s, strings.Fields(args)...)
		for _, text := range want {
			if r.Code != 1 || !strings.Contains(r.Out, text) || strings.Contains(r.Err, "corrects") {
				t.Errorf("%s: exit code %d, output\n%s%swant 1 and %q, without the hint that the daemon corrects it", args, r.Code, r.Out, r.Err, text)
			}
		}
	}
}
