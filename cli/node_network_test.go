package cli_test

import (
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

func TestNodeInspectShowsTheNetworkAsTheNodeSeesIt(t *testing.T) {
	t.Parallel()
	kernel := localv1.LinkEncryption_LINK_ENCRYPTION_KERNEL
	answer := &controlv1.CheckNodeNetworkResponse{
		Network: &localv1.CheckNetworkResponse{
			Encryption: kernel, Port: 51820,
			Links: []*localv1.NetworkLink{
				{Node: 2, Address: "192.0.2.2", Encryption: kernel, LastHandshake: clitest.Ago(14 * time.Second), ReceivedBytes: 1 << 20, SentBytes: 2048},
				{Node: 3, Address: "192.0.2.3", Encryption: kernel},
			},
			Faults: []string{"dev03 (192.0.2.3) has not answered yet: its UDP port 51820 may be blocked"},
		},
		NodeNames: map[uint32]string{2: "dev02"},
	}
	down := rpc.Errorf(errdefs.ErrFailedPrecondition, "node dev01 is down: host going down")
	for _, test := range []struct {
		args   string
		answer *controlv1.CheckNodeNetworkResponse
		err    error
		want   string
		calls  int
	}{
		{"--pretty", answer, nil, `
Container Network:
 Encryption:            kernel
 UDP Port:              51820
 Peers:
  - dev02 (192.0.2.2): last handshake 14 seconds ago, 1MiB received, 2KiB sent
  - node 3 (192.0.2.3): no handshake, 0B received, 0B sent
 Faults:
  - dev03 (192.0.2.3) has not answered yet: its UDP port 51820 may be blocked
`, 3},
		{"--pretty", nil, down, "\nContainer Network:\n Not available:         node dev01 is down: host going down\n", 3},
		{"--format {{json.Network}}", answer, nil, `{"Encryption":"kernel","UDPPort":51820,"Peers":[` +
			`{"Name":"dev02","Number":2,"Addr":"192.0.2.2","LastHandshake":"2026-03-01T11:59:46Z","ReceivedBytes":1048576,"SentBytes":2048},` +
			`{"Name":"node 3","Number":3,"Addr":"192.0.2.3","ReceivedBytes":0,"SentBytes":0}],"Faults":["dev03`, 3},
		{"--format {{.Network.Error}}", nil, down, "node dev01 is down: host going down\n", 3},
		{"--format {{.Status.State}}", nil, down, "ready\n", 2},
	} {
		s := clitest.ThreeManagers()
		s.NodeNetwork = test.answer
		if test.err != nil {
			s.Fail["CheckNodeNetwork"] = []error{test.err}
		}
		args := strings.Fields("node inspect dev01 " + test.args)
		if i := len(args) - 1; strings.HasPrefix(args[i], "{{json.") {
			args[i] = strings.Replace(args[i], "json.", "json .", 1)
		}
		r := clitest.Run(t, s, args...)
		check(t, r, 0, test.want, "")
		if len(s.Calls) != test.calls {
			t.Errorf("node inspect %s: calls %v, want %d", test.args, s.Calls, test.calls)
		}
	}
}

func TestNetworkCheckAsksTheNodeThatRunsTheTask(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	elsewhere := rpc.Errorf(errdefs.ErrFailedPrecondition, "web.2 runs on node 3")
	s.Fail["CheckNetwork web.2 db"] = []error{elsewhere, elsewhere}
	s.NodeNetwork = &controlv1.CheckNodeNetworkResponse{Network: &localv1.CheckNetworkResponse{Faults: []string{"web.2 cannot reach db: no route"}}}
	check(t, clitest.Run(t, s, "network", "check", "web.2", "db"), 1, "web.2 cannot reach db: no route\n", "1 fault found")
	s.Worker = true
	check(t, clitest.Run(t, s, "network", "check", "web.2", "db"), 1, "", "web.2 runs on node 3")

	s.Worker = false
	remote := s.RemoteClient(t, asViewer)
	check(t, remote.Run("--context", "far", "network", "check", "web.2", "db"), 1, "web.2 cannot reach db: no route\n", "1 fault found")
	check(t, remote.Run("--context", "far", "network", "check"), 1, "", "works only through the node's own socket")
}
