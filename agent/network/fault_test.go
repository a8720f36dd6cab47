package network

import (
	"errors"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func TestNftablesMustBe106OrLater(t *testing.T) {
	for _, test := range []struct{ output, want string }{
		{"nftables v1.0.6 (Lester Gooch #5)\n", ""},
		{"nftables v1.1 (Name)\n", ""},
		{"nftables v2.0.0\n", ""},
		{"something else\n", ""},
		{"nftables v0.9.8 (E.D.S.)\n", "nftables 0.9.8 is too old for container networks: install version 1.0.6 or later"},
		{"nftables v1.0\n", "nftables 1.0 is too old for container networks: install version 1.0.6 or later"},
	} {
		got := ""
		if err := checkVersion(test.output); err != nil {
			got = err.Error()
		}
		if got != test.want {
			t.Errorf("version %q: %q; want %q", test.output, got, test.want)
		}
	}
}

func TestFaultIsNilOnAHostThatCanConnectContainers(t *testing.T) {
	needKernel(t)
	if err := errors.Join(Fault(t.Context()), EncryptionFault()); err != nil {
		t.Error(err)
	}
	t.Setenv("PATH", t.TempDir())
	const want = "the program nft is missing: install the package nftables"
	if err := Fault(t.Context()); err == nil || err.Error() != want {
		t.Errorf("without nft: %v; want %q", err, want)
	}
}

func TestFaultBlamesTheKernelOnlyForRulesThatItRefuses(t *testing.T) {
	needKernel(t)
	for limit, want := range map[time.Duration]string{
		0:               "the host is too busy to load the firewall rules for containers, and tries again: nft did not finish within 0s",
		firstNftTimeout: "the kernel does not accept the firewall rules for containers: nft: exit status 1",
	} {
		err := withinNew(func() error { return checkRules(t.Context(), limit, "delete table ip missing") })
		if err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("within %v: %v; want %q", limit, err, want)
		}
	}
}

func TestFaultOfAHostThatCannotEncrypt(t *testing.T) {
	needKernel(t)
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // for ever: the thread ends with the goroutine, and its mounts with it
		err := errors.Join(unix.Unshare(unix.CLONE_FS|unix.CLONE_NEWNS|unix.CLONE_NEWNET),
			unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""), unix.Mount("none", "/dev/net", "tmpfs", 0, ""))
		if err != nil {
			t.Error(err)
		}
		k, err := netlink.NewHandle()
		if err == nil {
			defer k.Close()
			err = checkEncryption(k)
		}
		result <- err
	}()
	const want = "the host cannot encrypt packets: the kernel has no WireGuard (operation not supported), and /dev/net/tun does not work (no such file or directory)"
	switch err := <-result; {
	case err == nil:
		t.Skip("the kernel has WireGuard")
	case !strings.HasSuffix(err.Error(), want):
		t.Errorf("without /dev/net/tun: %v; want %q", err, want)
	}
}
