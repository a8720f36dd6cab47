package node

import (
	"context"
	"math"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func update(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "update",
		Usage:     "change a node",
		ArgsUsage: "NODE",
		Description: "After a drain or a change of labels, the command waits until the tasks that must leave the node have ended. " +
			"Each one serves until its successor is prepared, or until the deadline. With --deadline never, the command fails at its timeout. " +
			"A change that would take a service below its --min-available is refused, and no deadline stops a task that such a service needs. " +
			"A drain also waits up to 10s until other nodes hold the floating addresses of the node.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "availability", Usage: "active, pause or drain"},
			&cli.StringSliceFlag{Name: "label-add", KeepSpace: true, Usage: "add or change the label `KEY=VALUE`"},
			&cli.StringSliceFlag{Name: "label-rm", KeepSpace: true, Usage: "remove the label `KEY`"},
			&cli.StringFlag{Name: "role", Usage: "worker or manager"},
			&cli.BoolFlag{Name: "revoke", Usage: "revoke all certificates of the node; it gets a new one after \"ctl node accept\""},
			conn.DeadlineFlag(),
			&cli.BoolFlag{Name: "force", Usage: "let the tasks leave the node even if that takes a service below its --min-available"},
			&cli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "do not wait until the tasks have left the node"},
			&cli.DurationFlag{Name: "timeout", Value: conn.AnswerTimeout, DefaultText: "30s for an answer, and 10m more than the deadline for tasks",
				Usage: "give up waiting after `TIME`; also shortens the deadline"},
		},
		Action: conn.With(s, updateNode),
	}
}

func updateNode(ctx context.Context, c *cli.Context, api *conn.Conn) error {
	req, err := updateRequest(c)
	if err != nil {
		return err
	}
	api.Waiting("node %s to be changed", req.GetRef())
	resp, err := conn.Change(ctx, api, controlv1.ControlClient.UpdateNode, req)
	if err != nil {
		return err
	}
	api.Streams().Warnings(resp.GetWarnings())
	if n := resp.GetNode().GetNode(); !c.Bool("detach") && evictsTasks(req, n) {
		d := drain{api: api, ref: req.GetRef(), node: n, deadline: time.Duration(req.GetDeadline())}
		d.soft = resp.GetDeadlineIsSoft() || n.GetLeaveBy() == math.MaxInt64 // with --force, that can be the deadline of an earlier request
		if d.limit = max(0, d.deadline) + conn.TaskTimeout; c.IsSet("timeout") {
			d.limit = c.Duration("timeout")
		}
		// The time counts from the answer, so that the deadline has passed at its end.
		if err := d.wait(c.Context); err != nil {
			return err
		}
		d.awaitAddresses(c.Context)
	}
	return api.Streams().Println("%s", req.GetRef())
}

// evictsTasks reports whether tasks can have to leave n because of the request. A new label does not wait for an earlier drain.
func evictsTasks(req *controlv1.UpdateNodeRequest, n *modelv1.Node) bool {
	if n.GetSpec().GetAvailability() == modelv1.Availability_AVAILABILITY_DRAIN {
		return req.Availability != nil || req.GetForce()
	}
	ofEarlierRequest := n.GetLeaveBy() == math.MaxInt64 && req.GetDeadline() >= 0
	changesLabels := len(req.GetLabelsAdd())+len(req.GetLabelsRm()) > 0
	return n.GetLeaveBy() != 0 && (req.GetForce() || changesLabels && !ofEarlierRequest)
}

func updateRequest(c *cli.Context) (*controlv1.UpdateNodeRequest, error) {
	if c.Args().Len() != 1 {
		return nil, iostreams.UsageError("node update: want one node, got %d", c.Args().Len())
	}
	req := &controlv1.UpdateNodeRequest{RequestId: conn.RequestID(), Ref: c.Args().First(), LabelsRm: c.StringSlice("label-rm"), Revoke: c.Bool("revoke"),
		Force: c.Bool("force")}
	for _, text := range c.StringSlice("label-add") {
		k, v, _ := strings.Cut(text, "=")
		if k == "" {
			return nil, iostreams.UsageError("--label-add %q: want KEY=VALUE", text)
		}
		if req.LabelsAdd == nil {
			req.LabelsAdd = map[string]string{}
		}
		req.LabelsAdd[k] = v
	}
	if c.IsSet("availability") {
		a, ok := modelv1.Availability_value["AVAILABILITY_"+strings.ToUpper(c.String("availability"))]
		if !ok || a == 0 {
			return nil, iostreams.UsageError("--availability %q: want active, pause or drain", c.String("availability"))
		}
		req.Availability = modelv1.Availability(a).Enum()
	}
	if c.IsSet("role") {
		r, ok := modelv1.Role_value["ROLE_"+strings.ToUpper(c.String("role"))]
		if !ok || r == 0 {
			return nil, iostreams.UsageError("--role %q: want worker or manager", c.String("role"))
		}
		req.Role = modelv1.Role(r).Enum()
	}
	return req, setDeadline(c, req)
}

// setDeadline adds the deadline to a request that can make tasks leave the node.
func setDeadline(c *cli.Context, req *controlv1.UpdateNodeRequest) error {
	deadline, err := conn.Deadline(c)
	switch {
	case err != nil:
		return err
	case req.GetAvailability() == modelv1.Availability_AVAILABILITY_DRAIN, req.Role != nil, len(req.GetLabelsAdd())+len(req.GetLabelsRm()) > 0:
		req.Deadline = new(int64(deadline))
	case c.IsSet("deadline") && req.Availability == nil:
		return iostreams.WithHint(iostreams.UsageError("--deadline needs a change that makes tasks leave the node"),
			"to change the deadline of a drain, repeat it: ctl node update --availability drain --deadline TIME "+req.GetRef())
	}
	return nil
}
