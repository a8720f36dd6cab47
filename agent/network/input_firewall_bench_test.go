package network

import (
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
)

// BenchmarkInputRules reports the CPU time of operations on a host with input rules, divided by that of the same host while its
// ports ignore the rules. The modes alternate, and each ratio is a median. One thread is client and server, so its CPU time includes
// the work of the kernel in all namespaces. Run it with -benchtime 61x.
func BenchmarkInputRules(b *testing.B) {
	g := newFilteredHost(b)
	const published, target, operations = 9000, 9, 2000
	networktest.Publish(g.swarm.Services[0], networktest.TCP, published, target)
	networktest.Publish(g.swarm.Services[0], networktest.UDP, published, target)
	node, loopback := &unix.SockaddrInet4{Addr: [4]byte{10, 99, 0, 11}, Port: published}, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: target}
	open := func(in *netns.Namespace, kind int, at unix.Sockaddr) (fd int) {
		must(b, in.Do(func() (err error) { fd, err = unix.Socket(unix.AF_INET, kind, 0); return err }))
		b.Cleanup(func() { _ = unix.Close(fd) })
		must(b, unix.Bind(fd, at))
		return fd
	}
	listener := open(g.container.kernel, unix.SOCK_STREAM, &unix.SockaddrInet4{Port: target})
	must(b, unix.Listen(listener, 1))
	data := make([]byte, 1)
	exchange := func(from, in *netns.Namespace, to unix.Sockaddr) func() {
		client, server := open(from, unix.SOCK_DGRAM, &unix.SockaddrInet4{}), open(in, unix.SOCK_DGRAM, &unix.SockaddrInet4{Port: target})
		return func() {
			must(b, unix.Sendto(client, data, 0, to))
			_, peer, err := unix.Recvfrom(server, data, 0)
			must(b, err)
			must(b, unix.Sendto(server, data, 0, peer))
			_, err = unix.Read(client, data)
			must(b, err)
		}
	}
	connect := func() {
		client, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
		must(b, err)
		must(b, unix.SetsockoptLinger(client, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}))
		must(b, unix.Connect(client, node))
		accepted, _, err := unix.Accept(listener)
		must(b, err)
		_, _ = unix.Close(client), unix.Close(accepted)
	}
	kinds := map[string]func(){"connect": connect, "established": exchange(g.clients[0], g.container.kernel, node), "loopback": exchange(g.kernel, g.kernel, loopback)}
	cpuTime := func(operation func()) float64 {
		var before, after unix.Timespec
		must(b, g.clients[0].Do(func() error {
			_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &before)
			for range operations {
				operation()
			}
			return unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &after)
		}))
		return float64(after.Nano() - before.Nano())
	}
	ratios := map[string][]float64{}
	for index := uint64(2); b.Loop(); {
		times := map[string]map[bool]float64{"connect": {}, "established": {}, "loopback": {}}
		for range 2 {
			index++
			g.swarm.IgnoresInput = (index/2)%2 == 0 // each mode comes first in half of the rounds
			g.set(g.swarm, index)
			g.applied()
			must(b, g.kernel.ConntrackTableFlush(netlink.ConntrackTable))
			for name, operation := range kinds {
				times[name][g.swarm.IgnoresInput] = cpuTime(operation)
			}
		}
		for name, t := range times {
			ratios[name] = append(ratios[name], t[false]/t[true])
		}
	}
	for name, all := range ratios {
		slices.Sort(all)
		b.ReportMetric(all[len(all)/2], name+"-ratio")
	}
}
