package machine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/internal/hostreport"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func addCommand(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "add",
		Usage:     "install Skep on hosts and let them join the swarm",
		ArgsUsage: "[USER@]HOST[:PORT]...",
		Description: "USER is root or may use sudo. Each host gets its own token, and the managers accept only the key that the host shows over SSH. " +
			"After an error or an interrupt, the changes to that host are undone. For a host that is already in the swarm, the command only stores how ssh reaches it.",
		Flags: jobFlags(append([]cli.Flag{
			&cli.BoolFlag{Name: "manager", Usage: "let the hosts join as managers"},
			&cli.StringSliceFlag{Name: "label", Aliases: []string{"l"}, KeepSpace: true, Usage: "add the label `KEY=VALUE` to the nodes"},
			parallelFlag("work on"),
		}, sourceFlags("program")...)...),
		Before: func(c *cli.Context) error {
			_, err := readAddition(c)
			return err
		},
		Action: inSwarm(s, func(c *cli.Context, j *job) error {
			a, err := readAddition(c)
			if err == nil {
				err = requireAdmin(c, s)
			}
			if err == nil {
				a.source, err = newSource(c, s, "program")
			}
			if err != nil {
				return err
			}
			defer a.source.close()
			a.job = j
			return a.add(c.Context)
		}),
	}
}

// An addition is one run of "ctl machine add".
type addition struct {
	*job
	source *source
	hosts  []*host
	role   modelv1.Role
	labels map[string]string

	managers []string // their addresses
	fips     bool     // the swarm requires FIPS 140-3 mode
	networks *modelv1.NetworkSettings
}

func readAddition(c *cli.Context) (a *addition, err error) {
	if err := objects.Required("host", `"ctl machine add root@HOST"`)(c); err != nil {
		return nil, err
	}
	a = &addition{role: modelv1.Role_ROLE_WORKER}
	if c.Bool("manager") {
		a.role = modelv1.Role_ROLE_MANAGER
	}
	if a.labels, err = typedLabels(c); err != nil {
		return nil, err
	}
	a.hosts, err = typedHosts(c)
	return a, err
}

// typedLabels returns the labels of --label.
func typedLabels(c *cli.Context) (map[string]string, error) {
	labels := map[string]string{}
	for _, text := range c.StringSlice("label") {
		key, value, _ := strings.Cut(text, "=")
		if key == "" {
			return nil, iostreams.UsageError("--label %q: want KEY=VALUE", text)
		}
		labels[key] = value
	}
	return labels, nil
}

// typedHosts returns the hosts that the arguments name.
func typedHosts(c *cli.Context) (hosts []*host, err error) {
	for _, text := range c.Args().Slice() {
		a, err := parseAddress(text)
		if err != nil {
			return nil, iostreams.UsageError("%s: host %q: %v", iostreams.CommandPath(c.Command.HelpName), text, err)
		}
		hosts = append(hosts, &host{name: text, address: a})
	}
	return hosts, nil
}

func (a *addition) add(ctx context.Context) error {
	cluster, err := a.api.GetCluster(ctx, &controlv1.GetClusterRequest{})
	if err != nil {
		return err
	}
	a.managers, a.fips = cluster.GetManagerAddresses(), cluster.GetCluster().GetFips()
	a.networks = cluster.GetCluster().GetSpec().GetNetworks()
	labels := map[*host]map[string]string{}
	for _, h := range a.hosts {
		resolved, err := a.ssh.resolve(ctx, h.address)
		if err != nil {
			return fmt.Errorf("%s: %w", h.name, err)
		}
		labels[h] = labelsOf(h.address, resolved)
	}
	if a.print {
		return a.printAdd(labels)
	}
	if err := a.openSource(ctx, a.source); err != nil {
		return err
	}
	end, err := a.connect(ctx, a.hosts)
	defer end()
	if err != nil {
		return err
	}
	fresh, err := a.prepare(ctx)
	if err != nil {
		return err
	}
	errs := a.each(ctx, a.hosts, func(h *host) error {
		if !slices.Contains(fresh, h) {
			return a.run(ctx, h, step{name: "store the address", do: func(ctx context.Context) error { return a.adopt(ctx, h, labels[h]) }},
				step{name: "check the node", do: func(ctx context.Context) error { return a.checkReady(ctx, h) }})
		}
		return a.run(ctx, h, a.steps(h, labels[h])...)
	})
	for _, h := range fresh { // also if the host has not joined, because a problem can be the cause
		a.warnOfProblems(h, a.networks)
	}
	return a.report(ctx, fresh, errs)
}

// prepare checks all hosts before one of them changes, and returns those that are not in the swarm.
func (a *addition) prepare(ctx context.Context) (fresh []*host, err error) {
	err = errors.Join(a.each(ctx, a.hosts, func(h *host) error {
		if err := a.do(ctx, h, "inspect", func(ctx context.Context) error { return a.inspect(ctx, h) }); err != nil {
			return fmt.Errorf("%s: %w; no host was changed", h.name, err)
		}
		return nil
	})...)
	if err != nil {
		return nil, err
	}
	for i, h := range a.hosts {
		for _, other := range a.hosts[:i] {
			if other.facts.boot == h.facts.boot && other.facts.name == h.facts.name { // undoing one would remove the other
				return nil, iostreams.UsageError("machine add: %s and %s are the same host", other.name, h.name)
			}
		}
		if h.node == nil {
			fresh = append(fresh, h)
		}
	}
	if err := a.choosePayloads(ctx, a.source, fresh); err != nil || len(fresh) == 0 || a.role != modelv1.Role_ROLE_WORKER {
		return fresh, err
	}
	all, err := a.listNodes(ctx)
	if err != nil {
		return nil, err
	}
	return fresh, checkNewWorkers(all, a.source.version)
}

// checkNewWorkers returns an error if workers with a version would be newer than a manager.
func checkNewWorkers(all []*node, version string) error {
	if at := slices.IndexFunc(all, func(n *node) bool { return inRaft(n) && older(versionOf(n), version) }); at >= 0 {
		return iostreams.WithHint(fmt.Errorf("the workers would get %s, which is newer than the version of the %s %s; no host was changed", version, roleOf(all[at]), nameOf(all[at])),
			`run "ctl machine upgrade" first, or name the version of the managers with --program`)
	}
	return nil
}

// inspect returns an error if the host cannot join. It sets the node of a host that is in the swarm.
func (a *addition) inspect(ctx context.Context, h *host) error {
	if err := h.inspect(ctx); err != nil {
		return err
	}
	var known *node
	if id := h.facts.daemon.Swarm.NodeID; id != "" {
		n, err := a.getNode(ctx, id)
		if err != nil && !errdefs.IsNotFound(err) {
			return err
		}
		if idOf(n) == id { // the host has chosen the text, which could be a name or a prefix
			known = n
		}
	}
	space := int64(workerSpace)
	switch {
	case known.GetNode().GetMembership() == modelv1.Membership_MEMBERSHIP_ACCEPTED && h.facts.hasNode():
		h.node = known
		return nil
	case known == nil:
		if err := h.facts.checkFree(); err != nil {
			return err
		}
	}
	if a.role == modelv1.Role_ROLE_MANAGER {
		space = managerSpace
	}
	if err := h.facts.checkSystem(space); err != nil {
		return err
	}
	if err := h.facts.checkFIPS(); a.fips && err != nil {
		return err
	}
	return a.checkPort(ctx, h)
}

// checkPort returns an error if the host reaches no manager. Without bash, the join finds that out. Below sshd, bash would read
// .bashrc, which can print text or end it.
func (a *addition) checkPort(ctx context.Context, h *host) error {
	script := "command -v bash >/dev/null && command -v timeout >/dev/null || exit 0; "
	for _, manager := range a.managers {
		if ip, port, err := net.SplitHostPort(manager); err == nil {
			script += quote("timeout", "5", "bash", "--norc", "-c", `exec 3<>"/dev/tcp/$0/$1"`, ip, port) + " >/dev/null || "
		}
	}
	out, err := h.shell.run(ctx, script+"echo blocked", nil)
	if err == nil && strings.HasPrefix(out, "blocked\n") {
		return iostreams.WithHint(fmt.Errorf("it reaches no manager at %s", strings.Join(a.managers, ", ")), "open that TCP port in the firewalls between the hosts")
	}
	return err
}

// readyTime is the time that the node of a running daemon gets to become ready.
const readyTime = 15 * time.Second

// checkReady returns an error if a host has a node of the swarm, but no contact to its managers.
func (a *addition) checkReady(ctx context.Context, h *host) error {
	limited, stop := context.WithTimeout(ctx, readyTime)
	defer stop()
	err := a.await(limited, h, func() (string, error) {
		if n, err := a.getNode(limited, idOf(h.node)); err != nil || !ready(n) {
			return "the node is not ready", err
		}
		return "", nil
	})
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return iostreams.WithHint(fmt.Errorf("it has the node %s, which is not ready", nameOf(h.node)),
			`after a restore, run on the host the join command that "ctl swarm token create --role worker" prints; otherwise "ctl info" there shows why`)
	}
	return err
}

// adopt stores the address of a host that is in the swarm. It replaces no address, because a host could name the node of another one.
func (a *addition) adopt(ctx context.Context, h *host, labels map[string]string) error {
	if labelOf(h.node, addressLabel) != "" {
		return nil
	}
	_, err := a.api.UpdateNode(ctx, &controlv1.UpdateNodeRequest{RequestId: conn.RequestID(), Ref: idOf(h.node), LabelsAdd: labels})
	return err
}

func (a *addition) steps(h *host, addressLabels map[string]string) []step {
	j := &joining{addition: a, host: h, nodeLabels: maps.Clone(a.labels)}
	maps.Copy(j.nodeLabels, addressLabels)
	steps := append(a.installSteps(h, a.role, a.networks), step{name: "join", do: j.join, undo: j.undo})
	if a.fips && !h.facts.settings {
		steps = slices.Insert(steps, 0, step{name: "turn on FIPS 140-3 mode", do: h.writeFIPSSettings, undo: h.removeSettings})
	}
	if h.facts.daemon.Swarm.PendingFingerprint != "" { // "ctl install" would wait for its node
		return slices.Insert(steps, 0, step{name: "cancel the former request", do: j.cancelRequest})
	}
	return steps
}

// installSteps returns the steps that give a host a daemon. The copy stays until cleanUp, because it undoes the installation.
func (j *job) installSteps(h *host, role modelv1.Role, networks *modelv1.NetworkSettings) []step {
	return []step{
		{name: "copy", do: h.copy, undo: h.unstage},
		{name: "install", do: func(ctx context.Context) error { return j.installOnFreeHost(ctx, h) }, undo: h.undoInstall},
		{name: "check the host", do: func(ctx context.Context) error { return h.check(ctx, role, networks) }},
	}
}

// cleanUpTime limits the removal of a copy. The next command on the host removes one that stays.
const cleanUpTime = 30 * time.Second

// cleanUp removes the copies from the hosts, also after an interrupt.
func (j *job) cleanUp(ctx context.Context, hosts []*host) {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), cleanUpTime)
	defer stop()
	for i, err := range j.each(context.WithoutCancel(ctx), hosts, func(h *host) error { return h.unstage(ctx) }) {
		if err != nil {
			j.s.Warn(fmt.Sprintf("%s: remove %s: %v", hosts[i].name, hosts[i].stagingDir(), err))
		}
	}
}

// report prints the result for each host, and returns the errors.
func (a *addition) report(ctx context.Context, fresh []*host, errs []error) error {
	var joined []*host
	var printErr error
	for i, h := range a.hosts {
		switch {
		case errs[i] != nil:
		case slices.Contains(fresh, h):
			joined = append(joined, h)
			printErr = a.s.Println("%s joined the swarm as the %s %s.", h.name, roleOf(h.node), nameOf(h.node))
		default:
			printErr = a.s.Println("%s is already in this swarm, as the %s %s.", h.name, roleOf(h.node), nameOf(h.node))
			if a.role == modelv1.Role_ROLE_MANAGER && roleOf(h.node) != "manager" {
				a.s.Warn(fmt.Sprintf(`%s keeps its role; "ctl node promote %s" makes it a manager`, h.name, idOf(h.node)))
			}
		}
	}
	a.cleanUp(ctx, joined)
	a.checkNames(ctx, joined)
	a.checkNetworks(ctx, joined)
	if slices.Contains(errs, nil) {
		for i := range errs {
			errs[i] = partial(errs[i])
		}
	}
	return errors.Join(append(errs, printErr)...)
}

// checkNames warns of new nodes whose name another node has, as clones of one machine do. The name is certain only after the
// join, because a flag of the daemon can set it.
func (j *job) checkNames(ctx context.Context, hosts []*host) {
	ctx, stop := context.WithTimeout(ctx, conn.AnswerTimeout)
	defer stop()
	all, _ := j.listNodes(ctx) // the hosts have joined, whether or not a manager answers this
	for _, h := range hosts {
		other := namesake(h.node, all)
		if other == nil {
			continue
		}
		next := fmt.Sprintf("change the hostname of this host, and run %q", ctlLine("machine", "restart", idOf(h.node)))
		if !ready(other) {
			next = fmt.Sprintf("if that is its former node, run %q; otherwise %s", ctlLine("node", "rm", idOf(other)), next)
		}
		j.s.Warn(fmt.Sprintf("%s: the node %s has the same name, so commands need the id: %s", h.name, idOf(other), next))
	}
}

const (
	// networkTime is the time that a new node gets for its first handshakes, before their lack is a warning.
	networkTime = 15 * time.Second
	// linkTime is the time that a new node gets to receive its peers. One that has no link after it needs none.
	linkTime = 3 * time.Second
)

// checkNetworks warns of faults in the container networks of new nodes, such as a blocked UDP port.
func (j *job) checkNetworks(ctx context.Context, hosts []*host) {
	faults := j.each(ctx, hosts, func(h *host) error {
		if h.hasProblem(hostreport.Networks) {
			return nil // it was reported
		}
		limited, stop := context.WithTimeout(ctx, networkTime)
		defer stop()
		h.status.begin("check the network")
		var faults []string
		began := time.Now()
		unfinished := j.await(limited, h, func() (string, error) {
			resp, err := j.api.CheckNodeNetwork(limited, &controlv1.CheckNodeNetworkRequest{Ref: idOf(h.node)})
			if err != nil {
				return "", err
			}
			faults = resp.GetNetwork().GetFaults()
			switch {
			case len(faults) > 0:
				return formatter.Count(uint64(len(faults)), "fault"), nil
			case len(resp.GetNetwork().GetLinks()) == 0 && time.Since(began) < linkTime:
				return "no link to another node yet", nil
			}
			return "", nil
		})
		if unfinished == nil || ctx.Err() != nil {
			return nil
		}
		if len(faults) == 0 {
			return fmt.Errorf(`its network was not checked; "ctl node inspect --pretty %s" tries again`, nameOf(h.node))
		}
		return fmt.Errorf(`%s; "ctl node inspect --pretty %s" shows %s`, faults[0], nameOf(h.node), formatter.Count(uint64(len(faults)), "fault"))
	})
	for i, err := range faults {
		if err != nil {
			j.s.Warn(hosts[i].name + ": " + err.Error())
		}
	}
}
