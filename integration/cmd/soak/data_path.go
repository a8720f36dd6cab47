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
	const firewall = "; a firewall may block its UDP port"
	portTaken := fmt.Sprint(": another program uses UDP port ", sparePort)
	return []trial{
		{name: "data path: one receives nothing", victims: anyMember, staged: staged, inject: blockDataPath("input"), expect: unreachable(firewall)},
		{name: "data path: one sends nothing", victims: anyMember, staged: staged, inject: blockDataPath("output"), expect: unreachable(firewall)},
		{name: "data path: port taken", victims: anyMember, staged: staged, inject: takePort, expect: unreachable(portTaken)},
		{name: "data path: one does not hear another", victims: anyTwo, staged: staged[:1], inject: blockDataPath("input"), expect: brokenPair, inContact: true},
		{name: "data path: one does not reach another", victims: anyTwo, staged: staged[:1], inject: blockDataPath("output"), expect: brokenPair, inContact: true},
	}
}

// unreachable expects that the tasks which need other nodes leave the host, unless they have data or are exclusive. The host cannot
// forward requests to them until the repair.
func unreachable(detail string) func([]*cluster.Member) expectation {
	return func(victims []*cluster.Member) expectation {
		host := victims[0].Name()
		return expectation{
			Cause:    host + ": other nodes cannot reach it on the data path" + detail,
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
