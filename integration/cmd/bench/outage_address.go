package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vishvananda/netlink"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/lab"
)

func (s *outageSwarm) floating() [2]netip.Addr     { return s.Lab.SpareAddresses(0) }
func (s *outageSwarm) ofKeepalived() [2]netip.Addr { return s.Lab.SpareAddresses(1) }

// vrrpInstance configures one address of keepalived. It leaves all times at their defaults.
const vrrpInstance = `vrrp_instance web%[1]d {
	interface eth0
	virtual_router_id %[1]d
	priority %d
	virtual_ipaddress {
		%s
	}
}
`

// startWithKeepalived boots a host with IPv6, and starts Debian's keepalived and the daemon. keepalived prefers the first host.
func (s *outageSwarm) startWithKeepalived(ctx context.Context, m *fleets.Member) error {
	if err := m.PowerOn(ctx); err != nil {
		return err
	}
	if err := errors.Join(m.AddIPv6(ctx), m.Install(ctx, "keepalived")); err != nil {
		return err
	}
	var config strings.Builder
	for i, a := range s.ofKeepalived() {
		fmt.Fprintf(&config, vrrpInstance, i+1, 101-slices.Index(s.Members, m), a) // the default priority is 100
	}
	if _, err := m.Run(ctx, "echo '"+config.String()+"' >/tmp/keepalived.conf && env -i /usr/sbin/keepalived -f /tmp/keepalived.conf"); err != nil {
		return err
	}
	return m.Start(ctx)
}

// addFloatingAddresses adds the addresses with the first host as their only candidate.
func (s *outageSwarm) addFloatingAddresses(ctx context.Context) error {
	const add = " --address-add address=%s,constraint=node.labels.edge==true"
	return s.do(ctx, "node update --label-add edge=true "+s.Members[0].Name(), fmt.Sprintf("swarm update"+add+add, s.floating()[0], s.floating()[1]))
}

// gatherAddresses returns when only the first host has the floating addresses and those of keepalived, and all hosts are candidates.
func (s *outageSwarm) gatherAddresses(ctx context.Context) error {
	label := func(edge bool) error {
		const update = "node update --label-add edge=%t %s"
		return s.do(ctx, fmt.Sprintf(update, edge, s.Members[1].Name()), fmt.Sprintf(update, edge, s.Members[2].Name()))
	}
	if err := label(false); err != nil {
		return err
	}
	if err := poll(ctx, electionLimit, commandPause, func(context.Context) error {
		return errors.Join(s.checkHolder(s.floating()), s.checkHolder(s.ofKeepalived()))
	}); err != nil {
		return err
	}
	return label(true)
}

// checkHolder returns nil if the first host has the addresses, and no other host has one.
func (s *outageSwarm) checkHolder(addresses [2]netip.Addr) (all error) {
	for i, m := range s.Members {
		all = errors.Join(all, lab.Within(hostNamespace(m.Host), func() error {
			present, err := net.InterfaceAddrs()
			for _, a := range addresses {
				has := slices.ContainsFunc(present, func(p net.Addr) bool { return strings.HasPrefix(p.String(), a.String()+"/") })
				err = errors.Join(err, check(has == (i == 0), "%s has %s: %t, want %t", m.Name(), a, has, !has))
			}
			return err
		}))
	}
	return all
}

// A takeover is the moment at which a host other than the first has added a floating address.
type takeover struct {
	address string
	at      time.Time
}

// takeoversDuring calls f, and returns the takeovers that the kernel has reported meanwhile.
func (s *outageSwarm) takeoversDuring(f func() error) (all []takeover, err error) {
	var watching sync.WaitGroup
	done, seen := make(chan struct{}), make([][]takeover, len(s.Members))
	for i, m := range s.Members[1:] {
		updates := make(chan netlink.AddrUpdate)
		if err = lab.Within(hostNamespace(m.Host), func() error { return netlink.AddrSubscribe(updates, done) }); err != nil {
			break
		}
		watching.Go(func() { seen[i] = takeoversIn(updates, s.floating()) })
	}
	if err == nil {
		err = f()
	}
	close(done)
	watching.Wait()
	return slices.Concat(seen...), err
}

// takeoversIn reads the updates of one host until they end. The renewal of an address is no takeover.
func takeoversIn(updates <-chan netlink.AddrUpdate, floating [2]netip.Addr) (all []takeover) {
	lacks := map[string]bool{floating[0].String(): true, floating[1].String(): true}
	for u := range updates {
		address := u.LinkAddress.IP.String()
		if lacked, isFloating := lacks[address]; isFloating {
			if lacked && u.NewAddr {
				all = append(all, takeover{address, time.Now()})
			}
			lacks[address] = !u.NewAddr
		}
	}
	return all
}
