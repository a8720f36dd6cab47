package router

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/internal/wait"
)

// A RoutingSubscription receives the kernel's events about the host's routing rules and its table local. That table has the routes
// to the router, and a route for each address of the host.
type RoutingSubscription struct{ socket *os.File }

// SubscribeToRouting subscribes to the events after which [Router.RoutingDiffers] can be true.
func (r *Router) SubscribeToRouting() (*RoutingSubscription, error) {
	const groups = 1<<(unix.RTNLGRP_IPV4_RULE-1) | 1<<(unix.RTNLGRP_IPV6_RULE-1) | unix.RTMGRP_IPV4_ROUTE | unix.RTMGRP_IPV6_ROUTE
	s := &RoutingSubscription{}
	err := netns.Do(r.cfg.HostNamespace, func() error {
		descriptor, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_ROUTE)
		if err != nil {
			return err
		}
		filter := routingEventFilter()
		err = unix.SetsockoptSockFprog(descriptor, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]})
		if err == nil {
			err = unix.Bind(descriptor, &unix.SockaddrNetlink{Groups: groups})
		}
		if err != nil {
			return errors.Join(err, unix.Close(descriptor))
		}
		s.socket = os.NewFile(uintptr(descriptor), "routing events")
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("subscribe to the events of the host's routing: %w", err)
	}
	return s, nil
}

// routingEventFilter returns a socket filter that passes the events of rules, and those of new and deleted routes in the table local.
// So the daemon sleeps while a routing daemon changes other tables, and after each comparison, which replaces its own routes.
func routingEventFilter() []unix.SockFilter {
	const (
		typeOffset, flagsOffset, tableOffset = 4, 6, unix.SizeofNlMsghdr + 4

		loadByte, loadShort = unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, unix.BPF_LD | unix.BPF_H | unix.BPF_ABS
		ifEqual, ifSet      = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K
	)
	// A filter loads numbers in the byte order of the network, but netlink has that of the machine.
	loaded := func(n uint16) uint32 {
		return uint32(binary.BigEndian.Uint16(binary.NativeEndian.AppendUint16(nil, n)))
	}
	return []unix.SockFilter{ // Jt and Jf count the instructions to skip
		{Code: loadShort, K: typeOffset},
		{Code: ifEqual, K: loaded(unix.RTM_NEWRULE), Jt: 5},
		{Code: ifEqual, K: loaded(unix.RTM_DELRULE), Jt: 4},
		{Code: loadByte, K: tableOffset},
		{Code: ifEqual, K: unix.RT_TABLE_LOCAL, Jf: 3},
		{Code: loadShort, K: flagsOffset},
		{Code: ifSet, K: loaded(unix.NLM_F_REPLACE), Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SizeofNlMsghdr}, // pass the header
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},                   // drop
	}
}

// Close ends the subscription. It can be called concurrently with Forward, which then returns [os.ErrClosed].
func (s *RoutingSubscription) Close() { s.socket.Close() }

// Forward notifies changed of each event, also of lost ones, until the subscription ends. changed has capacity 1. Forward begins
// with a notification for the changes before the subscription.
func (s *RoutingSubscription) Forward(changed chan<- struct{}) error {
	header := make([]byte, unix.SizeofNlMsghdr)
	for {
		wait.Notify(changed)
		if _, err := s.socket.Read(header); err != nil && !errors.Is(err, unix.ENOBUFS) {
			return fmt.Errorf("receive the events of the host's routing: %w", err)
		}
	}
}
