package nftables

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/internal/wait"
)

// maxEventPacket is the size in bytes of the buffer for one packet of events. The kernel's packets have at most 8 KiB. The events
// of a longer packet count as lost.
const maxEventPacket = 16 << 10

// A Subscription receives the kernel's events about changes of nftables in one network namespace. Legacy iptables has no events.
type Subscription struct {
	socket *os.File
	packet []byte
}

// An Event tells in which tables a program has changed chains or rules, or which tables it has created or deleted. That
// program can be this one.
type Event struct {
	// Own is true for a table "skep", and Foreign for any other table.
	Own, Foreign bool
}

// lostEvents stands for events whose content is not known.
var lostEvents = Event{Own: true, Foreign: true}

// Subscribe subscribes to the events of the network namespace to which the file path refers.
func Subscribe(path string) (*Subscription, error) {
	s := &Subscription{packet: make([]byte, maxEventPacket)}
	err := netns.Do(path, func() error {
		descriptor, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_NETFILTER)
		if err != nil {
			return err
		}
		if err := unix.Bind(descriptor, &unix.SockaddrNetlink{Groups: 1 << (unix.NFNLGRP_NFTABLES - 1)}); err != nil {
			return errors.Join(err, unix.Close(descriptor))
		}
		s.socket = os.NewFile(uintptr(descriptor), "nftables events")
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("subscribe to the events of nftables: %w", err)
	}
	return s, nil
}

// Close ends the subscription. It can be called concurrently with Forward or Next, which then return [os.ErrClosed].
func (s *Subscription) Close() { s.socket.Close() }

// Forward notifies own of each event for the tables "skep", and foreign of each event for other tables, until the subscription
// ends. Both have capacity 1. It begins with a notification of both, for the changes before the subscription.
func (s *Subscription) Forward(own, foreign chan<- struct{}) (err error) {
	for e := lostEvents; err == nil; e, err = s.Next() {
		if e.Own {
			wait.Notify(own)
		}
		if e.Foreign {
			wait.Notify(foreign)
		}
	}
	return err
}

// Next waits for the next event. It skips changes of sets and their elements, which programs such as CrowdSec make all the
// time. If the socket was full and the kernel has dropped events, Next returns an event for all tables.
func (s *Subscription) Next() (Event, error) {
	for {
		size, err := s.socket.Read(s.packet)
		if errors.Is(err, unix.ENOBUFS) {
			return lostEvents, nil
		}
		if err != nil {
			return Event{}, fmt.Errorf("receive the events of nftables: %w", err)
		}
		if e := parseEvents(s.packet[:size]); e != (Event{}) {
			return e, nil
		}
	}
}

// parseEvents merges the events of one packet.
func parseEvents(packet []byte) (e Event) {
	messages, err := syscall.ParseNetlinkMessage(packet)
	if err != nil {
		return lostEvents
	}
	for _, m := range messages {
		tableAttribute, matters := tableAttributeOf[m.Header.Type&^(unix.NFNL_SUBSYS_NFTABLES<<8)]
		if !matters {
			continue
		}
		if len(m.Data) < nl.SizeofNfgenmsg {
			return lostEvents
		}
		attributes, err := netns.ParseAttributes(m.Data[nl.SizeofNfgenmsg:])
		if err != nil {
			return lostEvents
		}
		if StringOf(attributes[tableAttribute]) == "skep" {
			e.Own = true
		} else {
			e.Foreign = true
		}
	}
	return e
}

// tableAttributeOf has the kinds of messages that make an Event, each with the attribute that names the table. The kernel
// reports the command "destroy" of nft 1.0.8 with kinds of its own.
var tableAttributeOf = map[uint16]uint16{
	unix.NFT_MSG_NEWTABLE: unix.NFTA_TABLE_NAME, unix.NFT_MSG_DELTABLE: unix.NFTA_TABLE_NAME, destroyTable: unix.NFTA_TABLE_NAME,
	unix.NFT_MSG_NEWCHAIN: unix.NFTA_CHAIN_TABLE, unix.NFT_MSG_DELCHAIN: unix.NFTA_CHAIN_TABLE, destroyChain: unix.NFTA_CHAIN_TABLE,
	unix.NFT_MSG_NEWRULE: unix.NFTA_RULE_TABLE, unix.NFT_MSG_DELRULE: unix.NFTA_RULE_TABLE, destroyRule: unix.NFTA_RULE_TABLE,
}

// NFT_MSG_DESTROYTABLE, NFT_MSG_DESTROYCHAIN and NFT_MSG_DESTROYRULE.
const destroyTable, destroyChain, destroyRule = 26, 27, 28
