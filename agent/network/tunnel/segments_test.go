package tunnel

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/skep-project/skep/agent/network/overlay"
)

// A testSegment is a TCP packet between containers of the nodes 1 and 2.
type testSegment struct {
	ipv6     bool
	flags    byte
	sequence uint32
	options  int // in bytes, a multiple of 4
	content  []byte
}

// frame returns the packet with valid checksums.
func (s testSegment) frame() []byte {
	to, from := overlay.Number(2).HardwareAddr(), overlay.Number(1).HardwareAddr()
	b := append(to.Bytes(), from.Bytes()...)
	size := tcpSize + s.options + len(s.content)
	if s.ipv6 {
		b = binary.BigEndian.AppendUint16(b, unix.ETH_P_IPV6)
		ip := make([]byte, ipv6Size)
		ip[0], ip[6], ip[7], ip[8], ip[24] = 6<<4, unix.IPPROTO_TCP, 64, 0xfd, 0xfe
		binary.BigEndian.PutUint16(ip[4:], uint16(size))
		b = append(b, ip...)
	} else {
		b = binary.BigEndian.AppendUint16(b, unix.ETH_P_IP)
		ip := make([]byte, ipv4Size)
		ip[0], ip[6], ip[8], ip[9] = 0x45, 0x40, 64, unix.IPPROTO_TCP
		binary.BigEndian.PutUint16(ip[2:], uint16(ipv4Size+size))
		copy(ip[12:], []byte{10, 0, 1, 11, 10, 0, 1, 12})
		addIPv4Checksum(ip)
		b = append(b, ip...)
	}
	start := len(b)
	tcp := make([]byte, tcpSize+s.options)
	copy(tcp, []byte{0x12, 0x34, 0, 80})
	binary.BigEndian.PutUint32(tcp[tcpSequence:], s.sequence)
	tcp[tcpOffset], tcp[tcpFlags], tcp[14] = byte(len(tcp)/4)<<4, s.flags, 0xff
	b = append(append(b, tcp...), s.content...)
	binary.BigEndian.PutUint16(b[start+tcpChecksum:], ^fold(sum(sumAddresses(b[ethernetSize:start], unix.IPPROTO_TCP, size), b[start:])))
	return b
}

// merge returns what the kernel would get for frames.
func merge(frames [][]byte) (merged [][]byte) {
	var m merger
	for _, f := range frames {
		if m.add(f) {
			continue
		}
		if parts := m.take(); len(parts) > 0 {
			merged = append(merged, slices.Concat(parts...))
		}
		m.start(append(make([]byte, virtioSize), f...))
	}
	return append(merged, slices.Concat(m.take()...))
}

// divide returns the packets of frames from the kernel.
func divide(t interface{ Fatalf(string, ...any) }, frames [][]byte) (packets [][]byte) {
	for _, f := range frames {
		s := newSegments(slices.Clone(f))
		if s.isEmpty() {
			t.Fatalf("no packets in %x", f)
		}
		for !s.isEmpty() {
			b := make([]byte, maxFrame)
			packets = append(packets, b[:s.next(b)])
		}
	}
	return packets
}

func TestMergedPacketsAreDividedIntoTheSameOnes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		x := testSegment{ipv6: rapid.Bool().Draw(t, "IPv6"), options: 4 * rapid.IntRange(0, 10).Draw(t, "options"), sequence: rapid.Uint32().Draw(t, "sequence")}
		size := rapid.IntRange(1, 1400).Draw(t, "size")
		var frames [][]byte
		for i := range rapid.IntRange(1, 100).Draw(t, "packets") {
			x.flags = rapid.SampledFrom([]byte{tcpFlagACK, tcpFlagACK, tcpFlagACK, tcpFlagACK | tcpFlagPSH, tcpFlagACK | tcpFlagFIN}).Draw(t, "flags")
			x.content = bytes.Repeat([]byte{byte(i)}, rapid.SampledFrom([]int{size, size, size, rapid.IntRange(0, size).Draw(t, "less")}).Draw(t, "content"))
			frames = append(frames, x.frame())
			x.sequence += uint32(len(x.content))
		}
		got := divide(t, merge(frames))
		if len(got) != len(frames) {
			t.Fatalf("%d packets; want %d", len(got), len(frames))
		}
		for i, want := range frames {
			if !x.ipv6 { // the kernel counts the packets of a frame
				binary.BigEndian.PutUint16(want[ethernetSize+4:], binary.BigEndian.Uint16(got[i][ethernetSize+4:]))
				addIPv4Checksum(want[ethernetSize : ethernetSize+ipv4Size])
			}
			if !bytes.Equal(got[i], want) {
				t.Fatalf("packet %d:\n%x\nwant\n%x", i, got[i], want)
			}
		}
	})
}

func TestPacketsOfOneStreamAreMerged(t *testing.T) {
	for _, ipv6 := range []bool{false, true} {
		var frames [][]byte
		for i := range 10 {
			frames = append(frames, testSegment{ipv6: ipv6, flags: tcpFlagACK, sequence: uint32(1000 * i), content: make([]byte, 1000)}.frame())
		}
		if merged := merge(frames); len(merged) != 1 {
			t.Errorf("IPv6 %v: %d frames for the kernel; want 1", ipv6, len(merged))
		}
	}
}
