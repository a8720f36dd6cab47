package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/skep-project/skep/integration/internal/cluster"
)

// dataPathPort is the default UDP port of the data path, and sparePort the one that takePort moves it to.
const dataPathPort, sparePort = 51820, 41820

// dataPathTrials returns the faults during which a host sends heartbeats, but its containers do not reach those of other hosts.
func dataPathTrials() []trial {
	staged := []webTarget{loneService, dataService, exclusiveService}
	const firewall = "other nodes cannot reach it on the data path; a firewall may block its UDP port"
	const narrow = "the data path to other nodes loses large packets.*ctl swarm update --data-path-mtu"
	portTaken := fmt.Sprint("other nodes cannot reach it on the data path: another program uses UDP port ", sparePort)
	return []trial{
		{name: "data path: one receives nothing", victims: anyMember, staged: staged, inject: blockDataPath("input"), expect: unreachable(firewall)},
		{name: "data path: one sends nothing", victims: anyMember, staged: staged, inject: blockDataPath("output"), expect: unreachable(firewall)},
		{name: "data path: port taken", victims: anyMember, staged: staged, inject: takePort, expect: unreachable(portTaken)},
		{name: "data path: large packets lost", victims: anyMember, staged: staged, inject: loseLargePackets("on"), expect: unreachable(narrow)},
		{name: "data path: large packets lost without encryption", victims: anyMember, staged: staged, inject: loseLargePackets("off"), expect: unreachable(narrow)},
		{name: "data path: one does not hear another", victims: anyTwo, staged: staged[:1], inject: blockDataPath("input"), expect: brokenPair, inContact: true},
		{name: "data path: one does not reach another", victims: anyTwo, staged: staged[:1], inject: blockDataPath("output"), expect: brokenPair, inContact: true},
	}
}

// unreachable expects that the tasks which need other nodes leave the host, unless they have data or are exclusive. The host cannot
// forward requests to them until the repair.
func unreachable(cause string) func([]*cluster.Member) expectation {
	return func(victims []*cluster.Member) expectation {
		host := victims[0].Name()
		return expectation{
			Cause:    host + ": " + cause,
			Alert:    "SkepNodeFaultCritical code=unreachable node=" + host,
			Recovers: []string{webService, loneService.name}, NotThrough: host,
			Stays: slices.Concat(servicesWithoutNetwork(), []string{dataService.name, exclusiveService.name}),
		}
	}
}

// brokenPair expects that both hosts are named, in either order, and that no task moves.
func brokenPair(victims []*cluster.Member) expectation {
	a, b := victims[0].Name(), victims[1].Name()
	return expectation{
		Cause: fmt.Sprintf("(%s: it cannot exchange packets with %s|%[2]s: it cannot exchange packets with %[1]s) on the data path", a, b),
		Alert: fmt.Sprintf("SkepNodeFaultCritical code=peer_unreachable node=(%s|%s)", a, b),
		Stays: allServices(loneService),
	}
}

// blockDataPath makes the first victim drop the packets of the data path at a hook of nftables. With a second victim, it drops only
// those from or to that host.
func blockDataPath(hook string) injector {
	return func(_ *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
		match := ""
		if len(victims) > 1 {
			match = fmt.Sprintf("ip %s %s", map[string]string{"input": "saddr", "output": "daddr"}[hook], victims[1].Address())
		}
		return dropPackets(ctx, victims[:1], hook, match)
	}
}

// dropPackets makes hosts drop the packets of the data path that match an expression of nftables, and returns the repair.
func dropPackets(ctx context.Context, hosts []*cluster.Member, hook, match string) (func(context.Context) error, error) {
	repair := func(ctx context.Context) error {
		return each(hosts, func(m *cluster.Member) error { return m.AdmitPackets(ctx) })
	}
	match = fmt.Sprintf("udp dport %d %s", dataPathPort, match)
	return repair, each(hosts, func(m *cluster.Member) error { return m.DropPackets(ctx, hook, match) })
}

// loseLargePackets sets the encryption of the data path, and makes the first victim drop the large packets that it receives.
func loseLargePackets(encryption string) injector {
	return func(n *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
		// With offloads, the rule would see bundles of small packets as large ones.
		configure := func(ctx context.Context, encryption, offloads string) error {
			return errors.Join(n.ctl(ctx, "swarm update --data-path-encryption "+encryption), each(n.Members, func(m *cluster.Member) error {
				_, err := m.Run(ctx, fmt.Sprintf("ethtool -K eth0 tso %s gso %[1]s tx-udp-segmentation %[1]s", offloads))
				return err
			}))
		}
		repair := func(ctx context.Context) error {
			return errors.Join(victims[0].AdmitPackets(ctx), configure(ctx, "on", "on"))
		}
		return repair, errors.Join(configure(ctx, encryption, "off"), victims[0].DropPackets(ctx, "input", "iifname eth0 meta l4proto udp meta length gt 1300"))
	}
}

// takePort moves the data path to a port that another program uses on one host.
func takePort(n *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	socket, err := victims[0].TakeUDPPort(ctx, sparePort)
	if err != nil {
		return nil, err
	}
	setPort := func(ctx context.Context, port int) error {
		return n.ctl(ctx, fmt.Sprint("swarm update --data-path-port ", port))
	}
	return func(ctx context.Context) error { return errors.Join(socket.Close(), setPort(ctx, 0)) }, setPort(ctx, sparePort)
}
