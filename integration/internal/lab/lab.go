package lab

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/skep-project/skep/cli/lab/hosts"
)

// The lab's paths as the processes of a host see them.
const (
	BinDir     = hosts.BinDir
	BootIDFile = hosts.BootIDFile
	HostDir    = hosts.HostDir
	StateDir   = hosts.StateDir
)

// Config configures a Lab. Its field Bin is the directory of the binaries under test.
type Config = hosts.Config

// A Result is the output and exit code of a finished command.
type Result = hosts.Result

// Init is [hosts.Init].
func Init() { hosts.Init() }

// Within is [hosts.Within].
func Within(namespace string, f func() error) error { return hosts.Within(namespace, f) }

// Sweep is [hosts.Sweep].
func Sweep(dir string) error { return hosts.Sweep(dir) }

// Orphans is [hosts.Orphans].
func Orphans(dir string) []string { return hosts.Orphans(dir) }

// A Lab is one bridge with its hosts and its registry, which listens at the gateway. Partitions do not affect it. The
// methods of a lab are safe for concurrent use; those of a single host are not.
type Lab struct {
	*hosts.Lab
	bin      string
	registry *registryServer
	storage  atomic.Pointer[storageServer] // nil until it is started

	mu      sync.Mutex // guards the fields below; held for memory and the start of other registries only
	hosts   []*Host
	private *registryServer // nil until it is started, like standIns
	// standIns has every image.
	standIns *registryServer
}

// New removes the remains of crashed labs and creates a lab without hosts. The caller
// must call Close.
func New(ctx context.Context, config Config) (*Lab, error) {
	config.GatewayNames = slices.Concat(config.GatewayNames, []string{"registry.lab"})
	// The proxy does not answer, because connections between nodes must not use one. SKEP_TUNNEL_ONLY makes
	// the tests the same on each machine, whether or not its kernel has WireGuard.
	config.Env = slices.Concat(config.Env, []string{"HTTPS_PROXY=http://127.0.0.1:1", "SKEP_TUNNEL_ONLY=1"})
	plain, err := hosts.New(config)
	if err != nil {
		return nil, err
	}
	l := &Lab{Lab: plain, bin: config.Bin}
	if l.registry, err = serveRegistry(ctx, netip.AddrPortFrom(l.Gateway(), registryPort), nil, baseImages...); err != nil {
		return nil, errors.Join(fmt.Errorf("lab: %w", err), l.Close())
	}
	return l, nil
}

// Host adds a host with a name and an address. The host is off until Boot.
func (l *Lab) Host(name string) (*Host, error) {
	plain, err := l.Lab.Host(name)
	if err != nil {
		return nil, err
	}
	h := &Host{Host: plain, drops: map[string]drop{}}
	h.OnBoot = h.restoreDrops
	// A process that waits for a frozen disk cannot be killed.
	h.OnKill = func() error { return errors.Join(l.cutStorage(name), h.ReleaseDisk()) }
	if err := l.registry.mirrorFor(h.Dir()); err != nil {
		return nil, fmt.Errorf("lab: host %s: %w", name, err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hosts = append(l.hosts, h)
	return h, nil
}

// Close kills every host and removes everything that the lab created.
func (l *Lab) Close() error {
	l.mu.Lock()
	registries := []*registryServer{l.registry, l.private, l.standIns}
	l.mu.Unlock()
	var all []error
	for _, r := range registries { // first, because the next lab can take the subnet as soon as the bridge is gone
		if r != nil {
			all = append(all, r.Close())
		}
	}
	all = append(all, l.Lab.Close())
	if s := l.storage.Load(); s != nil {
		all = append(all, s.stop())
	}
	return errors.Join(all...)
}
