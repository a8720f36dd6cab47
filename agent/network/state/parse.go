package state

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
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Parse converts a NetworkState. It omits invalid objects and returns their errors. The result is nil if the
// state has networks and no valid settings for them. earlier is the state before it, or nil: the messages of tasks and
// services that both have are not parsed again. With preferIPv6, encrypted packets go to the IPv6 addresses of peers.
func Parse(in *dispatchv1.NetworkState, earlier *State, preferIPv6 bool) (*State, error) {
	if s := earlier.parseChanges(in); s != nil {
		return s, nil
	}
	path := in.GetDataPath()
	s := &State{
		Self: overlay.Number(path.GetNumber()), Port: uint16(path.GetPort()), MTU: int(path.GetMtu()), ChecksAddresses: path.GetChecksAddresses(),
		ResetAfter: time.Duration(path.GetResetAfter()), ObeysInput: path.GetObeysInput(),
		Encrypted: path.GetEncryption() != modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF,
		Peers:     map[overlay.Number]netip.Addr{}, WithoutIPv4: map[overlay.Number]netip.Addr{}, Keys: map[overlay.Number]wgtypes.Key{}, NextKeys: map[overlay.Number]wgtypes.Key{}, Networks: map[id.ID]Network{},
	}
	if !needsRouter(in) {
		return s, nil
	}
	s.HadLimits = earlier != nil && earlier.HadLimits || hasLimitedPorts(in.GetServices(), in.GetTasks(), in.GetHosts())
	if err := overlay.CheckNumber(path.GetNumber()); err != nil {
		return nil, fmt.Errorf("network state: this node: %w", err)
	}
	if path.GetPort() > math.MaxUint16 {
		return nil, fmt.Errorf("network state: port %d: want at most %d", path.GetPort(), math.MaxUint16)
	}
	if s.Port == 0 {
		s.Port = overlay.VXLANPort
		if s.Encrypted {
			s.Port = overlay.WireGuardPort
		}
	}
	var errs []error
	for _, p := range in.GetPeers() {
		errs = append(errs, wrap("node", p.GetAddress(), s.addPeer(p, preferIPv6)))
	}
	for _, number := range path.GetNeighbors() {
		if n := overlay.Number(number); s.Peers[n].IsValid() {
			s.Neighbors = append(s.Neighbors, n)
		}
	}
	for _, n := range in.GetNetworks() {
		errs = append(errs, wrap("network", n.GetName(), s.addNetwork(n)))
	}
	for _, a := range path.GetFloatingAddresses() {
		errs = append(errs, wrap("floating address", a.GetAddress(), s.addFloating(a)))
	}
	errs = append(errs, s.addTeams(in), s.addHosts(in), s.addObjects(in, earlier))
	err := errors.Join(errs...)
	if err == nil && len(s.Tasks) == len(in.GetTasks()) && len(s.Services) == len(in.GetServices()) {
		s.source = in
	}
	return s, err
}

// needsRouter reports whether a node needs a router for a state.
func needsRouter(in *dispatchv1.NetworkState) bool {
	return len(in.GetNetworks())+len(in.GetDataPath().GetFloatingAddresses())+len(in.GetDataPath().GetNeighbors()) > 0 ||
		slices.ContainsFunc(in.GetServices(), func(svc *dispatchv1.NetworkService) bool { return len(svc.GetPorts())+len(svc.GetLimitedPorts()) > 0 })
}

// addObjects adds the tasks and services. It copies those of the earlier state that were made from the same message.
func (s *State) addObjects(in *dispatchv1.NetworkState, earlier *State) error {
	if earlier != nil && !reflect.DeepEqual(earlier.Networks, s.Networks) { // a state has only addresses in its networks
		earlier = nil
	}
	var errs []error
	tasks, services := make(map[id.ID]*Task, len(in.GetTasks())), make(map[id.ID]*Service, len(in.GetServices()))
	for _, t := range in.GetTasks() {
		if earlier == nil || !earlier.copyTask(t, tasks) {
			errs = append(errs, wrap("task", fmt.Sprintf("%x", t.GetTask()), s.parseTask(t, tasks)))
		}
	}
	for _, svc := range in.GetServices() {
		if earlier == nil || !earlier.copyService(svc, services) {
			errs = append(errs, wrap("service", svc.GetName(), s.parseService(svc, services)))
		}
	}
	s.Services = s.Services.with(services)
	*s = *s.WithTasks(tasks)
	*s = *s.keepLast(s.Groups)
	return errors.Join(errs...)
}

// parseChanges returns the next state if only tasks and services have changed, and nil otherwise or if one of them is
// invalid. Its cost depends on their number, apart from the comparison of pointers to the messages.
func (s *State) parseChanges(in *dispatchv1.NetworkState) *State {
	if s == nil || s.source == nil || !needsRouter(in) || !differOnlyInServices(in, s.source) {
		return nil
	}
	tasks, services := map[id.ID]*Task{}, map[id.ID]*Service{}
	removedTasks, addedTasks := compareMessages(s.source.GetTasks(), in.GetTasks(), (*dispatchv1.NetworkTask).GetTask)
	for _, t := range removedTasks {
		tasks[id.ID(t.GetTask())] = nil
	}
	removedServices, addedServices := compareMessages(s.source.GetServices(), in.GetServices(), (*dispatchv1.NetworkService).GetId)
	for _, svc := range removedServices {
		services[id.ID(svc.GetId())] = nil
	}
	for _, t := range addedTasks {
		if s.parseTask(t, tasks) != nil {
			return nil
		}
	}
	for _, svc := range addedServices {
		if s.parseService(svc, services) != nil {
			return nil
		}
	}
	next := *s.WithTasks(tasks)
	next.Services, next.source = s.Services.with(services), in
	next.HadLimits = s.HadLimits || hasLimitedPorts(addedServices, addedTasks, nil)
	if len(next.Tasks) != len(in.GetTasks()) || len(next.Services) != len(in.GetServices()) { // an id occurs twice
		return nil
	}
	changed := map[id.ID]*Group{}
	Compare(s.Tasks, next.Tasks, func(_ id.ID, old, now *Task) {
		x := cmp.Or(now, old).Service
		if g, has := next.Groups.Find(x); has {
			changed[x] = &g
		}
	})
	return next.keepLast(IDMap[Group]{}.with(changed))
}

// differOnlyInServices reports whether two states share all messages but those of services and tasks.
func differOnlyInServices(a, b *dispatchv1.NetworkState) bool {
	return a.GetDataPath() == b.GetDataPath() && slices.Equal(a.GetPeers(), b.GetPeers()) && slices.Equal(a.GetNetworks(), b.GetNetworks()) &&
		slices.Equal(a.GetTeams(), b.GetTeams()) && slices.Equal(a.GetHosts(), b.GetHosts())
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

func (s *State) addPeer(in *dispatchv1.NetworkPeer, preferIPv6 bool) error {
	if err := overlay.CheckNumber(in.GetNumber()); err != nil {
		return err
	}
	text := in.GetAddress()
	if s.Encrypted && preferIPv6 {
		text = cmp.Or(in.GetIpv6Address(), text)
	}
	address, err := netip.ParseAddr(text)
	if err != nil {
		return err
	}
	n := overlay.Number(in.GetNumber())
	if name := in.GetHostname(); name != "" {
		if s.NodeNames == nil {
			s.NodeNames = map[uint32]string{}
		}
		s.NodeNames[in.GetNumber()] = name
	}
	switch address = address.Unmap(); {
	case n == s.Self:
	case !address.Is4() && !s.Encrypted:
		s.WithoutIPv4[n] = address
	default:
		s.Peers[n] = address
		if key, err := wgtypes.NewKey(in.GetWireguardKey()); err == nil {
			s.Keys[n] = key
		}
		if key, err := wgtypes.NewKey(in.GetWireguardNextKey()); err == nil {
			s.NextKeys[n] = key
		}
	}
	return nil
}

func (s *State) addFloating(in *dispatchv1.FloatingAddress) error {
	a, err := netip.ParseAddr(in.GetAddress())
	if err != nil {
		return err
	}
	if !a.IsGlobalUnicast() || a.Zone() != "" {
		return errors.New("want a global unicast address")
	}
	if s.Floating == nil {
		s.Floating = map[netip.Addr]int{}
	}
	s.Floating[a.Unmap()] = int(in.GetRank())
	return nil
}

func (s *State) addNetwork(in *dispatchv1.Network) error {
	x, err := parseID(in.GetId())
	if err != nil {
		return err
	}
	n := Network{Name: in.GetName(), Internal: in.GetInternal(), Isolated: in.GetIsolated(), Metadata: in.GetMetadata(), IPv6: in.GetIpv6()}
	n.OfTeam, n.ConnectsTeams = in.GetOfTeam(), in.GetConnectsTeams()
	for _, text := range in.GetSubnets() {
		p, err := netip.ParsePrefix(text)
		if err != nil {
			return err
		}
		if !p.Addr().Is4() || p != p.Masked() || p.Bits() == 0 {
			return fmt.Errorf("subnet %s: want an IPv4 network, for example 10.0.1.0/24", p)
		}
		if !slices.Contains(n.Subnets, p) {
			n.Subnets = append(n.Subnets, p)
		}
	}
	s.Networks[x] = n
	return nil
}

// copyTask adds a task of this state to tasks, if it was made from the same message.
func (s *State) copyTask(in *dispatchv1.NetworkTask, tasks map[id.ID]*Task) bool {
	x, err := id.FromBytes(in.GetTask())
	i, has := s.Tasks.search(x)
	if err != nil || !has || s.Tasks[i].Value.source != in {
		return false
	}
	tasks[x] = s.Tasks[i].Value
	return true
}

// parseTask adds a task to tasks.
func (s *State) parseTask(in *dispatchv1.NetworkTask, tasks map[id.ID]*Task) error {
	x, err := parseID(in.GetTask())
	if err != nil {
		return err
	}
	if err := overlay.CheckNumber(in.GetNode()); err != nil {
		return err
	}
	t := Task{source: in, Slot: in.GetSlot(), Node: overlay.Number(in.GetNode()), Ready: in.GetReady() && !in.GetStopping(), Stopping: in.GetStopping()}
	t.Hostname, t.TeamHostname = strings.ToLower(cmp.Or(in.GetTeamHostname(), in.GetHostname())), in.GetTeamHostname() != ""
	if t.Team, err = id.FromBytes(in.GetTeam()); err != nil {
		return err
	}
	if t.Service, err = id.FromBytes(in.GetService()); err != nil {
		return err
	}
	if t.Attachments, err = s.parseAttachments(in.GetAttachments()); err != nil {
		return err
	}
	if b := in.GetPublishedAddress(); len(b) > 0 {
		t.Published, _ = netip.AddrFromSlice(b)
		if !t.Published.Is4() || !t.Published.IsGlobalUnicast() {
			return fmt.Errorf("published address %s: want the IPv4 address of a container", t.Published)
		}
	}
	t.Name, t.Distinct, t.OnOlderNode = x.Short(), in.GetDistinct(), in.GetOnOlderNode()
	if t.HostPorts, err = parseAllPorts(in.GetHostPorts(), in.GetLimitedHostPorts()); err != nil {
		return err
	}
	if t.FloatingPorts, err = parseFloatingPorts(in.GetFloatingPorts()); err != nil {
		return err
	}
	for _, text := range in.GetNameservers() {
		a, err := netip.ParseAddr(text)
		if err != nil {
			return fmt.Errorf("name server: %w", err)
		}
		t.Nameservers = append(t.Nameservers, a.Unmap())
	}
	tasks[x] = &t
	return nil
}

// copyService adds a service of this state to services, if it was made from the same message.
func (s *State) copyService(in *dispatchv1.NetworkService, services map[id.ID]*Service) bool {
	x, err := id.FromBytes(in.GetId())
	i, has := s.Services.search(x)
	if err != nil || !has || s.Services[i].Value.source != in {
		return false
	}
	services[x] = s.Services[i].Value
	return true
}

// parseService adds a service to services.
func (s *State) parseService(in *dispatchv1.NetworkService, services map[id.ID]*Service) error {
	x, err := parseID(in.GetId())
	if err != nil {
		return err
	}
	svc := Service{source: in, Name: in.GetName(), Aliases: map[id.ID][]string{}}
	if svc.Team, err = id.FromBytes(in.GetTeam()); err != nil {
		return err
	}
	if svc.Virtual, err = s.parseAttachments(in.GetVirtualAddresses()); err != nil {
		return err
	}
	for _, m := range in.GetMemberships() {
		n, err := parseID(m.GetNetwork())
		if err != nil {
			return err
		}
		svc.Aliases[n] = slices.Clone(m.GetAliases())
	}
	if svc.Ports, err = parseAllPorts(in.GetPorts(), in.GetLimitedPorts()); err != nil {
		return err
	}
	services[x] = &svc
	return nil
}

// parseAttachments omits attachments to networks that this node does not have.
func (s *State) parseAttachments(in []*modelv1.Attachment) (out []Attachment, err error) {
	for _, a := range in {
		x, err := parseID(a.GetNetwork())
		if err != nil {
			return nil, err
		}
		n, has := s.Networks[x]
		if !has {
			continue
		}
		address, _ := netip.AddrFromSlice(a.GetAddress())
		if !n.Subnet(address).IsValid() {
			return nil, fmt.Errorf("address %s is not in a subnet of network %s", address, x)
		}
		out = append(out, Attachment{x, address})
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

func parsePorts(in []*modelv1.PublishedPort) (out []Port, err error) {
	for _, p := range in {
		protocol := "tcp"
		switch p.GetProtocol() {
		case modelv1.PortProtocol_PORT_PROTOCOL_UNSPECIFIED, modelv1.PortProtocol_PORT_PROTOCOL_TCP:
		case modelv1.PortProtocol_PORT_PROTOCOL_UDP:
			protocol = "udp"
		default:
			return nil, fmt.Errorf("port %d: protocol %s is not supported", p.GetPublished(), p.GetProtocol())
		}
		for _, n := range []uint32{p.GetPublished(), p.GetTarget()} {
			if n == 0 || n > math.MaxUint16 {
				return nil, fmt.Errorf("port %d: want 1 to %d", n, math.MaxUint16)
			}
		}
		out = append(out, Port{NodePort: NodePort{protocol, uint16(p.GetPublished())}, Target: uint16(p.GetTarget())})
	}
	return out, nil
}
