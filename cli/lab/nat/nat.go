// Package nat lets the hosts of a lab reach what this machine reaches over IPv4. The owner of the lab calls Apply from time
// to time, because links and firewalls change. Any process can call Remove.
//
// It owns one table of nftables, the forwarding of the machine's links, and the choice of name servers for the hosts.
// The packages nftables and firewalld of agent/network change the firewalls of other programs.
//
// Invariants: a file records each change before it is made. The machine does not become a router between its other links, and
// other machines open no connection to a host.
package nat

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/agent/network/hostfirewall/firewalld"
	"github.com/skep-project/skep/agent/network/hostfirewall/foreign"
	"github.com/skep-project/skep/internal/durable"
)

// recordFile is the name of the record in the directory of a NAT.
const recordFile = "nat.json"

// nftTimeout limits one call of nft. The first one on a machine loads modules of the kernel.
const nftTimeout = 2 * time.Minute

// A record lists what Remove has to undo.
type record struct {
	// Kernel identifies the boot and the network namespace, with which all changes end.
	Kernel string `json:"kernel"`
	// Name is the name of the table, and the comment of the rules in other firewalls.
	Name   string       `json:"name"`
	Bridge string       `json:"bridge"`
	Subnet netip.Prefix `json:"subnet,omitzero"`
	// Links did not forward packets before.
	Links []string `json:"links"`
}

func (r record) exception() foreign.Exception {
	return foreign.Exception{Link: r.Bridge, Comment: r.Name}
}

func (r record) link() firewalld.Link {
	return firewalld.Link{Name: r.Bridge, Sources: []netip.Prefix{r.Subnet}}
}

// A NAT is the way from a bridge to the outside.
type NAT struct {
	// Dir is the directory for the record.
	Dir string
	// Name is the name of the lab.
	Name   string
	Bridge string
	Subnet netip.Prefix

	record    record
	loaded    string // the rules of the table
	firewalld firewalld.Keeper
}

// Apply makes the changes that are missing.
func (n *NAT) Apply(ctx context.Context) error {
	if err := n.apply(ctx); err != nil {
		return fmt.Errorf("connect the hosts to the outside: %w", err)
	}
	return nil
}

func (n *NAT) apply(ctx context.Context) error {
	closed, err := closedLinks(n.Bridge)
	if err != nil {
		return err
	}
	isRouter := forwardsAll()
	if isRouter { // then the operator has closed them
		closed = nil
	}
	if err := n.note(closed); err != nil {
		return err
	}
	guarded := n.record.Links
	if isRouter {
		guarded = nil
	}
	want := rules(n.Name, n.Bridge, n.Subnet, guarded)
	if want != n.loaded || nft(ctx, "list table ip "+n.Name) != nil { // the reload of a firewall can delete all tables
		if err := nft(ctx, deleteTable(n.Name)+want); err != nil {
			return err
		}
		n.loaded = want
	}
	if err := disableIPv6(n.Bridge); err != nil {
		return err
	}
	n.firewalld.Link = n.record.link()
	return errors.Join(setForwarding("1", append(closed, n.Bridge)), n.record.exception().Add(ctx), n.firewalld.Pass(ctx))
}

// note adds links to the record, and writes it if it is new or has changed.
func (n *NAT) note(links []string) error {
	all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(n.record.Links, links))))
	if n.record.Name != "" && slices.Equal(all, n.record.Links) {
		return nil
	}
	kernel, err := kernelID()
	if err != nil {
		return err
	}
	next := record{Kernel: kernel, Name: n.Name, Bridge: n.Bridge, Subnet: n.Subnet, Links: all}
	data, err := json.Marshal(next)
	if err != nil {
		return err
	}
	root, err := os.OpenRoot(n.Dir)
	if err != nil {
		return err
	}
	if err := errors.Join(durable.WriteFile(root, recordFile, data), root.Close()); err != nil {
		return err
	}
	n.record = next
	return nil
}

// rules returns the table. The guarded links forward only answers and what a rule of the machine has redirected, so that a
// container engine that starts later works. With br_netfilter, the table also sees packets between the ports of a bridge.
func rules(name, bridge string, subnet netip.Prefix, guarded []string) string {
	var guards strings.Builder
	for _, link := range guarded {
		fmt.Fprintf(&guards, "meta iifkind \"bridge\" iifname %[1]q oifname %[1]q accept; iifname %[1]q drop; ", link)
	}
	return fmt.Sprintf(`table ip %[1]s {
	chain forward {
		type filter hook forward priority filter; policy accept;
		iifname %[2]q accept
		ct state established,related accept
		ct status dnat accept
		oifname %[2]q drop
		%[4]s
	}
	chain postrouting {
		type nat hook postrouting priority srcnat; policy accept;
		ip saddr %[3]s ip daddr != %[3]s fib daddr type unicast masquerade
	}
}
`, name, bridge, subnet, guards.String())
}

// deleteTable returns commands that succeed whether or not the table exists.
func deleteTable(name string) string {
	return fmt.Sprintf("add table ip %[1]s\ndelete table ip %[1]s\n", name)
}

// nft executes commands as one transaction.
func nft(ctx context.Context, commands string) error {
	ctx, stop := context.WithTimeout(ctx, nftTimeout)
	defer stop()
	cmd := exec.CommandContext(ctx, "nft", "-f", "-")
	cmd.Stdin = strings.NewReader(commands + "\n")
	if out, err := cmd.CombinedOutput(); err != nil {
		first, _, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
		return fmt.Errorf("nft: %w: %.300s", err, first)
	}
	return nil
}

// Remove undoes the changes that the record in dir lists. It changes nothing without a record, after a restart of the machine,
// and in another network namespace.
func Remove(ctx context.Context, dir string) error {
	if err := remove(ctx, dir); err != nil {
		return fmt.Errorf("disconnect the hosts from the outside: %w", err)
	}
	return nil
}

func remove(ctx context.Context, dir string) error {
	path := dir + "/" + recordFile
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	var r record
	if err := json.Unmarshal(data, &r); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if now, err := kernelID(); err != nil || now != r.Kernel {
		return err
	}
	if !forwardsAll() { // otherwise another program needs it by now
		if err := setForwarding("0", r.Links); err != nil {
			return err
		}
	}
	zone := firewalld.Keeper{Link: r.link()}
	return errors.Join(nft(ctx, deleteTable(r.Name)), r.exception().Remove(ctx), zone.Release(ctx))
}

func kernelID() (string, error) {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "", err
	}
	namespace, err := os.Readlink("/proc/self/ns/net")
	return strings.TrimSpace(string(boot)) + " " + namespace, err
}

// forwardsAll reports whether the machine forwards packets on all links. This package does not turn that on, because to turn it
// off would also change the links that other programs have set.
func forwardsAll() bool { return isOn("/proc/sys/net/ipv4/ip_forward") }

func forwardingOf(link string) string { return "/proc/sys/net/ipv4/conf/" + link + "/forwarding" }

func isOn(setting string) bool {
	value, err := os.ReadFile(setting)
	return err == nil && strings.TrimSpace(string(value)) != "0"
}

func setForwarding(value string, links []string) error {
	for _, link := range links {
		if err := os.WriteFile(forwardingOf(link), []byte(value), 0); err != nil && !errors.Is(err, fs.ErrNotExist) { // the link can be gone
			return err
		}
	}
	return nil
}

// disableIPv6 keeps the hosts from reaching this machine at a link-local address. The zone "trusted" of firewalld would accept that,
// and a rule for fe80::/10 would also affect the other links of the zone. The setting ends with the bridge, so it needs no record.
func disableIPv6(bridge string) error {
	err := os.WriteFile("/proc/sys/net/ipv6/conf/"+bridge+"/disable_ipv6", []byte("1"), 0)
	if errors.Is(err, fs.ErrNotExist) { // a kernel without IPv6
		return nil
	}
	return err
}

// closedLinks returns the links at which answers from the outside can arrive, and that do not forward them.
func closedLinks(bridge string) (names []string, err error) {
	links, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	for _, link := range links {
		if link.Name == bridge || link.Flags&net.FlagLoopback != 0 || isOn(forwardingOf(link.Name)) {
			continue
		}
		addresses, _ := link.Addrs() // after an error, the next Apply finds the link
		if slices.ContainsFunc(addresses, isIPv4) {
			names = append(names, link.Name)
		}
	}
	return names, nil
}

func isIPv4(address net.Addr) bool {
	n, ok := address.(*net.IPNet)
	return ok && n.IP.To4() != nil
}
