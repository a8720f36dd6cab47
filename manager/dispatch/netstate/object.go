package netstate

import (
	"cmp"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/dispatch/datapath"
	"github.com/skep-project/skep/manager/dispatch/encoded"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A networkObject is one version of an object of a NetworkState. All sessions share it.
type networkObject struct {
	key objectKey
	// content is the message for a node that has every network in it.
	content proto.Message

	mu sync.Mutex // guards the field below; held while a message is encoded
	// encoded has the messages for nodes that have different networks. The key has a byte for
	// each network in content.
	encoded map[string]proto.Message
}

// publishes reports whether the object is a service that publishes ports.
func (u *usedObject) publishes() bool {
	svc, _ := u.content().(*dispatchv1.NetworkService)
	return hasPorts(svc)
}

// content returns the content of the current object, or nil.
func (u *usedObject) content() proto.Message {
	if u == nil || u.current == nil {
		return nil
	}
	return u.current.content
}

// message returns the encoded object, without the addresses and aliases in networks where the node
// does not need it. Sessions share the message, so the caller must not change it.
func (o *networkObject) message(node nodeNetworks) proto.Message {
	var buffer [8]byte
	has, all := buffer[:0], true
	add := func(network []byte) {
		if node.has(network, o.key) {
			has = append(has, 1)
		} else {
			has, all = append(has, 0), false
		}
	}
	switch m := o.content.(type) {
	case *dispatchv1.NetworkTask:
		for _, a := range m.GetAttachments() {
			add(a.GetNetwork())
		}
	case *dispatchv1.NetworkService:
		for _, a := range m.GetVirtualAddresses() {
			add(a.GetNetwork())
		}
		for _, n := range m.GetMemberships() {
			add(n.GetNetwork())
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if m := o.encoded[string(has)]; m != nil {
		return m
	}
	content := o.content
	if !all {
		content = o.restrict(node)
	}
	if o.encoded == nil {
		o.encoded = make(map[string]proto.Message, 1)
	}
	m := encoded.Message(content)
	o.encoded[string(has)] = m
	return m
}

// restrict returns a copy of the content without the addresses and aliases in networks where the
// node does not need the object.
func (o *networkObject) restrict(node nodeNetworks) proto.Message {
	foreign := func(a *modelv1.Attachment) bool { return !node.has(a.GetNetwork(), o.key) }
	m := proto.Clone(o.content)
	switch m := m.(type) {
	case *dispatchv1.NetworkTask:
		m.Attachments = slices.DeleteFunc(m.Attachments, foreign)
	case *dispatchv1.NetworkService:
		m.VirtualAddresses = slices.DeleteFunc(m.VirtualAddresses, foreign)
		m.Memberships = slices.DeleteFunc(m.Memberships, func(n *modelv1.NetworkMembership) bool { return !node.has(n.GetNetwork(), o.key) })
	}
	return m
}

// An objectKey identifies an object of a NetworkState, as dispatchv1.ObjectRef does.
type objectKey struct {
	kind   dispatchv1.ObjectKind
	id     id.ID
	number uint64
}

func (k objectKey) ref() *dispatchv1.ObjectRef {
	return &dispatchv1.ObjectRef{Kind: k.kind, Id: k.id.Bytes(), Number: k.number}
}

func taskKey(x id.ID) objectKey       { return objectKey{kind: kindTask, id: x} }
func serviceKey(x id.ID) objectKey    { return objectKey{kind: kindService, id: x} }
func peerKey(number uint32) objectKey { return objectKey{kind: kindPeer, number: uint64(number)} }

// contentOf returns the current content of an object, or nil if no node needs it.
func contentOf(snap *store.Snapshot, k objectKey) proto.Message {
	switch k.kind {
	case kindNetwork:
		if n := snap.Network(k.id); n != nil {
			return &dispatchv1.Network{
				Id: n.GetId(), Name: n.GetSpec().GetName(), Subnets: n.GetSubnets(),
				Internal: n.GetSpec().GetInternal(), Isolated: n.GetSpec().GetIsolated(), Metadata: clusterspec.AllowsMetadata(n.GetSpec()),
				Ipv6: n.GetSpec().GetIpv6(), OfTeam: snap.TeamOf(n.GetSpec().GetName()) != nil, ConnectsTeams: clusterspec.ConnectsTeams(n.GetSpec()),
			}
		}
	case kindPeer:
		n := snap.NodeByNumber(uint32(k.number)) //nolint:gosec // the number of a node
		if address := store.DataAddressOf(n); address != "" {
			d := n.GetDescription()
			peer := &dispatchv1.NetworkPeer{
				Number: n.GetNumber(), Hostname: datapath.NameOf(n), Address: address, WireguardKey: d.GetWireguardKey(), WireguardNextKey: d.GetWireguardNextKey(),
			}
			if d.GetDataAddress() != "" && !d.GetDataAddressChosen() {
				peer.Ipv6Address = store.AddressOf(n)
			}
			return peer
		}
	case kindTeam:
		return networkTeam(snap.Team(k.id))
	case kindHost:
		return networkHost(snap, k.id)
	case kindTask:
		if t := networkTask(snap, snap.Task(k.id)); t != nil {
			return t
		}
	case kindService:
		if svc := snap.Service(k.id); svc != nil {
			target := snap.Revision(k.id, cmp.Or(svc.GetTarget(), svc.GetCurrent()))
			m := &dispatchv1.NetworkService{
				Id: svc.GetId(), Name: svc.GetSpec().GetName(), VirtualAddresses: svc.GetVirtualAddresses(),
				Memberships: memberships(target.GetTemplate(), snap.WithheldNames(k.id)),
			}
			m.Ports, m.LimitedPorts = portspec.SplitLimited(svc.GetSpec().GetPorts())
			setServiceTeam(snap, m)
			// Another service can have the name and the aliases by now. Without a name, agents do not resolve the aliases
			// either. The virtual addresses stay for open connections.
			if svc.GetRemoving() {
				m.Name = ""
			}
			return m
		}
	}
	return nil
}

// networkTask returns the message for a task, or nil if it has ended or is in no network. A node
// without a number cannot exchange packets, so its tasks are in no network. While a host shuts down, its
// tasks are ready and stopping: they get new connections only if their service has no other ready task.
// A withdrawn task is neither ready nor stopping, like a starting one, so it keeps its host name.
// So is a kept task on a node that is Down, unless its service has nothing better: nobody would report the end of its container.
// A held task has only its addresses: the names and the host ports belong to its predecessor.
func networkTask(snap *store.Snapshot, t *store.Task) *dispatchv1.NetworkTask {
	if t == nil || len(t.Attachments) == 0 || t.Terminal() {
		return nil
	}
	node := networkNodeOf(snap.Node(t.Node))
	if node.number == 0 {
		return nil
	}
	template := snap.Revision(t.Service, t.Revision).GetTemplate()
	m := &dispatchv1.NetworkTask{
		Task: t.ID.Bytes(), Service: t.Service.Bytes(), Slot: t.Slot, Node: node.number, CreatedIndex: t.CreatedIndex,
		Ready:       t.Desired == taskstate.Running && t.Available(),
		Stopping:    t.Desired > taskstate.Running || node.stopping,
		Nameservers: template.GetContainer().GetDns().GetNameservers(),
		Hostname:    hostnameOf(snap, t, template, node),
		Distinct:    hasDistinctTasks(template),
	}
	if m.GetReady() && node.down && hasConfirmedTask(snap, t.Service) {
		m.Ready = false
	}
	if t.Held() { // agents of all versions leave a stopping task out of their names, unlike a starting one
		m.Stopping, m.Hostname = true, ""
	} else {
		m.HostPorts, m.LimitedHostPorts = portspec.SplitLimited(hostPortsOf(snap, t.Service, t.Revision))
	}
	if sickness.OfTask(node.sick, t.ID).GetProgramEnded() {
		m.Ready, m.Stopping = false, true
	}
	setTaskTeam(m, snap.TeamOfService(t.Service))
	for _, a := range t.Attachments {
		m.Attachments = append(m.Attachments, a.Proto())
	}
	if len(snap.Service(t.Service).GetSpec().GetPorts()) > 0 {
		m.PublishedAddress = publishedAddress(snap, t.Attachments)
	}
	return m
}

// hasConfirmedTask reports whether a service has an available task on a node that is not Down.
func hasConfirmedTask(snap *store.Snapshot, service id.ID) bool {
	for t := range snap.TasksByService(service) {
		if t.Available() && !networkNodeOf(snap.Node(t.Node)).down {
			return true
		}
	}
	return false
}

// publishedAddress returns the address of a task to which the published ports of its service lead. It is the
// one from which the task reaches the outside, because UDP servers answer from there: that in the first
// network of the template that is not internal.
func publishedAddress(snap *store.Snapshot, all []store.Attachment) []byte {
	main := max(0, slices.IndexFunc(all, func(a store.Attachment) bool { return !snap.Network(a.Network).GetSpec().GetInternal() }))
	return all[main].Address[:]
}
