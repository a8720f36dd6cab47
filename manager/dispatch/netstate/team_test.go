package netstate

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/dispatch/clustertest"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// follow opens a session of a node, and returns a function that returns what its agent has by then.
func follow(t *testing.T, n *Networks, node int) func() *dispatchv1.NetworkState {
	t.Helper()
	v, agent := n.Open(clustertest.ID(node), make(chan struct{}, 1)), receivedNetworks{}
	return func() *dispatchv1.NetworkState {
		agent.receive(t.Fatalf, v, false)
		s := &dispatchv1.NetworkState{}
		for _, m := range agent {
			Add(s, m)
		}
		return s
	}
}

func TestATeamPublishesOnlyItsOwnNamesInASharedNetwork(t *testing.T) {
	t.Parallel()
	all := []string{"db", "bank_web", "shop-x.example.com", "shopping", "Shop-api"}
	for _, hostname := range all {
		c := clustertest.New(t.Fatalf, 1, 0, 1)
		own := clustertest.PutNetwork(71, false)
		own.GetPutNetwork().Spec.Name = "shop_default"
		revision := putAliases(50, 1, &modelv1.NetworkMembership{Network: clustertest.ID(70).Bytes(), Aliases: all},
			&modelv1.NetworkMembership{Network: clustertest.ID(71).Bytes(), Aliases: all})
		revision.GetPutRevision().Template.Container = &modelv1.ContainerSpec{Hostname: hostname}
		c.Must(own, clustertest.PutService(50, "shop_web", 1), revision, clustertest.CreateTask(101, 50, 1, 70, 71))
		received := follow(t, New(c.Store), 1)
		check := func(when string, public []string) {
			s := received()
			if m := s.GetServices()[0].GetMemberships(); !slices.Equal(m[0].GetAliases(), public) || !slices.Equal(m[1].GetAliases(), all) {
				t.Errorf("%s: aliases %v, want %q in the shared network and all in the own one", when, m, public)
			}
			if task := s.GetTasks()[0]; task.GetHostname()+task.GetTeamHostname() != hostname || (task.GetHostname() != "") != slices.Contains(public, hostname) {
				t.Errorf("%s: task %v, want the host name %s, in all networks only if it is one of %q", when, task, hostname, public)
			}
		}
		check("without a team", all)
		c.PutTeam(80, "shop")
		check("after the adoption", []string{"Shop-api"})
		c.Must(clustertest.Delete(store.KindTeam, 80))
		check("after a removal of the team that has withheld no names", all)
	}
}

// teamsAndHosts returns the allowed ports of the teams, and the addresses and the number of ports of the hosts.
func teamsAndHosts(s *dispatchv1.NetworkState) string {
	var all []string
	for _, h := range s.GetHosts() {
		all = append(all, fmt.Sprint(h.GetAddresses(), len(h.GetPorts())))
	}
	for _, team := range s.GetTeams() {
		all = append(all, fmt.Sprint("team ", team.GetNodePorts()[0].GetFirst()))
	}
	slices.Sort(all)
	return strings.Join(all, ", ")
}

func TestOnlyANodeWithATaskOfATeamLearnsTheTeamAndAllHosts(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t.Fatalf, 2, 2, 1)
	proxy := putAliases(51, 1)
	proxy.GetPutRevision().Template.HostPorts = clustertest.PublishedPorts(443)
	c.Must(proxy, clustertest.CreateTask(101, 50, 1, 70), clustertest.CreateTask(102, 51, 2, 70))
	n := New(c.Store)
	own, other := follow(t, n, 1), follow(t, n, 2)
	check := func(when, want string) {
		t.Helper()
		if got := teamsAndHosts(own()); got != want {
			t.Errorf("%s: the node has %q, want %q", when, got, want)
		}
		if got := teamsAndHosts(other()); got != "" {
			t.Errorf("%s: another node has %q, want nothing", when, got)
		}
	}
	c.PutTeam(81, "bank", "node-port=22")
	check("without a task of a team", "")
	c.PutTeam(80, "service0", "node-port=9100")
	check("after the adoption", "[10.9.0.1] 0, [10.9.0.2] 0, team 9100")
	seen := clustertest.SeeNode(3, "10.9.0.3", "192.0.2.3:4000")
	seen.GetNodeObservation().Description.Addresses = []string{"fd99::3", "10.9.0.3"}
	c.Must(clustertest.PutNode(3), seen, report(102, 2, taskstate.Running))
	check("with a port and a node without a number", "[10.9.0.1] 0, [10.9.0.2] 1, [10.9.0.3 192.0.2.3 fd99::3] 0, team 9100")
	c.Must(clustertest.Delete(store.KindNode, 3))
	keep := func(port string) {
		seen := clustertest.SeeNode(2, "10.9.0.2", "10.9.0.2:4000")
		seen.GetNodeObservation().Description.KeptPorts = []string{port}
		c.Must(seen)
	}
	keep("443")
	check("while a process of the host has the port", "[10.9.0.1] 0, [10.9.0.2] 0, team 9100")
	keep("443/udp")
	check("while it has that of the other protocol", "[10.9.0.1] 0, [10.9.0.2] 1, team 9100")
	c.Must(report(102, 2, taskstate.Failed))
	check("without them", "[10.9.0.1] 0, [10.9.0.2] 0, team 9100")
	c.PutTeam(80, "service0", "node-port=9200")
	check("with another allowance", "[10.9.0.1] 0, [10.9.0.2] 0, team 9200")
	c.Must(report(101, 1, taskstate.Failed))
	check("after the last task", "")
}

func TestWithheldNamesResolveOnlyInTheNetworksOfTheFormerTeam(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t.Fatalf, 1, 0, 1)
	aliases, own := []string{"Pay.example.com", "shop-api"}, clustertest.ID(71).Bytes()
	revision := putAliases(50, 1, &modelv1.NetworkMembership{Network: clustertest.ID(70).Bytes(), Aliases: aliases}, &modelv1.NetworkMembership{Network: own, Aliases: aliases})
	revision.GetPutRevision().Template.Container = &modelv1.ContainerSpec{Hostname: "DB"}
	service := clustertest.PutService(50, "shop_web", 1)
	service.GetPutService().WithheldNames = &modelv1.WithheldNames{Aliases: []string{"pay.example.com"}, Hostnames: []string{"db"}, OwnNetworks: [][]byte{own}}
	c.Must(clustertest.PutNetwork(71, false), service, revision, clustertest.CreateTask(101, 50, 1, 70, 71))
	s := follow(t, New(c.Store), 1)()
	m, task := s.GetServices()[0].GetMemberships(), s.GetTasks()[0]
	if got, want := fmt.Sprint(m[0].GetAliases(), m[1].GetAliases(), task.GetHostname(), task.GetTeamHostname()), "[shop-api] [Pay.example.com shop-api DB]"; got != want {
		t.Errorf("got the names %s, want %s", got, want)
	}
}

// A node that is down cannot report that a process of its host has the port now.
func TestTheHostPortOfAReplacedTaskOnALostNodeIsClosedToTeams(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t.Fatalf, 2, 2, 1)
	proxy := putAliases(51, 1)
	proxy.GetPutRevision().Template.HostPorts = clustertest.PublishedPorts(443)
	c.Must(proxy, clustertest.CreateTask(101, 50, 1, 70), clustertest.CreateTask(102, 51, 2, 70), report(102, 2, taskstate.Running))
	c.PutTeam(80, "service0", "node-port=9100")
	c.PutTeam(81, "service1", "node-port=9100")
	own := follow(t, New(c.Store), 1)
	lost := clustertest.SeeNode(2, "10.9.0.2", "10.9.0.2:4000")
	lost.GetNodeObservation().Status.State = modelv1.NodeState_NODE_STATE_DOWN
	c.Must(lost, stopTask(102))
	if got, want := teamsAndHosts(own()), "[10.9.0.1] 0, [10.9.0.2] 0, team 9100"; got != want {
		t.Errorf("the node has %q, want %q", got, want)
	}
}
