package router

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/plan"
)

// This file reads and writes the routing rules of the host. It handles the kernel's messages itself, because the netlink library
// omits the action of a rule and the selectors that it does not know, and a copy must have both. The functions act on the namespace
// of the calling thread.

// A hostRule is a routing rule of the host.
type hostRule struct {
	// SourceRule has a zero Source if the rule does not select by it. Its Rest omits the incoming link.
	plan.SourceRule
	family int
	// link is the incoming link that the rule selects: "lo" for the host's own packets; empty: all.
	link string
	// selectsMore is true if the rule has other selectors than the source and the incoming link.
	selectsMore bool
	inverted    bool
	table       uint32 // 0: the rule has another action
}

// canSelectOwnPackets reports whether the incoming link of the rule admits the packets of the host's processes.
func (r hostRule) canSelectOwnPackets() bool { return r.link == "" || r.link == "lo" }

// needsCopy reports whether the rule routes the answers of the host's processes by their source address.
func (r hostRule) needsCopy() bool {
	return r.Source.IsValid() && !r.IsCopy() && !r.inverted && r.canSelectOwnPackets()
}

// readHostRules returns the rules for IPv4 and then for IPv6, each in the order in which the kernel tries them.
func readHostRules() (rules []hostRule, err error) {
	for _, family := range []int{unix.AF_INET, unix.AF_INET6} {
		messages, err := netns.List(func() ([][]byte, error) {
			request := nl.NewNetlinkRequest(unix.RTM_GETRULE, unix.NLM_F_DUMP)
			request.AddData(&nl.RtMsg{RtMsg: unix.RtMsg{Family: uint8(family)}})
			return request.Execute(unix.NETLINK_ROUTE, unix.RTM_NEWRULE)
		})
		if errors.Is(err, unix.EAFNOSUPPORT) || errors.Is(err, unix.EOPNOTSUPP) { // the kernel has no rules for the family
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("list the host's routing rules: %w", err)
		}
		for _, message := range messages {
			rule, err := parseHostRule(message)
			if err != nil {
				return nil, fmt.Errorf("read a routing rule of the host: %w", err)
			}
			rules = append(rules, rule)
		}
	}
	return rules, nil
}

// parseHostRule parses a message of the kernel. The header of a rule has the layout of that of a route.
func parseHostRule(message []byte) (r hostRule, err error) {
	if len(message) < unix.SizeofRtMsg {
		return r, errors.New("the message is too short")
	}
	attributes, err := nl.ParseRouteAttr(message[unix.SizeofRtMsg:])
	if err != nil {
		return r, err
	}
	header := *nl.DeserializeRtMsg(message)
	sourceBits := int(header.Src_len)
	r.family, r.inverted, r.selectsMore = int(header.Family), header.Flags&unix.FIB_RULE_INVERT != 0, header.Tos != 0
	header.Src_len, header.Flags = 0, 0 // the other flags describe the state of the rule
	rest := slices.Clone(header.Serialize())
	for _, a := range attributes {
		switch a.Attr.Type {
		case unix.FRA_PRIORITY:
			r.Priority = nl.NativeEndian().Uint32(a.Value)
			continue
		case unix.FRA_SRC:
			r.Source = netip.PrefixFrom(addrOf(a.Value), sourceBits)
			continue
		case unix.FRA_IIFNAME:
			r.link = unix.ByteSliceToString(a.Value)
			continue
		case unix.FRA_PROTOCOL, unix.FRA_PAD:
			continue
		case unix.FRA_TABLE:
			r.table = nl.NativeEndian().Uint32(a.Value)
		case unix.FRA_GOTO, unix.FRA_FLOW, unix.FRA_SUPPRESS_PREFIXLEN, unix.FRA_SUPPRESS_IFGROUP: // parts of the action
		default:
			r.selectsMore = true
		}
		rest = append(rest, nl.NewRtAttr(int(a.Attr.Type), a.Value).Serialize()...)
	}
	r.Rest = string(rest)
	return r, nil
}

// addCopy adds a rule after those with the same priority.
func addCopy(r plan.SourceRule) error {
	// systemd-networkd deletes all rules that it does not know, except those of this protocol.
	protocol := nl.NewRtAttr(unix.FRA_PROTOCOL, nl.Uint8Attr(unix.RTPROT_KERNEL))
	if err := sendRule(unix.RTM_NEWRULE, unix.NLM_F_CREATE, r, protocol); err != nil {
		return fmt.Errorf("copy routing rule %d of the host for %s: %w", r.Priority, r.Source.Addr(), err)
	}
	return nil
}

// deleteCopy deletes a rule, unless it is gone.
func deleteCopy(r plan.SourceRule) error {
	if err := sendRule(unix.RTM_DELRULE, 0, r); err != nil && !isGone(err) {
		return fmt.Errorf("delete routing rule %d of the host for %s: %w", r.Priority, r.Source.Addr(), err)
	}
	return nil
}

func sendRule(command, flags int, r plan.SourceRule, more ...*nl.RtAttr) error {
	message := []byte(r.Rest)
	nl.DeserializeRtMsg(message).Src_len = uint8(r.Source.Bits())
	for _, a := range append(more, nl.NewRtAttr(unix.FRA_PRIORITY, nl.Uint32Attr(r.Priority)), nl.NewRtAttr(unix.FRA_SRC, r.Source.Addr().AsSlice())) {
		message = append(message, a.Serialize()...)
	}
	request := nl.NewNetlinkRequest(command, flags|unix.NLM_F_ACK)
	request.AddRawData(message)
	_, err := request.Execute(unix.NETLINK_ROUTE, 0)
	return err
}
