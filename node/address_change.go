package node

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"time"

	"github.com/skep-project/skep/ca/keystore"
)

const (
	// addressCheckInterval is the interval at which a manager checks that its machine still has the advertised address, and at
	// which any node looks for a missing address.
	addressCheckInterval = 10 * time.Second
	// workerAddressCheckInterval is that interval on a worker that has its address. It is longer, to save the CPU time of an idle
	// node. A new address usually causes a new session, after which the worker checks at once.
	workerAddressCheckInterval = time.Minute
)

// errAddressChanged ends a manager that must restart at another address.
var errAddressChanged = errors.New("this machine's address has changed")

// updateAddress returns me with the machine's current address, and saves it. If it finds no
// address, it returns me unchanged and the reason.
func (n *Node) updateAddress(ctx context.Context, me *keystore.Node) (*keystore.Node, error) {
	was := endpoint{listen: me.Settings.Listen, advertise: me.Settings.Advertise}
	at, err := n.currentAddress(was, me.Settings.Interface)
	if err != nil {
		return me, err
	}
	via := interfaceOf(n.addresses(), at)
	if at == was && (via == "" || via == me.Settings.Interface) {
		return me, nil
	}
	next := *me
	next.Settings.Listen, next.Settings.Advertise, next.Settings.Interface = at.listen, at.advertise, via
	if err := n.keys.Save(&next); err != nil {
		n.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "saving this node's new address failed, keeping the old one", slog.String("addr", at.advertise), slog.Any("err", err))
		return me, nil
	}
	if at != was { // otherwise only the interface is different
		n.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "this node's address has changed", slog.String("addr", at.advertise), slog.String("was", was.advertise))
	}
	return &next, nil
}

// currentAddress returns the address that the operator configured, or the machine's current
// one.
func (n *Node) currentAddress(was endpoint, via string) (endpoint, error) {
	if n.cfg.Advertise == "" {
		return currentEndpoint(n.addresses(), was, via)
	}
	at, err := chooseEndpoint(n.addresses(), was.listen, n.cfg.Advertise)
	if err != nil {
		return at, err
	}
	if host, _, err := net.SplitHostPort(was.listen); err == nil && host == was.host() &&
		via != "" && via == interfaceOf(n.addresses(), at) && interfaceOf(n.addresses(), was) == "" {
		at.listen = was.withHost(at.host()).listen
	}
	return at, nil
}

// interfaceFor returns the interface that has the advertised address. If none has it now,
// it returns the one in was, which had it before.
func (n *Node) interfaceFor(at endpoint, was keystore.Settings) string {
	via := interfaceOf(n.addresses(), at)
	if via == "" && at.advertise == was.Advertise {
		return was.Interface
	}
	return via
}

// addresses returns the source of this machine's addresses.
func (n *Node) addresses() addresses {
	if n.cfg.Environment != nil {
		return environmentAddresses(n.cfg.Environment.Interfaces)
	}
	return hostAddresses{}
}

// updateAddress updates the address of a running membership, and reports it to the managers. It logs once that the
// address is missing, and once that the address is back.
func (mem *member) updateAddress(ctx context.Context) {
	mem.mu.Lock()
	defer mem.mu.Unlock()
	was := mem.addressErr
	mem.me, mem.addressErr = mem.node.updateAddress(ctx, mem.me)
	if mem.agent != nil { // the first call comes before the agent exists
		mem.agent.SetAddress(endpoint{advertise: mem.me.Settings.Advertise}.host())
	}
	addr := slog.String("addr", mem.me.Settings.Advertise)
	switch {
	case mem.addressErr != nil && (was == nil || was.Error() != mem.addressErr.Error()):
		mem.node.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "other nodes cannot reach this node until its address is back; set another one with ctl daemon --advertise-addr",
			addr, slog.Any("err", mem.addressErr))
	case mem.addressErr == nil && was != nil:
		mem.node.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "the address of this node is back", addr)
		mem.observeLocked(addressReturned{mem.me.Settings.Advertise})
	}
}

// followAddress keeps the address of a worker current, until changed is closed or ctx ends.
func (mem *member) followAddress(ctx context.Context, changed <-chan struct{}) {
	for interrupted := false; !interrupted; {
		mem.updateAddress(ctx)
		interval := workerAddressCheckInterval
		if mem.snapshot().addressErr != nil {
			interval = addressCheckInterval
		}
		interrupted = mem.pause(ctx, interval, changed)
	}
}

// watchAddress returns errAddressChanged when the advertised address changes.
func (mem *member) watchAddress(ctx context.Context) error {
	was := mem.advertised()
	t := time.NewTicker(addressCheckInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-t.C:
		}
		if mem.updateAddress(ctx); mem.advertised() != was {
			return errAddressChanged
		}
	}
}
