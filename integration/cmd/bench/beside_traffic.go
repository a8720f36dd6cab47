package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
)

// noIPVS explains the rows that Docker does not have on some kernels.
const noIPVS = "Docker needs IPVS, which this kernel does not have"

// traffic measures requests and a stream from a container on the second host to one on the third. The stream comes last, because
// it needs the packet size of a real link.
func (t *turn) traffic(ctx context.Context) error {
	_, err := os.Stat(t.Members[0].MachinePath("/proc/1/net/ip_vs")) // Docker has loaded the module, if there is one
	balances := t.engine == skep || err == nil
	flags := "--endpoint-mode dnsrr"
	if balances {
		flags = fmt.Sprintf("--publish %d:%s", firstPort, requestPort)
	}
	p, err := t.startPair(ctx, "plain", flags)
	if err != nil {
		return err
	}
	if err := t.requests(ctx, p, balances); err != nil {
		return err
	}
	for _, m := range t.Members {
		if err := errors.Join(m.SplitPackets(ctx), m.LimitRate(ctx, wireRate)); err != nil {
			return err
		}
	}
	if err := t.stream(ctx, direct, p.direct); err != nil || t.engine != skep {
		return err
	}
	if err := t.do(ctx, "swarm update --data-path-encryption on"); err != nil {
		return err
	}
	if p, err = t.startPair(ctx, "encrypted", ""); err != nil { // a container keeps its packet size
		return err
	}
	return t.stream(ctx, inProcess, p.direct)
}

// startPair starts a sender and a receiver. The service of the receiver gets the flags.
func (t *turn) startPair(ctx context.Context, name, flags string) (p pair, err error) {
	from, to := t.Members[1], t.Members[2]
	p.receiver = name + "-receiver"
	if p.direct.from, err = t.startContainer(ctx, from, name+"-sender", "--endpoint-mode dnsrr"); err != nil {
		return p, err
	}
	if p.direct.to, err = t.startContainer(ctx, to, p.receiver, flags); err != nil {
		return p, err
	}
	p.virtual = p.direct
	return p, poll(ctx, waitTimeout, commandPause, func(ctx context.Context) error {
		text, err := t.run(ctx, to, t.inspect+` -f '{{with index .Services "`+p.receiver+`"}}{{range .Tasks}}{{.EndpointIP}}{{end}} {{.VIP}}{{end}}' bench`)
		p.direct.address, p.virtual.address, _ = strings.Cut(text, " ")
		return errors.Join(err, check(net.ParseIP(p.direct.address) != nil, "addresses of %s: got %q", p.receiver, text))
	})
}

// startContainer creates a service with one container on a host, and returns the file of its network namespace.
func (t *turn) startContainer(ctx context.Context, on *fleets.Member, service, flags string) (string, error) {
	if err := t.do(ctx, fmt.Sprintf("service create -d --name %s --network bench --constraint node.hostname==%s %s %s", service, on.Name(), flags, t.idleTask())); err != nil {
		return "", err
	}
	if err := t.awaitRunning(ctx, service, 1); err != nil {
		return "", err
	}
	file, err := t.namespace(ctx, t, on, service)
	return on.MachinePath(file), err
}

// requests measures each way to the receiver. balances is false if the engine has only the direct one.
func (t *turn) requests(ctx context.Context, p pair, balances bool) (err error) {
	stop, err := startResponder(p.direct.to)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stop()) }()
	container := net.JoinHostPort(p.direct.address, requestPort)
	for _, way := range []struct {
		path string
		load requestLoad
		has  bool
	}{
		{direct, requestLoad{from: p.direct.from, address: container}, true},
		{throughVIP, requestLoad{from: p.direct.from, address: net.JoinHostPort(p.virtual.address, requestPort)}, balances},
		{throughPort, requestLoad{from: t.Members[1].MachinePath("/proc/1/ns/net"), address: fmt.Sprintf("%s:%d", t.Members[0].Address(), firstPort)}, balances},
		{newConnection, requestLoad{from: p.direct.from, address: container, reconnect: true}, true}, // last: it fills the table of connections
	} {
		if !way.has {
			t.figures[way.path+requestRate], t.figures[way.path+requestCPU] = figure{absent: noIPVS}, figure{absent: noIPVS}
			continue
		}
		r, err := way.load.run(ctx, 2*t.pace.ask)
		if err != nil {
			return fmt.Errorf("%s: %w", way.path, err)
		}
		t.set(way.path+requestRate, perSecond, float64(r.Count)/r.Took.Seconds())
		t.set(way.path+requestCPU, "µs", micros(r.Used)/float64(r.Count))
	}
	return nil
}

func (t *turn) stream(ctx context.Context, path string, x stream) error {
	received, took, used, err := x.run(ctx, 2*t.pace.ask)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	t.set(path+streamRate, gigabits, 8*float64(received)/1e9/took.Seconds())
	t.set(path+streamCPU, "s", used.Seconds()*1e9/float64(received))
	return nil
}
