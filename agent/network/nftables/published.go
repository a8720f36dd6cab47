package nftables

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/state"
)

// ReadPublishedPorts returns the ports that the host in the thread's namespace offers to other machines, in ascending order. It needs no daemon.
func ReadPublishedPorts() (ports []state.NodePort, err error) {
	for _, set := range []string{"ports", "floating_host_ports"} { // the table for IPv4 has every port
		answers, err := Ask(unix.NFPROTO_IPV4, unix.NFT_MSG_GETSETELEM, unix.NFT_MSG_NEWSETELEM, unix.NLM_F_DUMP,
			TextAttribute(unix.NFTA_SET_ELEM_LIST_TABLE, "skep"), TextAttribute(unix.NFTA_SET_ELEM_LIST_SET, set))
		if err != nil && !errors.Is(err, unix.ENOENT) {
			return nil, fmt.Errorf("read the published ports: %w", err)
		}
		for _, a := range answers {
			elements, _ := nl.ParseRouteAttr(a[unix.NFTA_SET_ELEM_LIST_ELEMENTS]) // the kernel sends whole attributes
			for _, e := range elements {
				element, _ := netns.ParseAttributes(e.Value)
				key, _ := netns.ParseAttributes(element[unix.NFTA_SET_ELEM_KEY])
				if fields := key[unix.NFTA_DATA_VALUE]; len(fields) >= 8 {
					ports = append(ports, decodePort(fields[len(fields)-8:]))
				}
			}
		}
	}
	slices.SortFunc(ports, func(a, b state.NodePort) int {
		return cmp.Or(cmp.Compare(a.Number, b.Number), cmp.Compare(a.Protocol, b.Protocol))
	})
	return slices.Compact(ports), nil
}

// decodePort undoes encodeFields for a protocol and a port.
func decodePort(fields []byte) state.NodePort {
	p := state.NodePort{Protocol: "tcp", Number: binary.BigEndian.Uint16(fields[4:])}
	if fields[0] == unix.IPPROTO_UDP {
		p.Protocol = "udp"
	}
	return p
}
