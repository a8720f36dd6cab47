package node

import (
	"context"
	"errors"
	"log/slog"
	"net"

	"github.com/skep-project/skep/agent/csi"
	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
)

// pluginRuntime is a runtime whose containers can be plugins of CSI drivers.
type pluginRuntime interface {
	DialPlugin(ctx context.Context, task id.ID) (net.Conn, error)
}

// csiConfig connects cluster volumes with a runtime.
func (n *Node) csiConfig(who ca.Identity, rt runtime) csi.Config {
	cfg := csi.Config{
		Cluster: who.Cluster, Node: who.Node, StateDir: n.cfg.StateDir, Boot: n.boot, Runtime: rt, Mounts: csi.HostMounts{}, Log: n.cfg.Log,
		Dial: func(context.Context, id.ID) (net.Conn, error) {
			return nil, errors.New("the runtime of this node has no sockets for plugins")
		},
	}
	if shared, ok := rt.(sharedRuntime); ok {
		cfg.Runtime, cfg.Mounts = shared.Runtime, noMounts{}
	}
	if plugins, ok := cfg.Runtime.(pluginRuntime); ok {
		cfg.Dial = plugins.DialPlugin
	}
	return cfg
}

// noMounts replace the mounts of the host in an Environment, whose plugins mount nothing.
type noMounts struct{}

func (noMounts) Share(string) error   { return nil }
func (noMounts) Probe(string) error   { return nil }
func (noMounts) Flush(string) error   { return nil }
func (noMounts) Unmount(string) error { return nil }

// unmountClusterVolumes removes the users of cluster volumes and their mounts, while the node plugins still run.
func (n *Node) unmountClusterVolumes(ctx context.Context, who ca.Identity, rt runtime, force bool) {
	err := csi.Leave(ctx, n.csiConfig(who, rt), func(plugins []id.ID) error { return removeAll(ctx, rt, who, force, plugins...) })
	if err != nil {
		n.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "unmounting the cluster volumes failed, their devices may remain until a reboot", slog.Any("err", err))
	}
}
