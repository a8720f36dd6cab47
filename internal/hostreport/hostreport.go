// Package hostreport defines the results of "ctl host check", and their wording. The command prints them, "ctl machine" reads them
// from a host as JSON, and the daemon stores the problems among them in the description of its node.
//
// Package agent/hostcheck runs the checks, and package nodefault turns stored problems into the faults of a node.
//
// Invariant: the names of checks, the statuses and the JSON keys never change, because scripts and stored descriptions use them.
package hostreport

import (
	"slices"
	"strings"
)

// The names of the checks.
const (
	Installation   = "installation"
	Directories    = "directories"
	Runtime        = "runtime"
	Fapolicyd      = "fapolicyd"
	Containers     = "containers"
	Images         = "images"
	MemoryLimits   = "memory-limits"
	CPULimits      = "cpu-limits"
	PidsLimits     = "pids-limits"
	UserNamespaces = "user-namespaces"
	SELinux        = "selinux"
	FIPS           = "fips"
	Networks       = "networks"
	Encryption     = "encryption"
	ManagerPort    = "manager-port"
	DataPort       = "data-port"
	VolumePort     = "volume-port"
	FirewallPorts  = "firewall-ports"
	Firewall       = "firewall"
	PublishedPorts = "published-ports"
	Routing        = "routing"
)

// A Status says how well Skep works on a host, as far as one check can tell.
type Status string

// The values of Status.
const (
	Works Status = "works"
	// Limited means that Skep works without a feature.
	Limited Status = "limited"
	Broken  Status = "broken"
	// Unchecked means that the check could not run, for example without root.
	Unchecked Status = "unchecked"
)

// A Result is the outcome of one check. A check that finds several problems has a result for each.
type Result struct {
	Name   string
	Status Status
	// Without names the missing feature if the status is Limited: "memory limits".
	Without string `json:",omitempty"`
	// Reason says what the check has found, unless the status is Works.
	Reason string `json:",omitempty"`
	// Command fixes the problem if root runs it on the host. It is empty if no single command does.
	Command string `json:",omitempty"`
}

// A Report is the output of "ctl host check --format json".
type Report struct {
	// Host is the host name of the machine that was checked.
	Host   string
	Checks []Result
}

// IsProblem reports whether the check has run and has found something.
func (r Result) IsProblem() bool { return r.Status == Limited || r.Status == Broken }

// Problems returns the results that are problems.
func Problems(all []Result) []Result {
	return slices.DeleteFunc(slices.Clone(all), func(r Result) bool { return !r.IsProblem() })
}

// Text returns the result without the name and the command: "works without memory limits: the kernel has …".
func (r Result) Text() string {
	switch r.Status {
	case Works:
		return "works"
	case Limited:
		return "works without " + r.Without + ": " + r.Reason
	case Broken:
		return "does not work: " + r.Reason
	}
	return "not checked: " + r.Reason
}

// ReasonOf returns the reason in the [Result.Text] of a problem.
func ReasonOf(text string) string {
	_, reason, _ := strings.Cut(text, ": ")
	return reason
}

// Warning returns the whole result as one line, for commands that print only the problems of a host.
func (r Result) Warning() string {
	text := "host check " + r.Name + ": " + r.Text()
	if r.Command != "" {
		text += "; to fix it, run on the host: " + r.Command
	}
	return text
}
