package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
)

// noIPVS explains the rows that Docker does not have on some kernels.
const noIPVS = "Docker needs IPVS, which this kernel does not have"

// startTraffic starts a container on the second host, and one on the third that answers its requests until Close.
func (r *rival) startTraffic(ctx context.Context) (err error) {
	_, err = os.Stat(r.Members[0].MachinePath("/proc/1/net/ip_vs")) // Docker has loaded the module, if there is one
	r.balances = r.engine == skep || err == nil
	flags := "--endpoint-mode dnsrr"
	if r.balances {
		flags = fmt.Sprintf("--publish %d:%s", firstPort, requestPort)
	}
	if r.pair, err = r.startPair(ctx, "plain", flags); err == nil {
		r.stopResponder, err = startResponder(r.pair.direct.to)
	}
	return err
}

// limitLinks gives the hosts the packet size and the rate of a real link, which streams need.
func (r *rival) limitLinks(ctx context.Context) error {
	for _, m := range r.Members {
		if err := errors.Join(m.SplitPackets(ctx), m.LimitRate(ctx, wireRate)); err != nil {
			return err
		}
	}
	return nil
}

func (r *rival) plainStream(ctx context.Context) error {
	return r.stream(ctx, direct, r.pair.direct, r.pace.ask/3)
}

// encryptedStream turns the encryption of Skep on.
func (r *rival) encryptedStream(ctx context.Context) error {
	if err := r.do(ctx, "swarm update --data-path-encryption on"); err != nil {
		return err
	}
	p, err := r.startPair(ctx, "encrypted", "") // a container keeps its packet size
	if err != nil {
		return err
	}
	return r.stream(ctx, inProcess, p.direct, 2*r.pace.ask)
}

// startPair starts a sender and a receiver. The service of the receiver gets the flags.
func (r *rival) startPair(ctx context.Context, name, flags string) (p pair, err error) {
	from, to := r.Members[1], r.Members[2]
	p.receiver = name + "-receiver"
	if p.direct.from, err = r.startContainer(ctx, from, name+"-sender", "--endpoint-mode dnsrr"); err != nil {
		return p, err
	}
	if p.direct.to, err = r.startContainer(ctx, to, p.receiver, flags); err != nil {
		return p, err
	}
	p.virtual = p.direct
	return p, poll(ctx, waitTimeout, commandPause, func(ctx context.Context) error {
		text, err := r.run(ctx, to, r.inspect+` -f '{{with index .Services "`+p.receiver+`"}}{{range .Tasks}}{{.EndpointIP}}{{end}} {{.VIP}}{{end}}' bench`)
		p.direct.address, p.virtual.address, _ = strings.Cut(text, " ")
		return errors.Join(err, check(net.ParseIP(p.direct.address) != nil, "addresses of %s: got %q", p.receiver, text))
	})
}

// startContainer creates a service with one container on a host, and returns the file of its network namespace.
func (r *rival) startContainer(ctx context.Context, on *fleets.Member, service, flags string) (string, error) {
	if err := r.do(ctx, fmt.Sprintf("service create -d --name %s --network bench --constraint node.hostname==%s %s %s", service, on.Name(), flags, r.idleTask())); err != nil {
		return "", err
	}
	if err := r.awaitRunning(ctx, service, 1); err != nil {
		return "", err
	}
	file, err := r.namespace(ctx, r, on, service)
	return on.MachinePath(file), err
}

// requests measures each way to the receiver, in a random order.
func (r *rival) requests(ctx context.Context) error {
	from := r.pair.direct.from
	loads := map[string]requestLoad{
		direct:      {from: from, address: net.JoinHostPort(r.pair.direct.address, requestPort)},
		throughVIP:  {from: from, address: net.JoinHostPort(r.pair.virtual.address, requestPort)},
		throughPort: {from: r.Members[1].MachinePath("/proc/1/ns/net"), address: fmt.Sprintf("%s:%d", r.Members[0].Address(), firstPort)},
	}
	paths := slices.Collect(maps.Keys(loads))
	rand.Shuffle(len(paths), func(i, j int) { paths[i], paths[j] = paths[j], paths[i] })
	for _, path := range paths {
		if path != direct && !r.balances {
			r.figures[path+requestRate], r.figures[path+requestCPU] = figure{absent: noIPVS}, figure{absent: noIPVS}
		} else if err := r.request(ctx, path, loads[path]); err != nil {
			return err
		}
	}
	return nil
}

// newConnections fills the table of connections, so it comes after requests.
func (r *rival) newConnections(ctx context.Context) error {
	return r.request(ctx, newConnection, requestLoad{from: r.pair.direct.from, address: net.JoinHostPort(r.pair.direct.address, requestPort), reconnect: true})
}

func (r *rival) request(ctx context.Context, path string, load requestLoad) error {
	count, err := load.run(ctx, r.pace.ask/6)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	r.add(path+requestRate, perSecond, float64(count.Count)/count.Took.Seconds())
	r.add(path+requestCPU, "µs", micros(count.Used)/float64(count.Count))
	return nil
}

func (r *rival) stream(ctx context.Context, path string, x stream, period time.Duration) error {
	received, took, used, err := x.run(ctx, period)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	r.add(path+streamRate, gigabits, 8*float64(received)/1e9/took.Seconds())
	r.add(path+streamCPU, "s", used.Seconds()*1e9/float64(received))
	return nil
}
