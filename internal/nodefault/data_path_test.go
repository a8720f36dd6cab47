package nodefault

import (
	"strings"
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAFaultOfTheDataPathWithAKnownCauseNamesTheCommandThatHelps(t *testing.T) {
	t.Parallel()
	peers := []*modelv1.DataPathFault_Peer{{Hostname: "dev02"}}
	for _, tt := range []struct {
		fault         *modelv1.DataPathFault
		text, command string
	}{
		{&modelv1.DataPathFault{Unreachable: true, PassingMtu: 1418}, "to other nodes loses large packets: an MTU of 1418", "ctl swarm update --data-path-mtu 1418"},
		{&modelv1.DataPathFault{LostPeers: peers, PassingMtu: 1280}, "to dev02 loses large packets: an MTU of 1280", "ctl swarm update --data-path-mtu 1280"},
		{&modelv1.DataPathFault{LostPeers: peers, PassingMtu: 1000}, "an MTU of 1000", "ctl network check"},
		{&modelv1.DataPathFault{Unreachable: true, SameAddressAs: "dev02"}, "it has the same address as dev02", "ip -brief address"},
		{&modelv1.DataPathFault{LostPeers: peers, SameAddressAs: "dev02"}, "it has the same address as dev02", "ip -brief address"},
	} {
		f, found := OfDataPath(Input{Node: &modelv1.Node{Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, DataPathFault: tt.fault}}})
		if !found || f.Severity != Critical || !strings.Contains(f.Text, tt.text) || f.Command != tt.command {
			t.Errorf("%v: got %+v, want %q and %q", tt.fault, f.Details, tt.text, tt.command)
		}
	}
}
