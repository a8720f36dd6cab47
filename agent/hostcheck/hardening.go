package hostcheck

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/bundle"
	"github.com/skep-project/skep/internal/hostreport"
	"github.com/skep-project/skep/internal/installdir"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/selinux"
	"github.com/skep-project/skep/internal/shell"
)

// This file reads the security settings of a host that Skep does not follow by itself.

func checkSELinux(context.Context, Host) hostreport.Result {
	if !selinux.Enabled() {
		return works()
	}
	return limited("SELinux labels", "SELinux "+selinux.Notice, "")
}

// settingsFile has the flags of the daemon.
const settingsFile = "/etc/default/skep"

var flagsLine = lazy.Regexp(`(?m)^SKEP_FLAGS=`)

// checkFIPS warns of a daemon that does not follow the FIPS mode of its kernel. Such a kernel can refuse WireGuard, and the daemon
// then uses the same algorithms in a process.
func checkFIPS(_ context.Context, h Host) hostreport.Result {
	if h.FIPS || h.read("/proc/sys/crypto/fips_enabled") != "1" {
		return works()
	}
	command := `(umask 077 && echo 'SKEP_FLAGS="--fips"' >>` + settingsFile + ")"
	if flagsLine().MatchString(h.read(settingsFile)) {
		command = `sed -i -E "s/^SKEP_FLAGS=[\"']?/&--fips /" ` + settingsFile
	}
	const reason = "the kernel runs in FIPS mode, but the daemon does not, and uses algorithms that are not approved, such as those of WireGuard; " +
		`with --fips, the node gets tasks with networks only after "ctl swarm update --data-path-encryption off"`
	return limited("FIPS 140-3 mode", reason, command+" && systemctl try-restart skep")
}

const (
	fapolicydDir = "/etc/fapolicyd"
	// fapolicydRules comes before the default rules from 41 on, which refuse the libraries and scripts in images.
	fapolicydRules = fapolicydDir + "/rules.d/35-skep.rules"
)

var permissiveLine = lazy.Regexp(`(?m)^\s*permissive\s*=\s*1\b`)

// checkFapolicyd looks for the rules that Skep needs if fapolicyd enforces its policy. It cannot try them, because the rules name
// paths at which nothing exists before the installation.
func checkFapolicyd(_ context.Context, h Host) hostreport.Result {
	if !h.has(fapolicydDir) || permissiveLine().MatchString(h.read(fapolicydDir+"/fapolicyd.conf")) || !h.runs("fapolicyd") {
		return works()
	}
	objects := []string{"dir=" + filepath.Clean(h.StateDir) + "/", "dir=" + filepath.Clean(h.RunDir) + "/"}
	selfContained := bundle.Contains(bundle.Self)
	if selfContained {
		prefix := installdir.Find()
		objects = append(objects, "dir="+prefix.Lib()+"/", "path="+prefix.Program())
	}
	if !slices.ContainsFunc(objects, func(object string) bool { return !h.fapolicydAllows(object) }) {
		return works()
	}
	var rules []string
	for _, object := range objects {
		rules = append(rules, shell.Quote("allow perm=any all : "+object))
	}
	command := fmt.Sprintf(`printf '%%s\n' %s >%s && fagenrules --load`, strings.Join(rules, " "), fapolicydRules)
	// This is only a limit, because trusted files or wider rules can allow the same. checkRuntime reports a runtime that does not start.
	refused := "the programs in images"
	if selfContained {
		refused = "the container runtime in " + h.StateDir + " and " + refused
	}
	return limited("rules of fapolicyd", "fapolicyd has no rules for the directories of Skep, and can refuse "+refused, command)
}

// fapolicydAllows reports whether an active rule allows an object such as "dir=/var/lib/skep/".
func (h Host) fapolicydAllows(object string) bool {
	for line := range strings.Lines(h.read(fapolicydDir+"/compiled.rules") + "\n" + h.read(fapolicydDir+"/fapolicyd.rules")) {
		if words := strings.Fields(line); slices.Contains(words, object) && strings.HasPrefix(words[0], "allow") {
			return true
		}
	}
	return false
}

// runs reports whether the host has a process with the name.
func (h Host) runs(name string) bool {
	files, _ := filepath.Glob(h.path("/proc/[0-9]*/comm")) // the pattern is valid
	return slices.ContainsFunc(files, func(file string) bool {
		text, _ := os.ReadFile(file) // a process can end at any time
		return string(text) == name+"\n"
	})
}
