package lab

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
)

// DropPackets makes the host drop the IPv4 packets that match an expression of nftables, at the hook "input" or "output". It adds
// a table of its own, so it works beside any firewall. The fault lasts until AdmitPackets, or until the host is off.
func (h *Host) DropPackets(ctx context.Context, hook, match string) error {
	return h.nft(ctx, "drop packets", fmt.Sprintf("table ip wall { chain c { type filter hook %s priority 0; %s drop; }; }", hook, match))
}

// AdmitPackets undoes DropPackets.
func (h *Host) AdmitPackets(ctx context.Context) error {
	return h.nft(ctx, "admit packets", "delete table ip wall")
}

func (h *Host) nft(ctx context.Context, operation, program string) error {
	r, err := h.Exec(ctx, "nft", program)
	if err == nil && r.Code != 0 {
		err = fmt.Errorf("nft: %s", strings.TrimSpace(r.Stderr))
	}
	if err != nil {
		return fmt.Errorf("lab: %s on %s: %w", operation, h.Name(), err)
	}
	return nil
}

// TakeUDPPort uses a port of the host as another program would, such as a VPN, until the caller closes the result.
func (h *Host) TakeUDPPort(ctx context.Context, port int) (socket io.Closer, err error) {
	err = Within(h.MachinePath("/proc/1/ns/net"), func() (err error) {
		socket, err = new(net.ListenConfig).ListenPacket(ctx, "udp4", fmt.Sprint(":", port))
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("lab: take UDP port %d of %s: %w", port, h.Name(), err)
	}
	return socket, nil
}
