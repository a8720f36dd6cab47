package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/converge"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/cli/spec"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rollback"
	"github.com/skep-project/skep/internal/rollout"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// keepsCredentials describes the result of an update that finds no credentials.
const keepsCredentials = "so the service keeps its present ones"

func update(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "update",
		Usage:     "change a service",
		ArgsUsage: "SERVICE",
		Flags:     append(append(spec.UpdateFlags(), canaryFlag()), converge.Flags()...),
		Before:    oneService,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			if c.Bool("rollback") {
				return rollBack(ctx, c, api)
			}
			ref, images := c.Args().First(), newImageFlags(c, api)
			err := change(ctx, c, api, ref, func(v *controlv1.ServiceView, req *controlv1.UpdateServiceRequest) (err error) {
				req.Spec, req.Template, err = spec.Update(c, host(s), v.GetService().GetSpec(), v.GetTemplate())
				if err != nil {
					return err
				}
				if err := readNetworks(c, req); err != nil {
					return err
				}
				if req.Canaries, err = readCanaries(c, "canary"); err != nil {
					return err
				}
				if req.LatestDefaults = c.IsSet("defaults"); req.LatestDefaults && c.String("defaults") != "latest" {
					return iostreams.UsageError(`--defaults %q: want "latest"`, c.String("defaults"))
				}
				if err := checkNewPrivileges(c, v); err != nil {
					return err
				}
				image := cmp.Or(req.GetTemplate().GetContainer().GetImage(), v.GetTemplate().GetContainer().GetImage())
				if req.RegistryAuth, err = images.credentials(ctx, image, keepsCredentials); err != nil {
					return err
				}
				return images.pinUpdate(ctx, v.GetTemplate(), req)
			})
			return converge.AndThen(ctx, err, images.resolver.Unchecked)
		}),
	}
}

// checkNewPrivileges refuses --no-new-privileges=false if the defaults of the service would forbid them anyway.
func checkNewPrivileges(c *cli.Context, v *controlv1.ServiceView) error {
	has := v.GetTemplate().GetDefaults()
	if !c.IsSet("no-new-privileges") || c.Bool("no-new-privileges") || c.IsSet("defaults") || clusterspec.AllowsNewPrivileges(has) {
		return nil
	}
	return iostreams.WithHint(fmt.Errorf("service %s has container defaults %d, which allow no new privileges", shortName(v), has), `add "--defaults latest"`)
}

func rollbackCommand(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "rollback",
		Usage:     "go back to a service's previous release",
		ArgsUsage: "SERVICE",
		Description: "A rollback undoes the last update of the containers, and keeps the data of secrets and configs that were rotated since. " +
			"A second rollback undoes the first. During a rotation, a rollback cancels that rotation.",
		Flags:  converge.Flags(),
		Before: oneService,
		Action: conn.With(s, rollBack),
	}
}

// oneService refuses a command line that does not name exactly one service.
var oneService = objects.One("service", listHint)

func rollBack(ctx context.Context, c *cli.Context, api *conn.Conn) error {
	for _, name := range c.LocalFlagNames() {
		switch name {
		case "rollback", "detach", "d", "quiet", "q", "timeout", withAuth:
		default:
			return iostreams.UsageError("--rollback restores the previous revision and cannot be used with --%s", name)
		}
	}
	ref := c.Args().First()
	return change(ctx, c, api, ref, func(v *controlv1.ServiceView, req *controlv1.UpdateServiceRequest) (err error) {
		rollback.Request(req, v)
		req.RegistryAuth, err = newImageFlags(c, api).credentials(ctx, rollback.Template(v).GetContainer().GetImage(), keepsCredentials)
		return err
	})
}

// An edit fills in the changes to a service.
type edit func(v *controlv1.ServiceView, req *controlv1.UpdateServiceRequest) error

// change updates a service, reports the result and waits for its tasks.
func change(ctx context.Context, c *cli.Context, api *conn.Conn, ref string, fill edit) error {
	v, goal, err := apply(ctx, api, ref, onlyScales(c), fill)
	if err != nil {
		return err
	}
	if err := api.Streams().Println("%s", ref); err != nil || c.Bool("detach") {
		return err
	}
	return awaitUpdate(ctx, c, api, v, goal, ref)
}

// awaitUpdate waits for the tasks of a changed service, and then for the nodes that have to close one of its ports.
func awaitUpdate(ctx context.Context, c *cli.Context, api *conn.Conn, v *controlv1.ServiceView, goal convergence.Goal, ref string) error {
	err := converge.Wait(ctx, c, api, idOf(v), ref, goal)
	return converge.AndThen(ctx, err, func() error { return converge.AwaitClosedPortsOf(ctx, api, v.GetService().GetSpec().GetName()) })
}

// apply updates the current service. After a conflicting change it reads the service
// again and retries.
func apply(ctx context.Context, api *conn.Conn, ref string, scales bool, fill edit) (*controlv1.ServiceView, convergence.Goal, error) {
	for try := 1; ; try++ {
		v, err := get(ctx, api, ref)
		if err != nil {
			return nil, convergence.Goal{}, err
		}
		req := &controlv1.UpdateServiceRequest{RequestId: conn.RequestID(), Ref: ref, Version: v.GetService().GetMeta().GetVersion()}
		if err := fill(v, req); err != nil {
			return nil, convergence.Goal{}, err
		}
		if scales && rollout.Of(v.GetService()).Paused && proto.Equal(req.GetSpec(), v.GetService().GetSpec()) {
			return v, convergence.Goal{Scale: true}, nil // a request without a change would resume the update
		}
		api.Waiting("the swarm to accept the change of service %s", ref)
		resp, err := conn.ChangeInTime(ctx, api, controlv1.ControlClient.UpdateService, req)
		if err == nil {
			api.Streams().Warnings(resp.GetWarnings())
			for _, what := range resp.GetDefaultsChanged() {
				api.Streams().Info("defaults: %s", what)
			}
			goal := goalOf(v, req, scales)
			goal.Update = goal.Update || len(resp.GetDefaultsChanged()) > 0
			goal.MountsFrom = req.GetVersion() + 1
			goal.Version, goal.LimitFaults = resp.GetVersion(), phrase.LimitFaults(resp.GetWarnings())
			return v, goal, nil
		}
		if !conn.RetriesConflict(err, try) {
			return nil, convergence.Goal{}, err
		}
	}
}

// onlyScales reports whether --replicas is the only change on a command line.
func onlyScales(c *cli.Context) bool {
	return c.IsSet("replicas") && !slices.ContainsFunc(c.LocalFlagNames(), func(name string) bool {
		return !slices.Contains([]string{"replicas", "detach", "d", "quiet", "q", "timeout"}, name)
	})
}

// goalOf returns what to wait for after req changed the service. Each command but a scale needs the end of an update that is in
// progress or paused, because it can repeat the command that has begun the update.
func goalOf(v *controlv1.ServiceView, req *controlv1.UpdateServiceRequest, scales bool) convergence.Goal {
	was := v.GetService()
	goal := convergence.Goal{Update: req.GetRollback() || req.GetTemplate() != nil || changesNetworks(v, req), Rollback: req.GetRollback()}
	forced := req.GetTemplate().GetForce() > v.GetTemplate().GetForce()
	goal.NoRun = !forced && cmp.Or(req.GetSpec(), was.GetSpec()).GetSchedule() != nil // a rollback has no spec, and keeps the schedule
	switch r := rollout.Of(was); {
	case goal.Update:
	case scales && was.GetSpec().GetReplicated().GetReplicas() != req.GetSpec().GetReplicated().GetReplicas():
		goal.Scale, goal.Shrinks = true, req.GetSpec().GetReplicated().GetReplicas() < was.GetSpec().GetReplicated().GetReplicas()
	case r.Paused, r.InProgress:
		goal.Update, goal.Rollback = true, r.Kind == rollout.Rollback
	}
	if was.GetUpdate().GetState() == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED {
		goal.EarlierRollback = was.GetUpdate().GetStartedAt()
	}
	return goal
}

// shortName returns the service's name, or its id if it has no name.
func shortName(v *controlv1.ServiceView) string {
	if n := v.GetService().GetSpec().GetName(); n != "" {
		return n
	}
	return formatter.ShortID(v.GetService().GetId())
}
