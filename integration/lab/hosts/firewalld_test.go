//go:build lab

package hosts

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/hostsetup"
	"github.com/skep-project/skep/internal/shell"
	"github.com/skep-project/skep/internal/testenv"
)

// A firewalldStage is a firewallStage with one version of firewalld.
type firewalldStage struct {
	*firewallStage
	// install makes the programs available and starts the system bus, after each boot.
	install func(*firewallStage)
}

func TestFirewalld1WorksWithoutManualSteps(t *testing.T) {
	s := firewalldStage{newFirewallStage(t), func(s *firewallStage) {
		if err := hostsetup.InstallFirewalld(s.Ctx, s.Hosts["m1"]); err != nil {
			s.Fatal(err)
		}
	}}
	s.install(s.firewallStage)
	if err := s.Hosts["m1"].StopDaemon(s.Ctx); err != nil {
		t.Fatal(err)
	}
	s.start()
	s.node("firewall-cmd --add-port=8080/tcp --add-port=9000/tcp")
	s.node(`firewall-cmd --add-rich-rule='rule icmp-type name="timestamp-request" drop'`) // IPv6 has no such type
	if err := s.Hosts["m1"].StartDaemon(s.Ctx); err != nil {
		t.Fatal(err)
	}
	s.tell()
}

// enterFirewalldRoot mounts the root directory $root, which shares the bus and the configuration with its host.
const enterFirewalldRoot = `set -e; mkdir -p /run/debian13/bin /run/debian13/files /run/debian13/work /run/debian13/root /run/dbus; cd /run/debian13
mount -t overlay debian13 -o lowerdir=$root,upperdir=files,workdir=work root
[ -e /etc/firewalld ] || cp -a root/etc/firewalld /etc/
for dir in /proc /dev /run/dbus /etc/firewalld; do mkdir -p root$dir; mount --rbind $dir root$dir; done
for name in firewalld firewall-cmd; do printf '#!/bin/sh\nexec chroot /run/debian13/root env PATH=/usr/sbin:/usr/bin %s "$@"\n' $name >bin/$name; chmod +x bin/$name; done
chroot root dbus-daemon --system --fork`

func TestFirewalld2WorksWithoutManualSteps(t *testing.T) {
	testenv.Long(t)
	root := testenv.Built(t, "SKEP_FIREWALLD")
	s := firewalldStage{newFirewallStage(t), func(s *firewallStage) { s.node("root=" + s.Share("m1", root) + "; " + enterFirewalldRoot) }}
	s.prelude = "PATH=/run/debian13/bin:$PATH; "
	s.install(s.firewallStage)
	s.start()
	s.node("firewall-cmd --version && firewall-cmd --add-port=8080/tcp --add-port=9000/tcp", "2.3")
	t.Run("strict forward ports are a fault", func(t *testing.T) {
		s := s.in(t)
		s.expectRefused(hostPortsClosed...)
		s.node("sed -i 's/^StrictForwardPorts=.*/StrictForwardPorts=yes/' /etc/firewalld/firewalld.conf")
		s.node("rm /etc/firewalld/zones/skep.xml /etc/firewalld/policies/skep-out.xml && firewall-cmd --reload && firewall-cmd --add-port=8080/tcp --add-port=9000/tcp")
		s.expectRefused(append([]string{clientToPublished, strangerToPublished}, hostPortsClosed...)...)
		s.MustExit("m1", "ctl network check", 1, "StrictForwardPorts=yes")
		s.node("sed -i 's/^StrictForwardPorts=.*/StrictForwardPorts=no/' /etc/firewalld/firewalld.conf")
		s.node("rm /etc/firewalld/zones/skep.xml /etc/firewalld/policies/skep-out.xml && firewall-cmd --reload && firewall-cmd --add-port=8080/tcp --add-port=9000/tcp")
	})
	s.tell()
}

func (s firewalldStage) start() {
	s.Helper()
	s.node("setsid -f firewalld --nofork --nopid >>/tmp/firewalld.log 2>&1 </dev/null")
	s.Until("m1", "cat /tmp/firewalld.log; nft list chain inet firewalld filter_FORWARD | grep -q reject && echo rules are loaded", "rules are loaded")
	s.node("firewall-cmd --state")
}

func (s firewalldStage) stop() {
	s.Helper()
	const process = "grep -lz -x -e --nopi[d] /proc/[0-9]*/cmdline 2>/dev/null | cut -d / -f 3"
	s.node("kill $(" + process + ")")
	s.Until("m1", process, "")
}

// firewalldTraces prints what firewalld has of Skep.
const firewalldTraces = `{ nft list table inet firewalld; grep -r '' /etc/firewalld/zones/*.xml /etc/firewalld/policies/*.xml; } 2>&1 | grep -e skep0 -e 169.254.77 -e Skep`

// tell runs the stories. The operator has opened the ports 8080 and 9000 at run time, and has not reloaded firewalld since the daemon found it.
func (s firewalldStage) tell() {
	for _, story := range []struct {
		name string
		run  func(firewalldStage)
		long bool
	}{
		{name: "containers work without a reload, and runtime rules stay", run: firewalldStage.beforeReload},
		{name: "after a reload, the link has a zone and a policy", run: firewalldStage.afterReload},
		{name: "a rich rule that drops a client applies to published ports", run: firewalldStage.dropClient},
		{name: "a policy of the operator holds", run: firewalldStage.limitContainers, long: true},
		{name: "an ipset that cuts off containers is reported", run: firewalldStage.dropBogons, long: true},
		{name: "a policy that cuts off containers is reported", run: firewalldStage.rejectAll, long: true},
		{name: "containers work after a restart of firewalld, also without the daemon, and after a reboot", run: firewalldStage.restart, long: true},
		{name: "a zone that the operator has chosen stays", run: firewalldStage.chooseZone, long: true},
		{name: "the removal of the package leaves nothing", run: firewalldStage.uninstall, long: true},
		{name: "a node that leaves its swarm leaves nothing", run: firewalldStage.leave},
	} {
		if !s.Subtest(story.name, func(t *testing.T) {
			if story.long {
				testenv.Long(t)
			}
			story.run(firewalldStage{s.in(t), s.install})
		}) {
			s.Run("m1", "cat /tmp/firewalld.log")
			break // the next story depends on what this one has left
		}
	}
}

func (s firewalldStage) beforeReload() {
	s.Until("m1", "grep skep0 /etc/firewalld/zones/skep.xml", "skep0")
	s.expectRefused(hostPortsClosed...)
	s.node("ctl network check && firewall-cmd --list-ports", "9000/tcp")
	token := strings.TrimSpace(s.node("ctl swarm join-token -q worker"))
	r := s.Run("client", "ctl swarm join --token "+token+" "+s.Hosts["m1"].Address().String())
	if !strings.Contains(r.Stderr, "no route to host") || !strings.Contains(r.Stderr, "firewall") || strings.Contains(r.Stderr, "token") {
		s.Errorf("a join to the closed port printed %q; want a hint at the firewall, and none at the token", r.Stderr)
	}
}

func (s firewalldStage) afterReload() {
	s.node("firewall-cmd --runtime-to-permanent && firewall-cmd --reload && firewall-cmd --get-zone-of-interface=skep0", "skep")
	s.Until("m1", "{ nft list table inet firewalld; cat /etc/firewalld/zones/trusted.xml; } | grep -F -e 'skep0*' -e skep0+", "")
	s.expectRefused(hostPortsClosed...)
	s.node("ctl network check")
}

func (s firewalldStage) dropClient() {
	s.node(`firewall-cmd --add-rich-rule="rule family=ipv4 source address=$stranger drop" && firewall-cmd --remove-port=9000/tcp`)
	s.expectRefused(append([]string{containerToOpenPort, strangerToPublished}, hostPortsClosed...)...)
	s.fixProblems("denying: firewalld", "firewalld does not let other machines connect to 2377/tcp, 51820/udp")

	// The fix also opens a port that a rich rule closes.
	const closing = "-rich-rule='rule port port=7946 protocol=tcp reject'"
	const printPorts = `ctl host check --format '{{range .Checks}}{{if eq .Name "firewall-ports"}}{{or .Command .Status}}{{end}}{{end}}' || true`
	s.node(s.node("firewall-cmd -q --add"+closing+" && "+printPorts, "priority="))
	s.node(printPorts+"; firewall-cmd -q --remove"+closing, "works\n")
}

func (s firewalldStage) limitContainers() {
	s.node(`policy="firewall-cmd --permanent --policy=limit"; firewall-cmd --permanent --new-policy=limit && $policy --add-ingress-zone=skep && $policy --add-egress-zone=ANY && ` +
		`$policy --add-rich-rule="rule family=ipv4 destination address=$stranger reject" && firewall-cmd --reload`)
	s.expectRefused(append([]string{containerToStranger}, hostPortsClosed...)...)
	s.node("firewall-cmd --permanent --delete-policy=limit")
}

// expectCutOff expects that containers do not reach other machines, and a text from each check.
func (s firewalldStage) expectCutOff(inNetworkCheck, inHostCheck string, alsoRefused ...string) {
	s.Helper()
	s.expectRefused(slices.Concat([]string{containerToClient, containerToStranger}, alsoRefused, hostPortsClosed)...)
	s.Until("m1", "ctl network check || true", inNetworkCheck)
	s.MustExit("m1", "ctl host check", 1, inHostCheck)
}

func (s firewalldStage) dropBogons() {
	if strings.HasPrefix(s.node("firewall-cmd --version"), "2.") {
		return // that firewalld brings its own nftables, and the nft of the host can crash on its sets
	}
	s.node("firewall-cmd --permanent --new-ipset=bogons --type=hash:net && firewall-cmd --permanent --ipset=bogons --add-entry=169.254.0.0/16 && " +
		"firewall-cmd --reload && firewall-cmd --zone=drop --add-source=ipset:bogons")
	s.expectRefused(append([]string{containerToOpenPort}, hostPortsClosed...)...) // before version 2, the policy skep-out still applies
	s.node("ctl network check && firewall-cmd --policy=skep-out --remove-ingress-zone=skep")
	s.expectCutOff("you have chosen the zone drop", "their zone drop", containerToOpenPort)
	s.node("firewall-cmd --permanent --delete-ipset=bogons")
}

func (s firewalldStage) rejectAll() {
	s.node(`policy="firewall-cmd --permanent --policy=all"; firewall-cmd --permanent --new-policy=all && $policy --add-ingress-zone=ANY && $policy --add-egress-zone=ANY && ` +
		`$policy --set-target=REJECT && firewall-cmd --reload`)
	s.expectCutOff("the policy all refuses all packets", "the policy all of firewalld refuses all their packets")
	s.node("firewall-cmd --permanent --delete-policy=all")
}

func (s firewalldStage) restart() {
	m1 := s.Hosts["m1"]
	check := func(err error) {
		s.Helper()
		if err != nil {
			s.Fatal(err)
		}
	}
	s.stop()
	s.start()
	s.expectRefused(hostPortsClosed...)

	check(m1.StopDaemon(s.Ctx))
	s.node("firewall-cmd --reload && nsenter --net=/run/skep/netns/router timeout 5 busybox wget -Y off -qO- http://$stranger:9000/page", "served")

	check(m1.Kill())
	check(m1.Boot(s.Ctx))
	s.serveHostPorts("m1")
	s.install(s.firewallStage)
	s.start()
	check(m1.StartDaemon(s.Ctx))
	s.expectRefused(hostPortsClosed...)
	s.node("firewall-cmd --get-zone-of-interface=skep0", "skep")
}

func (s firewalldStage) chooseZone() {
	s.node("firewall-cmd --permanent --zone=dmz --change-interface=skep0 && firewall-cmd --reload")
	s.expectRefused(append([]string{containerToClient, containerToStranger, containerToOpenPort}, hostPortsClosed...)...)
	s.MustExit("m1", "ctl network check", 1, "you have chosen the zone dmz")
	s.fixProblems("their zone dmz")
	s.expectRefused(append([]string{containerToOpenPort}, hostPortsClosed...)...)
	s.node("ctl network check && firewall-cmd --get-zone-of-interface=skep0", "dmz")
	s.node("firewall-cmd --permanent --delete-policy=containers-out && firewall-cmd --permanent --zone=dmz --remove-interface=skep0 && firewall-cmd --reload")
	s.expectRefused(hostPortsClosed...)
}

// uninstall runs the part of the package's script that concerns firewalld: first with the zone skep, and then before it is loaded.
func (s firewalldStage) uninstall() {
	script, err := os.ReadFile("../../../packaging/deb/prerm")
	if err != nil {
		s.Fatal(err)
	}
	part := regexp.MustCompile(`(?ms)^firewalld_config=.*?^$`).FindString(string(script))
	for range 2 {
		s.Until("m1", "grep skep0 /etc/firewalld/zones/skep.xml", "skep0")
		if err := s.Hosts["m1"].StopDaemon(s.Ctx); err != nil {
			s.Fatal(err)
		}
		s.node("firewall-cmd --runtime-to-permanent && sh -ec " + shell.Quote(part))
		s.Until("m1", firewalldTraces, "")
		s.node("firewall-cmd --reload")
		if err := s.Hosts["m1"].StartDaemon(s.Ctx); err != nil {
			s.Fatal(err)
		}
		s.expectRefused(hostPortsClosed...)
	}
}

func (s firewalldStage) leave() {
	s.node(firewalldTraces, "skep0", "Skep")
	s.node("ctl swarm leave --force")
	s.Until("m1", firewalldTraces, "")
	s.node("firewall-cmd --check-config")
}
