package service

import (
	"context"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/converge"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/spec"
	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/rollout"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func scale(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "scale",
		Usage:     "change the number of replicas of services",
		ArgsUsage: "SERVICE=REPLICAS...",
		Flags:     converge.Flags(),
		Before:    requireService,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			targets, err := parseScale(c.Args().Slice())
			if err != nil {
				return err
			}
			return scaleAll(ctx, c, api, targets)
		}),
	}
}

// A scaleTarget is the requested number of tasks of a service.
type scaleTarget struct {
	ref      string
	replicas uint64

	id   string
	goal convergence.Goal
}

func parseScale(args []string) ([]*scaleTarget, error) {
	var out []*scaleTarget
	for _, arg := range args {
		ref, number, ok := strings.Cut(arg, "=")
		if !ok || ref == "" {
			return nil, iostreams.UsageError("service scale %q: want SERVICE=REPLICAS", arg)
		}
		n, err := spec.ParseCount(number)
		if err != nil {
			return nil, iostreams.UsageError("service scale %s: replicas %v", ref, err)
		}
		out = append(out, &scaleTarget{ref: ref, replicas: n})
	}
	return out, nil
}

// scaleAll changes all services first, and then waits for each.
func scaleAll(ctx context.Context, c *cli.Context, api *conn.Conn, targets []*scaleTarget) error {
	byRef := map[string]*scaleTarget{}
	var taken []string
	refused := conn.Each(ctx, refs(targets, byRef), func(ctx context.Context, ref string) error {
		w := byRef[ref]
		v, goal, err := apply(ctx, api, ref, true, func(v *controlv1.ServiceView, req *controlv1.UpdateServiceRequest) (err error) {
			req.Spec, err = spec.Scale(v.GetService().GetSpec(), w.replicas)
			return err
		})
		if err != nil {
			return err
		}
		if rollout.Of(v.GetService()).Paused && !goal.Update {
			api.Streams().Warn("the update of service " + ref + ` stays paused, so added tasks have the former version; "ctl explain ` + ref + `" shows why`)
		}
		w.id, w.goal = idOf(v), goal
		taken = append(taken, ref)
		return api.Streams().Println("%s scaled to %d", ref, w.replicas)
	})
	if c.Bool("detach") {
		return refused
	}
	var err error
	for _, ref := range taken {
		err = converge.AndThen(ctx, err, func() error { return converge.Wait(ctx, c, api, byRef[ref].id, ref, byRef[ref].goal) })
	}
	return converge.AndThen(ctx, err, func() error { return refused })
}

func refs(targets []*scaleTarget, byRef map[string]*scaleTarget) []string {
	var out []string
	for _, w := range targets {
		if byRef[w.ref] == nil {
			out = append(out, w.ref)
		}
		byRef[w.ref] = w // the last argument for a service wins
	}
	return out
}
