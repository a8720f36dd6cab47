package dockerapi_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/dockerapi"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// onNode returns a client of a server on a node with the given daemon.
func onNode(s *clitest.Swarm, daemon *localv1.InfoResponse) client {
	s.Helper()
	s.Daemon.State = daemon
	return newClient(s, func(c *dockerapi.Config) { c.Local = localv1.NewLocalClient(connect(s)) })
}

func TestANodeCreatesAndJoinsASwarm(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := onNode(s, &localv1.InfoResponse{State: localv1.State_STATE_INACTIVE, Hostname: "dev09"})
		var info system.Info
		if c.send("GET", "/info", "", &info); info.Swarm.LocalNodeState != swarm.LocalNodeStateInactive || info.Swarm.ControlAvailable || info.Name != "dev09" {
			s.Errorf("before: %+v on %s", info.Swarm, info.Name)
		}
		const request = `{"ListenAddr":"0.0.0.0:2377","AdvertiseAddr":"192.0.2.9","DataPathAddr":"","DataPathPort":0,"DefaultAddrPool":null,"ForceNewCluster":false,` +
			`"Spec":{"Labels":null,"Orchestration":{},"Raft":{"ElectionTick":0,"HeartbeatTick":0},"Dispatcher":{},"CAConfig":{},"TaskDefaults":{},"EncryptionConfig":{"AutoLockManagers":false}},` +
			`"AutoLockManagers":false,"Availability":"active","SubnetSize":24}`
		var node string
		if c.send("POST", "/swarm/init", request, &node); len(node) != 25 {
			s.Errorf("the new manager has the id %q", node)
		}
		if w := c.send("POST", "/swarm/join", `{"RemoteAddrs":["192.0.2.1"],"JoinToken":"`+clitest.WorkerToken+`","Availability":"drain"}`, nil); w.Code != 200 {
			s.Errorf("join: %d %s", w.Code, w.Body)
		}
		c.refused(c.send("POST", "/swarm/join", `{"RemoteAddrs":["192.0.2.1"],"JoinToken":"wrong"}`, nil), 403, "the swarm does not know this token")
	})
}

// TestANewSwarmHasTheNetworkSettingsOfTheCommand: with the default of older swarms, new services would share the network
// of their hosts.
func TestANewSwarmHasTheNetworkSettingsOfTheCommand(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := onNode(s, &localv1.InfoResponse{State: localv1.State_STATE_INACTIVE})
		for request, want := range map[string]*modelv1.NetworkSettings{
			`{"SubnetSize":24}`: {SubnetLength: 24},
			`{"SubnetSize":26}`: {SubnetLength: 26},
			`{"SubnetSize":24,"DataPathPort":7789,"DefaultAddrPool":["172.20.0.0/16"]}`: {SubnetLength: 24, DataPathPort: 7789, AddressPools: []string{"172.20.0.0/16"}},
		} {
			want.DefaultNetwork = modelv1.DefaultNetwork_DEFAULT_NETWORK_ISOLATED
			s.ForgetCalls()
			c.send("POST", "/swarm/init", request, new(string))
			if got := clitest.Requests[*localv1.InitRequest](s)[0].GetSpec().GetNetworks(); !proto.Equal(got, want) {
				s.Errorf("%s: network settings %v, want %v", request, got, want)
			}
		}
	})
}

func TestAManagerLeavesOnlyWithForce(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := onNode(s, &localv1.InfoResponse{State: localv1.State_STATE_ACTIVE, Role: modelv1.Role_ROLE_MANAGER})
		c.refused(c.send("POST", "/swarm/leave", "", nil), 400, "this node is a manager")
		if w := c.send("POST", "/swarm/leave?force=1", "", nil); w.Code != 200 {
			s.Errorf("with force: %d %s", w.Code, w.Body)
		}
		var info system.Info
		if c.send("GET", "/info", "", &info); !info.Swarm.ControlAvailable || info.Swarm.Managers == 0 {
			s.Errorf("a manager shows %+v", info.Swarm)
		}
	})
}
