package tcpend

import (
	"errors"
	"io"
	"net"
	"syscall"
	"testing"
)

func TestReadReportsAResetThatWriteHasSeenFirst(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	wrap := func(conn net.Conn, dialErr error) *Conn {
		c, err := New(conn)
		if err != nil {
			t.Fatal(dialErr, err)
		}
		return c
	}
	c := wrap(net.Dial("tcp", l.Addr().String()))
	defer c.Close()
	wrap(l.Accept()).Close()
	for err == nil {
		_, err = c.Write([]byte("a"))
	}
	if _, err := io.ReadAll(c); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("got %v, want a reset", err)
	}
}
