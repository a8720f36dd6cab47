package tunnel

import (
	"errors"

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
