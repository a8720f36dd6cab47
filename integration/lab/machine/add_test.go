//go:build lab

package machine

import (
	"fmt"
	"os"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
)

// found installs the one file on the host a, and creates a swarm.
func (s stage) found() {
	s.long("a", s.give("a", s.dir+"/ctl")+" install", 0)
	s.Must("a", "ctl swarm init")
}

func TestOneCommandAddsAnEmptyHost(t *testing.T) {
	s := newStage(t, "", "a", "b")
	s.found()
	s.Must("a", `printf 'Host second\nHostName b\nRequestTTY force\nRemoteCommand false\n' >/root/.ssh/config`)
	s.long("a", "ctl machine add --label zone=x second", 0, "second joined the swarm as the worker b.")
	s.Must("a", "ctl machine ls --format '{{.Hostname}} {{.Status}} {{.SSH}} {{.Local}}' && ctl node inspect b", "a Ready  true\nb Ready root@b:22 false\n", `"zone": "x"`)
	s.MustExit("b", "ls /usr/local/lib/skep-incoming", 2)
	s.Must("a", "ctl machine add root@b", "root@b is already in this swarm")
	s.MustExit("a", "rm /root/.ssh/config && ctl machine ssh b 'hostname; exit 7'", 7, "b\n")
}

func TestAHostWithAReadOnlyUsrIsAddedAndRemoved(t *testing.T) {
	testenv.Long(t)
	s := newStage(t, "", "a", "b")
	s.found()
	s.Must("b", "mount -t tmpfs opt /opt && mount -o remount,bind,ro /usr && busybox httpd -p 7946")
	s.long("a", "ctl machine add root@b", 0, "joined the swarm as the worker b.", "root@b: host check volume-port: works without")
	s.Must("b", "/opt/bin/ctl info && ! ls /opt/lib/skep-incoming", "Swarm: active")
	s.long("a", "ctl machine rm --purge b", 0)
	s.Must("b", `test -z "$(find /opt ! -type d)"`)
	s.wantNothingLeft()
}

func TestAnAddThatFailsOrIsInterruptedLeavesNothing(t *testing.T) {
	testenv.Long(t)
	s := newStage(t, "b", "a", "b", "c")
	s.found()
	const add = "ctl machine add --manager root@b"

	for _, c := range []struct{ step, when, fault, want string }{
		{"connect", "id -u", "exit 1", "no host was changed"},
		{"inspect", "uname -s", "nft 'table ip wall { chain out { type filter hook output priority 0; tcp dport 2377 reject; }; }'; run", "it reaches no manager"},
		{"copy", "sha256sum </usr/local/lib/skep-incoming", "head -c 1000000 | run", "differs from the one that was sent"},
		{"install", "ctl install", "echo ctl >/run/broken; run", "Job for skep.service failed"},
		{"join", "swarm join", "run; echo 'the end is lost' >&2; exit 1", "the end is lost"},
	} {
		s.step(c.step+" fails", func(s stage) {
			s.fault("b", c.when, c.fault)
			s.long("a", add, 1, "ctl: root@b: "+c.step+": ", c.want)
			s.Must("b", "rm -f /run/broken; nft delete table ip wall 2>/dev/null; true")
			s.wantNothingLeft()
		})
	}

	for _, c := range []struct{ name, when, fault string }{
		{"connect", "id -u", "hold; run"},
		{"inspect", "uname -s", "hold; run"},
		{"copy", "sha256sum </usr/local/lib/skep-incoming", "{ head -c 1000000; hold >/dev/null; cat; } | run"},
		{"install", "ctl install", "run & until [ -e /usr/local/lib/skep/installed ]; do sleep 0.02; done; hold; wait $!"},
		{"the start of join", "swarm join", "hold; run"},
		{"join, after the manager has its vote,", "swarm join", "run; hold"},
	} {
		s.step(c.name+" is interrupted", func(s stage) {
			s.fault("b", c.when, c.fault)
			r := s.start("a", add+" --ssh 'ssh -J c'")
			s.awaitHold("b")
			s.Must("a", "mv /root/.ssh/id_ed25519 /root") // as with a password, the first connection has to last
			r.signal("INT")
			s.Must("b", "touch /run/go")
			r.wait(1, ": interrupted; ")
			s.Must("a", "mv /root/id_ed25519 /root/.ssh")
			s.wantNothingLeft()
		})
	}

	s.step("a token with a foreign key is refused", func(s stage) {
		s.Must("c", "hostname b")
		s.long("c", s.give("c", s.dir+"/ctl")+" install", 0)
		s.fault("b", "swarm join", "cat >/run/token; hold; run </run/token")
		r := s.start("a", add)
		s.awaitHold("b")
		s.write(s.Hosts["c"].MachinePath("/run/token"), s.read(s.Hosts["b"].MachinePath("/run/token")))
		other := s.start("c", "ctl swarm join --token-file /run/token a")
		s.Until("a", "ctl node ls", "Pending")
		s.Must("b", "touch /run/go")
		r.wait(1, "its token was used with a key that the host has not shown, from "+s.Hosts["c"].Address().String())
		other.wait(1, "rejected")
		s.wantNothingLeft()
	})

	s.step("a second add completes one that was killed", func(s stage) {
		s.fault("b", "swarm join", `echo 'info --timeout' >/run/when; echo 'hold; run' >/run/fault.next; mv /run/fault.next /run/fault; run`)
		s.start("a", add)
		s.awaitHold("b")
		s.Must("a", "kill -s KILL $(cat /run/command.pid)")
		s.Must("b", "touch /run/go")
		s.Until("a", "ctl node ls", "Pending")
		s.long("a", add, 0, "joined the swarm as the manager b")
		s.Until("a", "pgrep -ax ssh; rm -rf /tmp/ctl*", "")
	})

	s.step("the host of the command restarts without ssh", func(s stage) {
		before := s.Must("a", "cat /run/skep.main")
		s.long("a", "ctl machine restart a b", 0, "b is restarted.", "a is restarted.")
		if s.Must("a", "cat /run/skep.main") == before {
			s.Error("the daemon of a is the same process")
		}
	})

	s.step("rm leaves nothing", func(s stage) {
		s.long("a", "ctl machine rm --purge root@b", 0, "b is removed.")
		s.wantNothingLeft()
	})

	s.step("sudo gets its password from the terminal", func(s stage) {
		s.Must("b", "echo 'admin ALL=(ALL) ALL' >/etc/sudoers.d/admin")
		s.long("a", "ctl machine add admin@b", 1, "a password is required", "--ask-sudo")
		const inTerminal = `sh -c 'echo %s | script -qec "stty cols 100; ctl machine add --ask-sudo admin@b" /dev/null'`
		s.long("a", fmt.Sprintf(inTerminal, "wrong"), 1, "incorrect password")
		s.long("a", fmt.Sprintf(inTerminal, password), 0, "admin@b joined the swarm")
	})
}

func TestAnEmptyHostGetsAPackageThatHasNoRelease(t *testing.T) {
	testenv.Long(t)
	s := newStage(t, "", "a", "b")
	s.found()
	add := "ctl machine add --unsigned --program " + s.give("a", s.pack("deb", os.Getenv("SKEP_BIN"))) + " root@b"
	s.fault("b", "swarm join", "exit 1")
	s.long("a", add, 1, "the changes were undone")
	s.wantNothingLeft()
	s.long("a", add, 0, "root@b joined the swarm as the worker b.")
	s.Must("b", "dpkg-query -W skep")
}
