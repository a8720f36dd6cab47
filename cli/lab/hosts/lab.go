package hosts

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// defaultDir is the default directory for the state of all labs.
const defaultDir = "/var/lib/skep-lab"

// noResolver is a resolv.conf with which the search for an unknown name ends soon.
const noResolver = "# names are in /etc/hosts\noptions timeout:1 attempts:1\n"

// Config configures a Lab. All fields except Bin may be zero.
type Config struct {
	// Bin is the directory of the programs of the hosts: ctl, containerd, its shim and
	// runc. Hosts see it as BinDir. Required.
	Bin string
	// Dir is the directory for the state of labs, each in a subdirectory with its name.
	// Empty means /var/lib/skep-lab. If Dir is on an overlay file system, where
	// containerd cannot store images, the lab mounts a tmpfs over it.
	Dir string
	// Subnet is the /24 network of the hosts. Zero means a free one in 10.0.0.0/8.
	Subnet netip.Prefix
	// Forwarding makes the machine forward the packets of the hosts. The caller adds the rules for them.
	Forwarding bool
	// GatewayNames are names of the gateway in the hosts file of each host, besides "gateway".
	GatewayNames []string
	// Env contains variables for the commands on all hosts, as KEY=VALUE.
	Env []string
	// Resolver is the content of the hosts' /etc/resolv.conf. Empty means no name server.
	Resolver string
	// Hidden lists directories of the machine that are empty on the hosts.
	Hidden []string
	// Log receives the lab's log records. Nil means no log.
	Log *slog.Logger
}

// A Lab is one bridge with its hosts. Its methods are safe for
// concurrent use; those of a single host are not.
type Lab struct {
	config   Config
	name     string
	id       string // short form of name, for the names of links
	dir      string
	hasTmpfs bool // a tmpfs of this lab is mounted on dir
	net      network
	cgroups  []cgroup
	log      *slog.Logger

	mu    sync.Mutex // guards hosts; held for memory and the small hosts files only
	hosts []*Host
}

// labs counts the labs of this process, for unique names.
var labs atomic.Int64

// New removes the remains of crashed labs and creates a lab without hosts. The caller
// must call Close.
func New(config Config) (*Lab, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("lab: creating namespaces, links and cgroups needs root; run it with sudo")
	}
	if config.Dir == "" {
		config.Dir = defaultDir
	}
	if config.Resolver == "" {
		config.Resolver = noResolver
	}
	if config.Log == nil {
		config.Log = slog.New(slog.DiscardHandler)
	}
	if info, err := os.Stat(config.Bin); err != nil || !info.IsDir() {
		return nil, fmt.Errorf("lab: bin %q: want the directory of ctl; run make build runtime", config.Bin)
	}
	bin, err := filepath.Abs(config.Bin)
	if err != nil {
		return nil, fmt.Errorf("lab: %w", err)
	}
	config.Bin = bin
	cgroups, err := machineCgroups()
	if err != nil {
		return nil, fmt.Errorf("lab: %w", err)
	}
	if err := sweep(config.Dir, cgroups); err != nil {
		return nil, fmt.Errorf("lab: remove the remains of crashed labs: %w", err)
	}
	name, id := newNames()
	l := &Lab{config: config, name: name, id: id, cgroups: cgroups, log: config.Log}
	l.dir = filepath.Join(config.Dir, l.name)
	if err := l.open(); err != nil {
		return nil, errors.Join(fmt.Errorf("lab: %w", err), l.Close())
	}
	return l, nil
}

func (l *Lab) open() error {
	if err := l.makeDir(); err != nil {
		return err
	}
	var err error
	if l.net, err = newNetwork(l.name, l.id, l.config.Subnet, l.config.Forwarding); err != nil {
		return err
	}
	l.log.Info("lab is ready", slog.String("name", l.name), slog.String("subnet", l.net.subnet.String()))
	return nil
}

// makeDir creates the lab's directory. It mounts a tmpfs there if the directory is on an
// overlay file system.
func (l *Lab) makeDir() error {
	if err := os.MkdirAll(l.dir, 0o700); err != nil {
		return err
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(l.dir, &fs); err != nil {
		return fmt.Errorf("%s: %w", l.dir, err)
	}
	if fs.Type != unix.OVERLAYFS_SUPER_MAGIC {
		return nil
	}
	if err := unix.Mount("skep-lab", l.dir, "tmpfs", 0, "mode=0700"); err != nil {
		return fmt.Errorf("mount tmpfs on %s, because overlay file systems cannot be nested: %w", l.dir, err)
	}
	l.hasTmpfs = true
	return nil
}

// CheckName returns an error if a host cannot have the name.
func CheckName(name string) error {
	const letters, maxLength = "abcdefghijklmnopqrstuvwxyz", 31
	if name == "" || len(name) > maxLength || !strings.Contains(letters, name[:1]) || strings.Trim(name, letters+"0123456789-") != "" {
		return fmt.Errorf("host name %q: want up to %d lowercase letters, digits and dashes, beginning with a letter", name, maxLength)
	}
	return nil
}

// Host adds a host with a name and an address. The host is off until Boot.
func (l *Lab) Host(name string) (*Host, error) {
	if err := CheckName(name); err != nil {
		return nil, fmt.Errorf("lab: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range l.hosts {
		if h.name == name {
			return nil, fmt.Errorf("lab: host %s already exists", name)
		}
	}
	h := &Host{
		lab: l, name: name, number: len(l.hosts) + 1,
		dir: filepath.Join(l.dir, name), log: l.log.With(slog.String("host", name)),
	}
	h.address = l.net.host(h.number)
	if err := h.createFiles(); err != nil {
		return nil, fmt.Errorf("lab: host %s: %w", name, err)
	}
	l.hosts = append(l.hosts, h)
	return h, l.writeNames()
}

// writeNames writes the names of all hosts to each host's hosts file. It writes the files
// in place, because running hosts have mounted them.
func (l *Lab) writeNames() error {
	text := "127.0.0.1\tlocalhost\n" + l.net.gateway().String() + "\t" + strings.Join(append([]string{"gateway"}, l.config.GatewayNames...), " ") + "\n"
	for _, h := range l.hosts {
		text += h.address.String() + "\t" + h.name + "\n"
	}
	for _, h := range l.hosts {
		if err := os.WriteFile(filepath.Join(h.dir, "hosts"), []byte(text), 0o644); err != nil {
			return fmt.Errorf("lab: names of host %s: %w", h.name, err)
		}
	}
	return nil
}

// Gateway returns the address of the bridge. Every host can reach it while its link is up.
func (l *Lab) Gateway() netip.Addr { return l.net.gateway() }

// Subnet returns the network of the hosts and the gateway.
func (l *Lab) Subnet() netip.Prefix { return l.net.subnet }

// Bridge returns the name of the bridge.
func (l *Lab) Bridge() string { return l.id }

// Dir returns the lab's directory, which contains those of the hosts under their names.
func (l *Lab) Dir() string { return l.dir }

// Name returns the lab's name, which is also in the names of everything it creates.
func (l *Lab) Name() string { return l.name }

// Hosts returns the hosts in the order in which they were added.
func (l *Lab) Hosts() []*Host {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.hosts)
}

// Close kills every host and removes everything that the lab created.
func (l *Lab) Close() error {
	hosts := l.Hosts()
	all := make([]error, len(hosts))
	var killing sync.WaitGroup
	for i, h := range hosts {
		killing.Go(func() { all[i] = h.Kill() })
	}
	killing.Wait()
	all = append(all, removeLinks(l.name))
	for _, c := range l.cgroups {
		all = append(all, c.remove(l.name))
	}
	all = append(all, removeDir(l.dir))
	if err := errors.Join(all...); err != nil {
		return fmt.Errorf("lab: close: %w", err)
	}
	return nil
}

// removeDir removes a lab's directory, and the tmpfs mounted there if there is one.
func removeDir(dir string) error {
	if err := removeDisks(dir); err != nil {
		return fmt.Errorf("disks below %s: %w", dir, err)
	}
	err := unix.Unmount(dir, unix.MNT_DETACH)
	if err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("unmount %s: %w", dir, err)
	}
	return os.RemoveAll(dir)
}
