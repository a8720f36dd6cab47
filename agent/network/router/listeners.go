package router

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-project/skep/agent/network/check"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// nameserverPort is the port at which the host keeps its own loopback addresses, see plan/host.nft.
const nameserverPort = 53

// A socket of a host has a port on which it can get connections or packets of any client.
type socket struct {
	state.NodePort
	address netip.Addr
	inode   string
}

// listSockets returns the sockets with a protocol in the thread's namespace.
func listSockets(protocol string) (all []socket, err error) {
	listens := "0A" // TCP_LISTEN of linux/net/tcp_states.h
	if protocol == "udp" {
		listens = "07" // TCP_CLOSE: the socket is not connected
	}
	for _, family := range []string{"", "6"} {
		text, err := os.ReadFile("/proc/thread-self/net/" + protocol + family)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // IPv6 can be off
			return nil, fmt.Errorf("list %s ports: %w", strings.ToUpper(protocol), err)
		}
		for line := range strings.Lines(string(text)) {
			f := strings.Fields(line)
			if len(f) < 10 || f[3] != listens {
				continue
			}
			address, port, _ := strings.Cut(f[1], ":")
			if n, err := strconv.ParseUint(port, 16, 16); err == nil {
				all = append(all, socket{state.NodePort{Protocol: protocol, Number: uint16(n)}, socketAddress(address), f[9]})
			}
		}
	}
	return all, nil
}

// socketAddress converts an address in /proc/net: hexadecimal numbers of 32 bits, which the kernel reads from
// the address in the byte order of the processor.
func socketAddress(text string) netip.Addr {
	b, err := hex.DecodeString(text)
	if err != nil || len(b)%4 != 0 {
		return netip.Addr{}
	}
	for word := range slices.Chunk(b, 4) {
		binary.NativeEndian.PutUint32(word, binary.BigEndian.Uint32(word))
	}
	return addrOf(b)
}

// losesTo reports whether the host's rules send the connections of the socket to containers instead. want contains
// the planned rules.
func (s socket) losesTo(want plan.Ruleset) bool {
	_, published := want.Elements[plan.Element{Set: "ports", Key: s.String()}]
	return published && (s.Number != nameserverPort || !s.address.IsLoopback())
}

// observeSockets finds the sockets of the host's processes with the port of the tunnel or with a published one. want
// contains the planned rules of the host. The caller's thread is in the host's namespace.
func observeSockets(o *check.Observation, tunnelPort uint16, want plan.Ruleset) error {
	published := map[string]state.NodePort{} // by inode
	for _, protocol := range []string{"tcp", "udp"} {
		all, err := listSockets(protocol)
		if err != nil {
			return err
		}
		for _, s := range all {
			if s.losesTo(want) {
				published[s.inode] = s.NodePort
			}
			if s.NodePort == (state.NodePort{Protocol: "udp", Number: tunnelPort}) {
				o.PortTaken = o.Encryption == localv1.LinkEncryption_LINK_ENCRYPTION_PROCESS && o.Handshakes == nil
			}
		}
	}
	if len(published) > 0 {
		o.Listeners = listenersOf(published, processesWith(published))
	}
	return nil
}

// LogListeners logs each process of the host that has lost its port to containers, once. It looks for them at most every
// 30 s.
func (r *Router) LogListeners(ctx context.Context) {
	if tables := r.hostFirewall.Content(); len(tables) > 0 {
		r.logListeners(ctx, tables[0], time.Now()) // the table for IPv4 has every port
	}
}

// logListeners logs each process of the host that gets no connections because of the host's rules, once. It does
// nothing if the last call was less than CheckInterval ago.
func (r *Router) logListeners(ctx context.Context, rules plan.Ruleset, now time.Time) {
	if now.Sub(r.listenersLogged) < CheckInterval {
		return
	}
	r.listenersLogged = now
	var found check.Observation
	if err := netns.Do(r.cfg.HostNamespace, func() error { return observeSockets(&found, 0, rules) }); err != nil {
		r.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "looking for processes on published ports failed, will retry", slog.Any("err", err))
		return
	}
	logged := r.listeners
	r.listeners = map[check.Listener]none{}
	for _, l := range found.Listeners {
		if _, is := logged[l]; !is {
			r.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "clients do not reach a process of this host", slog.String("reason", l.String()))
		}
		r.listeners[l] = none{}
	}
}

// listenersOf returns each process that listens on a published port. The keys of both arguments are the inodes of sockets.
func listenersOf(ports map[string]state.NodePort, processes map[string]string) (all []check.Listener) {
	for inode, p := range ports {
		all = append(all, check.Listener{Process: processes[inode], Port: p})
	}
	slices.SortFunc(all, func(a, b check.Listener) int { return cmp.Compare(a.String(), b.String()) })
	return slices.Compact(all) // a process can have a socket for each address
}

// processesWith returns a process for each of the given sockets. The key is the inode.
func processesWith(sockets map[string]state.NodePort) map[string]string {
	names := map[string]string{}
	files, _ := filepath.Glob("/proc/[0-9]*/fd/*") // fails only for a wrong pattern
	for _, file := range files {
		target, _ := os.Readlink(file) // a process can end at any time
		inode := strings.TrimSuffix(strings.TrimPrefix(target, "socket:["), "]")
		if _, is := sockets[inode]; !is || inode == target || names[inode] != "" {
			continue
		}
		process := filepath.Dir(filepath.Dir(file))
		if name, err := os.ReadFile(filepath.Join(process, "comm")); err == nil {
			names[inode] = fmt.Sprintf("process %s (%s)", strings.TrimSpace(string(name)), filepath.Base(process))
		}
	}
	return names
}
