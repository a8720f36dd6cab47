package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"

	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/agent/detached"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/network"
	"github.com/skep-project/skep/agent/network/dns"
	"github.com/skep-project/skep/agent/network/router"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// A containerNetwork connects the containers of a membership: the router of this host, and the
// DNS server.
type containerNetwork struct {
	*network.Manager
	server *dnsServer
	tunnel *tunnelProcess
}

// newContainerNetwork returns the network of this host's containers. key encrypts their packets to
// other hosts, see wireguardKey. mem is nil if the caller only removes or disconnects containers.
func (n *Node) newContainerNetwork(mem *member, key sealed.Secret) (*containerNetwork, error) {
	c := &containerNetwork{tunnel: &tunnelProcess{log: n.cfg.Log}}
	cfg := network.Config{
		RunDir: n.cfg.RunDir, Key: key, Tunnel: c.tunnel, TunnelOnly: n.cfg.TunnelOnly,
		OnNames: func(names dns.State) { c.server.setNames(names) }, Log: n.cfg.Log,
		AwaitNames: func(ctx context.Context) { c.server.awaitNames(ctx) }, // the server logs its failures
	}
	if mem != nil {
		cfg.OnKeptPorts, cfg.OnFloating = func(ports []string) { mem.agent.SetKeptPorts(ports) }, mem.reportFloating
		cfg.OnPeers = func(report *dispatchv1.PeerReport) { mem.agent.SetPeers(report) }
		cfg.OnFailure = func(reason string) { mem.agent.SetNetworkFailure(reason) }
		me := mem.me
		at := endpoint{advertise: me.Settings.Advertise}
		cfg.Address, cfg.PreferIPv6 = cmp.Or(dataAddress(n.addresses(), me.Settings), at.ipv4()), at.isIPv6() && me.Settings.DataPath == ""
	}
	var err error
	if c.Manager, err = network.New(cfg); err != nil {
		return nil, err
	}
	c.tunnel.link = c.TunnelLink()
	c.tunnel.Supervisor, err = detached.New(detached.Config{
		File: c.tunnel.link.Open, Name: "tunnel", Args: []string{"--netns", c.RouterNamespace(), "--config", c.TunnelFile()},
		RunDir: n.cfg.RunDir, OutputFile: filepath.Join(n.cfg.StateDir, "tunnel.log"), CgroupPath: n.privateCgroup(), Log: n.cfg.Log,
	})
	if err != nil {
		return nil, err
	}
	files := filepath.Join(n.cfg.RunDir, "net")
	c.server, err = newDNSServer(detached.Config{
		Name: "dns-server", Args: []string{"--netns", c.RouterNamespace(), "--state", filepath.Join(files, namesFile)},
		RunDir: n.cfg.RunDir, OutputFile: filepath.Join(n.cfg.StateDir, "dns-server.log"), CgroupPath: n.privateCgroup(),
		Overlap: true, Log: n.cfg.Log,
	}, files)
	return c, err
}

// Attach implements [exec.Network]. The container can resolve names when it returns.
func (c *containerNetwork) Attach(ctx context.Context, task id.ID, createdIndex uint64, create exec.NamespaceCreator) (exec.NetworkNamespace, error) {
	ns, err := c.Manager.Attach(ctx, task, createdIndex, create)
	if err == nil && !c.server.awaitNames(ctx) && ctx.Err() == nil {
		c.server.log.LogAttrs(ctx, slog.LevelWarn, "the DNS server does not have the names of a new container yet, starting it anyway", slog.String("task", task.String()))
	}
	return ns, err
}

// Run connects containers, serves their names and keeps the floating addresses until ctx ends.
// Containers stay connected after that.
func (c *containerNetwork) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		defer c.tunnel.wait()
		return c.Manager.Run(ctx)
	})
	g.Go(func() error { c.Floating().Run(ctx); return nil })
	g.Go(func() error { c.server.run(ctx, c.HasRouter()); return nil })
	return g.Wait()
}

// hostRoutes returns the IPv4 networks to which this host has a route. The hosts of tests have none.
func (n *Node) hostRoutes() ([]string, error) {
	if n.cfg.Environment != nil {
		return nil, nil
	}
	return router.HostRoutes()
}

// hostAddresses returns the IP addresses of this host. The hosts of tests have none.
func (n *Node) hostAddresses() ([]string, error) {
	if n.cfg.Environment != nil {
		return nil, nil
	}
	return router.HostAddresses()
}

// removeNetwork removes the router and the DNS server after the containers were removed.
func (n *Node) removeNetwork(ctx context.Context) error {
	c, err := n.newContainerNetwork(nil, sealed.Secret{})
	if err == nil {
		err = errors.Join(c.server.remove(ctx), c.Remove(ctx))
	}
	if err != nil {
		return fmt.Errorf("remove the container network: %w", err)
	}
	return nil
}
