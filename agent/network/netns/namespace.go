package netns

import (
	"errors"
	"fmt"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// A Namespace is an open network namespace. It reads and changes the links, addresses and routes there from any thread.
type Namespace struct {
	*netlink.Handle
	file *os.File
}

// Open opens the network namespace to which the file path refers.
func Open(path string) (*Namespace, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("open network namespace: %w", err)
	}
	n := &Namespace{file: f}
	err = Do(path, func() (err error) {
		n.Handle, err = netlink.NewHandle(unix.NETLINK_ROUTE, unix.NETLINK_NETFILTER)
		return err
	})
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("network namespace %s: %w", path, err)
	}
	return n, nil
}

// Close closes the sockets and the file. The namespace stays while anything else refers to it.
func (n *Namespace) Close() {
	n.Handle.Close()
	n.file.Close()
}

// IsAt reports whether path refers to the same namespace.
func (n *Namespace) IsAt(path string) bool {
	own, err := n.file.Stat()
	if err != nil {
		return false
	}
	now, err := os.Stat(path)
	return err == nil && os.SameFile(now, own)
}

// Do runs f on a thread in the namespace.
func (n *Namespace) Do(f func() error) error { return Do(n.file.Name(), f) }

// FD refers to the namespace in requests to other kernels.
func (n *Namespace) FD() netlink.NsFd { return netlink.NsFd(n.file.Fd()) }

// FindLink returns the link with a name, or nil.
func (n *Namespace) FindLink(name string) (netlink.Link, error) {
	link, err := n.LinkByName(name)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("link %s: %w", name, err)
	}
	return link, nil
}

// DeleteLink deletes a link. It returns nil if the link is gone.
func (n *Namespace) DeleteLink(link netlink.Link) error {
	if err := n.LinkDel(link); err != nil && !errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("delete link %s: %w", link.Attrs().Name, err)
	}
	return nil
}

// Activate turns a link on, and gives it the address unless that is zero.
func (n *Namespace) Activate(name string, address netip.Prefix) error {
	link, err := n.FindLink(name)
	if err != nil || link == nil {
		return errors.Join(err, fmt.Errorf("link %s does not exist", name))
	}
	if address.IsValid() {
		if err := n.AddrReplace(link, &netlink.Addr{IPNet: IPNet(address)}); err != nil {
			return fmt.Errorf("link %s: address %s: %w", name, address, err)
		}
	}
	if err := n.LinkSetUp(link); err != nil {
		return fmt.Errorf("link %s: %w", name, err)
	}
	return nil
}

// ActivateIPv6 turns IPv6 on for a link and gives it an address, which it can use at once.
func (n *Namespace) ActivateIPv6(name string, address netip.Prefix) error {
	err := n.Do(func() error {
		for _, s := range [][2]string{{"accept_dad", "0"}, {"accept_ra", "0"}, {"disable_ipv6", "0"}} {
			if err := SetSysctl("ipv6/conf/"+name+"/"+s[0], s[1]); err != nil {
				return fmt.Errorf("link %s: %w", name, err)
			}
		}
		return nil
	})
	if err != nil || !address.IsValid() {
		return err
	}
	link, err := n.LinkByName(name)
	if err == nil {
		err = n.AddrReplace(link, &netlink.Addr{IPNet: IPNet(address), Flags: unix.IFA_F_NODAD})
	}
	if err != nil {
		return fmt.Errorf("link %s: address %s: %w", name, address, err)
	}
	return nil
}
