package networktest

import (
	"net/netip"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// DrawState returns a random state of node 1. Few values make changes of the same object likely.
func DrawState(t *rapid.T, ids []id.ID) *dispatchv1.NetworkState {
	s := NewSwarm("10.99.0.11", "10.99.0.12", "10.99.0.13")
	s.ChecksAddresses = rapid.Bool().Draw(t, "checks addresses")
	for n := range uint32(3) {
		if n > 0 && rapid.IntRange(0, 3).Draw(t, "peer is absent") == 0 {
			delete(s.Hosts, n+1)
		}
	}
	if rapid.Bool().Draw(t, "floating addresses") {
		s.Floating = map[string][]uint32{"10.99.0.100": {1}, "fd99::100": {2}}
	}
	for i := range rapid.IntRange(1, 3).Draw(t, "networks") {
		n := s.Network("n", netip.AddrFrom4([4]byte{10, 0, byte(i), 0}).String()+"/24")
		n.Id = ids[i].Bytes()
		n.Internal, n.Isolated, n.Ipv6 = rapid.Bool().Draw(t, "internal"), rapid.IntRange(0, 4).Draw(t, "isolated") == 0, rapid.Bool().Draw(t, "IPv6")
		svc := s.Service("s", n, "")
		svc.Id = ids[10+i].Bytes()
		if rapid.IntRange(0, 3).Draw(t, "virtual") > 0 {
			svc.VirtualAddresses = Attachments(n, netip.AddrFrom4([4]byte{10, 0, byte(i), 2}).String())
		}
		if rapid.Bool().Draw(t, "published") {
			Publish(svc, TCP, uint32(8080+i), 80)
		}
		for j := range rapid.IntRange(0, 5).Draw(t, "tasks") {
			x := s.Task(rapid.Uint32Range(1, 3).Draw(t, "node"), svc, n, netip.AddrFrom4([4]byte{10, 0, byte(i), byte(10 + j)}).String())
			x.Task, x.Ready = ids[20+10*i+j].Bytes(), rapid.Bool().Draw(t, "ready")
			x.Stopping = !x.GetReady() && rapid.Bool().Draw(t, "stopping")
			if rapid.IntRange(0, 3).Draw(t, "host port") == 0 {
				x.HostPorts = []*modelv1.PublishedPort{{Published: uint32(8080 + j), Target: 80, Protocol: UDP}}
				drawFloatingPorts(t, x)
			}
		}
	}
	return s.StateOf(1)
}

func drawFloatingPorts(t *rapid.T, x *dispatchv1.NetworkTask) {
	for _, address := range []string{"10.99.0.100", "fd99::100"} {
		switch rapid.IntRange(0, 3).Draw(t, "decision of the managers") {
		case 0, 1:
			Forward(x, address)
		case 2:
			Withhold(x, address)
		}
	}
}

// DrawChange returns a state with other tasks and ports of the same services. It shares the messages
// that stay, as the states of a session do.
func DrawChange(t *rapid.T, in *dispatchv1.NetworkState) *dispatchv1.NetworkState {
	next := &dispatchv1.NetworkState{DataPath: in.GetDataPath(), Peers: in.GetPeers(), Networks: in.GetNetworks()}
	for _, x := range in.GetTasks() {
		switch rapid.IntRange(0, 6).Draw(t, "change of a task") {
		case 0:
			continue // it has ended
		case 1:
			x = proto.CloneOf(x)
			x.Ready, x.Stopping = !x.GetReady(), false
		case 2:
			x = proto.CloneOf(x)
			x.Ready, x.Stopping = false, true
		case 3:
			x = proto.CloneOf(x)
			x.Task = id.New().Bytes() // it has replaced the former one
		case 4:
			x = proto.CloneOf(x)
			if x.GetPublishedAddress() != nil {
				x.PublishedAddress = nil
			} else if all := x.GetAttachments(); len(all) > 0 {
				x.PublishedAddress = all[rapid.IntRange(0, len(all)-1).Draw(t, "published address")].GetAddress()
			}
		}
		next.Tasks = append(next.Tasks, x)
	}
	for _, svc := range in.GetServices() {
		if rapid.IntRange(0, 3).Draw(t, "change of the ports") == 0 {
			svc = proto.CloneOf(svc)
			svc.Ports = nil
			if rapid.Bool().Draw(t, "published") {
				Publish(svc, UDP, rapid.Uint32Range(8080, 8082).Draw(t, "port"), 80)
			}
		}
		next.Services = append(next.Services, svc)
	}
	return next
}

// DrawWireGuard returns a random link. Few values make changes of the same peer likely.
func DrawWireGuard(t *rapid.T) overlay.WireGuard {
	w := overlay.WireGuard{Node: 1, Port: rapid.SampledFrom([]uint16{51820, 51821}).Draw(t, "port"), Peers: map[wgtypes.Key]overlay.Peer{}}
	for n := range 4 {
		if rapid.Bool().Draw(t, "is a peer") {
			host := netip.AddrFrom4([4]byte{10, 99, 0, rapid.ByteRange(1, 3).Draw(t, "host")})
			// Each node has keys of its own, and can change from any of them to any other.
			used := rapid.IntRange(0, 2).Draw(t, "key")
			w.Peers[PublicKey(10*n+used)] = overlay.Peer{Node: overlay.Number(n + 2), Endpoint: netip.AddrPortFrom(host, w.Port)}
			if next := rapid.IntRange(0, 2).Draw(t, "next key"); next != used {
				w.Peers[PublicKey(10*n+next)] = overlay.Peer{Node: overlay.Number(n + 2)}
			}
		}
	}
	return w
}
