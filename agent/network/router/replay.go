package router

import (
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
)

// This file keeps the filters of traffic control that return the copy of an admitted packet from lo to the link on which the packet
// came, see plan/input_firewall.nft. There is one filter for each link.

const (
	// loopbackIndex is the index of lo in every network namespace.
	loopbackIndex = 1
	// replayPriority is the priority of the filters, by which Skep tells them from those of other programs.
	replayPriority = 77
)

var (
	loopback      = &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: loopbackIndex, Name: "lo"}}
	loopbackQdisc = &netlink.Clsact{QdiscAttrs: netlink.QdiscAttrs{LinkIndex: loopbackIndex, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_CLSACT}}
	replayFilter  = netlink.FilterAttrs{LinkIndex: loopbackIndex, Parent: netlink.HANDLE_MIN_EGRESS, Priority: replayPriority, Protocol: unix.ETH_P_ALL}
)

// compareReplayFilters returns the links without a filter, and the filters without a link. The packets of a link with a master, such as
// a port of a bridge, arrive on that master. The caller's thread is in the host's namespace, as for all functions of this file.
func compareReplayFilters() (missing []netlink.Link, surplus []*netlink.U32, err error) {
	links, linksErr := netns.List(netlink.LinkList)
	surplus, filtersErr := listReplayFilters()
	for _, link := range links {
		at := link.Attrs()
		if at.Flags&net.FlagLoopback != 0 || at.MasterIndex != 0 {
			continue
		}
		if i := slices.IndexFunc(surplus, func(f *netlink.U32) bool { return f.RedirIndex == at.Index }); i >= 0 {
			surplus = slices.Delete(surplus, i, i+1)
		} else {
			missing = append(missing, link)
		}
	}
	return missing, surplus, errors.Join(linksErr, filtersErr)
}

func listReplayFilters() (own []*netlink.U32, err error) {
	all, err := netns.List(func() ([]netlink.Filter, error) { return netlink.FilterList(loopback, replayFilter.Parent) })
	for _, filter := range all {
		if f, is := filter.(*netlink.U32); is && f.Priority == replayPriority && len(f.Actions) > 0 {
			own = append(own, f)
		}
	}
	return own, err
}

// correctReplayFilters gives each link its filter, and deletes the others.
func correctReplayFilters() error {
	missing, surplus, err := compareReplayFilters()
	if err == nil && len(missing) > 0 {
		err = addLoopbackQdisc()
	}
	if err != nil {
		return fmt.Errorf("traffic control of lo: %w", err)
	}
	for _, link := range missing {
		if failed := addReplayFilter(link.Attrs()); failed != nil && !isGone(failed) {
			err = errors.Join(err, fmt.Errorf("traffic control of lo: add the filter for %s: %w", link.Attrs().Name, failed))
		}
	}
	for _, f := range surplus {
		err = errors.Join(err, netlink.FilterDel(&netlink.GenericFilter{FilterAttrs: f.FilterAttrs, FilterType: f.Type()}))
	}
	return err
}

// addLoopbackQdisc adds the qdisc clsact unless lo has it. The qdisc ingress has the same place, and would take the filters for the wrong direction.
func addLoopbackQdisc() error {
	qdiscs, err := netns.List(func() ([]netlink.Qdisc, error) { return netlink.QdiscList(loopback) })
	i := slices.IndexFunc(qdiscs, func(q netlink.Qdisc) bool { return q.Attrs().Parent == netlink.HANDLE_CLSACT })
	switch {
	case err != nil:
		return err
	case i < 0:
		return netlink.QdiscAdd(loopbackQdisc)
	case qdiscs[i].Type() != loopbackQdisc.Type():
		return errors.New(`published ports need the qdisc clsact in place of ingress; run "tc qdisc del dev lo ingress"`)
	}
	return nil
}

// addReplayFilter is "tc filter add dev lo egress u32 match u32 0 0 indev LINK action mirred ingress redirect dev LINK". The library lacks indev.
func addReplayFilter(link *netlink.LinkAttrs) error {
	redirect := netlink.NewMirredAction(link.Index)
	redirect.MirredAction = netlink.TCA_INGRESS_REDIR
	options := nl.NewRtAttr(nl.TCA_OPTIONS, nil)
	options.AddRtAttr(nl.TCA_U32_SEL, (&nl.TcU32Sel{Flags: nl.TC_U32_TERMINAL}).Serialize())
	options.AddRtAttr(nl.TCA_U32_INDEV, nl.ZeroTerminated(link.Name))
	if err := netlink.EncodeActions(options.AddRtAttr(nl.TCA_U32_ACT, nil), []netlink.Action{redirect}); err != nil {
		return err
	}
	r := nl.NewNetlinkRequest(unix.RTM_NEWTFILTER, unix.NLM_F_CREATE|unix.NLM_F_EXCL|unix.NLM_F_ACK)
	r.AddData(&nl.TcMsg{Ifindex: loopbackIndex, Parent: replayFilter.Parent, Info: netlink.MakeHandle(replayPriority, nl.Swap16(replayFilter.Protocol))})
	r.AddData(nl.NewRtAttr(nl.TCA_KIND, nl.ZeroTerminated("u32")))
	r.AddData(options)
	_, err := r.Execute(unix.NETLINK_ROUTE, 0)
	return err
}

// removeReplayFilters deletes the filters if there are any, and the qdisc unless another program has filters there.
func removeReplayFilters() error {
	own, err := listReplayFilters()
	if err != nil || len(own) == 0 {
		return err
	}
	if err := netlink.FilterDel(&netlink.GenericFilter{FilterAttrs: replayFilter, FilterType: "u32"}); err != nil {
		return fmt.Errorf("traffic control of lo: delete the filters: %w", err)
	}
	for _, parent := range []uint32{netlink.HANDLE_MIN_INGRESS, netlink.HANDLE_MIN_EGRESS} {
		if others, err := netlink.FilterList(loopback, parent); err != nil || len(others) > 0 {
			return err
		}
	}
	return netlink.QdiscDel(loopbackQdisc)
}
