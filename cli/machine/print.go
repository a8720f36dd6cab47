package machine

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/release"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A listing is the output of --print: commands for a shell, each group after a comment that says where it runs. It needs no
// connection to a host, so it assumes the one file.
type listing struct{ text strings.Builder }

const onManager = "a manager"

// on adds commands that root runs at a place.
func (l *listing) on(place string, commands ...string) {
	fmt.Fprintf(&l.text, "# on %s\n%s\n", place, strings.Join(commands, "\n"))
}

// next separates the commands for two hosts.
func (l *listing) next() {
	if l.text.Len() > 0 {
		l.text.WriteString("\n")
	}
}

func (j *job) printListing(l *listing) error {
	_, err := io.WriteString(j.s.Out, l.text.String())
	return err
}

func ctlLine(args ...string) string { return "ctl " + quote(args...) }

// install adds the command that installs from src.
func (l *listing) install(h *host, src *source, more ...string) {
	if src.isFile() {
		l.on(h.name+", beside a copy of the file", src.fileCommand())
		return
	}
	if src.name == "" && (src.self != "" || !release.IsVersion(src.version)) {
		l.on(h.name+", beside a copy of the one file", "./ctl install")
		return
	}
	place, _ := release.Locate(cmp.Or(src.name, src.version))
	l.on(h.name+", beside the install.sh of the release", quote(slices.Concat([]string{"sh", "install.sh", "--from", release.Redact(place)}, src.trustArgs, more)...))
}

// awaitReady adds the wait between two hosts.
func (l *listing) awaitReady(h *host) {
	want := "Ready"
	if inRaft(h.node) {
		want += " and not Unreachable"
	}
	l.on(onManager+", until the node is "+want, ctlLine("node", "ls", "--filter", "id="+idOf(h.node)))
}

func (a *addition) printAdd(addressLabels map[*host]map[string]string) error {
	var l listing
	role := "worker"
	if a.role == modelv1.Role_ROLE_MANAGER {
		role = "manager"
	}
	for _, h := range a.hosts {
		labels := maps.Clone(a.labels)
		maps.Copy(labels, addressLabels[h])
		l.next()
		if a.fips {
			l.on(h.name, fipsScript)
		}
		l.install(h, a.source)
		l.on(onManager, ctlLine(append([]string{"swarm", "token", "create", "--quiet", "--role", role, "--ttl", tokenLife.String()}, labelArgs("--label", labels)...)...))
		l.on(h.name+", with that token as input", ctlLine(joinArgs(a.managers)...))
	}
	return a.printListing(&l)
}

func (f *founding) printInit() error {
	var l listing
	l.install(f.host, f.source)
	var commands []string
	for _, args := range append(f.swarmCommands(), f.userArgs()) {
		commands = append(commands, ctlLine(args...))
	}
	l.on(f.host.name, commands...)
	l.on("this machine, with the last output as input", ctlLine("context", "create", f.context, "--from", "-"), ctlLine("context", "use", f.context))
	return f.printListing(&l)
}

func (u *upgrade) printUpgrade(hosts []*host) error {
	var l listing
	for _, h := range hosts {
		switch l.next(); {
		case u.toKept():
			l.on(h.name, "ctl"+backArgs)
		case u.back:
			l.install(h, u.source, "--previous")
		default:
			l.install(h, u.source)
		}
		l.awaitReady(h)
	}
	return u.printListing(&l)
}

func (j *job) printRestart(hosts []*host, reboot bool) error {
	var l listing
	script := restartScript
	if reboot {
		script = rebootScript
	}
	for _, h := range hosts {
		l.next()
		l.on(h.name, script)
		l.awaitReady(h)
	}
	return j.printListing(&l)
}

func (j *job) printRemove(hosts []*host, purge bool) error {
	var l listing
	uninstall, err := uninstallScript(release.OneFile, "ctl", purge)
	if err != nil {
		return err
	}
	for _, h := range hosts {
		id := idOf(h.node)
		commands := []string{ctlLine("node", "update", "--availability", "drain", id)}
		if inRaft(h.node) {
			commands = slices.Insert(commands, 0, ctlLine("node", "demote", id))
		}
		l.next()
		l.on(onManager, commands...)
		l.on(onManager+", until the services have their tasks", ctlLine("service", "ls"))
		l.on(h.name, ctlLine("swarm", "leave"), uninstall)
		l.on(onManager, ctlLine("node", "rm", id))
	}
	return j.printListing(&l)
}
