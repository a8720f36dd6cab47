package tunnel

import (
	"bytes"
	"os"
	"slices"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// TestPacketsOfSeveralHostsArriveAtTheSameTime: WireGuard has a goroutine for each host that writes its packets.
func TestPacketsOfSeveralHostsArriveAtTheSameTime(t *testing.T) {
	t.Parallel()
	const hosts, writes, offset = 4, 200, 16
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	must(t, err)
	link, kernel := os.NewFile(uintptr(fds[0]), "link"), os.NewFile(uintptr(fds[1]), "kernel")
	defer link.Close()
	defer kernel.Close()
	l := &tapLink{file: link}
	l.raw, err = link.SyscallConn()
	must(t, err)

	var want [][]byte
	var writing sync.WaitGroup
	for host := range hosts {
		x := testSegment{flags: tcpFlagACK, content: bytes.Repeat([]byte{byte('a' + host)}, 100)}
		first := x.frame()
		x.sequence = 100
		frames := [][]byte{first, x.frame()}
		want = append(want, merge([][]byte{slices.Clone(frames[0]), slices.Clone(frames[1])})[0])
		writing.Go(func() {
			for range writes {
				var packets [][]byte
				for _, f := range frames {
					packets = append(packets, append(make([]byte, offset), packetOf(t, f)...))
				}
				if _, err := l.Write(packets, offset); err != nil {
					t.Error(err)
				}
			}
		})
	}
	got := make([]byte, maxFromKernel)
	for range hosts * writes {
		n, err := kernel.Read(got)
		must(t, err)
		if !slices.ContainsFunc(want, func(w []byte) bool { return bytes.Equal(w, got[:n]) }) {
			t.Fatalf("the kernel received %x; want the packets of one host", got[:n])
		}
	}
	writing.Wait()
}
