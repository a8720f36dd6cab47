package cli_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/clitest"
)

func TestNodeInspectShowsTheNetworkAsTheNodeSeesIt(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Network("front")
		s.Await("the numbers of the nodes", func() bool { return s.Snapshot().CountNodesWithoutNumber() == 0 })
		kernel := localv1.LinkEncryption_LINK_ENCRYPTION_KERNEL
		answer := &localv1.CheckNetworkResponse{
			Encryption: kernel, Port: 51820,
			Links: []*localv1.NetworkLink{
				{Node: 2, Address: "192.0.2.2", Encryption: kernel, LastHandshake: time.Now().Add(-14 * time.Second).UnixNano(), ReceivedBytes: 1 << 20, SentBytes: 2048},
				{Node: 9, Address: "192.0.2.3", Encryption: kernel},
			},
			Faults: []string{"dev03 (192.0.2.3) has not answered yet: its UDP port 51820 may be blocked"},
		}
		down := rpc.Errorf(errdefs.ErrFailedPrecondition, "node dev01 is down: host going down")
		for _, test := range []struct {
			args   string
			answer *localv1.CheckNetworkResponse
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
  - node 9 (192.0.2.3): no handshake, 0B received, 0B sent
 Faults:
  - dev03 (192.0.2.3) has not answered yet: its UDP port 51820 may be blocked
`, 1},
			{"--pretty", nil, down, "\nContainer Network:\n Not available:         node dev01 is down: host going down\n", 1},
			{"--format '{{json .Network}}'", answer, nil, `{"Encryption":"kernel","UDPPort":51820,"Peers":[` +
				`{"Name":"dev02","Number":2,"Addr":"192.0.2.2","LastHandshake":"` + time.Now().Add(-14*time.Second).UTC().Format(time.RFC3339Nano) + `","ReceivedBytes":1048576,"SentBytes":2048},` +
				`{"Name":"node 9","Number":9,"Addr":"192.0.2.3","ReceivedBytes":0,"SentBytes":0}],"Faults":["dev03`, 1},
			{"--format {{.Network.Error}}", nil, down, "node dev01 is down: host going down\n", 1},
			{"--format {{.Status.State}}", nil, down, "ready\n", 0},
		} {
			asked := 0
			clitest.OnNodeCall(s, func(_ context.Context, _ byte, _ *localv1.CheckNetworkRequest, out *localv1.CheckNetworkResponse) error {
				asked++
				proto.Merge(out, test.answer)
				return test.err
			})
			if shows(s, "node inspect dev01 "+test.args, test.want); asked != test.calls {
				s.Errorf("node inspect %s: the node was asked %d times, want %d", test.args, asked, test.calls)
			}
		}
	})
}

func TestNetworkCheckAsksTheNodeThatRunsTheTask(t *testing.T) {
	t.Parallel()
	elsewhere := rpc.Errorf(errdefs.ErrFailedPrecondition, "web.2 runs on node 3")
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		s.Network("front")
		s.Ctl("service create --name web --network front --replicas 2 --constraint node.hostname==dev03 alpine")
		clitest.OnNodeCall(s, func(_ context.Context, n byte, q *localv1.CheckNetworkRequest, out *localv1.CheckNetworkResponse) error {
			out.Faults = []string{fmt.Sprintf("%s cannot reach %s: no route from node %d", q.GetFrom(), q.GetTo(), n)}
			return nil
		})
		s.Fail("CheckNetwork", elsewhere)
		fault := strings.TrimSpace(s.Ctl("service ps -q --no-trunc --filter name=web.2 web")) + " cannot reach db: no route from node 3\n"
		check(s.T, s.RunLine("network check web.2 db"), 1, fault, "1 fault found")
		remote := s.Client("alice", asViewer)
		check(s.T, remote.Run("--context far network check web.2 db"), 1, fault, "1 fault found")
		check(s.T, remote.Run("--context far network check"), 1, "", "works only through the node's own socket")
	})
	clitest.InSwarm(t, clitest.Config{OnWorker: true}, func(s *clitest.Swarm) {
		s.Fail("CheckNetwork", elsewhere)
		s.Want("network check web.2 db", 1, "web.2 runs on node 3")
	})
}
