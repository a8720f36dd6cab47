package machine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func rmCommand(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "rm",
		Aliases:   []string{"remove"},
		Usage:     "move the tasks of nodes to others, remove the nodes from the swarm, and uninstall Skep from their hosts",
		ArgsUsage: "NODE...",
		Description: "One node after the other is demoted and drained. When its tasks run elsewhere, it leaves the swarm. The command stops at the first error, and can be repeated. " +
			`For a host that is gone, use "ctl node rm".`,
		Flags:  jobFlags(&cli.BoolFlag{Name: "purge", Usage: "also delete the volumes, images, logs and settings on the hosts"}, conn.DeadlineFlag()),
		Before: needNodes,
		Action: inSwarm(s, func(c *cli.Context, j *job) error {
			deadline, err := conn.Deadline(c)
			if err != nil {
				return err
			}
			j.setDeadline(deadline, c.IsSet("timeout"))
			if err := requireAdmin(c, s); err != nil {
				return err
			}
			return j.remove(c.Context, c.Args().Slice(), c.Bool("purge"))
		}),
	}
}

// setDeadline leaves half of a step for the tasks that stop at the deadline, and for their successors. It shortens the
// deadline if the limit is fixed, and otherwise extends the limit.
func (j *job) setDeadline(deadline time.Duration, fixedLimit bool) {
	if !fixedLimit {
		j.limit = max(j.limit, 2*deadline)
	}
	j.deadline = min(deadline, j.limit/2)
}

func (j *job) remove(ctx context.Context, refs []string, purge bool) error {
	hosts, all, err := j.findHosts(ctx, refs)
	if err != nil {
		return err
	}
	if err := j.checkRemoval(ctx, hosts, all, purge); err != nil {
		return err
	}
	if sortForRestart(hosts, true); j.print {
		return j.printRemove(hosts, purge)
	}
	end, err := j.connect(ctx, hosts)
	defer end()
	if err != nil {
		return alsoHint(err, `"ctl node rm" removes a node whose host is gone`)
	}
	err = j.inspectNodes(ctx, hosts, func(h *host) error {
		_, err := uninstallScript(h.facts.format, h.program(), purge)
		if h.facts.identity && h.facts.daemon.Swarm.LocalNodeState == "" {
			return iostreams.WithHint(errors.New("its daemon does not run, so the node cannot leave"), `start it with "ctl machine restart `+h.name+`"`)
		}
		if err == nil && purge { // the first check did not know the host
			err = j.checkVolumes(ctx, h, purge)
		}
		return err
	})
	for _, h := range hosts {
		if err == nil {
			err = j.removeOne(ctx, h, hosts, purge)
		}
	}
	return err
}

// checkRemoval returns an error if the swarm, or this command, cannot do without the hosts.
func (j *job) checkRemoval(ctx context.Context, hosts []*host, all []*node, purge bool) error {
	stays := func(n *node) bool {
		return roleOf(n) == "manager" && !slices.ContainsFunc(hosts, func(h *host) bool { return sameNode(h.node, n) })
	}
	if !slices.ContainsFunc(all, stays) {
		return iostreams.WithHint(errors.New("the swarm would have no manager left"), `to end the swarm, run "ctl swarm leave --force" and "ctl uninstall" on its last manager`)
	}
	for _, h := range hosts {
		if j.isLocal(h.node) && !j.print {
			return iostreams.WithHint(fmt.Errorf("this command calls the manager of %s, and cannot go on without it", h.name), "run the command on another manager")
		}
		if err := j.checkVolumes(ctx, h, purge); err != nil {
			return err
		}
	}
	return j.checkMinimums(ctx, hosts, j.deadline)
}

// checkVolumes returns an error if a node has pinned volumes: their tasks would stop and run nowhere else. With purge, it
// also does if the node can have the copy of a volume that is pinned elsewhere. After a restore or a second join, that can be the
// only data. Each volume with the name counts as a copy, because only a task marks the data of a pin.
func (j *job) checkVolumes(ctx context.Context, h *host, purge bool) error {
	here, err := j.listPins(ctx, &controlv1.Filter{Nodes: []string{idOf(h.node)}})
	switch {
	case len(here.pinned) > 0:
		return iostreams.WithHint(fmt.Errorf("%s has the data of pinned volumes: %s", h.name, strings.Join(here.pinned, ", ")), `move them first: "ctl volume move"`)
	case err != nil:
		return err
	}
	switch err := j.checkReplicaData(ctx, h, here.users); {
	case err != nil, !purge:
		return err
	case here.incomplete && h.facts.hasNode(): // a host that has left never answers
		return iostreams.WithHint(fmt.Errorf("%s does not answer its managers, and can have the only data of a pinned volume", h.name),
			"leave out --purge, or repeat the command when the node is Ready")
	case len(here.others) == 0:
		return nil
	}
	all, err := j.listPins(ctx, &controlv1.Filter{})
	if copies := slices.DeleteFunc(here.others, func(name string) bool { return !slices.Contains(all.pinned, name) }); len(copies) > 0 {
		return iostreams.WithHint(fmt.Errorf("%s has copies of pinned volumes, which can be their only data: %s", h.name, strings.Join(copies, ", ")),
			`leave out --purge, or first delete an old copy with "ctl volume rm NODE/VOLUME"`)
	}
	return err
}

// checkReplicaData returns an error if one of the services has replicas that keep their data on the node. They would start empty elsewhere.
func (j *job) checkReplicaData(ctx context.Context, h *host, services []string) error {
	for _, name := range services {
		resp, err := j.api.GetService(ctx, &controlv1.GetServiceRequest{Ref: name})
		if err != nil && !errdefs.IsNotFound(err) {
			return err
		}
		v := resp.GetService()
		if !servicemode.HasNodeSlots(v.GetService().GetSpec()) && slices.ContainsFunc(v.GetTemplate().GetContainer().GetMounts(), volumespec.HoldsData) {
			return iostreams.WithHint(fmt.Errorf("%s has the data of replicas of service %s", h.name, name),
				`drain the node and scale the service down, which removes these replicas; or add the volume option pin=false if the volume is a cache`)
		}
	}
	return nil
}

// A pinList has the names of the volumes that are pinned to some nodes, and of their other volumes.
type pinList struct {
	pinned, others []string
	// users are the services whose tasks have the other volumes, unless those are anonymous or not on a disk of the node.
	users []string
	// incomplete is true if a node has not answered. Its other volumes are missing then.
	incomplete bool
}

func (j *job) listPins(ctx context.Context, filter *controlv1.Filter) (list pinList, err error) {
	_, err = conn.Pages(func(page *controlv1.Page) (*controlv1.ListVolumesResponse, error) {
		return j.api.ListVolumes(ctx, &controlv1.ListVolumesRequest{Filter: filter, Page: page})
	}, func(a *controlv1.ListVolumesResponse) {
		list.incomplete = list.incomplete || len(a.GetWarnings()) > 0
		for _, v := range a.GetVolumes() {
			if v.GetPinned() {
				list.pinned = append(list.pinned, v.GetVolume().GetName())
			} else {
				list.others = append(list.others, v.GetVolume().GetName())
			}
			isLocal := !v.GetPinned() && !v.GetVolume().GetAnonymous() && volumespec.IsLocalType(v.GetVolume().GetOptions()["type"])
			if isLocal && len(v.GetVolume().GetTasks()) > 0 {
				list.users = append(list.users, v.GetServices()...)
			}
		}
	})
	return list, err
}

func (j *job) removeOne(ctx context.Context, h *host, all []*host, purge bool) error {
	id := idOf(h.node)
	var steps []step
	if inRaft(h.node) || h.node.GetNode().GetSpec().GetRole() == modelv1.Role_ROLE_MANAGER {
		steps = append(steps, step{name: "demote", do: func(ctx context.Context) error { return j.demote(ctx, h, id) }})
	}
	steps = append(steps, step{name: "drain", do: func(ctx context.Context) error { return j.drain(ctx, h, all) }})
	// A volume can have moved to the node since the first check.
	steps = append(steps, step{name: "check the volumes", do: func(ctx context.Context) error { return j.checkVolumes(ctx, h, purge) }})
	member := h.facts.hasNode()
	if member {
		steps = append(steps, step{name: "leave", do: func(ctx context.Context) error {
			err := h.leave(ctx)
			member = err != nil
			return err
		}})
	}
	if h.facts.format != "" {
		steps = append(steps, step{name: "uninstall", do: func(ctx context.Context) error {
			script, err := uninstallScript(h.facts.format, h.program(), purge)
			if err == nil {
				_, err = h.change(ctx, script, nil)
			}
			return err
		}})
	}
	// The node is last, because its label is the way to the host for a repeated command.
	steps = append(steps, step{name: "remove the node", do: func(ctx context.Context) error { return j.removeNode(ctx, id) }})
	err := j.one(ctx, h, steps...)
	if j.s.Warnings(h.stranded); err != nil {
		return alsoHint(err, unfinishedHint(all[slices.Index(all, h):], member))
	}
	if purge && h.facts.format != "" {
		return j.s.Println("%s is removed.", h.name)
	}
	return j.s.Println("%s is removed. Its volumes and images stay in %s on the host.", h.name, stateDir)
}

// unfinishedHint returns both ways out of a removal that has stopped at the first of the hosts, and has paused the others. member
// is false if that host has left the swarm.
func unfinishedHint(hosts []*host, member bool) string {
	var names, back []string
	for i, h := range hosts {
		names = append(names, h.name)
		was := h.node.GetNode().GetSpec().GetAvailability()
		switch {
		case i == 0 && !member:
			continue
		case i == 0 && roleOf(h.node) == "witness":
			back = append(back, ctlLine("node", "promote", "--witness", h.name))
		case i == 0 && roleOf(h.node) == "manager":
			back = append(back, ctlLine("node", "promote", h.name))
		}
		if was == modelv1.Availability_AVAILABILITY_ACTIVE {
			back = append(back, ctlLine("node", "update", "--availability", "active", h.name))
		} else if i == 0 && was == modelv1.Availability_AVAILABILITY_PAUSE {
			back = append(back, ctlLine("node", "update", "--availability", "pause", h.name))
		}
	}
	hint := "to go on, repeat the command for " + strings.Join(names, " ")
	if !member {
		hint += "; " + names[0] + ` has left the swarm, and can then return with "ctl machine add"`
	}
	if len(back) > 0 {
		hint += fmt.Sprintf("; to go back: %q", strings.Join(back, "; "))
	}
	return hint
}

// drain waits until the tasks of a node have ended and their replacements run. It first pauses the other nodes that the command
// removes, so that no task moves twice.
func (j *job) drain(ctx context.Context, h *host, all []*host) error {
	before, err := j.workload(ctx, h.node)
	defer func() { h.stranded = append(h.stranded, j.outages(ctx, before)...) }()
	for _, later := range all[slices.Index(all, h)+1:] {
		if err == nil && later.node.GetNode().GetSpec().GetAvailability() == modelv1.Availability_AVAILABILITY_ACTIVE {
			_, err = j.api.UpdateNode(ctx, availabilityRequest(later.node, modelv1.Availability_AVAILABILITY_PAUSE))
		}
	}
	if err == nil {
		err = j.beginDrain(ctx, h)
	}
	if err == nil && reportsTasks(h) {
		err = j.await(ctx, h, func() (string, error) {
			tasks, err := j.tasksOf(ctx, h.node)
			tasks = slices.DeleteFunc(tasks, func(t *controlv1.TaskView) bool { return !taskstate.Active(t.GetTask().GetStatus().GetState()) })
			if len(tasks) == 0 {
				return "", err
			}
			return strings.Join(slices.Concat([]string{"the node still has " + formatter.Count(uint64(len(tasks)), "task")}, formatter.BlockedTasks(tasks), h.stranded), "; "), nil
		})
	}
	if err != nil {
		return err
	}
	return j.awaitWorkload(ctx, h, before)
}

// outagesTimeout limits the last look at the services, which can follow the timeout of the drain.
const outagesTimeout = 5 * time.Second

// outages returns a warning for each service of w without a running task.
func (j *job) outages(ctx context.Context, w workload) []string {
	if len(w) == 0 {
		return nil
	}
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), outagesTimeout)
	defer stop()
	services, err := j.servicesWithStatus(ctx)
	if err != nil {
		return []string{fmt.Sprintf("cannot tell whether the services of the node run elsewhere: %v; see: ctl service ls", err)}
	}
	return formatter.Outages(slices.DeleteFunc(services, func(v *controlv1.ServiceView) bool {
		_, used := w[string(v.GetService().GetId())]
		return !used
	}))
}

// beginDrain drains the node of a host. A node that reports no end of a task gets no deadline, because drain does not wait for it.
func (j *job) beginDrain(ctx context.Context, h *host) error {
	req := availabilityRequest(h.node, modelv1.Availability_AVAILABILITY_DRAIN)
	if req.Deadline = new(int64(0)); reportsTasks(h) {
		req.Deadline = new(int64(j.deadline))
	}
	resp, err := j.api.UpdateNode(ctx, req)
	h.stranded = resp.GetWarnings()
	return err
}

func reportsTasks(h *host) bool { return h.facts.hasNode() && ready(h.node) }

func availabilityRequest(n *node, to modelv1.Availability) *controlv1.UpdateNodeRequest {
	return &controlv1.UpdateNodeRequest{RequestId: conn.RequestID(), Ref: idOf(n), Availability: to.Enum()}
}
