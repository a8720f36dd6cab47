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
	"github.com/skep-project/skep/internal/durable"
)

// forwardingFile lists the host's links on which this package has turned on IP forwarding, one
// per line, and forwardingIPv6 if it has turned that on. The file exists while the host has links, rules or settings of this package.
const forwardingFile = "forwarding"

// forwardingOfAll is the setting that makes the host forward packets on all links, forwardingOf that
// for packets from one link.
const forwardingOfAll = "ipv4/ip_forward"

func forwardingOf(link string) string { return "ipv4/conf/" + link + "/forwarding" }

// recordForwarding adds links to the file in dir, and creates it if it is missing.
func recordForwarding(dir string, links ...string) error {
	return updateForwarding(dir, links, func(string) bool { return false })
}

// updateForwarding is recordForwarding that first removes the links for which isGone is true.
func updateForwarding(dir string, links []string, isGone func(link string) bool) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return fmt.Errorf("open directory: %w", err)
	}
	defer root.Close() //nolint:errcheck // it is only a directory
	recorded, err := durable.ReadFile(root, forwardingFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	all := slices.DeleteFunc(strings.Fields(string(recorded)), isGone)
	for _, name := range links {
		if !slices.Contains(all, name) {
			all = append(all, name)
		}
	}
	if text := strings.Join(all, "\n"); err != nil || text != string(recorded) {
		return durable.WriteFile(root, forwardingFile, []byte(text))
	}
	return nil
}

// recordClosed records those of the links that forward no packets, and returns them for forward. The host's rules need the
// record, and so does the next process to undo the change. It forgets the links that are gone, because the operator may
// route with the next link of that name. The caller's thread is in the host's namespace.
func recordClosed(dir string, links []string) (closed []string, err error) {
	for _, name := range links {
		value, err := netns.Sysctl(forwardingOf(name))
		if err := ignoreMissing(err); err != nil {
			return nil, err
		}
		if value == "0" {
			closed = append(closed, name)
		}
	}
	return closed, updateForwarding(dir, closed, func(name string) bool {
		_, err := netns.Sysctl(forwardingOf(name))
		return name != forwardingIPv6 && errors.Is(err, fs.ErrNotExist)
	})
}

// forward lets the host forward packets that arrive on the links. Without its rules for them, the host would become a
// router between its links. The caller's thread is in the host's namespace.
func forward(links []string) error {
	for _, name := range links {
		if err := ignoreMissing(netns.SetSysctl(forwardingOf(name), "1")); err != nil {
			return fmt.Errorf("forward packets of the host: %w", err)
		}
	}
	return nil
}

// routerOnly returns the links that would forward no packets without this package. It returns none if
// the host now forwards packets on all links. The caller's thread is in the host's namespace.
func routerOnly(dir string) ([]string, error) {
	if all, err := netns.Sysctl(forwardingOfAll); err != nil || all == "1" {
		return nil, err
	}
	recorded, err := os.ReadFile(filepath.Join(dir, forwardingFile))
	links := strings.Fields(string(recorded))
	return slices.DeleteFunc(links, func(name string) bool { return name == plan.HostLink || name == forwardingIPv6 }), err
}

// stopForwarding undoes the changes of forward, unless the host now forwards packets on all
// links. The caller's thread is in the host's namespace.
func stopForwarding(dir string) error {
	links, err := routerOnly(dir)
	if err != nil {
		return err
	}
	for _, name := range links {
		if err := netns.SetSysctl(forwardingOf(name), "0"); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
