package network_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestACheckOnAManagerNamesThePeersThatAreDown(t *testing.T) {
	t.Parallel()
	const down = `node 3 (192.0.2.3) is dev03, which is down: see "ctl explain dev03"` + "\n"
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
