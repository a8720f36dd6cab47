package nat

import (
	"io/fs"
	"net/netip"
	"strings"
)

// resolverFiles are the machine's resolv.conf, and the files in which local caches list the servers that they ask.
var resolverFiles = []string{
	"etc/resolv.conf", "run/systemd/resolve/resolv.conf", "run/NetworkManager/no-stub-resolv.conf", "run/dnsmasq/resolv.conf",
}

// Resolver returns a resolv.conf for the hosts, or "" if the machine has no name server that they can reach. root is the
// machine's root directory.
func Resolver(root fs.FS) string {
	for _, name := range resolverFiles {
		text, _ := fs.ReadFile(root, name) // most machines have only the first
		if conf := forHosts(string(text)); conf != "" {
			return conf
		}
	}
	return ""
}

// forHosts returns a resolv.conf without the servers that a host cannot reach, or "" if none is left.
func forHosts(conf string) string {
	var servers, settings strings.Builder
	for line := range strings.Lines(strings.TrimPrefix(conf, "\ufeff")) {
		fields := strings.Fields(line)
		if len(fields) < 2 {
			continue
		}
		switch fields[0] {
		case "nameserver":
			if a, err := netip.ParseAddr(fields[1]); err == nil && a.Is4() && !a.IsLoopback() && !a.IsUnspecified() {
				servers.WriteString("nameserver " + a.String() + "\n")
			}
		case "search", "domain", "options":
			settings.WriteString(strings.Join(fields, " ") + "\n")
		}
	}
	if servers.Len() == 0 {
		return ""
	}
	return servers.String() + settings.String()
}
