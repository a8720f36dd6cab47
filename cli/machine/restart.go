package machine

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	restartScript = "systemctl restart skep"
	rebootScript  = "systemctl reboot"
)

func restartCommand(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "restart",
		Usage:     "restart the daemons of nodes, or their hosts, one after the other",
		ArgsUsage: "NODE...",
		Description: "Managers are first, the leader last of them. The command goes on when the node is Ready and its services have their tasks, " +
			"and stops at the first error. Without --reboot, containers keep running.",
		Flags:  jobFlags(&cli.BoolFlag{Name: "reboot", Usage: "restart the hosts without draining them; the swarm replaces their tasks"}),
		Before: needNodes,
		Action: inSwarm(s, func(c *cli.Context, j *job) error { return j.restart(c.Context, c.Args().Slice(), c.Bool("reboot")) }),
	}
}

func (j *job) restart(ctx context.Context, refs []string, reboot bool) error {
	hosts, all, err := j.findHosts(ctx, refs)
	if err != nil {
		return err
	}
	if sortForRestart(hosts, false); j.print {
		return j.printRestart(hosts, reboot)
	}
	if at := slices.IndexFunc(hosts, func(h *host) bool { return j.isLocal(h.node) }); reboot && at >= 0 {
		return iostreams.WithHint(fmt.Errorf("this command runs on %s, and would end with its reboot", hosts[at].name), "reboot that host from another manager")
	}
	if err := j.checkStart(all, hosts); err != nil {
		return err
	}
	if reboot {
		if err := j.checkMinimums(ctx, hosts, 0); err != nil {
			return err
		}
	}
	end, err := j.connect(ctx, hosts)
	defer end()
	if err == nil {
		err = j.inspectNodes(ctx, hosts, requireInstalled)
	}
	if err != nil {
		return err
	}
	return j.roll(ctx, hosts, false, func(h *host) error {
		act := step{name: "restart", do: func(ctx context.Context) error {
			_, err := h.change(ctx, restartScript, nil)
			return err
		}}
		if reboot {
			var warnings []string
			err := j.one(ctx, h, step{name: "check the services", do: func(ctx context.Context) (err error) {
				warnings, err = j.awaitMinimums(ctx, h)
				return err
			}})
			if err != nil {
				return err
			}
			j.s.Warnings(warnings)
			act = step{name: "reboot", do: h.reboot}
		}
		if err := j.restartOne(ctx, h, act, comeback{session: true, boot: reboot}); err != nil {
			return err
		}
		return j.s.Println("%s is restarted.", h.name)
	})
}

func requireInstalled(h *host) error {
	if h.facts.format == "" {
		return iostreams.WithHint(errors.New(`it has neither the package nor the files of "ctl install"`), `run "ctl install" on the host`)
	}
	return nil
}

func (h *host) reboot(ctx context.Context) error {
	if _, err := h.change(ctx, rebootScript, nil); !errors.Is(err, errConnection) { // the host can end the connection before it answers
		return err
	}
	return nil
}

// checkStart returns an error if the first host cannot restart now. It warns if the swarm has too few managers for a restart.
func (j *job) checkStart(all []*node, hosts []*host) error {
	at := slices.IndexFunc(hosts, func(h *host) bool { return h.node.GetManager().GetVoter() })
	if at < 0 {
		return nil
	}
	if count, _ := voters(all, nil); count < 3 {
		j.s.Warn("this swarm has fewer than three managers, so it accepts no change while one of them restarts")
	}
	return checkQuorum(all, hosts[at].node)
}

// roll calls restart for one host after the other, until the first error. It chooses the next host by the present leader.
func (j *job) roll(ctx context.Context, hosts []*host, back bool, restart func(*host) error) error {
	for left := slices.Clone(hosts); len(left) > 0; left = left[1:] {
		err := j.one(ctx, left[0], step{name: "wait for the managers", do: func(ctx context.Context) error {
			return j.await(ctx, left[0], func() (string, error) { return "", j.chooseNext(ctx, left, back) })
		}})
		if err == nil {
			err = restart(left[0])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// chooseNext reads the nodes of the hosts again and sorts the hosts. It returns an error if the first one cannot restart now.
func (j *job) chooseNext(ctx context.Context, hosts []*host, back bool) error {
	all, err := j.listNodes(ctx)
	if err != nil {
		return err
	}
	for _, h := range hosts {
		at := slices.IndexFunc(all, func(n *node) bool { return sameNode(n, h.node) })
		if at < 0 {
			return fmt.Errorf("node %s: %w", h.name, errdefs.ErrNotFound)
		}
		h.node = all[at]
	}
	sortForRestart(hosts, back)
	return checkQuorum(all, hosts[0].node)
}

// restartOne runs act, and waits until the node and the tasks of its services have returned.
func (j *job) restartOne(ctx context.Context, h *host, act step, want comeback) error {
	var before workload
	return j.one(ctx, h,
		step{name: "count the tasks", do: func(ctx context.Context) (err error) {
			before, err = j.workload(ctx, h.node)
			return err
		}},
		act,
		step{name: "wait for the node", do: func(ctx context.Context) error {
			return j.await(ctx, h, func() (string, error) { return j.stillAway(ctx, h, want) })
		}},
		step{name: "wait for the tasks", do: func(ctx context.Context) error { return j.awaitWorkload(ctx, h, before) }},
	)
}

// stillAway returns what a restarted node lacks, or "". The others see a manager as reachable for a moment after its end, so it
// also asks the manager itself.
func (j *job) stillAway(ctx context.Context, h *host, want comeback) (string, error) {
	if inRaft(h.node) && !want.boot {
		switch info, err := h.info(ctx); {
		case err != nil:
			return "", err
		case info.Swarm.LocalNodeState == locked:
			return `the manager is locked: run "ctl swarm unlock" on its host`, nil
		case info.Swarm.LocalNodeState != active || info.Swarm.OutOfContact:
			return "the node has no contact with the other managers", nil
		}
	}
	now, err := j.getNode(ctx, idOf(h.node))
	if err != nil {
		return "", err
	}
	return want.missing(h.node, now), nil
}

func (j *job) tasksOf(ctx context.Context, n *node, desired ...modelv1.TaskState) (tasks []*controlv1.TaskView, err error) {
	_, err = conn.Pages(func(page *controlv1.Page) (*controlv1.ListTasksResponse, error) {
		return j.api.ListTasks(ctx, &controlv1.ListTasksRequest{Filter: &controlv1.Filter{Nodes: []string{idOf(n)}, Desired: desired}, Page: page})
	}, func(a *controlv1.ListTasksResponse) { tasks = append(tasks, a.GetTasks()...) })
	return tasks, err
}

func (j *job) services(ctx context.Context) (services []*controlv1.ServiceView, err error) {
	_, err = conn.Pages(func(page *controlv1.Page) (*controlv1.ListServicesResponse, error) {
		return j.api.ListServices(ctx, &controlv1.ListServicesRequest{Page: page})
	}, func(a *controlv1.ListServicesResponse) { services = append(services, a.GetServices()...) })
	return services, err
}

// servicesWithStatus is services, with the status that a manager with version 0.4 does not serve.
func (j *job) servicesWithStatus(ctx context.Context) ([]*controlv1.ServiceView, error) {
	services, err := j.services(ctx)
	if err != nil || len(services) == 0 || services[0].GetStatus() != nil {
		return services, err
	}
	var tasks []*controlv1.TaskView
	last, err := conn.Pages(func(page *controlv1.Page) (*controlv1.ListTasksResponse, error) {
		return j.api.ListTasks(ctx, &controlv1.ListTasksRequest{Page: page})
	}, func(a *controlv1.ListTasksResponse) { tasks = append(tasks, a.GetTasks()...) })
	conn.SetStatus(services, tasks, nil, last.GetNow())
	return services, err
}

func (j *job) workload(ctx context.Context, n *node) (workload, error) {
	tasks, err := j.tasksOf(ctx, n, modelv1.TaskState_TASK_STATE_RUNNING)
	if err != nil {
		return nil, err
	}
	services, err := j.services(ctx)
	return workloadOf(tasks, services), err
}

func (j *job) awaitWorkload(ctx context.Context, h *host, before workload) error {
	return j.await(ctx, h, func() (string, error) {
		services, err := j.services(ctx)
		return before.missing(services), err
	})
}
