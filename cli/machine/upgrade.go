package machine

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func upgradeCommand(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "upgrade",
		Usage:     "install another version on nodes, or on the whole swarm, one after the other",
		ArgsUsage: "[NODE...]",
		Description: "The command first copies the version to all hosts. Then it upgrades the managers, the leader last, and then the workers. Containers keep running. " +
			"It goes on when the node is Ready and its services have their tasks. It stops at the first error, and prints the command that goes back.",
		Flags: jobFlags(append(sourceFlags("to"),
			&cli.BoolFlag{Name: "previous", Usage: "go back to the version before the last upgrade; with --to: allow an older version"},
			parallelFlag("copy to"),
		)...),
		Action: inSwarm(s, func(c *cli.Context, j *job) error {
			src, err := newSource(c, s, "to")
			if err != nil {
				return err
			}
			defer src.close()
			u := &upgrade{job: j, source: src, back: c.Bool("previous")}
			return u.upgrade(c.Context, c.Args().Slice())
		}),
	}
}

// An upgrade is one run of "ctl machine upgrade".
type upgrade struct {
	*job
	source *source
	back   bool

	// changed has the hosts whose program this run has replaced.
	changed []*host
}

// toKept reports whether each host returns to the program that it has kept.
func (u *upgrade) toKept() bool { return u.back && u.source.name == "" }

// versionFor returns the version that a host gets.
func (u *upgrade) versionFor(h *host) string {
	if u.toKept() {
		return h.facts.previous.Version
	}
	return u.source.version
}

func (u *upgrade) upgrade(ctx context.Context, refs []string) error {
	if !u.print {
		if err := u.openSource(ctx, u.source); err != nil {
			return err
		}
	}
	hosts, all, err := u.findHosts(ctx, refs)
	if err != nil {
		return err
	}
	var absent []absentNode
	if len(refs) == 0 {
		hosts, absent = u.wholeSwarm(ctx, all)
	}
	if u.source.file == nil { // the version is known, so the command can fail before ssh asks for anything
		if _, err := u.skip(absent); err != nil {
			return err
		}
	}
	if sortForRestart(hosts, u.back); u.print {
		return u.printUpgrade(hosts)
	}
	end, err := u.connect(ctx, hosts)
	defer end()
	if err == nil {
		hosts, err = u.inspectHosts(ctx, hosts, len(refs) == 0)
	}
	var skipped []error
	if err == nil {
		skipped, err = u.skip(absent)
	}
	if err == nil {
		hosts, err = u.prepare(hosts, all)
	}
	if err == nil {
		err = u.replace(ctx, hosts)
	}
	if err != nil {
		return err
	}
	return errors.Join(skipped...)
}

// An absentNode is a node whose host the command does not try, with the reason.
type absentNode struct {
	node *node
	err  error
}

// wholeSwarm returns the hosts of all nodes, except of workers that are away and of nodes without an address.
func (u *upgrade) wholeSwarm(ctx context.Context, all []*node) (hosts []*host, absent []absentNode) {
	for _, n := range all {
		h, err := u.hostOf(ctx, n, all)
		if err == nil && !inRaft(n) && !ready(n) && !u.print {
			err = iostreams.WithHint(fmt.Errorf("node %s is %s", h.name, formatter.NodeState(n.GetNode())), "name it to try its host all the same")
		}
		if err == nil {
			hosts = append(hosts, h)
		} else {
			absent = append(absent, absentNode{n, err})
		}
	}
	return hosts, absent
}

// skip returns an error for each absent worker that needs the upgrade. It fails if a member of the raft group needs it.
func (u *upgrade) skip(absent []absentNode) (skipped []error, _ error) {
	for _, a := range absent {
		switch {
		case !u.toKept() && u.source.version != "" && versionOf(a.node) == u.source.version:
		case inRaft(a.node):
			return nil, a.err
		default:
			skipped = append(skipped, partial(fmt.Errorf("skipped: %w", a.err)))
		}
	}
	return skipped, nil
}

// inspectHosts reads what the hosts have, and chooses their payloads. After it, the version of the source is known.
func (u *upgrade) inspectHosts(ctx context.Context, hosts []*host, whole bool) (_ []*host, err error) {
	err = u.inspectNodes(ctx, hosts, func(h *host) error {
		if err := requireInstalled(h); err != nil || u.toKept() {
			return err
		}
		return h.facts.checkSystem(workerSpace)
	})
	switch {
	case err == nil && !u.toKept():
		err = u.choosePayloads(ctx, u.source, hosts)
	case err == nil && whole:
		hosts, err = withNewest(hosts)
	}
	return hosts, err
}

// prepare checks all hosts before one of them changes, and returns those that need another version.
func (u *upgrade) prepare(hosts []*host, all []*node) ([]*host, error) {
	var left []*host
	next := map[string]string{}
	for _, h := range hosts {
		if err := u.checkDirection(h); err != nil {
			return nil, err
		}
		if u.toKept() || h.payload != nil || versionOf(h.node) != u.source.version || !ready(h.node) {
			left, next[idOf(h.node)] = append(left, h), u.versionFor(h)
		} else if err := u.s.Println("%s already has %s.", h.name, u.source.version); err != nil {
			return nil, err
		}
	}
	if err := checkVersions(all, next); err != nil {
		return nil, err
	}
	return left, u.checkStart(all, left)
}

func (u *upgrade) checkDirection(h *host) error {
	const hint = "name the release to go back to: ctl machine upgrade --previous --to RELEASE"
	switch has := h.facts.build.Version; {
	case u.toKept() && h.facts.packaged():
		return iostreams.WithHint(fmt.Errorf("%s has the package, which keeps no previous version", h.name), hint)
	case u.toKept() && h.facts.previous.Version == "":
		return iostreams.WithHint(fmt.Errorf("%s has no previous version", h.name), hint)
	case !u.back && older(u.source.version, has):
		return iostreams.WithHint(fmt.Errorf("%s has %s, which is newer than %s", h.name, has, u.source.version), "name a newer release with --to; with --previous, it may be an older one")
	}
	return nil
}

// replace copies to all hosts, and then installs on one after the other.
func (u *upgrade) replace(ctx context.Context, hosts []*host) error {
	cluster, err := u.api.GetCluster(ctx, &controlv1.GetClusterRequest{})
	if err != nil {
		return err
	}
	defer u.cleanUp(ctx, hosts)
	err = errors.Join(u.each(ctx, hosts, func(h *host) error {
		err := u.run(ctx, h, step{name: "copy", do: h.copy}, step{name: "try the program", do: func(ctx context.Context) error {
			return u.try(ctx, h, cluster.GetFeatureLevel().GetLevel())
		}})
		if err != nil {
			return fmt.Errorf("%w; no host was changed", err)
		}
		return nil
	})...)
	if err != nil {
		return err
	}
	if err = u.roll(ctx, hosts, u.back, func(h *host) error { return u.upgradeOne(ctx, h) }); err != nil && !u.back && len(u.changed) > 0 {
		return alsoHint(err, fmt.Sprintf("repeat the command to go on, or go back with %q", u.backCommand()))
	}
	return err
}

// try returns an error if the next program does not run on a host, or cannot read the log of its manager.
func (u *upgrade) try(ctx context.Context, h *host, level uint32) error {
	next := h.facts.previous
	if !u.toKept() {
		if h.payload == nil {
			return nil
		}
		out, err := h.shell.run(ctx, h.versionScript(), nil)
		if err != nil {
			return err
		}
		if next = parseBuild(out); next.Version != u.source.version {
			return fmt.Errorf("it has the version %q, want %s", next.Version, u.source.version)
		}
	}
	if inRaft(h.node) && next.FeatureLevel < level {
		return iostreams.WithHint(fmt.Errorf("%s supports the feature level %d, and the swarm is at level %d", next.Version, next.FeatureLevel, level),
			"the way back is now a backup from before the level rose: ctl swarm restore")
	}
	return nil
}

// backArgs make the installed ctl return to the previous version.
const backArgs = " install --previous"

func (u *upgrade) upgradeOne(ctx context.Context, h *host) error {
	script := h.installScript()
	if u.toKept() {
		script = h.program() + backArgs + thenStart
	}
	install := step{name: "install", do: func(ctx context.Context) error {
		_, err := h.change(ctx, script, nil)
		if h.payload != nil && (err == nil || h.hasOtherProgram(ctx)) {
			u.changed = append(u.changed, h)
		}
		return err
	}}
	// Without another program, a daemon that runs is not restarted.
	if err := u.restartOne(ctx, h, install, comeback{version: u.versionFor(h), session: h.payload != nil || u.toKept()}); err != nil {
		return err
	}
	return u.s.Println("%s now has %s.", h.name, u.versionFor(h))
}

// hasOtherProgram reports whether a failed installation has replaced the program. If it has not, --previous would go back too far.
func (h *host) hasOtherProgram(ctx context.Context) bool {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), cleanUpTime)
	defer stop()
	out, err := h.shell.run(ctx, inspectScript, nil)
	now := parseFacts(out)
	return err == nil && (now.sum != h.facts.sum || now.build != h.facts.build)
}

// backCommand returns the command that takes back what this run has changed.
func (u *upgrade) backCommand() string {
	args := []string{"ctl", "machine", "upgrade", "--previous"}
	if slices.ContainsFunc(u.changed, func(h *host) bool { return h.facts.packaged() }) {
		args = append(args, "--to", "FORMER-RELEASE")
	}
	for _, h := range u.changed {
		args = append(args, h.name)
	}
	return quote(args...)
}
