package service

import (
	"context"
	"strconv"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/converge"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/rollout"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func canaryFlag() cli.Flag {
	return &cli.StringFlag{Name: "canary", Usage: "update only `N` tasks, until \"ctl service promote\""}
}

// readCanaries returns the number of a flag, or 0 if the flag is not set.
func readCanaries(c *cli.Context, flag string) (uint64, error) {
	if !c.IsSet(flag) {
		return 0, nil
	}
	n, err := strconv.ParseUint(c.String(flag), 10, 64)
	if err != nil || n == 0 {
		return 0, iostreams.UsageError("--%s %q: want a number of tasks, at least 1", flag, c.String(flag))
	}
	return n, nil
}

func promote(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "promote",
		Usage:     "give the version of a service's canaries to its other tasks",
		ArgsUsage: "SERVICE",
		Flags:     append([]cli.Flag{&cli.StringFlag{Name: "to", Usage: "raise the number of canaries to `N`, and wait for another promotion"}}, converge.Flags()...),
		Before:    oneService,
		Action:    conn.With(s, promoteCanaries),
	}
}

func promoteCanaries(ctx context.Context, c *cli.Context, api *conn.Conn) error {
	to, err := readCanaries(c, "to")
	if err != nil {
		return err
	}
	ref := c.Args().First()
	v, err := get(ctx, api, ref)
	if err != nil {
		return err
	}
	version, err := beginPromotion(ctx, api, v, to)
	if err != nil {
		return err
	}
	if err := api.Streams().Println("%s", ref); err != nil || c.Bool("detach") {
		return err
	}
	goal := convergence.Goal{Update: true, Rollback: rollout.Of(v.GetService()).Kind == rollout.Rollback, Version: version, Revision: v.GetService().GetTarget()}
	return awaitUpdate(ctx, c, api, v, goal, ref)
}

// beginPromotion returns a version of the service that has the promotion, which an interrupted command can have begun.
func beginPromotion(ctx context.Context, api *conn.Conn, v *controlv1.ServiceView, to uint64) (uint64, error) {
	svc := v.GetService()
	if r := rollout.Of(svc); r.InProgress && r.Canaries == to && (to > 0 || r.Promoted) {
		return svc.GetMeta().GetVersion(), nil
	}
	api.Waiting("the swarm to accept the promotion of service %s", svc.GetSpec().GetName())
	resp, err := conn.ChangeInTime(ctx, api, controlv1.ControlClient.PromoteService,
		&controlv1.PromoteServiceRequest{RequestId: conn.RequestID(), Ref: idOf(v), Revision: svc.GetTarget(), Canaries: to})
	return resp.GetVersion(), err
}
