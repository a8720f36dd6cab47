package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/lab"
)

// dataPathPort is the default UDP port of the data path, and sparePort the one that takePort moves it to.
const dataPathPort, sparePort = 51820, 41820

// dataPathFaults returns the faults during which a host sends heartbeats, but its containers do not reach those of other hosts.
// The tasks of an unreachable host may be replaced. Those of a broken pair must stay.
func dataPathFaults() []fault {
	const longest = 2 * time.Minute // about half of the faults last until the tasks move
	return []fault{
		{name: "data path: one receives nothing", maxDuration: longest, victims: anyWebHost, inject: blockDataPath("input")},
		{name: "data path: one sends nothing", maxDuration: longest, victims: anyWebHost, inject: blockDataPath("output")},
		{name: "data path: one does not hear another", maxDuration: longest, victims: anyTwo, inject: blockDataPath("input"), inContact: true},
		{name: "data path: one does not reach another", maxDuration: longest, victims: anyTwo, inject: blockDataPath("output"), inContact: true},
		{name: "data path: port taken", maxDuration: longest, victims: anyWebHost, inject: takePort},
	}
}

// blockDataPath makes the first victim drop the packets of the data path at a hook of nftables. With a second victim, it drops only
// those from or to that host.
func blockDataPath(hook string) func(*nemesis, context.Context, []*cluster.Member) (func(context.Context) error, error) {
	return func(n *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
		if err := n.waitRecovered(ctx); err != nil {
			return nil, err
		}
		match := fmt.Sprint("udp dport ", dataPathPort)
		if len(victims) > 1 {
			match += fmt.Sprintf(" ip %s %s", map[string]string{"input": "saddr", "output": "daddr"}[hook], victims[1].Address())
		}
		_, err := victims[0].Run(ctx, fmt.Sprintf("nft 'table ip wall { chain c { type filter hook %s priority 0; %s drop; }; }'", hook, match))
		return func(ctx context.Context) error {
			_, err := victims[0].Run(ctx, "nft delete table ip wall")
			return err
		}, err
	}
}

// takePort moves the data path to a port that another program uses on one host.
func takePort(n *nemesis, ctx context.Context, victims []*cluster.Member) (func(context.Context) error, error) {
	if err := n.waitRecovered(ctx); err != nil {
		return nil, err
	}
	var socket net.PacketConn
	if err := lab.Within(victims[0].MachinePath("/proc/1/ns/net"), func() (err error) {
		socket, err = new(net.ListenConfig).ListenPacket(ctx, "udp4", fmt.Sprint(":", sparePort))
		return err
	}); err != nil {
		return nil, err
	}
	setPort := func(ctx context.Context, port int) error {
		_, err := n.Managers()[0].Run(ctx, fmt.Sprint("ctl swarm update --data-path-port ", port))
		return err
	}
	return func(ctx context.Context) error { return errors.Join(socket.Close(), setPort(ctx, 0)) }, setPort(ctx, sparePort)
}
