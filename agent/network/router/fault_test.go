package router

import (
	"errors"
	"runtime"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/networktest"
)

func TestFaultIsNilOnAHostThatCanConnectContainers(t *testing.T) {
	networktest.NeedKernel(t)
	if err := errors.Join(Fault(t.Context()), EncryptionFault()); err != nil {
		t.Error(err)
	}
	t.Setenv("PATH", t.TempDir())
	const want = "the program nft is missing: install the package nftables"
	if err := Fault(t.Context()); err == nil || err.Error() != want {
		t.Errorf("without nft: %v; want %q", err, want)
	}
}

func TestFaultOfAHostThatCannotEncrypt(t *testing.T) {
	networktest.NeedKernel(t)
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
