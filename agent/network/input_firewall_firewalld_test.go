//go:build lab

package network

import (
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/internal/testenv"
)

// startFirewalld runs firewalld and a bus in a copy of the root directory $1. It leaves the id of the mount namespace's process in $2/pid.
const startFirewalld = `cd $2; mount -t tmpfs none $2/layers; mkdir layers/files layers/work layers/root
mount -t overlay firewalld -o lowerdir=$1,upperdir=layers/files,workdir=layers/work layers/root
mkdir -p layers/root/run/dbus; mount --rbind /proc layers/root/proc; mount --rbind /dev layers/root/dev; echo $$ >pid
exec chroot layers/root env PATH=/usr/sbin:/usr/bin sh -c 'dbus-daemon --system --nofork --nopidfile & until [ -e /run/dbus/system_bus_socket ]; do sleep 0.1; done
	exec firewalld --nofork --nopid'`

func TestAPublishedPortAdmitsTheClientsThatFirewalldAdmits(t *testing.T) {
	testenv.Long(t)
	root := testenv.Built(t, "SKEP_FIREWALLD")
	g := newGuardedHost(t, newWire(t))
	const command = `fw() { chroot /proc/$(cat $dir/pid)/root env PATH=/usr/sbin:/usr/bin firewall-cmd "$@"; }` + "\n"
	for i, in := range []*netns.Namespace{g.kernel, g.oracle} {
		shell(t, in, "mkdir "+g.dirs[i]+"/layers")
		cmd := exec.Command("unshare", "-m", "sh", "-ec", startFirewalld, "sh", root, g.dirs[i]) //nolint:noctx // the cleanup ends the whole group
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		must(t, in.Do(cmd.Start))
		t.Cleanup(func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL); _ = cmd.Wait() })
		networktest.Eventually(t, func() error { return runScript(t.Context(), in, "dir="+g.dirs[i]+"; "+command+"fw --state") })
	}
	const open = "--add-port=8080-8082/tcp --add-port=8080-8082/udp "
	rich := func(selection, action string) (options string) {
		for _, family := range []string{"4", "6"} {
			for _, protocol := range []string{"tcp", "udp"} {
				selection := strings.NewReplacer("$a", "$a"+family, "$b", "$b"+family, "$net", map[string]string{"4": "10.99.0.", "6": "fd99::"}[family]).Replace(selection)
				options += fmt.Sprintf(`--add-rich-rule="rule family=ipv%s %s port port=8080-8082 protocol=%s %s" `, family, selection, protocol, action)
			}
		}
		return options
	}
	for i, c := range []struct {
		name, script string
		open         int
	}{
		{"default deny", "true", 0},
		{"allow the port", "fw " + open, 64},
		{"allow one source", "fw " + rich("source address=$a", "accept"), 32},
		{"deny the port", "fw " + open + "; fw " + rich("", "reject"), 0},
		{"deny one source", "fw " + open + "; fw " + rich("source address=$b", "drop"), 32},
		{"ban in a zone", "fw " + open + "; fw --zone=drop --add-source=$b4 --add-source=$b6", 32},
		{"allow another zone", "fw --zone=work " + open, 0},
		{"allow the zone of the link", "fw --zone=work --add-interface=eth0; fw --zone=work " + open, 64},
		{"allow one destination", "fw " + rich("destination address=$net$held", "accept"), 24},
	} {
		t.Run(c.name, func(t *testing.T) {
			if i == 4 {
				g.applied()
				g.stop() // the other cases need no daemon
			}
			g.onBoth(t, clientVariables+command+"fw --reload; "+c.script)
			g.expectOpen(t, allProbes(), c.open)
		})
	}
}
