package lab

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink"
)

// SplitPackets makes the host receive packets of at most 1,500 bytes until it is off, as from a real network. Its kernel
// merges those of a stream, as it does for a real card. Without SplitPackets, the kernel passes up to 64 KiB of a stream
// at once.
func (h *Host) SplitPackets(ctx context.Context) error {
	if err := splitPackets(ctx, h.Link()); err != nil {
		return err
	}
	return Within(h.MachinePath("/proc/1/ns/net"), func() error { return setOffload(ctx, "eth0", "gro", "on") })
}

// LimitRate limits what the host receives, in Gbit/s, until it is off.
func (h *Host) LimitRate(ctx context.Context, gigabits int) error {
	return configure(ctx, "tc", "qdisc", "replace", "dev", h.Link(), "root", "tbf", "rate", strconv.Itoa(gigabits)+"gbit", "burst", "256k", "latency", "2ms")
}

// splitPackets makes the bridge split bundles of packets before it sends them to the link with the name.
func splitPackets(ctx context.Context, name string) error {
	link, err := netlink.LinkByName(name)
	if err == nil {
		// The kernel merges the packets from a virtual link only if that link cannot send bundles of TCP.
		err = errors.Join(netlink.LinkSetGSOMaxSegs(link, 1), setOffload(ctx, name, "tso", "off"))
	}
	if err != nil {
		return fmt.Errorf("link %s: split packets: %w", name, err)
	}
	return nil
}

// setOffload switches work that a link can do for the kernel on or off.
func setOffload(ctx context.Context, link, offload, value string) error {
	return configure(ctx, "ethtool", "-K", link, offload, value)
}

// configure runs a command that changes a link.
func configure(ctx context.Context, command string, args ...string) error {
	if out, err := exec.CommandContext(ctx, command, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", command, strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}
