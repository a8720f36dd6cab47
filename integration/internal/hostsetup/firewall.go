package hostsetup

import (
	"context"
	"fmt"
	"net/netip"

	"github.com/skep-project/skep/integration/internal/lab"
)

// A Firewall is a program that denies incoming and forwarded connections by default.
type Firewall string

// The firewalls.
const (
	Nftables  Firewall = "nftables"
	Iptables  Firewall = "iptables"
	UFW       Firewall = "ufw"
	Firewalld Firewall = "firewalld"
)

// An Opening lets some machines connect to a port of a host.
type Opening struct {
	From     netip.Prefix
	Protocol string // "tcp" or "udp"
	Port     int
}

const startNftables = `nft -f - <<END
table inet filter {
	chain input {
		type filter hook input priority filter; policy drop
		ct state invalid drop
		ct state established,related accept
		iif lo accept
	}
	chain forward { type filter hook forward priority filter; policy drop; }
}
END`

// startIptables also creates the chain that a host with Docker has.
const startIptables = `iptables-restore <<END
*filter
:INPUT DROP
:FORWARD DROP
:DOCKER-USER -
-A INPUT -i lo -j ACCEPT
-A INPUT -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT
-A INPUT -j REJECT --reject-with icmp-host-prohibited
-A FORWARD -j DOCKER-USER
-A FORWARD -j REJECT --reject-with icmp-host-prohibited
COMMIT
END`

const startFirewalld = `setsid -f firewalld --nofork --nopid >>/tmp/firewalld.log 2>&1 </dev/null
until nft list chain inet firewalld filter_FORWARD 2>/dev/null | grep -q reject; do sleep 0.2; done
until firewall-cmd --state; do sleep 0.2; done`

// Start installs and starts the firewall on a host that has just booted.
func (f Firewall) Start(ctx context.Context, h *lab.Host) error {
	var err error
	var start string
	switch f {
	case Nftables:
		start = startNftables
	case Iptables:
		start, err = startIptables, h.Install(ctx, "iptables")
	case UFW:
		start, err = "ufw --force enable", h.Install(ctx, "ufw")
	case Firewalld:
		start, err = startFirewalld, InstallFirewalld(ctx, h)
	}
	if err != nil {
		return err
	}
	return run(ctx, h, "start "+string(f), start)
}

// InstallFirewalld gives a host firewalld and a running system bus, until the host is off. It does not start firewalld.
func InstallFirewalld(ctx context.Context, h *lab.Host) error {
	// The files of the package would replace the configuration of the last boot.
	if err := run(ctx, h, "save the configuration of firewalld", "[ ! -e /etc/firewalld ] || cp -a /etc/firewalld /tmp/"); err != nil {
		return err
	}
	if err := h.Install(ctx, "firewalld"); err != nil {
		return err
	}
	return run(ctx, h, "start the system bus", "[ ! -e /tmp/firewalld ] || cp -a /tmp/firewalld /etc/; mkdir -p /run/dbus /var/lib/dbus; dbus-daemon --system --fork")
}

// Open adds input rules to the running firewall of a host.
func (f Firewall) Open(ctx context.Context, h *lab.Host, openings ...Opening) error {
	format := map[Firewall]string{
		Nftables:  "nft add rule inet filter input ip saddr %s %s dport %d accept",
		Iptables:  "iptables -I INPUT -s %s -p %s --dport %d -j ACCEPT",
		UFW:       "ufw allow from %s proto %s to any port %d",
		Firewalld: "firewall-cmd --add-rich-rule='rule family=ipv4 source address=%s port protocol=%s port=%d accept'",
	}[f]
	for _, o := range openings {
		if err := run(ctx, h, "open a port in "+string(f), fmt.Sprintf(format, o.From, o.Protocol, o.Port)); err != nil {
			return err
		}
	}
	return nil
}
