package lab

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A Direction is the direction in which a network fault between two hosts applies.
type Direction int

// The directions of Partition and Loss. Packets are dropped at the receiver, whatever their protocol: IPv4, IPv6 or
// ARP. The sender gets no error until its neighbour entry expires. A packet socket for all protocols still sees them.
// A fault in one direction drops only IPv4, because the other direction needs the answers of ARP.
const (
	Both       Direction = iota
	ToB                  // drops packets from a to b
	ToA                  // drops packets from b to a
	allPackets = 100
)

// Partition drops all packets between a and b, in one or both directions.
func (l *Lab) Partition(ctx context.Context, a, b *Host, way Direction) error {
	return l.Loss(ctx, a, b, way, allPackets)
}

// Loss drops percent of the packets between a and b, at random. 0 ends the loss.
func (l *Lab) Loss(ctx context.Context, a, b *Host, way Direction, percent int) error {
	if percent < 0 || percent > allPackets {
		return fmt.Errorf("lab: packet loss of %d percent: want 0 to 100", percent)
	}
	if way != ToA {
		if err := b.lose(ctx, a, drop{percent, way != Both}); err != nil {
			return err
		}
	}
	if way != ToB {
		return a.lose(ctx, b, drop{percent, way != Both})
	}
	return nil
}

// Isolate partitions a host from all others, but not from the gateway.
func (l *Lab) Isolate(ctx context.Context, h *Host) error {
	for _, other := range l.others(h) {
		if err := l.Partition(ctx, h, other, Both); err != nil {
			return err
		}
	}
	return nil
}

// Heal ends every partition and loss of the lab.
func (l *Lab) Heal(ctx context.Context) error {
	for _, h := range l.others(nil) {
		clear(h.drops)
		if err := h.applyDrops(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (l *Lab) others(than *Host) []*Host {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.hosts), func(h *Host) bool { return h == than })
}

// A drop describes which packets of one sender a host drops.
type drop struct {
	percent  int
	onlyIPv4 bool
}

func (h *Host) lose(ctx context.Context, from *Host, d drop) error {
	h.drops[from.HardwareAddress()] = d
	return h.applyDrops(ctx)
}

// restoreDrops gives a host that has just booted its packet filter.
func (h *Host) restoreDrops(ctx context.Context) error {
	h.filtered = false
	return h.applyDrops(ctx)
}

// applyDrops replaces the host's whole packet filter in one transaction. A host that is
// off gets the filter when it boots.
func (h *Host) applyDrops(ctx context.Context) error {
	if !h.Up() || (len(h.drops) == 0 && !h.filtered) {
		return nil
	}
	r, err := h.Exec(ctx, "nft", dropTable(h.drops))
	if err != nil {
		return err
	}
	if r.Code != 0 {
		return fmt.Errorf("lab: packet loss on %s: nft: %s", h.Name(), strings.TrimSpace(r.Stderr))
	}
	h.filtered = true
	return nil
}

// dropTable returns the nftables program that drops packets as configured in drops.
func dropTable(drops map[string]drop) string {
	var b strings.Builder
	b.WriteString("add table netdev skep_lab; delete table netdev skep_lab; add table netdev skep_lab; ")
	b.WriteString("add chain netdev skep_lab arrive { type filter hook ingress device eth0 priority -300; policy accept; }; ")
	for _, from := range slices.Sorted(maps.Keys(drops)) {
		match := "ether saddr " + from
		if drops[from].onlyIPv4 {
			match += " meta protocol ip"
		}
		switch percent := drops[from].percent; percent {
		case 0:
		case allPackets:
			fmt.Fprintf(&b, "add rule netdev skep_lab arrive %s drop; ", match)
		default:
			fmt.Fprintf(&b, "add rule netdev skep_lab arrive %s numgen random mod 100 < %d drop; ", match, percent)
		}
	}
	return b.String()
}
