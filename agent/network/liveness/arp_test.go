package liveness

import (
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/internal/testenv"
)

// TestTheSocketOpensInAUserNamespace runs itself as the root of one, like a daemon in an unprivileged LXC container.
func TestTheSocketOpensInAUserNamespace(t *testing.T) {
	const inside = "SKEP_TEST_IN_USER_NAMESPACE"
	if os.Getenv(inside) == "" {
		testenv.Need(t, testenv.Root) // many hosts restrict the user namespaces of other users
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		root := []syscall.SysProcIDMap{{Size: 1}}
		cmd.Env = append(os.Environ(), inside+"=1")
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET, UidMappings: root, GidMappings: root}
		if out, err := cmd.CombinedOutput(); cmd.Process == nil {
			testenv.Lacks(t, "a user namespace: %v", err)
		} else if err != nil {
			t.Errorf("%v:\n%s", err, out)
		}
		return
	}
	link := netlink.NewVeth(netlink.NewLinkAttrs())
	link.Name, link.PeerName = overlay.VXLANLink, "other"
	if err := netlink.LinkAdd(link); err != nil {
		t.Fatal(err)
	}
	s, err := openARP(netns.Current, 1)
	if err != nil {
		t.Fatal(err)
	}
	s.close()
}
