package service

import (
	"context"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/converge"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/cli/spec"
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

// scaleAll changes all services first, and then waits for them together.
func scaleAll(ctx context.Context, c *cli.Context, api *conn.Conn, targets []*scaleTarget) error {
	byRef := map[string]*scaleTarget{}
	var scaled []progress.Member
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
		scaled = append(scaled, progress.Member{ID: string(v.GetService().GetId()), Name: ref, Goal: goal})
		return api.Streams().Println("%s scaled to %d", ref, w.replicas)
	})
	var err error
	switch {
	case c.Bool("detach"), len(scaled) == 0:
	case len(scaled) == 1:
		err = converge.Wait(ctx, c, api, formatter.ID([]byte(scaled[0].ID)), scaled[0].Name, scaled[0].Goal)
	default:
		err = converge.WaitAll(ctx, c, api, "the services", "ctl service ls", scaled)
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
