package netstate

import (
	"fmt"
	"net"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/dispatch/clustertest"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func putAliases(service int, revision uint64, memberships ...*modelv1.NetworkMembership) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{
		Service: clustertest.ID(service).Bytes(), Number: revision, Template: &modelv1.TaskTemplate{Networks: memberships}}}}
}

func report(task, node int, state modelv1.TaskState) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{
		Task: clustertest.ID(task).Bytes(), Node: clustertest.ID(node).Bytes(), Status: &modelv1.TaskStatus{State: state}}}}
}

func stopTask(task int) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_Decide{Decide: &logv1.Decide{Task: clustertest.ID(task).Bytes(), Desired: taskstate.Shutdown}}}
}

// receivedNetworks is the network state that an agent has merged from a session's messages, by
// the objects' keys.
type receivedNetworks map[string]proto.Message

// receive merges the next message of a session and returns the number of objects in it.
func (r receivedNetworks) receive(fail func(string, ...any), v *Session, whole bool) int {
	snap := v.Refresh(nil, whole)
	state, drop := v.Next(snap, whole)
	if whole {
		clear(r)
	}
	text, err := proto.Marshal(state)
	decoded := &dispatchv1.NetworkState{}
	if err != nil || proto.Unmarshal(text, decoded) != nil {
		fail("a state cannot be encoded: %v", err)
	}
	items := slices.Concat(messages(decoded.GetNetworks()), messages(decoded.GetPeers()), messages(decoded.GetServices()), messages(decoded.GetTasks()),
		messages(decoded.GetTeams()), messages(decoded.GetHosts()))
	if path := decoded.GetDataPath(); path != nil {
		items = append(items, path)
	}
	for _, m := range items {
		if proto.Equal(r[keyOfMessage(m)], m) {
			fail("an object is sent again without a change: %v", m)
		}
		r[keyOfMessage(m)] = m
	}
	for _, o := range drop {
		key := fmt.Sprintf("%v %x %d", o.GetKind(), o.GetId(), o.GetNumber())
		if r[key] == nil {
			fail("an object is dropped that the agent does not have: %v", o)
		}
		delete(r, key)
	}
	if len(r) == 1 { // without networks the agent has no state
		clear(r)
	}
	return len(items) + len(drop)
}

func messages[M proto.Message](all []M) (out []proto.Message) {
	for _, m := range all {
		out = append(out, m)
	}
	return out
}

func keyOfMessage(m proto.Message) string {
	switch m := m.(type) {
	case *dispatchv1.Network:
		return fmt.Sprintf("%v %x 0", kindNetwork, m.GetId())
	case *dispatchv1.NetworkPeer:
		return fmt.Sprintf("%v  %d", kindPeer, m.GetNumber())
	case *dispatchv1.NetworkService:
		return fmt.Sprintf("%v %x 0", kindService, m.GetId())
	case *dispatchv1.NetworkTask:
		return fmt.Sprintf("%v %x 0", kindTask, m.GetTask())
	case *dispatchv1.NetworkTeam:
		return fmt.Sprintf("%v %x 0", kindTeam, m.GetId())
	case *dispatchv1.NetworkHost:
		return fmt.Sprintf("%v %x 0", kindHost, m.GetNode())
	}
	return "data path"
}

// neededNetworks returns what a node needs in a snapshot, without the parts of the package that
// it checks.
func neededNetworks(snap *store.Snapshot, node id.ID) receivedNetworks {
	out, own := receivedNetworks{}, snap.Node(node).GetNumber()
	if own == 0 {
		return out
	}
	type membership struct{ service, network string }
	local, publishes := map[membership]bool{}, false // of the node's tasks
	for t := range snap.TasksByNode(node) {
		for _, a := range t.Attachments {
			if t.Terminal() {
				break
			}
			n := snap.Network(a.Network)
			out.add(&dispatchv1.Network{Id: n.GetId(), Name: n.GetSpec().GetName(), Subnets: n.GetSubnets(), Isolated: n.GetSpec().GetIsolated(), Ipv6: n.GetSpec().GetIpv6()})
			local[membership{string(t.Service[:]), string(n.GetId())}] = true
			publishes = publishes || len(snap.Service(t.Service).GetSpec().GetPorts()) > 0
		}
	}
	needed := func(network []byte, isLocal bool) bool {
		n, _ := out[fmt.Sprintf("%v %x 0", kindNetwork, network)].(*dispatchv1.Network)
		return n != nil && (isLocal || !n.GetIsolated())
	}
	addresses := func(all []*modelv1.Attachment, isLocal func(network []byte) bool) (some []*modelv1.Attachment) {
		for _, a := range all {
			if needed(a.GetNetwork(), isLocal(a.GetNetwork())) {
				some = append(some, a)
			}
		}
		return some
	}
	services, nodes := map[id.ID]bool{}, map[uint32]bool{}
	for t := range snap.Tasks() {
		m := &dispatchv1.NetworkTask{
			Task: t.ID.Bytes(), Service: t.Service.Bytes(), Slot: t.Slot, Node: snap.Node(t.Node).GetNumber(), CreatedIndex: t.CreatedIndex,
			Attachments: addresses(t.Proto().GetAttachments(), func([]byte) bool { return t.Node == node }),
			HostPorts:   snap.Revision(t.Service, t.Revision).GetTemplate().GetHostPorts(),
			Nameservers: snap.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetDns().GetNameservers(),
			Ready:       t.Desired == taskstate.Running && t.Observed == taskstate.Running, Stopping: t.Desired > taskstate.Running,
		}
		if snap.Node(t.Node).GetStatus().GetFarewell() == modelv1.Farewell_FAREWELL_HOST_DOWN {
			m.Stopping = true
		}
		if len(snap.Service(t.Service).GetSpec().GetPorts()) > 0 {
			m.PublishedAddress = t.Proto().GetAttachments()[0].GetAddress()
		}
		if !t.Terminal() && m.GetNode() != 0 && len(m.GetAttachments())+len(m.GetPublishedAddress()) > 0 {
			out.add(m)
			services[t.Service], nodes[m.GetNode()] = true, true
		}
	}
	for svc := range snap.Services() {
		x, _ := id.FromBytes(svc.GetId())
		isLocal := func(network []byte) bool { return local[membership{string(svc.GetId()), string(network)}] }
		m := &dispatchv1.NetworkService{Id: svc.GetId(), Name: svc.GetSpec().GetName(), Ports: svc.GetSpec().GetPorts(), VirtualAddresses: addresses(svc.GetVirtualAddresses(), isLocal)}
		if svc.GetRemoving() {
			m.Name = ""
		}
		for _, in := range snap.Revision(x, svc.GetTarget()).GetTemplate().GetNetworks() {
			if needed(in.GetNetwork(), isLocal(in.GetNetwork())) {
				m.Memberships = append(m.Memberships, in)
			}
		}
		if services[x] || len(m.GetPorts())+len(m.GetVirtualAddresses())+len(m.GetMemberships()) > 0 {
			out.add(m)
		}
	}
	for n := range snap.NodesByNumber() {
		address := n.GetDescription().GetAddress()
		if address == "" {
			address, _, _ = net.SplitHostPort(n.GetStatus().GetObservedAddress())
		}
		if n.GetNumber() != own && address != "" && (nodes[n.GetNumber()] || publishes) {
			out.add(&dispatchv1.NetworkPeer{Number: n.GetNumber(), Address: address, WireguardKey: n.GetDescription().GetWireguardKey()})
		}
	}
	if len(out) > 0 {
		settings := snap.Cluster().GetSpec().GetNetworks()
		path := &dispatchv1.DataPath{Number: own, Port: 51820, Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_WIREGUARD, Mtu: settings.GetDataPathMtu(), ResetAfter: 2e9}
		if settings.GetEncryption() == modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF {
			path.Port, path.Encryption = 4789, settings.GetEncryption()
		}
		if settings.GetDataPathPort() != 0 {
			path.Port = settings.GetDataPathPort()
		}
		out.add(path)
	}
	return out
}

func (r receivedNetworks) add(m proto.Message) { r[keyOfMessage(m)] = m }

// differences describes how r differs from want.
func (r receivedNetworks) differences(want receivedNetworks) (out []string) {
	for k, m := range r {
		if want[k] == nil {
			out = append(out, fmt.Sprintf("not needed: %v", m))
		} else if !proto.Equal(m, want[k]) {
			out = append(out, fmt.Sprintf("%v, want %v", m, want[k]))
		}
	}
	for k, m := range want {
		if r[k] == nil {
			out = append(out, fmt.Sprintf("missing: %v", m))
		}
	}
	return out
}

// drawChange returns a random operation on few objects. The store refuses some of them.
func drawChange(draw func(what string, from, to int) int, nodes, services, nets int) *logv1.Operation {
	task, node, service, network := 100+draw("task", 0, 7), draw("node", 1, nodes), 50+draw("service", 0, services-1), 70+draw("network", 0, nets-1)
	address := func() string { return []string{"", "10.8.0.1", "10.8.0.2"}[draw("address", 0, 2)] }
	switch draw("operation", 0, 17) {
	case 0, 1, 2:
		in := []int{network}
		if second := 70 + draw("second network", 0, nets-1); second != network {
			in = append(in, second)
		}
		op := clustertest.CreateTask(task, service, node, in...)
		op.GetCreateTask().Revision = uint64(draw("revision", 3, 4)) // 1 and 2 can be missing
		return op
	case 3, 4:
		return report(task, node, taskstate.Running)
	case 5:
		return report(task, node, taskstate.Failed)
	case 6:
		return stopTask(task)
	case 7:
		return clustertest.Delete(store.KindTask, task)
	case 8:
		op := clustertest.SeeNode(node, address(), address()+":3456")
		op.GetNodeObservation().Status.Farewell = []modelv1.Farewell{0, 0, modelv1.Farewell_FAREWELL_HOST_DOWN}[draw("farewell", 0, 2)]
		return op
	case 9: // the last node has no number at first
		return &logv1.Operation{Op: &logv1.Operation_NodeNumber{NodeNumber: &logv1.NodeNumber{Node: clustertest.ID(node).Bytes(), Number: uint32(node)}}}
	case 10, 11:
		op := clustertest.PutService(service, fmt.Sprint("name", draw("name", 0, 2)), uint64(draw("target", 1, 2)), clustertest.Attachment(network, 200+service))
		op.GetPutService().Removing = draw("removing", 0, 4) == 0
		return clustertest.WithPorts(op, []uint32{8080, 8081}[:draw("ports", 0, 2)]...)
	case 12:
		return putAliases(service, uint64(draw("revision", 1, 2)), &modelv1.NetworkMembership{
			Network: clustertest.ID(network).Bytes(), Aliases: []string{fmt.Sprint("alias", draw("alias", 0, 2))}})
	case 13:
		return clustertest.Delete(store.KindNode, node)
	case 14:
		return clustertest.PutNode(node)
	case 15:
		return clustertest.Delete(store.KindService, service)
	case 16:
		op := clustertest.PutNetwork(network, network == 70+nets-1)
		op.GetPutNetwork().Subnets = append(op.GetPutNetwork().Subnets, fmt.Sprintf("10.%d.0.0/16", network))
		return op
	}
	return &logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{
		Id: clustertest.ID(900).Bytes(), History: clustertest.ID(901).Bytes(),
		Spec: &modelv1.ClusterSpec{Networks: &modelv1.NetworkSettings{
			DataPathPort: uint32(draw("port", 0, 2)), DataPathMtu: uint32(draw("MTU", 0, 1)), Encryption: modelv1.DataPathEncryption(draw("encryption", 0, 2))}}}}}
}
