package router

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/internal/containerip"
)

// Constants of linux/netfilter/nf_conntrack_common.h and nfnetlink_conntrack.h.
const (
	seenReply    = 1 << 1 // IPS_SEEN_REPLY
	tupleIP      = 1      // CTA_TUPLE_IP
	tupleIPv4Src = 1      // CTA_IP_V4_SRC
	tupleIPv6Src = 3      // CTA_IP_V6_SRC
)

// deleteUnanswered deletes the connections to the given containers that have had no answer. The next
// packet of such a client, for example a repeated SYN, then gets another backend.
func (k *kernel) deleteUnanswered(containers map[netip.Addr]none) error {
	if len(containers) == 0 {
		return nil
	}
	err := k.Do(func() error {
		return errors.Join(deleteUnansweredOf(unix.AF_INET, containers), deleteUnansweredOf(unix.AF_INET6, containers))
	})
	if err != nil {
		return fmt.Errorf("delete connections to hosts that do not answer: %w", err)
	}
	return nil
}

// deleteUnansweredOf deletes the connections of one address family. The caller's thread is in the
// namespace.
func deleteUnansweredOf(family uint8, containers map[netip.Addr]none) error {
	all, err := netns.List(func() ([][]byte, error) { return askConntrack(family, nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP, nil) })
	if err != nil {
		return err
	}
	var errs []error
	for _, flow := range all {
		server, answered, err := parseFlow(flow)
		if _, is := containers[server]; err == nil && is && !answered {
			_, err = askConntrack(family, nl.IPCTNL_MSG_CT_DELETE, unix.NLM_F_ACK, flow[nl.SizeofNfgenmsg:])
		}
		if !isGone(err) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// askConntrack sends a request from the thread's namespace. Its answers begin with the header of
// netfilter.
func askConntrack(family uint8, request, flags int, attributes []byte) ([][]byte, error) {
	const subsystem = unix.NFNL_SUBSYS_CTNETLINK << 8
	r := nl.NewNetlinkRequest(subsystem|request, flags)
	r.AddData(&nl.Nfgenmsg{NfgenFamily: family})
	r.AddRawData(attributes)
	return r.Execute(unix.NETLINK_NETFILTER, 0)
}

// parseFlow returns the address from which a connection expects answers, and whether it had one. For
// IPv6, it is the IPv4 address of the same container.
func parseFlow(message []byte) (server netip.Addr, answered bool, err error) {
	if len(message) < nl.SizeofNfgenmsg {
		return server, false, errors.New("conntrack sent a short message")
	}
	flow, err := netns.ParseAttributes(message[nl.SizeofNfgenmsg:])
	if err != nil {
		return server, false, err
	}
	reply, err := netns.ParseAttributes(flow[nl.CTA_TUPLE_REPLY])
	if err != nil {
		return server, false, err
	}
	addresses, err := netns.ParseAttributes(reply[tupleIP])
	if status := flow[nl.CTA_STATUS]; len(status) == 4 {
		answered = binary.BigEndian.Uint32(status)&seenReply != 0
	}
	source, is := addresses[tupleIPv4Src]
	if !is {
		source = addresses[tupleIPv6Src]
	}
	return containerip.ToIPv4(addrOf(source)), answered, err
}
