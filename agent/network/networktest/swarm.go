package networktest

import (
	"crypto/sha256"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Swarm builds the network states of its nodes.
type Swarm struct {
	Encryption      modelv1.DataPathEncryption
	Port, MTU       uint32 // of the packets between hosts, 0 for the default
	ChecksAddresses bool
	// IgnoresInput is true for a swarm whose ports do not obey the input rules of hosts.
	IgnoresInput bool
	ResetAfter   time.Duration
	Hosts        map[uint32]string
	IPv6         map[uint32]string // the other addresses of some hosts
	Networks     []*dispatchv1.Network
	Tasks        []*dispatchv1.NetworkTask
	Services     []*dispatchv1.NetworkService
	// PortsOnly contains the nodes without a network. They only forward published ports.
	PortsOnly map[uint32]bool
	Keys      map[uint32]sealed.Secret
	NextKeys  map[uint32]sealed.Secret
	// Floating contains the floating addresses with their candidates.
	Floating map[string][]uint32
	// Every other node receives Teams and AllHosts.
	Teams    []*dispatchv1.NetworkTeam
	AllHosts []*dispatchv1.NetworkHost
}

// NewSwarm returns a swarm without encryption and networks. The hosts are the addresses of the nodes 1, 2 and so on.
func NewSwarm(hosts ...string) *Swarm {
	s := &Swarm{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF, Hosts: map[uint32]string{}, Keys: map[uint32]sealed.Secret{}, NextKeys: map[uint32]sealed.Secret{}}
	for i, address := range hosts {
		s.Hosts[uint32(i+1)], s.Keys[uint32(i+1)] = address, Key(i+1)
	}
	return s
}

// Key returns the private WireGuard key of a node.
func Key(node int) sealed.Secret {
	key := sha256.Sum256([]byte{byte(node)})
	return sealed.NewSecret(key[:])
}

// PublicKey returns the public key that belongs to Key.
func PublicKey(node int) wgtypes.Key { return wgtypes.Key(publicBytes(Key(node))) }

// publicBytes returns the public key as a node reports it: nil for the zero key.
func publicBytes(private sealed.Secret) []byte {
	if private.IsZero() {
		return nil
	}
	public := wgtypes.Key(private.Reveal()).PublicKey()
	return public[:]
}

// StateOf returns the state that the managers send to a node.
func (s *Swarm) StateOf(node uint32) *dispatchv1.NetworkState {
	out := &dispatchv1.NetworkState{
		DataPath: &dispatchv1.DataPath{Number: node, Encryption: s.Encryption, Port: s.Port, Mtu: s.MTU, ChecksAddresses: s.ChecksAddresses, ResetAfter: int64(s.ResetAfter),
			ObeysInput: !s.IgnoresInput},
		Networks: s.Networks, Tasks: s.tasksFor(node), Services: s.Services, Teams: s.Teams, Hosts: s.AllHosts,
	}
	for address, candidates := range s.Floating {
		out.DataPath.FloatingAddresses = append(out.DataPath.FloatingAddresses, &dispatchv1.FloatingAddress{Address: address, Rank: uint32(slices.Index(candidates, node) + 1)})
	}
	if s.PortsOnly[node] {
		out.Networks, out.Tasks, out.Services, out.Teams, out.Hosts = nil, nil, nil, nil, nil
		for _, t := range s.Tasks {
			t = proto.CloneOf(t)
			t.Attachments = nil
			out.Tasks = append(out.Tasks, t)
		}
		for _, svc := range s.Services {
			out.Services = append(out.Services, &dispatchv1.NetworkService{Id: svc.GetId(), Name: svc.GetName(), Ports: svc.GetPorts(), LimitedPorts: svc.GetLimitedPorts(), Team: svc.GetTeam()})
		}
	}
	for n, address := range s.Hosts {
		if n != node {
			out.Peers = append(out.Peers, &dispatchv1.NetworkPeer{Number: n, Address: address, Ipv6Address: s.IPv6[n], WireguardKey: publicBytes(s.Keys[n]), WireguardNextKey: publicBytes(s.NextKeys[n])})
		}
	}
	return out
}

// tasksFor returns the tasks that a node must know. Containers in isolated networks reach no others, so other
// nodes need only the addresses of their published ports.
func (s *Swarm) tasksFor(node uint32) (tasks []*dispatchv1.NetworkTask) {
	isolated := map[string]bool{}
	for _, n := range s.Networks {
		isolated[string(n.GetId())] = n.GetIsolated()
	}
	for _, t := range s.Tasks {
		hidden := func(a *modelv1.Attachment) bool { return isolated[string(a.GetNetwork())] }
		if t.GetNode() != node && slices.ContainsFunc(t.GetAttachments(), hidden) {
			t = proto.CloneOf(t)
			t.Attachments = slices.DeleteFunc(t.Attachments, hidden)
		}
		tasks = append(tasks, t)
	}
	return tasks
}

// Network adds a network with a new id.
func (s *Swarm) Network(name string, subnets ...string) *dispatchv1.Network {
	n := &dispatchv1.Network{Id: id.New().Bytes(), Name: name, Subnets: subnets}
	s.Networks = append(s.Networks, n)
	return n
}

// Service adds a service with a virtual address in a network, or none.
func (s *Swarm) Service(name string, n *dispatchv1.Network, virtual string, aliases ...string) *dispatchv1.NetworkService {
	svc := &dispatchv1.NetworkService{
		Id: id.New().Bytes(), Name: name,
		Memberships: []*modelv1.NetworkMembership{{Network: n.GetId(), Aliases: aliases}},
	}
	if virtual != "" {
		svc.VirtualAddresses = Attachments(n, virtual)
	}
	s.Services = append(s.Services, svc)
	return svc
}

// Team adds a team that adopts a service with its tasks.
func (s *Swarm) Team(svc *dispatchv1.NetworkService) *dispatchv1.NetworkTeam {
	team := &dispatchv1.NetworkTeam{Id: id.New().Bytes()}
	s.Teams, svc.Team = append(s.Teams, team), team.GetId()
	for _, t := range s.Tasks {
		if slices.Equal(t.GetService(), svc.GetId()) {
			t.Team = team.GetId()
		}
	}
	return team
}

// Publish adds a port of every node. Call it before Task.
func Publish(svc *dispatchv1.NetworkService, protocol modelv1.PortProtocol, published, target uint32) {
	svc.Ports = append(svc.Ports, &modelv1.PublishedPort{Protocol: protocol, Published: published, Target: target})
}

// The protocols for Publish.
const (
	TCP = modelv1.PortProtocol_PORT_PROTOCOL_TCP
	UDP = modelv1.PortProtocol_PORT_PROTOCOL_UDP
)

// Task adds a ready task with one address.
func (s *Swarm) Task(node uint32, svc *dispatchv1.NetworkService, n *dispatchv1.Network, address string) *dispatchv1.NetworkTask {
	t := &dispatchv1.NetworkTask{
		Task: id.New().Bytes(), Service: svc.GetId(), Node: node, Ready: true, CreatedIndex: 1, Team: svc.GetTeam(),
		Attachments: Attachments(n, address),
	}
	if len(svc.GetPorts()) > 0 {
		t.PublishedAddress = t.GetAttachments()[0].GetAddress()
	}
	s.Tasks = append(s.Tasks, t)
	return t
}

// Forward lets floating addresses forward all host ports of a task to it.
func Forward(t *dispatchv1.NetworkTask, addresses ...string) {
	t.PublishedAddress = t.GetAttachments()[0].GetAddress()
	for _, a := range addresses {
		t.FloatingPorts = append(t.FloatingPorts, &dispatchv1.FloatingPorts{Address: a, Ports: t.GetHostPorts()})
	}
}

// Withhold records that floating addresses forward none of the host ports of a task.
func Withhold(t *dispatchv1.NetworkTask, addresses ...string) {
	for _, a := range addresses {
		t.FloatingPorts = append(t.FloatingPorts, &dispatchv1.FloatingPorts{Address: a})
	}
}

// Attachments returns a list with one address in a network.
func Attachments(n *dispatchv1.Network, address string) []*modelv1.Attachment {
	return []*modelv1.Attachment{{Network: n.GetId(), Address: netip.MustParseAddr(address).AsSlice()}}
}

// TaskID returns the id of a task. It panics if the id is invalid.
func TaskID(t *dispatchv1.NetworkTask) id.ID {
	x, err := id.FromBytes(t.GetTask())
	if err != nil {
		panic(fmt.Sprint("test data: ", err))
	}
	return x
}

// WireGuardOn is the value of Swarm.Encryption for encrypted packets between hosts.
const WireGuardOn = modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_WIREGUARD

// Example returns a swarm with three nodes, the networks web and db, and the service api with a task on each node.
func Example() (s *Swarm, api []*dispatchv1.NetworkTask) {
	s = NewSwarm("10.99.0.11", "10.99.0.12", "10.99.0.13")
	web, db := s.Network("web", "10.0.1.0/24"), s.Network("db", "10.0.2.0/24")
	db.Internal = true
	svc := s.Service("api", web, "10.0.1.2")
	for node := range uint32(3) {
		api = append(api, s.Task(node+1, svc, web, netip.AddrFrom4([4]byte{10, 0, 1, byte(11 + node)}).String()))
	}
	return s, api
}

// Parse returns the state of a message, and fails the test if an object is invalid.
func Parse(t testing.TB, in *dispatchv1.NetworkState) *state.State {
	t.Helper()
	s, err := state.Parse(in, nil, false)
	if err != nil {
		t.Fatal(err)
	}
	return s
}
