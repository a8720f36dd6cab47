package floating

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

const (
	// maxPackets limits the packets that one step reads, so that a flood cannot delay the other addresses. The rest waits.
	maxPackets = 256
	// maxPacketSize holds an answer with its usual options.
	maxPacketSize = 512
)

// A socket asks for one address on a link, and announces it.
type socket struct {
	fd   int
	link link

	request, announcement packet
	// parse returns the machine that has the address according to a received packet, or nil.
	parse func(p packet, control []byte) net.HardwareAddr
}

type packet struct {
	data []byte
	peer unix.Sockaddr
}

func (h *host) openSocket(l link, a netip.Addr) (*socket, error) {
	open := h.openARP
	if a.Is6() {
		open = h.openNDP
	}
	s, err := open(l, a)
	if err != nil {
		return nil, fmt.Errorf("open a socket on link %s: %w", l.name, err)
	}
	return s, nil
}

func (s *socket) close()          { _ = unix.Close(s.fd) } // it has no unsent data
func (s *socket) ask() error      { return s.send(s.request) }
func (s *socket) announce() error { return s.send(s.announcement) }

func (s *socket) send(p packet) error {
	// With ENOBUFS the packet is lost, as it can be on its way.
	if err := unix.Sendto(s.fd, p.data, 0, p.peer); err != nil && !errors.Is(err, unix.ENOBUFS) {
		return fmt.Errorf("send on link %s: %w", s.link.name, err)
	}
	return nil
}

// answers returns the senders of the answers and announcements since the last call. It does not wait.
func (s *socket) answers() (senders []net.HardwareAddr, err error) {
	data, control := make([]byte, maxPacketSize), make([]byte, unix.CmsgSpace(4))
	for range maxPackets {
		size, controlSize, _, from, err := unix.Recvmsg(s.fd, data, control, 0)
		if errors.Is(err, unix.EAGAIN) {
			break
		}
		if err != nil {
			return nil, fmt.Errorf("receive on link %s: %w", s.link.name, err)
		}
		if sender := s.parse(packet{data[:size], from}, control[:controlSize]); sender != nil {
			senders = append(senders, slices.Clone(sender))
		}
	}
	return senders, nil
}

// filterByAddress drops the packets that lack the last four bytes of an address at an offset. On a large LAN, they would fill the
// socket, and the kernel would drop the holder's answers.
func filterByAddress(fd int, offset uint32, a netip.Addr) error {
	b := a.As16()
	program := [...]unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: offset},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: binary.BigEndian.Uint32(b[12:]), Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: maxPacketSize},
		{Code: unix.BPF_RET | unix.BPF_K},
	}
	return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]})
}
