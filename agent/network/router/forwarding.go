package router

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/internal/durable"
)

// forwardingFile contains forwardingIPv6 if this package has turned that setting on. Other lines have no effect.
// The file exists while the host has links, rules or settings of this package.
const forwardingFile = "forwarding"

// forwardingOf returns the setting that makes the host forward the packets from one link.
func forwardingOf(link string) string { return "ipv4/conf/" + link + "/forwarding" }

// forContainers is the value of forwardingOf for a link that would forward no packets without this package. The kernel treats
// it like 1, so an operator takes the link over by writing 1 (decision 53).
const forContainers = "2"

// recordForwarding adds settings to the file in dir, and creates it if it is missing.
func recordForwarding(dir string, settings ...string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return fmt.Errorf("open directory: %w", err)
	}
	defer root.Close() //nolint:errcheck // it is only a directory
	recorded, err := durable.ReadFile(root, forwardingFile)
	missing := errors.Is(err, fs.ErrNotExist)
	if err != nil && !missing {
		return err
	}
	lines := strings.FieldsFunc(string(recorded), func(r rune) bool { return r == '\n' })
	lines = slices.Compact(slices.Sorted(slices.Values(append(lines, settings...))))
	if text := strings.Join(lines, "\n"); missing || text != string(recorded) {
		return durable.WriteFile(root, forwardingFile, []byte(text))
	}
	return nil
}

// hostForwarding is the state of IPv4 forwarding on the links of the host.
type hostForwarding struct {
	// closed contains the links that containers need and that forward no packets yet.
	closed []string
	// routerOnly contains the links that would forward no packets without this package, also the closed ones.
	routerOnly []string
	// settings contains the values for all those links, and for the other needed ones, after the closed links are opened.
	settings map[string]string
}

// readForwarding returns the state of a host whose containers need the given links and the one to the router. The caller's thread
// is in the host's namespace.
func readForwarding(needed []string) (hostForwarding, error) {
	values, err := linkSettings("ipv4", "forwarding")
	f := hostForwarding{settings: map[string]string{}}
	for link, value := range values {
		if value != forContainers && link != plan.HostLink && !slices.Contains(needed, link) {
			continue
		}
		if value == "0" {
			f.closed, value = append(f.closed, link), forContainers
		}
		if value == forContainers && link != plan.HostLink {
			f.routerOnly = append(f.routerOnly, link)
		}
		f.settings[forwardingOf(link)] = value
	}
	slices.Sort(f.closed)
	slices.Sort(f.routerOnly)
	return f, err
}

// forward lets the host forward packets that arrive on the closed links. Without its rules for them, the host would become a
// router between its links. The caller's thread is in the host's namespace.
func forward(closed []string) error { return changeForwarding(closed, "0", forContainers) }

// stopForwarding undoes forward on the links that no other program has taken over. The caller's thread is in the host's namespace.
func stopForwarding() error {
	f, err := readForwarding(nil)
	return errors.Join(err, changeForwarding(f.routerOnly, forContainers, "0"))
}

// changeForwarding changes the setting of those links that still exist and have the value from.
func changeForwarding(links []string, from, to string) error {
	for _, link := range links {
		value, err := netns.Sysctl(forwardingOf(link))
		if value == from {
			err = netns.SetSysctl(forwardingOf(link), to)
		}
		if err := ignoreMissing(err); err != nil {
			return fmt.Errorf("change IP forwarding of the host: %w", err)
		}
	}
	return nil
}
