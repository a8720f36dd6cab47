package hostcheck

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
)

// The tests in this file run checks with the real kernel, on a host that has its own mounts and network.

const ownHostVariable = "SKEP_TEST_OWN_HOST"

// onOwnHost runs the test again in a process with new namespaces, and returns false. In that process, it returns true and a host with
// an empty /mnt for its directories.
func onOwnHost(t *testing.T) (Host, bool) {
	t.Helper()
	testenv.Need(t, testenv.Root, "mount", "findmnt", "ip", "nft", "/mnt")
	if os.Getenv(ownHostVariable) != "" {
		change(t, "mount -t tmpfs disk /mnt && mkdir /mnt/lib")
		return Host{StateDir: "/mnt/lib/skep", RunDir: "/mnt/run/skep"}, true
	}
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), ownHostVariable+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET} // Go makes the mounts private
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
	return Host{}, false
}

func change(t *testing.T, script string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), "sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// wantCheck runs a check of the list, and expects one result that begins with want. "works" must be the whole text. It returns the fix.
func wantCheck(t *testing.T, h Host, name, want string) (command string) {
	t.Helper()
	for _, c := range checks {
		if c.name != name {
			continue
		}
		results := c.try(t.Context(), h)
		if text := results[0].Text(); len(results) != 1 || !strings.HasPrefix(text, want) || want == "works" && text != want {
			t.Errorf("%s: got %+v, want %q", name, results, want)
		}
		return results[0].Command
	}
	t.Fatalf("there is no check %s", name)
	return ""
}

func TestImagesAndUserNamespacesNeedOverlayfsWhereTheImagesWillBe(t *testing.T) {
	h, inside := onOwnHost(t)
	if !inside {
		return
	}
	wantCheck(t, h, "images", "works")
	change(t, `[ -z "$(ls -A /mnt/lib)" ]; cd /mnt; mkdir -p a b c lib/skep/containerd; mount -t overlay -o lowerdir=a,upperdir=b,workdir=c layers lib/skep/containerd`)
	wantCheck(t, h, "images", "works without overlayfs: overlayfs does not work in /mnt/lib/skep/containerd")
	wantCheck(t, h, "user-namespaces", "works without user namespaces: they need overlayfs")
}

func TestUserNamespacesNeedAFileSystemThatMapsOwners(t *testing.T) {
	h, inside := onOwnHost(t)
	if !inside {
		return
	}
	wantCheck(t, Host{StateDir: t.TempDir()}, "user-namespaces", "works")
	change(t, "mount -t ramfs disk /mnt/lib")
	wantCheck(t, h, "user-namespaces", "works without user namespaces: /mnt/lib: its file system cannot map owners")
}

func TestAReadOnlyOrFullStateDirectoryDoesNotWork(t *testing.T) {
	h, inside := onOwnHost(t)
	if !inside {
		return
	}
	change(t, "mount -t tmpfs -o ro,size=2m disk /mnt/lib")
	change(t, wantCheck(t, h, "directories", "does not work: the daemon cannot write to /mnt/lib/skep: read-only file system"))
	wantCheck(t, h, "directories", "works")
	change(t, `[ -z "$(ls -A /mnt/lib)" ]; head -c 2097152 /dev/zero >/mnt/lib/large`)
	wantCheck(t, h, "directories", "does not work: the daemon cannot write to /mnt/lib/skep: no space left")
}

func TestNetworksNeedWritableSysctls(t *testing.T) {
	h, inside := onOwnHost(t)
	if !inside {
		return
	}
	wantCheck(t, h, "networks", "works")
	change(t, "mount --bind /proc/sys /proc/sys; mount -o remount,bind,ro /proc/sys")
	wantCheck(t, h, "networks", "does not work: the host does not allow the sysctls of a network")
}

func TestEncryptionNeedsWireGuardOrATunnel(t *testing.T) {
	h, inside := onOwnHost(t)
	if !inside {
		return
	}
	withoutModule := h
	withoutModule.root = t.TempDir()
	wantCheck(t, withoutModule, "encryption", "works without WireGuard in the kernel")
	want := "does not work: the host cannot encrypt packets"
	if h.has("/sys/module/wireguard") {
		want = "works"
	}
	change(t, "[ ! -e /dev/net ] || mount -t tmpfs none /dev/net")
	wantCheck(t, h, "encryption", want)
}

func TestAHostWithSELinuxLearnsThatContainersAreNotConfined(t *testing.T) {
	h, inside := onOwnHost(t)
	if !inside {
		return
	}
	change(t, "mount -t tmpfs none /sys/fs")
	wantCheck(t, h, "selinux", "works")
	change(t, "mkdir /sys/fs/selinux; echo 1 >/sys/fs/selinux/enforce")
	wantCheck(t, h, "selinux", "works without SELinux labels: SELinux does not confine the containers")
}

func TestAWorkerThatDoesNotKnowItsDataPortLooksAtBothDefaults(t *testing.T) {
	h, inside := onOwnHost(t)
	if !inside {
		return
	}
	change(t, "ip link add docker up type vxlan id 7 dstport 4789")
	wantCheck(t, h, "data-port", "works")
	h.IsWorker = true
	wantCheck(t, h, "data-port", "works without a default port of networks: another WireGuard or VXLAN link uses UDP port 4789")
	h.DataPort = 4789
	wantCheck(t, h, "data-port", "does not work")
	change(t, "ip link add vpn up type vxlan id 8 dstport 51820")
	wantCheck(t, Host{RunDir: h.RunDir}, "data-port", "does not work: another WireGuard or VXLAN link uses UDP port 51820")
}
