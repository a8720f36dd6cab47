package machine

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/installdir"
	"github.com/skep-project/skep/internal/release"
	"github.com/skep-project/skep/internal/rpc"
)

// Paths on a host. Package installdir has those of the one file.
const (
	packagedProgram = "/usr/lib/skep/ctl"
	stateDir        = "/var/lib/skep"
	settingsFile    = "/etc/default/skep"
)

// foundPrefix is the prefix in a script that begins with installdir.FindScript.
const foundPrefix installdir.Prefix = "$prefix"

// Arguments of the ctl on a host. ownDaemon overrides the context that root has selected there.
const (
	ownDaemon   = " --host unix:///run/skep/ctl.sock "
	infoArgs    = "info --timeout 10s --format '{{json .}}'"
	versionArgs = "version --timeout 1s --format '{{json .Client}}'"
)

// inspectScript prints the facts. It changes nothing.
var inspectScript = installdir.FindScript() + `; echo prefix=$prefix
echo system=$(uname -s); echo architecture=$(uname -m); echo name="$(uname -n)"
echo boot=$(cat /proc/sys/kernel/random/boot_id)
[ -d /run/systemd/system ] && echo systemd=yes
echo programSpace=$(df -Pk $prefix | tail -n 1)
echo stateSpace=$( (df -Pk ` + stateDir + ` || df -Pk /var/lib) | tail -n 1)
[ -e ` + settingsFile + ` ] && echo settings=yes
[ -e ` + settingsFile + ` ] || [ -n "$(ls -A ` + stateDir + `; ls -A /var/log/skep)" ] && echo data=yes
[ -e ` + stateDir + `/keys/identity.json ] && echo identity=yes
if [ -e ` + packagedProgram + ` ]; then
	ctl=` + packagedProgram + `
	if dpkg-query -S $ctl >/dev/null; then echo format=deb; else echo format=rpm; fi
elif [ -e ` + foundPrefix.Program() + ` ] && [ -e ` + foundPrefix.List() + ` ]; then
	ctl=` + foundPrefix.Program() + `
	echo format=one file; echo sum=$(sha256sum <$ctl)
	echo previous="$(` + foundPrefix.Previous() + ownDaemon + versionArgs + `)"
else
	[ -e ` + foundPrefix.Program() + ` ] && echo foreign=yes
	exit 0
fi
echo build="$($ctl` + ownDaemon + versionArgs + `)"
echo info="$($ctl` + ownDaemon + infoArgs + `)"`

// facts describe a host before a command changes it.
type facts struct {
	system, architecture, name, boot string
	systemd                          bool
	// prefix is the place of the one file, also before its installation.
	prefix installdir.Prefix
	// programSpace and stateSpace are the free bytes for the program and the node, or -1 if they are unknown.
	programSpace, stateSpace int64
	// data means that the host has settings, state or logs of Skep. identity means that these include a node.
	data, identity bool
	// settings means that the host has the file with the flags of the daemon.
	settings bool
	// format says how Skep is installed. Empty: it is not.
	format release.Format
	// foreign means that another file has the path of the one file.
	foreign bool
	// sum is the SHA-256 of the one file.
	sum string
	// build is the installed program, and previous the one that "ctl install --previous" returns to.
	build, previous build
	// daemon is zero if none answers.
	daemon daemonInfo
}

// A build is what "ctl version" says about a program. It is zero if the program does not run.
type build struct {
	Version      string
	FeatureLevel uint32
}

// daemonInfo is a part of the output of "ctl info".
type daemonInfo struct {
	Name  string
	FIPS  bool
	Swarm struct {
		LocalNodeState, NodeID, PendingFingerprint, Error string
		OutOfContact                                      bool
	}
}

// Values of LocalNodeState.
const (
	inactive = "inactive"
	active   = "active"
	locked   = "locked"
)

func parseFacts(text string) facts {
	v := fields(text, "=")
	f := facts{
		system: v["system"], architecture: v["architecture"], name: v["name"], boot: v["boot"], systemd: v["systemd"] != "", prefix: installdir.Usual,
		programSpace: freeBytes(v["programSpace"]), stateSpace: freeBytes(v["stateSpace"]),
		data: v["data"] != "", identity: v["identity"] != "", settings: v["settings"] != "", foreign: v["foreign"] != "",
		build: parseBuild(v["build"]), previous: parseBuild(v["previous"]), daemon: parseInfo(v["info"]),
	}
	if v["prefix"] == string(installdir.Fallback) { // the text of a host must not become a path in a script
		f.prefix = installdir.Fallback
	}
	f.sum, _, _ = strings.Cut(v["sum"], " ")
	if format := release.Format(v["format"]); format == release.OneFile || format == release.Deb || format == release.RPM {
		f.format = format
	}
	return f
}

func parseBuild(text string) (b build) {
	if json.Unmarshal([]byte(text), &b) != nil {
		return build{}
	}
	b.Version = rpc.OneLine(b.Version, 100)
	return b
}

func parseInfo(text string) (info daemonInfo) {
	if json.Unmarshal([]byte(text), &info) != nil {
		return daemonInfo{}
	}
	return info
}

// freeBytes reads a line of "df -Pk".
func freeBytes(line string) int64 {
	if words := strings.Fields(line); len(words) >= 6 {
		if n, err := strconv.ParseUint(words[3], 10, 50); err == nil {
			return int64(n) << 10
		}
	}
	return -1
}

// arch returns Go's name for the architecture, or "" if Skep has no program for it.
func (f facts) arch() string {
	return map[string]string{"x86_64": "amd64", "amd64": "amd64", "aarch64": "arm64", "arm64": "arm64"}[f.architecture]
}

// hasNode reports whether the daemon is in a swarm, or asks to join one.
func (f facts) hasNode() bool {
	state := f.daemon.Swarm.LocalNodeState
	return state != "" && state != inactive
}

// packaged reports whether the host has a package of Skep.
func (f facts) packaged() bool { return f.format == release.Deb || f.format == release.RPM }

// The free bytes below which a host is refused.
const (
	programSpace = 300 << 20 // the copy, the installed program and the previous one
	workerSpace  = 150 << 20 // the runtime
	managerSpace = 500 << 20 // also the raft log
)

// checkSystem returns an error if the host cannot get a program, and space bytes of state.
func (f facts) checkSystem(space int64) error {
	switch {
	case f.system != "Linux" || f.arch() == "":
		return fmt.Errorf("it has %q on %q: want Linux on x86_64 or aarch64", f.system, f.architecture)
	case !f.systemd:
		return iostreams.WithHint(errors.New("it does not run systemd"), `copy ctl there, and let its init system start "ctl daemon"`)
	case f.foreign:
		return iostreams.WithHint(errors.New(`it has a file `+f.prefix.Program()+` that is not from "ctl install"`), "move that file away, or run its \"install\" if it is Skep's")
	case f.programSpace >= 0 && f.programSpace < programSpace:
		return fmt.Errorf("%s are free in %s, want %s", formatter.Bytes(f.programSpace), f.prefix, formatter.Bytes(programSpace))
	case f.stateSpace >= 0 && f.stateSpace < space:
		return fmt.Errorf("%s are free in %s, want %s", formatter.Bytes(f.stateSpace), stateDir, formatter.Bytes(space))
	}
	return nil
}

// checkFree returns an error if the host has a node.
func (f facts) checkFree() error {
	switch state := f.daemon.Swarm.LocalNodeState; {
	case state == "" && f.identity:
		return iostreams.WithHint(errors.New("it has a node in "+stateDir+", whose daemon does not run"),
			`on the host: "systemctl start skep" or "ctl install" starts the node, and "ctl uninstall --purge" deletes it`)
	case f.hasNode():
		return iostreams.WithHint(fmt.Errorf("it belongs to another swarm, or was removed from this one: its node is %s", rpc.OneLine(state, 20)), `on the host: "ctl swarm leave"`)
	}
	return nil
}

// checkFIPS returns an error if the host has a daemon outside FIPS 140-3 mode.
func (f facts) checkFIPS() error {
	if f.daemon.Swarm.LocalNodeState == "" || f.daemon.FIPS {
		return nil
	}
	return iostreams.WithHint(errors.New("the swarm requires FIPS 140-3 mode, and the daemon of the host runs outside it"),
		"on the host: add --fips to SKEP_FLAGS in "+settingsFile+`, and run "systemctl restart skep"`)
}
