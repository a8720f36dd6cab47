//go:build lab

package ctllab

import (
	"os"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/guide"
	"github.com/skep-project/skep/internal/testenv"
)

func TestHostsAreUsedKilledPausedAndAdded(t *testing.T) {
	m := newMachine(t)
	m.must("mount -t tmpfs none /usr/local/lib && mkdir -p /usr/local/lib/skep/runtime/0123456789abcdef")
	before := m.state()
	m.must("umask 077; ctl lab up --offline --managers 1 one two", "active, manager", "active, worker", "ctl lab use one")
	m.must(`test -z "$(nft list ruleset)"`)
	m.fails("ctl lab up", 1, "a lab is already running")
	m.fails("ctl lab up three two", 1, "host two exists already")
	m.fails("ctl lab up --managers 1 three", 1, "for a new one")

	m.must("ctl lab use one && ctl node ls && ctl lab ls && ctl context ls", "Leader", "one *", "one.lab.sock *")
	m.must("ctl lab sh two ctl info", "Name: two") // whichever context the machine has
	m.must("ctl __complete lab kill ''", "one", "two")
	m.must(`test -z "$(ctl lab sh two ls /usr/local/lib/skep/runtime)"`)
	m.must("ctl lab sh two stat -c %a /etc/resolv.conf /run/skep-lab/bin/ctl", "644\n755\n")
	m.must("echo hostname | ctl lab sh two", "two\n")
	m.fails("ctl lab sh one sh -c 'exit 7'", 7)
	m.must("busybox wget -qO- http://$(ctl lab ls --format '{{.Address}}' | head -n 1):9323/metrics | grep ^skep_raft_is_leader", "skep_raft_is_leader 1")

	// A user has stopped a command on the host with Ctrl-Z.
	m.must("ctl lab sh two sleep 1234 >/dev/null 2>&1 & echo $! >/run/skep-lab/stopped")
	m.until("ctl lab sh two busybox ps", "sleep 1234")
	m.must("kill -STOP $(cat /run/skep-lab/stopped) && ctl lab kill two && kill -CONT $(cat /run/skep-lab/stopped)", "two is off")

	m.fails("ctl lab kill two nine", 1, "two is already off", `no host "nine": the lab has one, two`)
	m.fails("ctl lab sh two true", 1, "ctl lab start two")
	m.fails("ctl lab use two && ctl info", 3, "warning: two is off", "ctl lab use HOST")
	m.must("ctl lab start two && ctl info", "its daemon runs", "Name: two")
	m.fails("ctl lab start two", 1, "two is already on")

	m.must("ctl lab pause two && ctl lab ls", "two is paused", "paused")
	m.fails("ctl lab sh two true", 1, "ctl lab resume two")
	m.fails("ctl info --timeout 500ms", 1)
	m.must("ctl lab resume two && ctl info", "Name: two")
	m.fails("ctl lab resume two", 1, "two is not paused")

	m.must("ctl lab up three && ctl lab sh one busybox ping -c 1 three", "inactive", "1 packets received")
	m.must("ctl lab pause three && ctl lab down", "the lab is removed", "go to the daemon of this machine")
	m.wantState(before)
}

func TestDownRemovesALabWhoseKeeperWasKilled(t *testing.T) {
	m := newMachine(t)
	m.must(firewalls)
	before := m.state()
	m.must("ctl lab up one two && ctl lab use one && ctl lab pause two")
	m.must("nft list ruleset; cat /proc/sys/net/ipv4/conf/eth0/forwarding", "masquerade", "}\n1\n")
	m.must("kill -9 $(cat /var/lib/ctl-lab/ctl-lab.lock)")
	m.until("ctl lab ls 2>&1 || true", "its keeper was killed")
	m.fails("ctl lab up", 1, "its keeper was killed", "ctl lab down")
	m.must("ctl lab down", "the lab is removed")
	m.wantState(before)
}

func TestDownRemovesALabAfterARestartOfTheMachine(t *testing.T) {
	m := newMachine(t)
	const forward = "echo 1 >/proc/sys/net/ipv4/conf/eth0/forwarding" // as another program does after the restart
	m.must(forward)
	before := m.state()
	m.must("echo 0 >/proc/sys/net/ipv4/conf/eth0/forwarding; ctl lab up one && ctl lab use one")
	// The new network namespace must not get the number of this one, because the boot id of the kernel stays.
	former, err := os.Open(m.Hosts["machine"].MachinePath("/proc/1/ns/net"))
	if err != nil {
		t.Fatal(err)
	}
	defer former.Close()
	if err := m.Hosts["machine"].Kill(); err != nil {
		t.Fatal(err)
	}
	m.boot()
	m.must(forward)
	m.fails("ctl info", 3, "one.lab.sock")
	m.fails("ctl lab ls", 1, "the machine has restarted", "ctl lab down")
	m.must("ctl lab down", "the lab is removed")
	m.wantState(before)
}

func TestALinkThatTheOperatorHasClosedStaysClosed(t *testing.T) {
	m := newMachine(t)
	const forwarding = "/proc/sys/net/ipv4/conf/eth0/forwarding"
	m.must("echo 1 >/proc/sys/net/ipv4/ip_forward && echo 0 >" + forwarding)
	before := m.state()
	m.must("ctl lab up one")
	m.must("nft list ruleset; cat "+forwarding, "masquerade", "}\n0\n")
	m.must("ctl lab down")
	m.wantState(before)
}

func TestAFailedStartLeavesNothing(t *testing.T) {
	m := newMachine(t)
	m.must("mkdir /tmp/alone /tmp/noexec && cp /run/package/ctl /tmp/alone && mount -t tmpfs -o noexec none /tmp/noexec && ln -s $(command -v nft) /tmp/alone")
	before := m.state()
	m.fails("PATH=/tmp/alone ctl lab up", 1, "contains no container runtime", "make runtime")
	m.fails("ctl lab up --dir /tmp/noexec/lab", 1, "mounted with noexec", "--dir")
	m.fails("ctl lab up --dir /tmp/alone", 1, "exists already")
	m.fails("setpriv --reuid 65534 /tmp/alone/ctl lab up", 1, "only root", "sudo")
	m.fails("ctl lab up --managers 3 & until [ -L /var/lib/ctl-lab/dev01.lab.sock ]; do sleep 0.02; done; kill $!; wait $!", 1, "interrupted")
	m.wantState(before)
}

// TestTheTutorial runs the commands of the page as they are.
func TestTheTutorial(t *testing.T) {
	testenv.Long(t)
	m := newMachine(t)
	before := m.state()
	for _, heading := range []string{"## Start a swarm", "## Run a web server", "## Cut the power", "## Add a host", "## Remove the lab"} {
		transcript, err := guide.Code("../../../docs/lab.md", heading)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(transcript) {
			command, ok := strings.CutPrefix(line, "# ")
			switch {
			case !ok:
			case strings.HasPrefix(command, "ctl lab start"): // the reader has waited for this
				m.until("ctl service ps web", "node dev01 is down")
				m.must(command)
			default:
				m.must(command)
			}
		}
	}
	m.wantState(before)
}
