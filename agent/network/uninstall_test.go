package network

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/network/netns"
)

// TestUninstallingClosesTheLinksThatTheDaemonHasOpened runs only the part of the script that stays in the network namespace.
func TestUninstallingClosesTheLinksThatTheDaemonHasOpened(t *testing.T) {
	script, err := os.ReadFile("../../packaging/deb/prerm")
	must(t, err)
	part := regexp.MustCompile(`(?ms)^forwarding=.*?^fi$`).FindString(string(script))
	p := newPair(t, newWire(t))
	p.h1.stop() // the test compares all objects itself
	p.h1.addNetwork(1)
	p.h1.addNetwork(2)
	p.h1.applyHere()
	must(t, p.h1.kernel.Do(func() error {
		if err := netns.SetSysctl("ipv4/conf/eth2/forwarding", "1"); err != nil {
			return err
		}
		if out, err := exec.CommandContext(t.Context(), "sh", "-ec", strings.ReplaceAll(part, "/run/skep", p.h1.runDir)).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		for link, want := range map[string]string{"eth0": "0", "eth1": "0", "eth2": "1"} {
			if got, err := netns.Sysctl("ipv4/conf/" + link + "/forwarding"); got != want {
				t.Errorf("forwarding on %s: %q, %v; want %s", link, got, err, want)
			}
		}
		return nil
	}))
}
