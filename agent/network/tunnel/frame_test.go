package tunnel

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/overlay"
)

// packetOf returns the VXLAN packet with a frame.
func packetOf(t interface{ Fatalf(string, ...any) }, frame []byte) []byte {
	packet := append(make([]byte, outerSize), frame...)
	if !encapsulate(packet) {
		t.Fatalf("refused %x", frame)
	}
	return packet
}

func TestFramesGetTheHeadersOfTheKernel(t *testing.T) {
	t.Parallel()
	got := packetOf(t, testSegment{flags: tcpFlagACK, content: []byte("x")}.frame())[:outerSize]
	want, err := hex.DecodeString("4500005b000040004011ae68" + "c6130001" + "c6130002" + "12b512b500470000" + "0800000000004d00")
	must(t, err)
	if !bytes.Equal(got, want) {
		t.Errorf("headers %x; want %x", got, want)
	}
}

func TestOnlyFramesToNodesLeaveTheTunnelLink(t *testing.T) {
	t.Parallel()
	self, to := overlay.Number(1).HardwareAddr(), overlay.Number(300)
	for _, tt := range []struct {
		name     string
		to, from overlay.HardwareAddr
		want     string // the tunnel address; empty: refused
	}{
		{"a node", to.HardwareAddr(), self, "198.19.1.44"},
		{"a question for its IPv6 next hop", to.SolicitedHardwareAddr(), self, "198.19.1.44"},
		{"a question for another address", overlay.HardwareAddr{0x33, 0x33, 0xff, 1, 1, 44}, self, ""},
		{"all", overlay.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}, self, ""},
		{"a container", overlay.ContainerHardwareAddr(netip.MustParseAddr("10.0.1.11")), self, ""},
		{"from a container", to.HardwareAddr(), overlay.ContainerHardwareAddr(netip.MustParseAddr("10.0.1.11")), ""},
	} {
		packet := append(make([]byte, outerSize), append(append(tt.to.Bytes(), tt.from.Bytes()...), 8, 6)...)
		got := ""
		if encapsulate(packet) {
			got = netip.AddrFrom4([4]byte(packet[16:20])).String()
		}
		if got != tt.want {
			t.Errorf("%s: to %q; want %q", tt.name, got, tt.want)
		}
	}
}

func TestReceivedPacketsNeedTheHardwareAddressOfTheirSender(t *testing.T) {
	t.Parallel()
	frame := testSegment{flags: tcpFlagACK, content: []byte("x")}.frame()
	if !decapsulate(packetOf(t, frame)) {
		t.Error("refused a correct packet")
	}
	for name, change := range map[string]func(packet []byte){
		"another sender":     func(b []byte) { b[15]++ },
		"another VXLAN id":   func(b []byte) { b[outerSize-2]++ },
		"no VXLAN id":        func(b []byte) { b[outerSize-8] = 0 },
		"another port":       func(b []byte) { b[ipv4Size+3]++ },
		"another protocol":   func(b []byte) { b[9] = unix.IPPROTO_TCP },
		"a fragment":         func(b []byte) { b[7] = 1 },
		"the first fragment": func(b []byte) { b[6] |= 0x20 },
		"IPv6":               func(b []byte) { b[0] = 6 << 4 },
	} {
		packet := packetOf(t, frame)
		if change(packet); decapsulate(packet) {
			t.Errorf("accepted a packet with %s", name)
		}
	}
}

// FuzzReceivedPackets passes two packets of another host to the kernel, as the tunnel process does.
func FuzzReceivedPackets(f *testing.F) {
	for _, x := range []testSegment{{}, {ipv6: true}, {options: 12}} {
		x.flags, x.content = tcpFlagACK, []byte("first")
		first := packetOf(f, x.frame())
		x.sequence, x.content = uint32(len(x.content)), []byte("next")
		f.Add(first, packetOf(f, x.frame()))
		f.Add(first, first[:len(first)-1])
		f.Add(first[:outerSize+ethernetSize], first[:outerSize])
	}
	f.Fuzz(func(t *testing.T, first, second []byte) {
		var frames [][]byte
		size := 0
		for _, packet := range [][]byte{first, second} {
			if decapsulate(packet) {
				frames = append(frames, packet[outerSize:])
				size += len(packet) - outerSize
			}
		}
		if len(frames) == 0 {
			return
		}
		merged := merge(frames)
		if len(merged) == len(frames) {
			for i, b := range merged {
				if !bytes.Equal(b[:virtioSize], make([]byte, virtioSize)) || !bytes.Equal(b[virtioSize:], frames[i]) {
					t.Errorf("frame %d for the kernel: %x; want %x", i, b, frames[i])
				}
			}
			return
		}
		got := divide(t, merged)
		if len(got) != 2 || len(got[0])+len(got[1]) != size {
			t.Errorf("the kernel would divide %x into %x; want %x", merged, got, frames)
		}
	})
}

// FuzzFramesFromKernel divides what the kernel could write into packets.
func FuzzFramesFromKernel(f *testing.F) {
	for _, ipv6 := range []bool{false, true} {
		x := testSegment{ipv6: ipv6, flags: tcpFlagACK, content: make([]byte, 100)}
		first := x.frame()
		x.sequence = 100
		f.Add(merge([][]byte{first, x.frame()})[0])
		f.Add(merge([][]byte{first})[0])
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) > maxFromKernel {
			return
		}
		content := 0
		packet := make([]byte, maxFrame)
		for s := newSegments(b); !s.isEmpty(); {
			before := len(s.content)
			size := s.next(packet)
			if len(s.content) >= before || size > maxFrame {
				t.Fatalf("a packet of %d bytes left %d of %d", size, len(s.content), before)
			}
			content += before - len(s.content)
		}
		if content > len(b) {
			t.Errorf("%d bytes of content in %d", content, len(b))
		}
	})
}

func TestChecksumEqualsTheDefinition(t *testing.T) {
	t.Parallel()
	b := make([]byte, 100)
	for i := range b {
		b[i] = byte(255 - i%7*31)
	}
	for size := range b {
		want := uint32(0)
		for i := 0; i < size; i += 2 {
			word := [2]byte{b[i]}
			if i+1 < size {
				word[1] = b[i+1]
			}
			want += uint32(binary.BigEndian.Uint16(word[:]))
		}
		for want > 0xffff {
			want = want>>16 + want&0xffff
		}
		if got := fold(sum(0, b[:size])); uint32(got) != want {
			t.Errorf("sum of %d bytes: %#x; want %#x", size, got, want)
		}
	}
}
