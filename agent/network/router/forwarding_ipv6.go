package router

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/plan"
)

// For IPv6, the kernel asks only one setting whether it forwards packets: that of all links. The one of
// a link says whether the host is a router there, and a router ignores the routes that other routers
// advertise. So this package turns on the first, keeps the others as they are, and lets the firewall
// drop the packets between links on which the host is no router.

// forwardingIPv6 is that setting. In forwardingFile it stands for the change of it.
const forwardingIPv6 = "ipv6/conf/all/forwarding"

// forwardIPv6 lets the host forward IPv6 packets. It records the change first. The caller's thread is in
// the host's namespace.
func forwardIPv6(dir string) error {
	value, err := netns.Sysctl(forwardingIPv6)
	if err != nil || value == "1" {
		return err
	}
	if err := recordForwarding(dir, forwardingIPv6); err != nil {
		return err
	}
	return forwardOnlyIPv6()
}

// forwardOnlyIPv6 turns on the setting of all links. The kernel also changes those of each link with it,
// and deletes the default routes from advertisements where accept_ra is not 2.
func forwardOnlyIPv6() error {
	before, err := linkSettings("ipv6", "forwarding")
	if err != nil {
		return err
	}
	accepts, err := linkSettings("ipv6", "accept_ra")
	if err != nil {
		return err
	}
	change := func(links map[string]string, setting, from, to string) {
		for name, value := range links {
			if value == from {
				err = errors.Join(err, ignoreMissing(netns.SetSysctl(linkSetting(name, setting), to)))
			}
		}
	}
	change(accepts, "accept_ra", "1", "2")
	err = errors.Join(err, netns.SetSysctl(forwardingIPv6, "1"))
	change(before, "forwarding", "0", "0")
	change(accepts, "accept_ra", "1", "1")
	return err
}

// routerOnlyIPv6 returns the links that would forward no IPv6 packets without this package. The caller's
// thread is in the host's namespace.
func routerOnlyIPv6(dir string) (links []string, err error) {
	value, err := netns.Sysctl(forwardingIPv6)
	if err != nil {
		return nil, err
	}
	if recorded, err := recordedForwarding(dir); err != nil || value == "1" && !slices.Contains(recorded, forwardingIPv6) {
		return nil, err // the host was a router before
	}
	all, err := linkSettings("ipv6", "forwarding")
	if all["default"] == "1" { // another program, for example Docker, has made the host a router since then
		return nil, err
	}
	for name, value := range all {
		if value == "0" && name != plan.HostLink {
			links = append(links, name)
		}
	}
	slices.Sort(links)
	return links, err
}

// stopForwardingIPv6 undoes forwardIPv6, unless the host is now a router on another link. The caller's
// thread is in the host's namespace.
func stopForwardingIPv6(dir string) error {
	recorded, err := recordedForwarding(dir)
	if err != nil || !slices.Contains(recorded, forwardingIPv6) {
		return err
	}
	all, err := linkSettings("ipv6", "forwarding")
	delete(all, plan.HostLink)
	for _, value := range all {
		if value == "1" {
			return err
		}
	}
	return errors.Join(err, ignoreMissing(netns.SetSysctl(forwardingIPv6, "0")))
}

// recordedForwarding returns the content of forwardingFile.
func recordedForwarding(dir string) ([]string, error) {
	recorded, err := os.ReadFile(filepath.Join(dir, forwardingFile))
	return strings.Fields(string(recorded)), ignoreMissing(err)
}

func linkSetting(link, name string) string { return "ipv6/conf/" + link + "/" + name }

// linkSettings returns a setting of the family "ipv4" or "ipv6" for every link of the thread's namespace, and the one for new links
// under the name "default".
func linkSettings(family, name string) (map[string]string, error) {
	links, err := os.ReadDir("/proc/sys/net/" + family + "/conf")
	if err != nil {
		return nil, fmt.Errorf("list the settings of links: %w", err)
	}
	all := map[string]string{}
	for _, link := range links {
		value, err := netns.Sysctl(family + "/conf/" + link.Name() + "/" + name)
		if err := ignoreMissing(err); err != nil {
			return nil, err
		}
		if link.Name() != "all" {
			all[link.Name()] = value
		}
	}
	return all, nil
}

// ignoreMissing returns nil for the error of a file that does not exist: its link is gone.
func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
