package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The paths between two hosts, and the metrics of each.
const (
	bareWire       = "bare wire"
	plainVXLAN     = "plain VXLAN"
	virtualAddress = "plain VXLAN through a virtual address"
	encryptedVXLAN = "encrypted VXLAN"

	wireRate = 10 // in Gbit/s, as many network cards of servers have it

	streamRate = ": one TCP stream"
	streamCPU  = ": CPU a GB"
	slowerThan = ": times as slow as "
)

// effectEverywhere is the time from the log entry that changes a network until the change is in force in the kernel of
// every node. Each node measures it.
const effectEverywhere = "commit to effect on all nodes"

// networks measures the networks of lab hosts: one TCP stream on each path between two of them, and
// the time until a published port works at all of them.
func networks(ctx context.Context, env *environment) error {
	receiver, err := env.measurePaths(ctx)
	if err == nil {
		err = env.measureHostPorts(ctx, receiver)
	}
	if err != nil {
		return errors.Join(err, errors.New(env.hosts.Logs(4<<10)))
	}
	return nil
}

// measurePaths returns the name of a service that receives streams.
func (env *environment) measurePaths(ctx context.Context) (receiver string, err error) {
	for _, m := range env.hosts.Members {
		if err := errors.Join(m.SplitPackets(ctx), m.LimitRate(ctx, wireRate)); err != nil {
			return "", err
		}
	}
	from, to := env.hosts.Members[1], env.hosts.Members[2]
	const ofHost = "/proc/1/ns/net"
	wire, err := env.measureStream(ctx, bareWire, stream{from.MachinePath(ofHost), to.MachinePath(ofHost), to.Address().String()})
	if err != nil {
		return "", err
	}
	if _, err := env.hosts.Members[0].Run(ctx, "ctl network create bench"); err != nil {
		return "", err
	}
	off, err := env.startPair(ctx, "off", from, to)
	if err != nil {
		return "", err
	}
	vxlan, err := env.measureStream(ctx, plainVXLAN, off.direct)
	if err != nil {
		return "", err
	}
	balanced, err := env.measureStream(ctx, virtualAddress, off.virtual)
	if err != nil {
		return "", err
	}
	on, err := env.startPair(ctx, "on", from, to)
	if err != nil {
		return "", err
	}
	encrypted, err := env.measureEncryption(ctx, on.direct, from)
	if err == nil {
		err = env.measureRestart(ctx, on.direct, from)
	}
	if err != nil {
		return "", err
	}
	env.record(plainVXLAN+slowerThan+bareWire, "×", plain, wire/vxlan)
	env.record(virtualAddress+slowerThan+plainVXLAN, "×", plain, vxlan/balanced)
	env.record(encryptedVXLAN+slowerThan+plainVXLAN, "×", plain, vxlan/encrypted)
	return on.receiver, nil
}

// measureStream returns the throughput of a stream in Gbit/s.
func (env *environment) measureStream(ctx context.Context, path string, x stream) (float64, error) {
	received, took, used, err := x.run(ctx, env.pace.ask)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", path, err)
	}
	bytes := float64(received)
	env.record(path+streamRate, gigabits, plain, 8*bytes/1e9/took.Seconds())
	env.record(path+streamCPU, "s", plain, used.Seconds()*1e9/bytes)
	return 8 * bytes / 1e9 / took.Seconds(), nil
}

// A pair is two services in one network, with a container each.
type pair struct {
	direct, virtual stream // to the address of the container, and to that of its service
	receiver        string // name of the service
}

// startPair sets the encryption of the swarm and then starts containers: they keep the packet size
// that fits the setting at their start.
func (env *environment) startPair(ctx context.Context, encryption string, from, to *fleets.Member) (p pair, err error) {
	if _, err := env.hosts.Members[0].Run(ctx, "ctl swarm update --data-path-encryption "+encryption); err != nil {
		return p, err
	}
	if p.direct.from, _, _, err = env.startContainer(ctx, "sender-"+encryption, from); err != nil {
		return p, err
	}
	p.receiver = "receiver-" + encryption
	p.virtual.from = p.direct.from
	p.direct.to, p.direct.address, p.virtual.address, err = env.startContainer(ctx, p.receiver, to)
	p.virtual.to = p.direct.to
	return p, err
}

// startContainer creates a service with one container on a host. It returns the file of the
// container's namespace, and the addresses of container and service.
func (env *environment) startContainer(ctx context.Context, service string, on *fleets.Member) (namespace, address, virtual string, err error) {
	var answers []string
	for _, line := range []string{
		"ctl service create -q --no-resolve-image --update-monitor 1s --stop-grace-period 1s --network bench --constraint node.hostname==" +
			on.Name() + " --name " + service + " alpine httpd -f -p 8080 -h /tmp",
		"ctl service ps -q --no-trunc " + service,
		`ctl network inspect -f '{{with index .Services "` + service + `"}}{{range .Tasks}}{{.EndpointIP}}{{end}} {{.VIP}}{{end}}' bench`,
	} {
		text, err := env.hosts.Members[0].Run(ctx, line)
		if err != nil {
			return "", "", "", err
		}
		answers = append(answers, strings.TrimSpace(text))
	}
	address, virtual, _ = strings.Cut(answers[2], " ")
	return on.MachinePath("/run/skep/netns/" + answers[1]), address, virtual, nil
}

// manyNodes measures the same with many hosts. The container of the published port runs on the manager, and the
// other nodes send connections there.
func manyNodes(ctx context.Context, env *environment) error {
	manager := env.hosts.Members[0]
	_, err := manager.Run(ctx, "ctl network create bench")
	if err == nil {
		_, _, _, err = env.startContainer(ctx, "receiver", manager)
	}
	if err == nil {
		err = env.measureHostPorts(ctx, "receiver")
	}
	if err != nil {
		return errors.Join(err, errors.New(env.hosts.Logs(1<<10)))
	}
	return nil
}

// measureHostPorts changes the published port of a service several times, and checks that it works at every
// host.
func (env *environment) measureHostPorts(ctx context.Context, service string) error {
	cc, err := env.hosts.Members[0].Dial()
	if err != nil {
		return err
	}
	defer cc.Close()
	before, err := readUpdates(ctx, env.hosts.Members)
	if err != nil {
		return err
	}
	busy, system, err := busyTime()
	if err != nil {
		return err
	}
	var slowest, atNode []time.Duration
	for i := range env.pace.ones + 1 {
		port := uint16(firstPort + i) //nolint:gosec // there are few
		err := updateAt(ctx, controlv1.NewControlClient(cc), service, func(v *controlv1.ServiceView) { v.GetService().GetSpec().Ports = publish(port) }, false)
		if err != nil {
			return err
		}
		if !wait.Sleep(ctx, updateTime) { // the test would take CPU time from the nodes
			return context.Cause(ctx)
		}
		if err := env.awaitPort(ctx, port); err != nil {
			return err
		}
		after, err := awaitUpdates(ctx, env.hosts.Members, before)
		if err != nil {
			return err
		}
		if i > 0 { // the first port can also create the router of a node
			all, one := sinceCommit(before, after)
			slowest, atNode = append(slowest, all), append(atNode, one)
		}
		before = after
	}
	busyAfter, systemAfter, err := busyTime()
	if err != nil {
		return err
	}
	env.book.system = float64(systemAfter-system) / float64(busyAfter-busy)
	for i := range slowest {
		env.record(effectEverywhere, "ms", cpu, millis(slowest[i]))
		env.record(nodeUpdate, "ms", cpu, millis(atNode[i]))
	}
	return nil
}

// awaitPort waits until a published port works at every host. It asks seldom, because the hosts share the
// CPUs with this process.
func (env *environment) awaitPort(ctx context.Context, port uint16) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, m := range env.hosts.Members {
		address := netip.AddrPortFrom(m.Address(), port).String()
		g.Go(func() error {
			return fleets.Until(ctx, waitTimeout, func(context.Context) error {
				c, err := net.DialTimeout("tcp4", address, dialTimeout)
				if err != nil {
					return err
				}
				return c.Close()
			})
		})
	}
	return g.Wait()
}

// updateTime is longer than all nodes usually take for a change.
const updateTime = 200 * time.Millisecond

// firstPort is the first port that measureHostPorts publishes.
const firstPort = 8000

func publish(port uint16) []*modelv1.PublishedPort {
	return []*modelv1.PublishedPort{{Published: uint32(port), Target: 8080, Protocol: modelv1.PortProtocol_PORT_PROTOCOL_TCP}}
}

// promptly waits for something that takes a few milliseconds.
func promptly(ctx context.Context, what string, ok func() bool) error {
	ctx, stop := context.WithTimeoutCause(ctx, waitTimeout, fmt.Errorf("waited %v for %s", waitTimeout, what))
	defer stop()
	for !ok() {
		if !wait.Sleep(ctx, time.Millisecond) {
			return context.Cause(ctx)
		}
	}
	return nil
}
