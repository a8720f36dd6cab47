package router

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
)

// Constants of linux/netfilter/nf_conntrack_common.h and nfnetlink_conntrack.h that package nl lacks.
const (
	seenReply     = 1 << 1 // IPS_SEEN_REPLY
	sourceNAT     = 1 << 4 // IPS_SRC_NAT
	ctaStatusMask = 26     // CTA_STATUS_MASK
)

// A flow is a tracked connection as its answers show it. Its addresses are those of ipv4Of.
// Unlike [netlink.ConntrackFlow], it has the status.
type flow struct {
	client, server netip.Addr
	protocol       uint8
	serverPort     uint16
	status         uint32
}

// deleteUnanswered deletes the connections to the given containers that have had no answer. The next
// packet of such a client, for example a repeated SYN, then gets another backend.
func (k *kernel) deleteUnanswered(containers map[netip.Addr]none) error {
	if len(containers) == 0 {
		return nil
	}
	err := k.deleteFlowsWithout(seenReply, func(f flow) bool { _, is := containers[f.server]; return is })
	if err != nil {
		return fmt.Errorf("delete connections to hosts that do not answer: %w", err)
	}
	return nil
}

// deleteFlowsWithout deletes the selected flows whose status has none of the given bits.
func (k *kernel) deleteFlowsWithout(status uint32, selected func(flow) bool) error {
	if !k.mayHaveFlows() {
		return nil
	}
	// Linux before 5.15 ignores this filter, and sends all flows.
	filter := slices.Concat(nl.NewRtAttr(nl.CTA_STATUS, nl.BEUint32Attr(0)).Serialize(), nl.NewRtAttr(ctaStatusMask, nl.BEUint32Attr(status)).Serialize())
	return k.Do(func() error {
		all, err := netns.List(func() ([][]byte, error) {
			return askConntrack(unix.AF_UNSPEC, nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP, filter)
		})
		errs := []error{err}
		for _, message := range all {
			f, err := parseFlow(message)
			if err == nil && f.status&status == 0 && selected(f) {
				_, err = askConntrack(nl.DeserializeNfgenmsg(message).NfgenFamily, nl.IPCTNL_MSG_CT_DELETE, unix.NLM_F_ACK, message[nl.SizeofNfgenmsg:])
			}
			if !isGone(err) {
				errs = append(errs, err)
			}
		}
		return errors.Join(errs...)
	})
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

// parseFlow parses an answer of askConntrack.
func parseFlow(message []byte) (f flow, err error) {
	if len(message) < nl.SizeofNfgenmsg {
		return f, errors.New("conntrack sent a short message")
	}
	parse := func(b []byte) netns.Attributes {
		a, bad := netns.ParseAttributes(b)
		err = errors.Join(err, bad)
		return a
	}
	all := parse(message[nl.SizeofNfgenmsg:])
	reply := parse(all[nl.CTA_TUPLE_REPLY])
	addresses, ports := parse(reply[nl.CTA_TUPLE_IP]), parse(reply[nl.CTA_TUPLE_PROTO])
	server, client := addresses[nl.CTA_IP_V4_SRC], addresses[nl.CTA_IP_V4_DST]
	if server == nil {
		server, client = addresses[nl.CTA_IP_V6_SRC], addresses[nl.CTA_IP_V6_DST]
	}
	f.server, f.client = ipv4Of(server), ipv4Of(client)
	if protocol := ports[nl.CTA_PROTO_NUM]; len(protocol) == 1 {
		f.protocol = protocol[0]
	}
	if port := ports[nl.CTA_PROTO_SRC_PORT]; len(port) == 2 {
		f.serverPort = binary.BigEndian.Uint16(port)
	}
	if status := all[nl.CTA_STATUS]; len(status) == 4 {
		f.status = binary.BigEndian.Uint32(status)
	}
	return f, err
}
