package tunnel

import (
	"errors"
	"reflect"
	"sync/atomic"

	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/conn"
)

// A retryingBind is the UDP socket of the tunnel. It also sends packets that exceed the MTU which the kernel has learned for
// a host. One large datagram to a published port of that host is enough for a smaller one.
type retryingBind struct{ conn.Bind }

// Send implements [conn.Bind]. The kernel fragments a single packet, but refuses a batch. The other host drops the packets
// that it gets twice.
func (b retryingBind) Send(packets [][]byte, to conn.Endpoint) error {
	err := b.Bind.Send(packets, to)
	if len(packets) == 1 || !errors.Is(err, unix.EMSGSIZE) && !errors.Is(err, unix.EINVAL) { // older kernels return the second
		return err
	}
	for i := range packets {
		if err := b.Bind.Send(packets[i:i+1], to); err != nil {
			return err
		}
	}
	return nil
}

// newBind returns the UDP sockets of the tunnel. They are not open.
func newBind() conn.Bind {
	b := &familyBind{}
	b.current.Store(&senders{conn.NewStdNetBind(), conn.NewStdNetBind()})
	return retryingBind{b}
}

// A familyBind is a [conn.Bind] with a sender for each address family. A [conn.StdNetBind] reuses its buffers for addresses, and
// copies only 4 bytes of an IPv6 address into one that it has last used for IPv4. That packet goes to a wrong address.
type familyBind struct{ current atomic.Pointer[senders] }

// senders share their sockets, but not their buffers. ipv4 also receives, and closes the sockets.
type senders struct{ ipv4, ipv6 conn.Bind }

// Open implements [conn.Bind].
func (b *familyBind) Open(port uint16) ([]conn.ReceiveFunc, uint16, error) {
	ipv4, ipv6 := conn.NewStdNetBind(), conn.NewStdNetBind()
	receivers, port, err := ipv4.Open(port)
	// Only a copy can share the sockets. It is safe here: the mutex is free, and the pools are unused.
	reflect.ValueOf(ipv6).Elem().Set(reflect.ValueOf(ipv4).Elem())
	b.current.Store(&senders{ipv4, ipv6})
	return receivers, port, err
}

// Send implements [conn.Bind].
func (b *familyBind) Send(packets [][]byte, to conn.Endpoint) error {
	if to.DstIP().Is6() {
		return b.current.Load().ipv6.Send(packets, to)
	}
	return b.current.Load().ipv4.Send(packets, to)
}

// Close implements [conn.Bind].
func (b *familyBind) Close() error { return b.current.Load().ipv4.Close() }

// SetMark implements [conn.Bind].
func (b *familyBind) SetMark(mark uint32) error { return b.current.Load().ipv4.SetMark(mark) }

// BatchSize implements [conn.Bind].
func (b *familyBind) BatchSize() int { return b.current.Load().ipv4.BatchSize() }

// ParseEndpoint implements [conn.Bind].
func (b *familyBind) ParseEndpoint(s string) (conn.Endpoint, error) {
	return b.current.Load().ipv4.ParseEndpoint(s)
}
