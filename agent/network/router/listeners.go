package router

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/skep-project/skep/agent/network/check"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/sockets"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// nameserverPort is the port at which the host keeps its own loopback addresses, see plan/host.nft.
const nameserverPort = 53

// A socket of a host has a port on which it can get connections or packets of any client.
type socket struct {
	state.NodePort
	address netip.Addr
	inode   string
}

// listSockets returns the sockets with a protocol in the thread's namespace.
func listSockets(protocol string) (all []socket, err error) {
	listening, err := sockets.Listening(protocol)
	for _, s := range listening {
		all = append(all, socket{state.NodePort{Protocol: protocol, Number: s.Local.Port()}, s.Local.Addr(), s.Inode})
	}
	return all, err
}

// teamPortListeners returns the value of [plan.Underlay.Listeners].
func (k *kernel) teamPortListeners(s *state.State) (found map[state.NodePort]plan.Reach, err error) {
	ports, protocols := s.TeamPorts(), map[string]none{}
	for p := range ports {
		protocols[p.Protocol] = none{}
	}
	for protocol := range protocols {
		var all []socket
		if err := k.Do(func() (err error) { all, err = listSockets(protocol); return err }); err != nil {
			return nil, err
		}
		for _, l := range all {
			if _, ofTeam := ports[l.NodePort]; !ofTeam || l.isNameserver() {
				continue
			}
			if found == nil {
				found = map[state.NodePort]plan.Reach{}
			}
			found[l.NodePort] |= l.reach()
		}
	}
	return found, nil
}

// KeptPorts returns the ports in mode host at which other nodes reach a process of the host in place of a team's task, sorted.
// They are not known after a failed change of the host's rules.
func (r *Router) KeptPorts(s *state.State) (kept []string, known bool) {
	tables := r.hostFirewall.Content()
	if len(tables) == 0 || len(s.Teams) == 0 {
		return nil, len(s.Teams) == 0
	}
	for port, ofEveryNode := range s.TeamPorts() {
		if !ofEveryNode && tables[0].Keeps(port, plan.OtherAddresses) { // the table for IPv4 has every port
			kept = append(kept, portspec.Port{Number: uint32(port.Number), UDP: port.Protocol == "udp"}.String())
		}
	}
	slices.Sort(kept)
	return kept, true
}

func (s socket) reach() plan.Reach {
	switch {
	case s.address.IsLoopback():
		return plan.LoopbackAddresses
	case s.address.IsUnspecified():
		return plan.AllAddresses
	}
	return plan.OtherAddresses
}

// isNameserver reports whether the socket is one whose packets no published port gets.
func (s socket) isNameserver() bool { return s.Number == nameserverPort && s.address.IsLoopback() }

// competesWith reports whether a service publishes the port of the socket. want contains the planned rules of the host.
func (s socket) competesWith(want plan.Ruleset) bool {
	_, published := want.Elements[plan.Element{Set: "ports", Key: s.String()}]
	_, onLoopback := want.Elements[plan.Element{Set: "loopback_ports", Key: s.String()}]
	isShadowed := published || onLoopback && s.reach()&plan.LoopbackAddresses != 0
	return isShadowed && !s.isNameserver()
}

// ListenersAmong returns the processes of this host that would lose clients if a service published the ports.
func ListenersAmong(ports []*modelv1.PublishedPort) (found []*dispatchv1.CheckPortsResponse_Listener, err error) {
	byProtocol, indexes := map[string][]socket{}, map[string]int{} // the latter by inode
	for i, p := range ports {
		protocol := portspec.Of(p).Protocol()
		if _, listed := byProtocol[protocol]; !listed {
			if byProtocol[protocol], err = listSockets(protocol); err != nil {
				return nil, err
			}
		}
		for _, s := range byProtocol[protocol] {
			isShadowed := !portspec.IsLoopbackOnly(p) || s.reach()&plan.LoopbackAddresses != 0
			if uint32(s.Number) == p.GetPublished() && isShadowed && !s.isNameserver() {
				indexes[s.inode] = i
			}
		}
	}
	if len(indexes) == 0 {
		return nil, nil
	}
	inodes := slices.Sorted(maps.Keys(indexes))
	names := processNames(inodes)
	for _, inode := range inodes {
		found = append(found, &dispatchv1.CheckPortsResponse_Listener{Port: uint32(indexes[inode]), Process: names[inode]})
	}
	return found, nil
}

// observeSockets finds the sockets of the host's processes with the port of the tunnel or with a published one. want
// contains the planned rules of the host. The caller's thread is in the host's namespace.
func observeSockets(o *check.Observation, tunnelPort uint16, want plan.Ruleset) error {
	published := map[string]state.NodePort{} // by inode
	for _, protocol := range []string{"tcp", "udp"} {
		all, err := listSockets(protocol)
		if err != nil {
			return err
		}
		for _, s := range all {
			if s.competesWith(want) {
				published[s.inode] = s.NodePort
			}
			if s.NodePort == (state.NodePort{Protocol: "udp", Number: tunnelPort}) {
				o.PortTaken = o.Encryption == localv1.LinkEncryption_LINK_ENCRYPTION_PROCESS && o.Handshakes == nil
			}
		}
	}
	if len(published) > 0 {
		o.Listeners = listenersOf(published, processNames(slices.Collect(maps.Keys(published))), want)
	}
	return nil
}

// LogListeners logs each process of the host that listens on a published port, once. It looks for them at most every
// 30 s.
func (r *Router) LogListeners(ctx context.Context) {
	if tables := r.hostFirewall.Content(); len(tables) > 0 {
		r.logListeners(ctx, tables[0], time.Now()) // the table for IPv4 has every port
	}
}

// logListeners logs each process of the host that listens on a port in the host's rules, once. It does
// nothing if the last call was less than CheckInterval ago.
func (r *Router) logListeners(ctx context.Context, rules plan.Ruleset, now time.Time) {
	if now.Sub(r.listenersLogged) < CheckInterval {
		return
	}
	r.listenersLogged = now
	var found check.Observation
	if err := netns.Do(r.cfg.HostNamespace, func() error { return observeSockets(&found, 0, rules) }); err != nil {
		r.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "looking for processes on published ports failed, will retry", slog.Any("err", err))
		return
	}
	logged := r.listeners
	r.listeners = map[check.Listener]none{}
	for _, l := range found.Listeners {
		if _, is := logged[l]; !is {
			r.logListener(ctx, l)
		}
		r.listeners[l] = none{}
	}
}

func (r *Router) logListener(ctx context.Context, l check.Listener) {
	if l.Keeps {
		r.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "clients do not reach a service on this host", slog.String("reason", l.String()))
		return
	}
	r.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "clients do not reach a process of this host", slog.String("reason", l.String()))
}

// listenersOf returns each process that listens on a published port. The keys of both maps are the inodes of sockets.
func listenersOf(ports map[string]state.NodePort, processes map[string]string, want plan.Ruleset) (all []check.Listener) {
	for inode, p := range ports {
		all = append(all, check.Listener{Process: processes[inode], Port: p, Keeps: want.Keeps(p, plan.AllAddresses)})
	}
	slices.SortFunc(all, func(a, b check.Listener) int { return cmp.Compare(a.String(), b.String()) })
	return slices.Compact(all) // a process can have a socket for each address
}

// processNames names a process for each of the given sockets. The keys are the inodes.
func processNames(inodes []string) map[string]string {
	names := map[string]string{}
	for inode, p := range ProcessesWith(inodes...) {
		if name, err := p.Comm(); err == nil {
			names[inode] = fmt.Sprintf("process %s (%d)", name, p.PID)
		}
	}
	return names
}
