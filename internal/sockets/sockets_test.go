package sockets

import (
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strings"
	"testing"
	"testing/iotest"
)

const table = `  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0A09087F:1E61 0100007F:0001 01 00000000:00000000 00:00000000 00000000     0        0 11 1
   1: 0100007F:0001 0A09087F:1E61 01 00000000:00000000 00:00000000 00000000  1000        0 12 1
   2: 0100007F:0002 0A09087F:1E61 05 00000000:00000000 00:00000000 00000000     0        0 0 1
   3: 0100007F:0003 0A09087F:1E61 01 00000000:00000000 00:00000000 00000000     0        0 0 1
   4: 0000000000000000FFFF00000100007F:0004 0000000000000000FFFF00000A09087F:1E61 01 00000000:00000000 00:00000000 00000000  1001        0 13 1
   5: 0100007F:0005 0A09087F:0050 01 00000000:00000000 00:00000000 00000000     0        0 14 1
`

var listener = netip.MustParseAddrPort("127.8.9.10:7777")

func client(port uint16) netip.AddrPort {
	return netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), port)
}

func TestOnlyTheOpenSocketOfTheClientNamesItsUser(t *testing.T) {
	const unknown = -1
	for port, want := range map[uint16]int{1: 1000, 2: unknown, 3: unknown, 4: 1001, 5: unknown, 6: unknown} {
		if uid, ok := ownerIn(strings.NewReader(table), client(port), listener); ok != (want != unknown) || ok && uid != want {
			t.Errorf("port %d: got user %d, %v; want %d", port, uid, ok, want)
		}
	}
}

func TestListenersAreSocketsWithoutAPeer(t *testing.T) {
	line := func(local, state string) string {
		return "0: " + local + " 00000000:0000 " + state + " 00000000:00000000 00:00000000 00000000 0 0 11 1\n"
	}
	heading, _, _ := strings.Cut(table, "\n")
	begin := heading + "\n"
	unread := iotest.ErrReader(errors.New("read beyond the first connection"))
	for protocol, table := range map[string]io.Reader{
		"tcp": io.MultiReader(strings.NewReader(begin+line("0100007F:0050", "0A")+line("00000000000000000000000001000000:0035", "0A")+line("0100007F:0001", "01")), unread),
		"udp": strings.NewReader(begin + line("0100007F:0050", "07") + line("0100007F:0001", "01") + line("00000000000000000000000001000000:0035", "07")),
	} {
		all, err := appendListening(nil, table, protocol)
		var got []netip.AddrPort
		for _, s := range all {
			got = append(got, s.Local)
		}
		if want := "[127.0.0.1:80 [::1]:53]"; err != nil || fmt.Sprint(got) != want {
			t.Errorf("%s: got %v, %v; want %s", protocol, got, err, want)
		}
	}
}
