package hostsetup

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
)

// A Setting is one way in which a server differs from a clean Debian.
type Setting string

// The settings.
const (
	// Sysctls are the network settings of the CIS benchmarks, with strict rp_filter and without forwarding.
	Sysctls Setting = "sysctls"
	// Noexec forbids programs in /tmp and in the state directory, and hides the processes of other users.
	Noexec Setting = "noexec"
	// Umask starts the daemon with the umask 077.
	Umask Setting = "umask"
	// SecondCard is a second link with its own gateway, and a routing rule for its address.
	SecondCard Setting = "second-card"
	// RoutingRule sends the packets from the addresses of the LAN through a table of their own, as cloud images do.
	RoutingRule Setting = "routing-rule"
	// VPN has the default route for all destinations outside the LAN, as with an exit node of Tailscale.
	VPN Setting = "vpn"
)

// scripts has the commands of each setting. They use the variables $subnet, $gateway and $number.
var scripts = map[Setting]string{
	Sysctls: `sysctl -qw net.ipv4.ip_forward=0 net.ipv4.icmp_echo_ignore_broadcasts=1 net.ipv4.tcp_syncookies=1 net.ipv6.conf.all.forwarding=0
for links in all default; do
	for value in send_redirects=0 accept_redirects=0 secure_redirects=0 accept_source_route=0 rp_filter=1; do sysctl -qw net.ipv4.conf.$links.$value; done
	for value in accept_redirects=0 accept_source_route=0 accept_ra=0; do sysctl -qw net.ipv6.conf.$links.$value; done
done`,
	Noexec: "mount -o remount,bind,noexec,nosuid,nodev " + lab.StateDir + "; mount -o remount,noexec /tmp; mount -o remount,hidepid=2 /proc",
	SecondCard: `ip link add eth1 type veth peer name eth1-switch; ip link set eth1-switch up; ip link set eth1 up
ip address add 198.51.100.$number/24 dev eth1
ip route add default via 198.51.100.254 table 100; ip rule add priority 100 from 198.51.100.$number lookup 100`,
	RoutingRule: `ip route add $subnet dev eth0 table 101; ip route add default via $gateway table 101; ip rule add priority 101 from $subnet lookup 101`,
	VPN: `ip link add vpn0 type veth peer name vpn0-exit; ip link set vpn0-exit up; ip link set vpn0 up
ip address add 100.64.0.$number/32 dev vpn0
ip route add default dev vpn0 table 52; ip route add throw $subnet table 52; ip rule add priority 5270 lookup 52`,
}

// A Setup is the firewall and the settings of one host.
type Setup struct {
	Firewall Firewall
	Settings []Setting
}

// Choose returns the setups of n hosts. The first four hosts have different firewalls, and each host has about half of the settings.
func Choose(random *rand.Rand, n int) []Setup {
	firewalls := []Firewall{Nftables, Iptables, UFW, Firewalld}
	order := random.Perm(len(firewalls))
	setups := make([]Setup, n)
	for i := range setups {
		setups[i].Firewall = firewalls[order[i%len(order)]]
		for _, setting := range []Setting{Sysctls, Noexec, Umask, SecondCard, RoutingRule, VPN} {
			if random.IntN(2) == 0 {
				setups[i].Settings = append(setups[i].Settings, setting)
			}
		}
	}
	return setups
}

// String returns the names of the firewall and the settings.
func (s Setup) String() string {
	names := []string{string(s.Firewall)}
	for _, setting := range s.Settings {
		names = append(names, string(setting))
	}
	return strings.Join(names, " ")
}

// Apply sets up a host that has just booted, and whose daemon does not run. The firewall admits only the openings.
func (s Setup) Apply(ctx context.Context, l *lab.Lab, h *lab.Host, openings ...Opening) error {
	if err := s.Firewall.Start(ctx, h); err != nil {
		return err
	}
	if err := s.Firewall.Open(ctx, h, openings...); err != nil {
		return err
	}
	return Configure(ctx, l, h, s.Settings...)
}

// Configure gives settings to a host whose daemon does not run. They last until the host is off.
func Configure(ctx context.Context, l *lab.Lab, h *lab.Host, settings ...Setting) error {
	if slices.Contains(settings, Umask) {
		h.DaemonWrapper = []string{"sh", "-c", `umask 077; exec "$@"`, "sh"}
	}
	variables := fmt.Sprintf("subnet=%s gateway=%s number=%d\n", l.Subnet(), l.Gateway(), h.Address().As4()[3])
	for _, setting := range settings {
		if err := run(ctx, h, "apply the setting "+string(setting), variables+scripts[setting]); err != nil {
			return err
		}
	}
	return nil
}

// scriptLimit is the time after which a script has failed. Each command of firewalld and ufw starts Python.
const scriptLimit = 3 * time.Minute

// run runs commands on a host, which must all succeed.
func run(ctx context.Context, h *lab.Host, operation, script string) error {
	ctx, stop := context.WithTimeout(ctx, scriptLimit)
	defer stop()
	r, err := h.Shell(ctx, "set -e\n"+script)
	if err == nil && r.Code != 0 {
		err = fmt.Errorf("exit code %d: %s", r.Code, strings.TrimSpace(r.Stdout+r.Stderr))
	}
	if err != nil {
		return fmt.Errorf("%s on %s: %w", operation, h.Name(), err)
	}
	return nil
}
