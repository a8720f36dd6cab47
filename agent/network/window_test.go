package network

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/internal/containerip"
)

// TestConnectionsSurviveAPacketOutsideOfTheirWindow: networks deliver late copies of packets. The kernel's connection
// tracking calls them invalid and does not translate their addresses, so their receiver could reset the connection. The
// router is that of a former version.
func TestConnectionsSurviveAPacketOutsideOfTheirWindow(t *testing.T) {
	w := newWire(t)
	h, s := w.host(1), networktest.NewSwarm("10.99.0.11")
	web := s.Network("web", "10.0.1.0/24")
	web.Ipv6 = true
	api := s.Service("api", web, "10.0.1.2")
	networktest.Publish(api, networktest.TCP, 83, 83)
	networktest.Publish(api, networktest.TCP, 84, 84)
	serverTask := s.Task(1, api, web, "10.0.1.11")
	clientTask := s.Task(1, s.Service("client", web, "10.0.1.3"), web, "10.0.1.13")
	h.set(s, 1)
	server, client := h.attach("server", serverTask), h.attach("client", clientTask)
	h.stop()
	makeFormer(t, h)
	h.start()
	h.set(s, 2)
	must(t, h.manager.await(t.Context(), networktest.TaskID(serverTask)))
	for _, test := range []struct {
		name    string
		client  *netns.Namespace
		address string
	}{
		{"virtual address", client.kernel, "10.0.1.2:81"},
		{"virtual IPv6 address", client.kernel, net.JoinHostPort(containerip.ToIPv6(netip.MustParseAddr("10.0.1.2")).String(), "82")},
		{"published port", w.Outside, "10.99.0.11:83"},
		{"published port over IPv6", w.Outside, "[fd99::11]:84"},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := dial(t, testContainer{kernel: test.client}, test.address, server)
			for range 10 { // the reset can arrive after the next packet
				if t.Failed() {
					return
				}
				sendOutsideOfWindow(t, server.kernel, c.server)
				c.exchange(t, 10)
				sendOutsideOfWindow(t, test.client, c.client)
				c.exchange(t, 10)
			}
		})
	}
}

// makeFormer gives a host the settings and rules of a version that did not expect such packets.
func makeFormer(t *testing.T, h *host) {
	t.Helper()
	must(t, netns.Do(h.manager.RouterNamespace(), func() error { return netns.SetSysctl("netfilter/nf_conntrack_tcp_be_liberal", "0") }))
	must(t, h.kernel.Do(func() error {
		return networktest.Nft(t.Context(), "flush chain ip skep input; flush chain ip skep forward; flush chain ip6 skep input; flush chain ip6 skep forward")
	}))
}

// sendOutsideOfWindow sends a segment of a connection whose sequence number is 50 MB too high.
func sendOutsideOfWindow(t *testing.T, from *netns.Namespace, c net.Conn) {
	t.Helper()
	source, destination := c.LocalAddr().(*net.TCPAddr), c.RemoteAddr().(*net.TCPAddr)
	sent, received := sequenceNumbers(t, c.(*net.TCPConn))
	segment := make([]byte, 24)
	binary.BigEndian.PutUint16(segment, uint16(source.Port))
	binary.BigEndian.PutUint16(segment[2:], uint16(destination.Port))
	binary.BigEndian.PutUint32(segment[4:], sent+50_000_000)
	binary.BigEndian.PutUint32(segment[8:], received)
	segment[12], segment[13], segment[14] = 5<<4, 0x18, 1 // length of the header; flags PSH and ACK; window
	network, a, b := "ip4:tcp", source.IP.To4(), destination.IP.To4()
	if a == nil {
		network, a, b = "ip6:tcp", source.IP, destination.IP
	}
	binary.BigEndian.PutUint16(segment[16:], checksum(slices.Concat(a, b, []byte{0, unix.IPPROTO_TCP, 0, byte(len(segment))}, segment)))
	must(t, from.Do(func() error {
		raw, err := net.ListenPacket(network, "")
		if err != nil {
			return err
		}
		_, err = raw.WriteTo(segment, &net.IPAddr{IP: destination.IP})
		return errors.Join(err, raw.Close())
	}))
}

// checksum returns the checksum of IP for an even number of bytes.
func checksum(b []byte) uint16 {
	sum := uint32(0)
	for word := range slices.Chunk(b, 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}

// sequenceNumbers returns the numbers of the next bytes that a connection sends and receives.
func sequenceNumbers(t *testing.T, c *net.TCPConn) (sent, received uint32) {
	t.Helper()
	const receiveQueue, sendQueue, offWithoutProbe = 1, 2, -1 // of TCP_REPAIR
	raw, err := c.SyscallConn()
	must(t, err)
	read := func(fd, queue int) (uint32, error) {
		if err := unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_REPAIR_QUEUE, queue); err != nil {
			return 0, err
		}
		n, err := unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_QUEUE_SEQ)
		return uint32(n), err
	}
	var failed error
	must(t, raw.Control(func(fd uintptr) {
		if failed = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_REPAIR, 1); failed != nil {
			return
		}
		var sendErr, receiveErr error
		sent, sendErr = read(int(fd), sendQueue)
		received, receiveErr = read(int(fd), receiveQueue)
		failed = errors.Join(sendErr, receiveErr, unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_REPAIR, offWithoutProbe))
	}))
	must(t, failed)
	return sent, received
}
