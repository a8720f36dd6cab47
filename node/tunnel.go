package node

import (
	"bytes"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/skep-project/skep/agent/detached"
	"github.com/skep-project/skep/agent/network"
	"github.com/skep-project/skep/agent/network/router"
	"github.com/skep-project/skep/agent/network/tunnel"
	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/wait"
)

// ensureWireGuardKey returns me with a key for the packets between hosts, and saves it if it is new.
// In FIPS 140-3 mode a node has none, because the algorithms of WireGuard are not approved.
func (n *Node) ensureWireGuardKey(ctx context.Context, me *keystore.Node) *keystore.Node {
	if n.cfg.FIPS || !me.Settings.WireGuardKey.IsZero() {
		return me
	}
	next := *me
	var err error
	if next.Settings.WireGuardKey, err = network.NewKey(); err == nil {
		err = n.keys.Save(&next)
	}
	if err != nil {
		n.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "saving this node's WireGuard key failed, the node gets another key after a restart", slog.Any("err", err))
	}
	return &next
}

// wireguardKey returns the private key for the packets between hosts. It is zero if the host cannot
// encrypt them, and in FIPS 140-3 mode.
func (n *Node) wireguardKey(ctx context.Context, me *keystore.Node) sealed.Secret {
	if n.cfg.FIPS {
		return sealed.Secret{}
	}
	if n.cfg.Environment == nil {
		if err := router.EncryptionFault(); err != nil {
			n.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "this host gets no tasks with networks while the swarm encrypts their packets", slog.Any("err", err))
			return sealed.Secret{}
		}
	}
	return me.Settings.WireGuardKey
}

// networkCheckPeriod is the time between two checks of a host that cannot encrypt the packets between hosts.
const networkCheckPeriod = time.Minute

// awaitEncryption waits until a host that could not encrypt the packets between hosts can, because an operator
// has installed what was missing. Then the node uses its key and gets tasks with networks. fault returns why the
// host cannot encrypt, and nil if it can.
func (mem *member) awaitEncryption(ctx context.Context, fault func() error) {
	mem.mu.Lock()
	waits := len(mem.wireguardKey) == 0 && !mem.node.cfg.FIPS
	mem.mu.Unlock()
	for waits && wait.Sleep(ctx, networkCheckPeriod) {
		if fault() == nil {
			mem.startEncryption()
			return
		}
	}
}

// startEncryption makes a host that has encrypted no packets use its key, and reports the key.
func (mem *member) startEncryption() {
	mem.mu.Lock()
	defer mem.mu.Unlock()
	key := mem.me.Settings.WireGuardKey
	mem.network.SetKey(key, nil)
	mem.wireguardKey = network.PublicKey(key)
	mem.reportWireGuardKeys()
	mem.node.cfg.Log.Info("this host can encrypt the packets of networks now")
}

// setNextWireGuardKey gives the settings a next key, because the node gets a new certificate. It replaces
// the key that f has when all nodes know it, see "WireGuard key replacement" in
// docs/dev/ordering-rules.md.
func (n *Node) setNextWireGuardKey(f *keystore.Settings) {
	if n.cfg.FIPS || f.WireGuardKey.IsZero() {
		return
	}
	next, err := network.NewKey()
	if err != nil {
		n.cfg.Log.Warn("this node keeps its WireGuard key until its next certificate", slog.Any("err", err))
		return
	}
	f.WireGuardNextKey = next
}

// useNextWireGuardKey replaces the node's key if shared is its next one. It saves the key before it
// uses it, because the other nodes forget the former one. A host that cannot or must not encrypt refuses
// a key that it had offered before.
func (mem *member) useNextWireGuardKey(shared []byte) {
	mem.mu.Lock()
	defer mem.mu.Unlock()
	next := *mem.me
	key := next.Settings.WireGuardNextKey
	if len(mem.wireguardKey) == 0 || key.IsZero() || !bytes.Equal(network.PublicKey(key), shared) {
		return
	}
	next.Settings.WireGuardKey, next.Settings.WireGuardNextKey = key, sealed.Secret{}
	if err := mem.node.keys.Save(&next); err != nil {
		mem.node.cfg.Log.Warn("saving this node's next WireGuard key failed, the node keeps its current one until its next session with a manager", slog.Any("err", err))
		return
	}
	mem.me = &next
	if mem.node.cfg.Environment != nil { // there is no container network
		mem.onWireGuardKeyUsed()
		return
	}
	mem.network.SetKey(key, func() {
		mem.mu.Lock()
		defer mem.mu.Unlock()
		mem.onWireGuardKeyUsed()
	})
}

// onWireGuardKeyUsed reports that this host uses its newest key. The caller holds mem.mu.
func (mem *member) onWireGuardKeyUsed() {
	mem.wireguardKey = network.PublicKey(mem.me.Settings.WireGuardKey)
	mem.reportWireGuardKeys()
	mem.node.cfg.Log.Info("replaced this node's WireGuard key")
}

// reportWireGuardKeys sends the public key that this host uses to the managers, and the one that it will
// use next. The other nodes then forget all other keys of this node. The caller holds mem.mu, or has not
// shared mem yet.
func (mem *member) reportWireGuardKeys() {
	if len(mem.wireguardKey) == 0 {
		return
	}
	next := network.PublicKey(mem.me.Settings.WireGuardKey) // saved, but not used yet
	if bytes.Equal(next, mem.wireguardKey) {
		next = network.PublicKey(mem.me.Settings.WireGuardNextKey)
	}
	mem.agent.SetWireGuardKeys(mem.wireguardKey, next)
}

// A tunnelProcess runs "ctl tunnel" while the container network needs it. Its methods are called by
// one goroutine at a time.
type tunnelProcess struct {
	*detached.Supervisor
	link    *tunnel.Link
	log     *slog.Logger
	running sync.WaitGroup
	release context.CancelFunc // ends the supervision; nil while the tunnel is not supervised
}

// Start implements [router.Tunnel]. The supervision ends with ctx.
func (t *tunnelProcess) Start(ctx context.Context) error {
	if t.release != nil {
		return t.Reload()
	}
	ctx, t.release = context.WithCancel(ctx)
	t.running.Go(func() {
		if err := t.Run(ctx); err != nil {
			t.log.LogAttrs(ctx, slog.LevelError, "supervising the tunnel process failed", slog.Any("err", err))
		}
	})
	return nil
}

// Stop implements [router.Tunnel].
func (t *tunnelProcess) Stop(ctx context.Context) error {
	t.wait()
	return t.Supervisor.Stop(ctx)
}

// wait ends the supervision and waits for its end. The process continues and keeps the link.
func (t *tunnelProcess) wait() {
	if t.release != nil {
		t.release()
	}
	t.running.Wait()
	t.release = nil
	t.link.Close()
}
