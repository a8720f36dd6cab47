// Package hostcheck finds out whether this host can run Skep. "ctl host check" and "ctl install" call [Run], and the daemon runs a
// [Monitor], so all of them report the same results.
//
// To add a check, give it a name in package hostreport, write a function that returns its result, add a line to the list below, and
// describe the check in docs/reference/host-check.md. The commands, the daemon and the faults of a node need no change.
//
// Package hostreport has the wording of the results. The daemon repairs what it can by itself, so a check reports only what an
// operator must do.
//
// Invariants: a check leaves the host as it is, except that the kernel can load modules. It deletes its temporary files. A check does
// not need a daemon, and does not take what a running daemon uses for a problem. It does not compare versions.
package hostcheck

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-project/skep/agent/network/hostfirewall/foreign"
	"github.com/skep-project/skep/agent/userns"
	"github.com/skep-project/skep/internal/hostreport"
	"github.com/skep-project/skep/internal/rpc"
)

// A Host has the settings of the daemon that runs on this host, or that will run there. StateDir and RunDir are required, but the
// directories need not exist.
type Host struct {
	StateDir, RunDir string
	// Containerd is the socket of an existing containerd. Empty means that the daemon runs its own.
	Containerd string
	// FIPS is true if the daemon runs in FIPS 140-3 mode.
	FIPS bool
	// UsernsIDs are the ids for containers with user namespaces. Zero means userns.DefaultPool.
	UsernsIDs userns.Pool

	// Address is the address at which other nodes reach this host. Zero means that it is not known.
	Address netip.Addr
	// IsWorker is true if the host does not need the port of a manager.
	IsWorker bool
	// ManagerPort is the TCP port of the manager. Zero means the default port.
	ManagerPort uint16
	// DataPort is the UDP port of the swarm's data path. Zero means that it is not known, see dataPorts.
	DataPort uint16

	// root replaces "/" for the files that checks read. Only tests set it.
	root string
}

// A check tries one feature of a host.
type check struct {
	name string
	// run returns a result without the name.
	run func(context.Context, Host) hostreport.Result
	// list replaces run in a check that can find several problems. With an error, it also returns those that it has found.
	list  func(context.Context, Host) ([]hostreport.Result, error)
	scope scope
	// anyUser is true if the check also runs without root.
	anyUser bool
	// volatile is true if a host that has passed the check can fail it later, without a reboot. A Monitor then keeps repeating it.
	volatile bool
	// period is the time after which a Monitor repeats the check. Zero means [Period].
	period time.Duration
	// version, if not nil, makes a Monitor repeat the check before its period has passed, when the rules of the host have changed.
	version func() (foreign.Version, error)
}

// A scope says who runs a check. Each scope includes those before it.
type scope int

const (
	// inCommands is for Run. The daemon has a more exact report of its own, or the result does not matter to a running daemon.
	inCommands scope = iota
	// atJoin adds [Monitor.Problems]. Another field of the node reports the problem to the managers.
	atJoin
	// monitored adds [Monitor.Run], and so the description of the node.
	monitored
)

// checks lists all checks in the order of the output.
var checks = []check{
	{name: hostreport.Installation, run: checkInstallation},
	{name: hostreport.Directories, list: checkDirectories},
	{name: hostreport.Runtime, run: checkRuntime, scope: monitored},
	{name: hostreport.Fapolicyd, run: checkFapolicyd, scope: monitored, volatile: true},
	{name: hostreport.Containers, run: checkContainers, scope: monitored},
	{name: hostreport.Images, run: checkImages, scope: monitored},
	{name: hostreport.MemoryLimits, run: checkMemoryLimits, scope: monitored, anyUser: true},
	{name: hostreport.CPULimits, run: checkCPULimits, scope: monitored, anyUser: true},
	{name: hostreport.PidsLimits, run: checkPidsLimits, scope: monitored, anyUser: true},
	{name: hostreport.UserNamespaces, run: checkUserNamespaces, scope: atJoin},
	{name: hostreport.SELinux, run: checkSELinux, scope: atJoin, anyUser: true},
	{name: hostreport.FIPS, run: checkFIPS, scope: monitored},
	{name: hostreport.Networks, run: checkNetworks, scope: monitored, anyUser: true, period: time.Minute},
	{name: hostreport.Encryption, run: checkEncryption},
	{name: hostreport.ManagerPort, run: checkManagerPort},
	{name: hostreport.DataPort, list: checkDataPort, scope: atJoin},
	{name: hostreport.VolumePort, run: checkVolumePort, scope: monitored, volatile: true},
	{name: hostreport.FirewallPorts, list: checkFirewallPorts, scope: atJoin},
	{name: hostreport.Firewall, list: checkFirewall, scope: monitored, volatile: true},
	{name: hostreport.PublishedPorts, list: checkPublishedPorts, scope: monitored, volatile: true, version: foreign.ReadVersion},
	{name: hostreport.Routing, list: checkRouting, scope: monitored, volatile: true},
}

// Run runs all checks at the same time, and returns their results.
func Run(ctx context.Context, h Host) []hostreport.Result {
	results := make([][]hostreport.Result, len(checks))
	var all sync.WaitGroup
	for i, c := range checks {
		all.Go(func() { results[i] = c.try(ctx, h) })
	}
	all.Wait()
	return slices.Concat(results...)
}

// maxReason limits the reason of a result in bytes. An ellipsis replaces the rest.
const maxReason = 900

// try runs the check and completes its results. It returns at least one.
func (c check) try(ctx context.Context, h Host) (results []hostreport.Result) {
	switch {
	case !c.anyUser && !isRoot():
		return c.complete(unchecked("it needs root"))
	case c.list == nil:
		return c.complete(c.run(ctx, h))
	}
	results, err := c.list(ctx, h)
	if err != nil {
		results = append(results, unchecked(err))
	}
	if len(results) == 0 {
		return c.complete(works())
	}
	return c.complete(results...)
}

// complete gives the results the name of the check, and limits their reasons.
func (c check) complete(results ...hostreport.Result) []hostreport.Result {
	for i, r := range results {
		results[i].Name, results[i].Reason = c.name, rpc.OneLine(r.Reason, maxReason)
	}
	return results
}

func isRoot() bool { return os.Geteuid() == 0 }

func works() hostreport.Result { return hostreport.Result{Status: hostreport.Works} }

// limited returns the result for a host on which Skep works without a feature. command may be empty.
func limited(without, reason, command string) hostreport.Result {
	return hostreport.Result{Status: hostreport.Limited, Without: without, Reason: reason, Command: command}
}

// broken returns the result for a host on which Skep does not work. command may be empty.
func broken(reason, command string) hostreport.Result {
	return hostreport.Result{Status: hostreport.Broken, Reason: reason, Command: command}
}

func unchecked(reason any) hostreport.Result {
	return hostreport.Result{Status: hostreport.Unchecked, Reason: fmt.Sprint(reason)}
}

// path returns the path at which a check finds a file of the host.
func (h Host) path(name string) string { return filepath.Join(h.root, name) }

// read returns a file of the host without surrounding white space, or "" if it cannot be read.
func (h Host) read(name string) string {
	data, _ := os.ReadFile(h.path(name)) // most hosts lack some of these files
	return strings.TrimSpace(string(data))
}

func (h Host) has(name string) bool {
	_, err := os.Stat(h.path(name))
	return err == nil
}
