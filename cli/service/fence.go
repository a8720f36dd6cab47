package service

import (
	"context"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func fence(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "fence",
		Usage:     "show the fencing token of a replica, which its container has as SKEP_FENCE",
		ArgsUsage: "SERVICE.REPLICA",
		Description: "Each new container of a replica has a greater token than all before it. So storage can refuse the writes of an earlier " +
			"container: those with a lower token than this one.",
		Flags:  []cli.Flag{conn.TimeoutFlag(conn.AnswerTimeout)},
		Before: oneService,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			ref, slot, err := parseReplica(c.Args().First())
			if err != nil {
				return err
			}
			token, err := fencingToken(ctx, api, ref, slot)
			if err != nil {
				return err
			}
			return s.Println("%d", token)
		}),
	}
}

// parseReplica splits an argument such as db.1.
func parseReplica(arg string) (service string, slot uint64, err error) {
	at := strings.LastIndexByte(arg, '.')
	if at > 0 {
		slot, err = strconv.ParseUint(arg[at+1:], 10, 32)
	}
	if at <= 0 || err != nil || slot == 0 {
		return "", 0, iostreams.UsageError("service fence %q: want SERVICE.REPLICA, such as db.1", arg)
	}
	return arg[:at], slot, nil
}

// fencingToken returns the token of the newest task in a slot. A held one does not count: the task before it still needs its own.
func fencingToken(ctx context.Context, api *conn.Conn, ref string, slot uint64) (token uint64, err error) {
	v, err := get(ctx, api, ref)
	if err != nil {
		return 0, err
	}
	tasks, _, err := conn.ListTasks(ctx, api, &controlv1.Filter{Services: []string{idOf(v)}}, false)
	if err != nil {
		return 0, err
	}
	for _, t := range tasks {
		if t.GetTask().GetSlot() == slot && t.GetTask().GetRole() != modelv1.TaskRole_TASK_ROLE_HELD {
			token = max(token, t.GetTask().GetCreatedIndex())
		}
	}
	if token == 0 {
		return 0, rpc.Errorf(errdefs.ErrNotFound, "service %s has no replica %d", ref, slot)
	}
	return token, nil
}
