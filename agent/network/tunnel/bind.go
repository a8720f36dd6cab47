package tunnel

import (
	"errors"

	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/conn"
)

// A retryingBind is the UDP socket of the tunnel. It sends packets in another way if the kernel refuses them because the
// route to a host has changed. The kernel's WireGuard does the same.
type retryingBind struct{ conn.Bind }

// Send implements [conn.Bind]. The other host drops the packets that it gets twice.
func (b retryingBind) Send(packets [][]byte, to conn.Endpoint) error {
	err := b.sendFragments(packets, to)
	// Packets leave from the address and link at which those of the other host have arrived, and these can be gone.
	// WireGuard watches the routes for that only if it has its own type of socket.
	if at, is := to.(*conn.StdNetEndpoint); err != nil && is && at.SrcIP().IsValid() {
		return b.sendFragments(packets, &conn.StdNetEndpoint{AddrPort: at.AddrPort})
	}
	return err
}

// sendFragments also sends packets that exceed the MTU which the kernel has learned for a host. One large datagram to a
// published port of that host is enough for a smaller one. The kernel fragments a single packet, but refuses a batch.
func (b retryingBind) sendFragments(packets [][]byte, to conn.Endpoint) error {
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
