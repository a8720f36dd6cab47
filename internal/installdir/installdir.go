// Package installdir names the directories in which "ctl install" keeps the program and its files. They are below /usr/local, or
// below /opt on a host whose /usr/local is read-only.
//
// Package cli/install writes the files, and package cli/machine finds them over SSH. The scripts install.sh and
// replace-one-file.sh in the folder packaging have the same paths.
//
// Invariant: an installation stays below its prefix, also if /usr/local becomes writable or read-only later.
package installdir

// A Prefix is the directory below which an installation has its files, except the systemd unit and the settings.
type Prefix string

// The values of Prefix.
const (
	Usual    Prefix = "/usr/local"
	Fallback Prefix = "/opt"
)

// Program returns the path of the installed ctl.
func (p Prefix) Program() string { return string(p) + "/bin/ctl" }

// Lib returns the directory for the files that only Skep uses.
func (p Prefix) Lib() string { return string(p) + "/lib/skep" }

// List returns the path of the list of installed files.
func (p Prefix) List() string { return p.Lib() + "/installed" }

// Previous returns the path of the program that the last upgrade has replaced.
func (p Prefix) Previous() string { return p.Lib() + "/ctl.previous" }

// Newer returns the path of the program that "ctl install --previous" has replaced.
func (p Prefix) Newer() string { return p.Lib() + "/ctl.newer" }

// Share returns the directory for manual pages and completion scripts.
func (p Prefix) Share() string { return string(p) + "/share" }

// FindScript returns shell commands that set the variable "prefix" to the result of Find. Root must run them.
func FindScript() string {
	return "prefix=" + string(Fallback) + `
if [ ! -e ` + Fallback.List() + ` ]; then
	[ -e /usr/local ] && nearest=/usr/local || nearest=/usr
	if [ -e ` + Usual.List() + ` ] || [ -w $nearest ]; then prefix=` + string(Usual) + `; fi
fi`
}
