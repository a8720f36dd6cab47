// Package router makes the kernel's objects of a node match a state.
//
// A router is a network namespace with a link to every container, a link to the host, and a VXLAN link to the routers of
// the other nodes. Routes lead to the containers, and an nftables table decides who can connect to whom. Unless the operator
// has turned it off, the VXLAN packets go through WireGuard, in the kernel or in the process of package tunnel. The host sends
// connections to published ports to its router, which forwards them to a container on any node. The answers follow the host's own
// routing rules, see host_routing.go. [RoutingProblems] lists the cases in which they cannot.
//
// Each change has three steps. [Router.Update] reads how packets leave the host, asks package plan for the objects, and
// changes links, routes and rules. [Router.Complete] follows when the waiting containers have their results, and
// [Router.Finish] after a pause without changes. [Router.Observe] reads the objects for package check.
// [Router.Avoid] changes only the objects of silent nodes, and can overtake the slow parts of these steps.
//
// The caller decides when to update, and creates and deletes the namespaces of tasks. Package nftables changes the tables.
//
// Invariants:
//   - The rules change before new links and most new routes, so no packet uses these without the rules.
//   - A link of the host begins to forward packets only after the rule that keeps the host from being a router for others.
//   - While the node has no network and no published port, the host has no link, rule or setting of this package.
//   - The objects outlive the process, and the next Router continues with them.
package router

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-project/skep/agent/network/check"
	"github.com/skep-project/skep/agent/network/hostfirewall/foreign"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
)

// routerName is the file name of the router's namespace. Those of tasks are their ids.
const routerName = "router"

// CheckInterval is the longest time between two comparisons of all objects with the kernel.
const CheckInterval = 30 * time.Second

// Config configures a router.
type Config struct {
	// RunDir is the absolute path of the directory for namespaces, in netns, and other files, in net. Required.
	RunDir string
	// Address is the IPv4 address at which other nodes reach this host. If it is zero or no link of the
	// host has it, packets to them have the source address of their route.
	Address netip.Addr
	// Key is the private key for the packets to other hosts until the first update. Zero if the host cannot encrypt.
	Key sealed.Secret
	// Tunnel controls the process that encrypts these packets if the kernel cannot.
	Tunnel Tunnel
	// TunnelOnly makes the host use that process even if the kernel has WireGuard.
	TunnelOnly bool
	// Log receives the log records. Required.
	Log *slog.Logger
	// HostNamespace is the path of the host's network namespace. Empty: that of the process.
	HostNamespace string
	// ReplayFault replaces the function of that name in tests. May be nil.
	ReplayFault func(context.Context) error
}

func (c Config) namespace(name string) string { return filepath.Join(c.RunDir, "netns", name) }

func (c Config) files() string { return filepath.Join(c.RunDir, "net") }

// A Router changes the kernel's objects of this node. Its methods must not be called concurrently, except those that say so.
type Router struct {
	cfg          Config
	key          sealed.Secret // of the last update
	firewall     nftables.Firewall
	hostFirewall nftables.Firewall
	// hostRules identifies the rules of hostFirewall at the last comparison. Changes of services keep these rules.
	hostRules nftables.Handles
	// hostSettings contains the network settings of the host on which the last apply relies; nil:
	// unknown.
	hostSettings map[string]string
	// routerOnlyIPv6 contains the host's links between which its rules drop IPv6 packets.
	routerOnlyIPv6 []string
	// ready and udpPorts are the ready tasks and published UDP ports for which the last outdated
	// flows were deleted; nil: unknown.
	ready    map[netip.Addr]none
	udpPorts plan.UDPPorts
	// floating contains the floating addresses for which they were deleted, and floatingUDPPorts the host ports there; nil: unknown.
	floating         []netip.Addr
	floatingUDPPorts plan.FloatingUDPPorts
	// local contains the addresses of this node's containers at the last update that succeeded.
	local map[netip.Addr]none
	// last is what the kernel's objects match; nil: unknown.
	last *plan.Basis
	// target is that of the last update that succeeded.
	target Target
	// compared is when all objects were last compared with the kernel.
	compared time.Time
	// open is the router's namespace, see lastingKernel; nil: not open.
	open *kernel
	// cleanups contains what the last changes have left to cleanUp, in their order.
	cleanups []*cleanup
	// unrecorded is the index of the last update while Finish has to record it; otherwise 0.
	unrecorded uint64
	// ipv6 is the result of supportsIPv6. It is final if ipv6Tried is true. ipv6Failed is the time of the
	// last failure.
	ipv6, ipv6Tried bool
	ipv6Failed      time.Time
	// ipv6Err is why the last apply has failed over IPv6. Connections over IPv4 do not depend on that.
	ipv6Err error
	// cleanUpErr is why the last Complete could not delete outdated connections.
	cleanUpErr error
	// routing is what the last apply has relied on and added in the host's routes and routing rules; nil: nothing.
	routing *hostRouting
	// copiesErr is why the last apply could not copy the host's routing rules.
	copiesErr error
	input     inputFirewall
	// filtersErr is why the last apply could not correct the filters of replay.go.
	filtersErr error
	// acceptsStandIns is true if the kernel has accepted the rules for stand-ins. standInsFailed is the time of the last failure.
	acceptsStandIns bool
	standInsFailed  time.Time
	// tunnelErr is the result of TunnelError.
	tunnelErr error
	// hasIPv6 is true if containers of this host can have IPv6 addresses.
	hasIPv6 bool
	// ipv6Links contains the containers that have IPv6 addresses; nil: unknown.
	ipv6Links map[id.ID]ipv6Link
	// peers contains the hosts that this process has set in the kernel's WireGuard.
	peers map[wgtypes.Key]overlay.Peer
	// nextKeys contains the keys to which other hosts have not changed yet.
	nextKeys map[wgtypes.Key]none
	silences overlay.Silences // of the kernel's WireGuard
	// legacyLayout is the last one that acceptLegacy has checked. legacyErr is why that call has failed, or empty.
	legacyLayout foreign.LegacyLayout
	legacyErr    string
	// listeners contains those of the last logListeners, which was at listenersLogged.
	listeners       map[check.Listener]none
	listenersLogged time.Time
	// tunnelStarted is true if this process has started the tunnel process.
	tunnelStarted bool
	// hadTeams is true from the first state with a task of a team on.
	hadTeams bool
}

// New returns the router of a node. It changes nothing, and continues with the objects of an earlier process.
func New(cfg Config) *Router {
	if cfg.HostNamespace == "" {
		cfg.HostNamespace = netns.Current
	}
	if cfg.ReplayFault == nil {
		cfg.ReplayFault = ReplayFault
	}
	return &Router{cfg: cfg, key: cfg.Key}
}

// Namespace returns the path of the router's namespace, which exists while the node has a network. It is safe for
// concurrent use.
func (r *Router) Namespace() string { return r.cfg.namespace(routerName) }

// TaskNamespace returns the path at which the router expects the namespace of a task. It is safe for concurrent use.
func (r *Router) TaskNamespace(task id.ID) string { return r.cfg.namespace(task.String()) }

// HasIPv6 reports whether containers of this host can have IPv6 addresses.
func (r *Router) HasIPv6() bool { return r.hasIPv6 }

// lastingKernel returns the router's namespace, which stays open for the next change. The caller must not close it.
func (r *Router) lastingKernel() (*kernel, error) {
	path := r.Namespace()
	if r.open != nil && r.open.IsAt(path) {
		return r.open, nil
	}
	r.closeKernel()
	k, err := openKernel(path)
	if err == nil {
		r.open = k
	}
	return k, err
}

func (r *Router) closeKernel() {
	if r.open != nil {
		r.open.close()
		r.open = nil
	}
}

// Close closes what stays open between changes. Later ones open it again.
func (r *Router) Close() {
	r.closeKernel()
	r.firewall.CloseSocket()
	r.hostFirewall.CloseSocket()
}

// Attached returns the tasks that have a file for a namespace, and whether the namespace exists.
func (r *Router) Attached() (map[id.ID]bool, error) {
	entries, err := os.ReadDir(r.cfg.namespace(""))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list network namespaces: %w", err)
	}
	all := map[id.ID]bool{}
	for _, e := range entries {
		if x, err := id.Parse(e.Name()); err == nil {
			all[x] = netns.Exists(r.cfg.namespace(e.Name()))
		}
	}
	return all, nil
}

// FailureOf returns the error of a container's connection, or nil if the container has ended in the meantime.
func (r *Router) FailureOf(task id.ID, err error) error {
	if err == nil || !netns.Exists(r.TaskNamespace(task)) {
		return nil
	}
	return err
}

// Disconnect deletes the router's link to a task. The kernel also deletes it some time after the
// namespace, but then the next container of the task could find it. It is safe for concurrent use.
func (r *Router) Disconnect(task id.ID) error {
	if !netns.Exists(r.Namespace()) {
		return nil
	}
	router, err := openKernel(r.Namespace())
	if err != nil {
		return err
	}
	defer router.close()
	link, err := router.FindLink(plan.LinkOf(task))
	if err != nil || link == nil || !isVeth(link, overlay.GatewayHardwareAddr) {
		return err
	}
	return router.DeleteLink(link)
}

// Remove deletes everything but the namespaces of tasks, unless that is done.
func (r *Router) Remove(ctx context.Context) error {
	if _, err := os.Stat(filepath.Join(r.cfg.files(), forwardingFile)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	r.Close()
	r.cleanups = nil
	r.ready, r.udpPorts, r.hostSettings, r.firewall, r.unrecorded = nil, nil, nil, nftables.Firewall{}, 0
	r.floatingUDPPorts, r.routing, r.input.mode = nil, nil, plan.InputIgnored
	host, err := openKernel(r.cfg.HostNamespace)
	if err != nil {
		return err
	}
	defer host.close()
	err = host.Do(func() error {
		return errors.Join(stopForwarding(), stopForwardingIPv6(r.cfg.files()), r.hostFirewall.Delete(ctx), removeReplayFilters(), routerException.Remove(ctx))
	})
	if err != nil {
		return fmt.Errorf("remove the container network from the host: %w", err)
	}
	if err := host.Do(deleteCopies); err != nil {
		return fmt.Errorf("remove the container network from the host: %w", err)
	}
	if err := host.deleteHostFlows(nil, nil, nil); err != nil {
		r.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "UDP clients of former ports may not reach this host until they pause", slog.Any("err", err))
	}
	link, err := host.FindLink(plan.HostLink)
	if err != nil {
		return err
	}
	if link != nil && isVeth(link, hostHardwareAddr(r.cfg.RunDir)) {
		if err := host.DeleteLink(link); err != nil {
			return err
		}
	}
	if err := r.removeNamespace(ctx); err != nil {
		return err
	}
	if err := os.Remove(filepath.Join(r.cfg.files(), forwardingFile)); err != nil {
		return fmt.Errorf("remove the container network: %w", err)
	}
	return nil
}

// removeNamespace deletes the router's namespace. It deletes the links to other hosts first,
// because a process can keep the namespace alive, and with it the UDP ports on the host.
func (r *Router) removeNamespace(ctx context.Context) error {
	if err := r.stopTunnel(ctx); err != nil {
		return err
	}
	path := r.Namespace()
	if netns.Exists(path) {
		router, err := openKernel(path)
		if err != nil {
			return err
		}
		defer router.close()
		if err := r.connectRouters(ctx, nil, router, plan.Objects{}); err != nil {
			return err
		}
	}
	return netns.Delete(path)
}

// indexAlias is the beginning of the alias of the router's link to the host. The index of the
// state follows from which the objects were made.
const indexAlias = "network state "

func setIndex(router *kernel, index uint64) (err error) {
	if router.uplink == nil {
		if router.uplink, err = router.LinkByName(plan.Uplink); err != nil {
			return fmt.Errorf("link %s: %w", plan.Uplink, err)
		}
	}
	if err := router.LinkSetAlias(router.uplink, indexAlias+strconv.FormatUint(index, 10)); err != nil {
		router.uplink = nil
		return fmt.Errorf("link %s: alias: %w", plan.Uplink, err)
	}
	return nil
}

// IsNewerThan reports whether the kernel's objects were made from a newer state than that of
// index.
func (r *Router) IsNewerThan(index uint64) bool {
	path := r.Namespace()
	if !netns.Exists(path) {
		return false
	}
	router, err := openKernel(path)
	if err != nil {
		return false
	}
	defer router.close()
	link, err := router.FindLink(plan.Uplink)
	if err != nil || link == nil {
		return false
	}
	text, _ := strings.CutPrefix(link.Attrs().Alias, indexAlias)
	made, err := strconv.ParseUint(text, 10, 64)
	return err == nil && made > index
}

type none = struct{}

func singleIP(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }
