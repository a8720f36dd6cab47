package stack

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/converge"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func rm(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "rm",
		Aliases:     []string{"remove", "down"},
		Usage:       "remove stacks: their services, secrets, configs, networks and history",
		ArgsUsage:   "STACK...",
		Description: `The volumes stay, with their data. "ctl volume rm" removes them.`,
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Value: true, Usage: "do not wait until the tasks have ended"},
			conn.TimeoutFlag(conn.TaskTimeout),
		},
		Before: requireStack,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			return conn.Each(ctx, c.Args().Slice(), func(ctx context.Context, name string) error {
				api.Waiting("stack %s to be removed", name)
				err := remove(ctx, api, name)
				if err == nil && !c.Bool("detach") {
					err = waitForEnd(ctx, api, name)
				}
				if err != nil {
					return err
				}
				return converge.AwaitClosedPorts(ctx, api, inStack(name))
			})
		}),
	}
}

// remove removes the objects of a stack. Services come first, because the others can only be removed
// when no service uses them. An object that a service of another stack uses does not keep the others.
func remove(ctx context.Context, api *conn.Conn, name string) error {
	// A running deployment would create the services again. A manager with version 0.4 has none.
	_, err := conn.ChangeInTime(ctx, api, controlv1.ControlClient.CancelDeployment, &controlv1.CancelDeploymentRequest{Stack: name, RemoveHistory: true})
	if err != nil && !errdefs.IsNotImplemented(err) {
		return err
	}
	services, err := listServices(ctx, api, inStack(name))
	if err != nil {
		return err
	}
	files, err := removeFiles(ctx, api, name)
	if err != nil {
		return err
	}
	networks, err := conn.ListNetworks(ctx, api, inStack(name))
	if err != nil {
		return err
	}
	steps := append(removeServices(api, services), files...)
	for _, n := range networks {
		if !n.GetRemoving() {
			steps = append(steps, step{"Removing network " + n.GetSpec().GetName(), call(api, controlv1.ControlClient.RemoveNetwork,
				&controlv1.RemoveNetworkRequest{RequestId: conn.RequestID(), Ref: formatter.ID(n.GetId())})})
		}
	}
	if len(steps) == 0 {
		api.Streams().Info("nothing found in stack: %s", name) // no error, as in Docker
	}
	return runAll(ctx, api, steps)
}

func removeServices(api *conn.Conn, services []*controlv1.ServiceView) (steps []step) {
	for _, v := range services {
		steps = append(steps, step{"Removing service " + nameOf(v), call(api, controlv1.ControlClient.RemoveService,
			&controlv1.RemoveServiceRequest{RequestId: conn.RequestID(), Ref: formatter.ID(v.GetService().GetId())})})
	}
	return steps
}

// removeFiles returns the steps that remove the secrets and configs of a stack.
func removeFiles(ctx context.Context, api *conn.Conn, name string) (steps []step, err error) {
	secrets, _, err := conn.ListSecrets(ctx, api, inStack(name))
	if err != nil {
		return nil, err
	}
	for _, f := range secrets {
		steps = append(steps, step{"Removing secret " + f.GetSpec().GetName(), call(api, controlv1.ControlClient.RemoveSecret,
			&controlv1.RemoveSecretRequest{RequestId: conn.RequestID(), Ref: formatter.ID(f.GetId())})})
	}
	configs, _, err := conn.ListConfigs(ctx, api, inStack(name))
	for _, f := range configs {
		steps = append(steps, step{"Removing config " + f.GetSpec().GetName(), call(api, controlv1.ControlClient.RemoveConfig,
			&controlv1.RemoveConfigRequest{RequestId: conn.RequestID(), Ref: formatter.ID(f.GetId())})})
	}
	return steps, err
}

// lostTime is how long a node is lost before waitForEnd does not wait for its tasks. It is longer than the lease of a node.
const lostTime = 30 * time.Second

// waitForEnd waits until the tasks of a removed stack have ended. The managers then delete its
// services. It does not wait for tasks on lost nodes, which end when their nodes return.
func waitForEnd(ctx context.Context, api *conn.Conn, name string) error {
	api.Waiting("the tasks of stack %s to end", name)
	for {
		left, err := conn.ListServices(ctx, api, inStack(name))
		if err == nil && len(left) == 0 || err != nil && !conn.Retryable(err) {
			return err
		}
		if lost := lostNodes(ctx, api, left); err == nil && len(lost) > 0 {
			api.Streams().Warn(fmt.Sprintf("tasks of stack %s may still run on %s, which the managers have lost; they end when it returns", name, strings.Join(lost, ", ")))
			return nil
		}
		if err := api.Pause(ctx); err != nil {
			return err
		}
	}
}

// lostNodes returns the nodes of the last tasks of services if all of them are lost, and otherwise nothing.
func lostNodes(ctx context.Context, api *conn.Conn, services []*controlv1.ServiceView) (names []string) {
	filter := &controlv1.Filter{}
	for _, v := range services {
		filter.Services = append(filter.Services, formatter.ID(v.GetService().GetId()))
	}
	tasks, now, err := conn.ListTasks(ctx, api, filter, false)
	if err != nil {
		return nil // the next attempt to list the services reports the reason
	}
	for _, t := range tasks {
		if taskstate.Terminal(t.GetTask().GetStatus().GetState()) {
			continue
		}
		if since := t.GetUnknownSince(); since == 0 || now-since < int64(lostTime) {
			return nil
		}
		names = append(names, t.GetNodeName())
	}
	slices.Sort(names)
	return slices.Compact(names)
}
