package network

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A state is a NetworkState with parsed values. It never changes.
type state struct {
	self number
	// encrypted is true if packets to other hosts must be encrypted.
	encrypted bool
	port      uint16
	// mtu is the size of the largest packet between hosts; 0: the links of this host decide.
	mtu int
	// peers contains the addresses of the other nodes for these packets. Those that are not encrypted need IPv4.
	peers map[number]netip.Addr
	// withoutIPv4 contains the IPv6 addresses of the nodes that such packets do not reach.
	withoutIPv4 map[number]netip.Addr
	// nodeNames contains names for messages. The managers send them only with a check.
	nodeNames map[uint32]string
	// keys contains the public keys of the peers that can encrypt.
	keys map[number]wgtypes.Key
	// nextKeys contains the keys to which peers will change.
	nextKeys map[number]wgtypes.Key
	networks map[id.ID]network
	tasks    idMap[task]
	services idMap[service]
	groups   idMap[group] // by service
	// publishes is true for a part of a state that has a published port, see [state.part].
	publishes bool
	// source is the message from which the state was made. It is nil if that has invalid objects.
	source *dispatchv1.NetworkState
}

type network struct {
	name               string
	subnets            []netip.Prefix
	internal, isolated bool
	metadata           bool // its containers reach the metadata service of the cloud provider
	ipv6               bool // its containers also have IPv6 addresses
}

type task struct {
	source  *dispatchv1.NetworkTask // the message with these values
	service id.ID
	slot    uint64 // 0: the service has one task on each node
	node    number
	ready   bool
	// stopping is true if the task keeps its connections but gets no new ones.
	stopping    bool
	attachments []attachment
	// published is the address to which the ports of the service lead; zero if it has none.
	published netip.Addr
	hostPorts []port // of the task's node
	// nameservers contains the name servers of the service. Empty: those of the host.
	nameservers []netip.Addr
	hostname    string // in lower case; empty: it has none of its own
}

type service struct {
	source  *dispatchv1.NetworkService // the message with these values
	name    string
	virtual []attachment
	aliases map[id.ID][]string // by network
	ports   []port             // of every node
}

// An attachment is the address of a task or service in a network.
type attachment struct {
	network id.ID
	address netip.Addr
}

// A membership is a service in one of its networks.
type membership struct{ service, network id.ID }

// parseNextState converts a NetworkState. It omits invalid objects and returns their errors. The result is nil if the
// state has networks and no valid settings for them. earlier is the state before it, or nil: the messages of tasks and
// services that both have are not parsed again. With preferIPv6, encrypted packets go to the IPv6 addresses of peers.
func parseNextState(in *dispatchv1.NetworkState, earlier *state, preferIPv6 bool) (*state, error) {
	if s := earlier.parseChanges(in); s != nil {
		return s, nil
	}
	path := in.GetDataPath()
	s := &state{
		self: number(path.GetNumber()), port: uint16(path.GetPort()), mtu: int(path.GetMtu()),
		encrypted: path.GetEncryption() != modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF,
		peers:     map[number]netip.Addr{}, withoutIPv4: map[number]netip.Addr{}, keys: map[number]wgtypes.Key{}, nextKeys: map[number]wgtypes.Key{}, networks: map[id.ID]network{},
	}
	if !needsRouter(in) {
		return s, nil
	}
	if err := checkNumber(path.GetNumber()); err != nil {
		return nil, fmt.Errorf("network state: this node: %w", err)
	}
	if path.GetPort() > math.MaxUint16 {
		return nil, fmt.Errorf("network state: port %d: want at most %d", path.GetPort(), math.MaxUint16)
	}
	if s.port == 0 {
		s.port = defaultPort
		if s.encrypted {
			s.port = wireguardPort
		}
	}
	var errs []error
	for _, p := range in.GetPeers() {
		errs = append(errs, wrap("node", p.GetAddress(), s.addPeer(p, preferIPv6)))
	}
	for _, n := range in.GetNetworks() {
		errs = append(errs, wrap("network", n.GetName(), s.addNetwork(n)))
	}
	errs = append(errs, s.addObjects(in, earlier))
	err := errors.Join(errs...)
	if err == nil && len(s.tasks) == len(in.GetTasks()) && len(s.services) == len(in.GetServices()) {
		s.source = in
	}
	return s, err
}

// needsRouter reports whether a node needs a router for a state.
func needsRouter(in *dispatchv1.NetworkState) bool {
	return len(in.GetNetworks()) > 0 || slices.ContainsFunc(in.GetServices(), func(v *dispatchv1.NetworkService) bool { return len(v.GetPorts()) > 0 })
}

// addObjects adds the tasks and services. It copies those of the earlier state that were made from the same message.
func (s *state) addObjects(in *dispatchv1.NetworkState, earlier *state) error {
	if earlier != nil && !reflect.DeepEqual(earlier.networks, s.networks) { // a state has only addresses in its networks
		earlier = nil
	}
	var errs []error
	tasks, services := make(map[id.ID]*task, len(in.GetTasks())), make(map[id.ID]*service, len(in.GetServices()))
	for _, t := range in.GetTasks() {
		if earlier == nil || !earlier.copyTask(t, tasks) {
			errs = append(errs, wrap("task", fmt.Sprintf("%x", t.GetTask()), s.parseTask(t, tasks)))
		}
	}
	for _, v := range in.GetServices() {
		if earlier == nil || !earlier.copyService(v, services) {
			errs = append(errs, wrap("service", v.GetName(), s.parseService(v, services)))
		}
	}
	s.services = s.services.with(services)
	*s = *s.withTasks(tasks)
	*s = *s.keepLast(s.groups)
	return errors.Join(errs...)
}

// parseChanges returns the next state if only tasks and services have changed, and nil otherwise or if one of them is
// invalid. Its cost depends on their number, apart from the comparison of pointers to the messages.
func (s *state) parseChanges(in *dispatchv1.NetworkState) *state {
	if s == nil || s.source == nil || !needsRouter(in) || in.GetDataPath() != s.source.GetDataPath() ||
		!slices.Equal(in.GetPeers(), s.source.GetPeers()) || !slices.Equal(in.GetNetworks(), s.source.GetNetworks()) {
		return nil
	}
	tasks, services := map[id.ID]*task{}, map[id.ID]*service{}
	removedTasks, addedTasks := compareMessages(s.source.GetTasks(), in.GetTasks(), (*dispatchv1.NetworkTask).GetTask)
	for _, t := range removedTasks {
		tasks[id.ID(t.GetTask())] = nil
	}
	removedServices, addedServices := compareMessages(s.source.GetServices(), in.GetServices(), (*dispatchv1.NetworkService).GetId)
	for _, v := range removedServices {
		services[id.ID(v.GetId())] = nil
	}
	for _, t := range addedTasks {
		if s.parseTask(t, tasks) != nil {
			return nil
		}
	}
	for _, v := range addedServices {
		if s.parseService(v, services) != nil {
			return nil
		}
	}
	next := *s.withTasks(tasks)
	next.services, next.source = s.services.with(services), in
	if len(next.tasks) != len(in.GetTasks()) || len(next.services) != len(in.GetServices()) { // an id occurs twice
		return nil
	}
	changed := map[id.ID]*group{}
	compareMaps(s.tasks, next.tasks, func(_ id.ID, old, now *task) {
		x := cmp.Or(now, old).service
		if g, has := next.groups.find(x); has {
			changed[x] = &g
		}
	})
	return next.keepLast(idMap[group]{}.with(changed))
}

// compareMessages returns the messages of old that next does not have, and the reverse. It compares only the pointers
// of messages that both lists have in the same order.
func compareMessages[T comparable](old, next []T, key func(T) []byte) (removed, added []T) {
	for len(old) > 0 && len(next) > 0 {
		if old[0] == next[0] {
			old, next = old[1:], next[1:]
			continue
		}
		order := bytes.Compare(key(old[0]), key(next[0]))
		if order <= 0 {
			removed, old = append(removed, old[0]), old[1:]
		}
		if order >= 0 {
			added, next = append(added, next[0]), next[1:]
		}
	}
	return append(removed, old...), append(added, next...)
}

// wrap names the object that an error is about.
func wrap(kind, name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("network state: %s %.100q: %w", kind, name, err)
}

func (s *state) addPeer(in *dispatchv1.NetworkPeer, preferIPv6 bool) error {
	if err := checkNumber(in.GetNumber()); err != nil {
		return err
	}
	text := in.GetAddress()
	if s.encrypted && preferIPv6 {
		text = cmp.Or(in.GetIpv6Address(), text)
	}
	address, err := netip.ParseAddr(text)
	if err != nil {
		return err
	}
	n := number(in.GetNumber())
	switch address = address.Unmap(); {
	case n == s.self:
	case !address.Is4() && !s.encrypted:
		s.withoutIPv4[n] = address
	default:
		s.peers[n] = address
		if key, err := wgtypes.NewKey(in.GetWireguardKey()); err == nil {
			s.keys[n] = key
		}
		if key, err := wgtypes.NewKey(in.GetWireguardNextKey()); err == nil {
			s.nextKeys[n] = key
		}
	}
	return nil
}

func (s *state) addNetwork(in *dispatchv1.Network) error {
	x, err := parseID(in.GetId())
	if err != nil {
		return err
	}
	n := network{name: in.GetName(), internal: in.GetInternal(), isolated: in.GetIsolated(), metadata: in.GetMetadata(), ipv6: in.GetIpv6()}
	for _, text := range in.GetSubnets() {
		p, err := netip.ParsePrefix(text)
		if err != nil {
			return err
		}
		if !p.Addr().Is4() || p != p.Masked() || p.Bits() == 0 {
			return fmt.Errorf("subnet %s: want an IPv4 network, for example 10.0.1.0/24", p)
		}
		if !slices.Contains(n.subnets, p) {
			n.subnets = append(n.subnets, p)
		}
	}
	s.networks[x] = n
	return nil
}

// copyTask adds a task of this state to tasks, if it was made from the same message.
func (s *state) copyTask(in *dispatchv1.NetworkTask, tasks map[id.ID]*task) bool {
	x, err := id.FromBytes(in.GetTask())
	i, has := s.tasks.search(x)
	if err != nil || !has || s.tasks[i].value.source != in {
		return false
	}
	tasks[x] = s.tasks[i].value
	return true
}

// parseTask adds a task to tasks.
func (s *state) parseTask(in *dispatchv1.NetworkTask, tasks map[id.ID]*task) error {
	x, err := parseID(in.GetTask())
	if err != nil {
		return err
	}
	if err := checkNumber(in.GetNode()); err != nil {
		return err
	}
	t := task{source: in, slot: in.GetSlot(), node: number(in.GetNode()), ready: in.GetReady() && !in.GetStopping(), stopping: in.GetStopping()}
	t.hostname = strings.ToLower(in.GetHostname())
	if t.service, err = id.FromBytes(in.GetService()); err != nil {
		return err
	}
	if t.attachments, err = s.parseAttachments(in.GetAttachments()); err != nil {
		return err
	}
	if b := in.GetPublishedAddress(); len(b) > 0 {
		t.published, _ = netip.AddrFromSlice(b)
		if !t.published.Is4() || !t.published.IsGlobalUnicast() {
			return fmt.Errorf("published address %s: want the IPv4 address of a container", t.published)
		}
	}
	if t.hostPorts, err = parsePorts(in.GetHostPorts()); err != nil {
		return err
	}
	for _, text := range in.GetNameservers() {
		a, err := netip.ParseAddr(text)
		if err != nil {
			return fmt.Errorf("name server: %w", err)
		}
		t.nameservers = append(t.nameservers, a.Unmap())
	}
	tasks[x] = &t
	return nil
}

// copyService adds a service of this state to services, if it was made from the same message.
func (s *state) copyService(in *dispatchv1.NetworkService, services map[id.ID]*service) bool {
	x, err := id.FromBytes(in.GetId())
	i, has := s.services.search(x)
	if err != nil || !has || s.services[i].value.source != in {
		return false
	}
	services[x] = s.services[i].value
	return true
}

// parseService adds a service to services.
func (s *state) parseService(in *dispatchv1.NetworkService, services map[id.ID]*service) error {
	x, err := parseID(in.GetId())
	if err != nil {
		return err
	}
	v := service{source: in, name: in.GetName(), aliases: map[id.ID][]string{}}
	if v.virtual, err = s.parseAttachments(in.GetVirtualAddresses()); err != nil {
		return err
	}
	for _, m := range in.GetMemberships() {
		n, err := parseID(m.GetNetwork())
		if err != nil {
			return err
		}
		v.aliases[n] = slices.Clone(m.GetAliases())
	}
	if v.ports, err = parsePorts(in.GetPorts()); err != nil {
		return err
	}
	services[x] = &v
	return nil
}

// parseAttachments omits attachments to networks that this node does not have.
func (s *state) parseAttachments(in []*modelv1.Attachment) (out []attachment, err error) {
	for _, a := range in {
		x, err := parseID(a.GetNetwork())
		if err != nil {
			return nil, err
		}
		n, has := s.networks[x]
		if !has {
			continue
		}
		address, _ := netip.AddrFromSlice(a.GetAddress())
		if !n.subnet(address).IsValid() {
			return nil, fmt.Errorf("address %s is not in a subnet of network %s", address, x)
		}
		out = append(out, attachment{x, address})
	}
	return out, nil
}

func parseID(b []byte) (id.ID, error) {
	x, err := id.FromBytes(b)
	if err == nil && x.IsZero() {
		err = errors.New("id is missing")
	}
	return x, err
}

// subnet returns the subnet that contains an address, or the zero prefix.
func (n network) subnet(a netip.Addr) netip.Prefix {
	for _, p := range n.subnets {
		if p.Contains(a) {
			return p
		}
	}
	return netip.Prefix{}
}

// addresses returns the addresses of a task. The published one can occur twice, or be in a network
// that this node does not have.
func (t task) addresses() (all []netip.Addr) {
	for _, a := range t.attachments {
		all = append(all, a.address)
	}
	if t.published.IsValid() {
		all = append(all, t.published)
	}
	return all
}

// mainAttachment returns the index of the attachment with the address from which a task of this node reaches
// the outside, and at which clients of its ports reach it. Internal networks do not lead to the outside.
func (s *state) mainAttachment(t task) int {
	return max(0, slices.IndexFunc(t.attachments, func(a attachment) bool { return !s.networks[a.network].internal }))
}

// isLocal reports whether a task runs on this node.
func (s *state) isLocal(t task) bool { return t.node == s.self }

// needsRouter reports whether this node has a network or a published port.
func (s *state) needsRouter() bool { return len(s.networks) > 0 || s.hasPorts() }

// hasPorts reports whether this node has a published port.
func (s *state) hasPorts() bool {
	if s.publishes {
		return true
	}
	return slices.ContainsFunc(s.services, func(r row[service]) bool { return len(r.value.ports) > 0 }) ||
		slices.ContainsFunc(s.tasks, func(r row[task]) bool { return r.value.node == s.self && len(r.value.hostPorts) > 0 })
}
