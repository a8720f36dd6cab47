package liveness

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/overlay"
)

const (
	// echoHeaders is the size of the IP header and the ICMP header of a ping.
	echoHeaders = ipv4.HeaderLen + 8
	// pingSocketCapacity holds the answers of one round from all surveyed nodes, in bytes.
	pingSocketCapacity = 16 << 20
)

// A pingSocket sends pings to the routers of other nodes, over the link that carries the packets of containers.
type pingSocket struct {
	descriptor int
	// secret makes the data of the pings to each node different, so that no other node can answer for it.
	secret map[overlay.Number]string
}

// openPing opens a socket in the router, whose namespace has the path router.
func openPing(router string) (*pingSocket, error) {
	s := &pingSocket{descriptor: -1, secret: map[overlay.Number]string{}}
	err := netns.Do(router, func() (err error) {
		s.descriptor, err = unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.IPPROTO_ICMP)
		return err
	})
	if err == nil {
		err = errors.Join(unix.BindToDevice(s.descriptor, overlay.VXLANLink), enlarge(s.descriptor, unix.SO_RCVBUFFORCE, unix.SO_RCVBUF, pingSocketCapacity),
			enlarge(s.descriptor, unix.SO_SNDBUFFORCE, unix.SO_SNDBUF, pingSocketCapacity),
			unix.SetsockoptInt(s.descriptor, unix.SOL_RAW, unix.ICMP_FILTER, ^(1<<ipv4.ICMPTypeEchoReply|1<<ipv4.ICMPTypeEcho)))
	}
	if err != nil {
		s.close()
		return nil, fmt.Errorf("open a socket for pings on link %s: %w", overlay.VXLANLink, err)
	}
	return s, nil
}

// close can be called for a nil socket.
func (s *pingSocket) close() {
	if s != nil {
		_ = unix.Close(s.descriptor) // -1 if it was not opened
	}
}

// MTU returns the size of the largest packet of the link.
func (s *pingSocket) MTU() (int, error) {
	request, err := unix.NewIfreq(overlay.VXLANLink)
	if err != nil {
		return 0, err
	}
	err = unix.IoctlIfreq(s.descriptor, unix.SIOCGIFMTU, request)
	return int(request.Uint32()), err
}

// Ping sends a ping, with the MTU as its sequence number. One that the kernel refuses counts as lost.
func (s *pingSocket) Ping(p Ping) {
	if s.secret[p.Node] == "" {
		s.secret[p.Node] = rand.Text()
	}
	data := make([]byte, p.Size-echoHeaders)
	copy(data, s.secret[p.Node])
	packet, _ := (&icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{Seq: p.MTU, Data: data}}).Marshal(nil) // an echo is always valid
	_ = unix.Sendto(s.descriptor, packet, 0, &unix.SockaddrInet4{Addr: p.Node.NextHop().As4()})
}

// Echoes returns the pings that have come back or arrived since the last call. It does not wait.
func (s *pingSocket) Echoes() (all []Ping, err error) {
	packet := make([]byte, smallPing)
	err = receiveAll(s.descriptor, packet, func(size int, _ unix.Sockaddr) {
		if size < smallPing {
			return
		}
		source := netip.AddrFrom4([4]byte(packet[12:]))
		p := Ping{Node: overlay.Number(binary.BigEndian.Uint16(packet[14:])), Size: size, MTU: int(binary.BigEndian.Uint16(packet[echoHeaders-2:]))}
		p.IsRequest = packet[ipv4.HeaderLen] == byte(ipv4.ICMPTypeEcho) && p.MTU > helloPing
		secret := s.secret[p.Node]
		isAnswer := secret != "" && bytes.HasPrefix(packet[echoHeaders:], []byte(secret))
		if source == p.Node.NextHop() && (p.IsRequest || isAnswer) {
			all = append(all, p)
		}
	})
	return all, err
}
