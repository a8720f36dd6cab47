package streams

import (
	"context"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

const (
	// maxStreams and maxNodeStreams limit the open streams of this manager, in all and to one
	// node. Open fails at the limit. An agent uses one connection for its streams to a manager, and package rpc accepts
	// as many answers on a connection of a worker.
	maxStreams     = 4096
	maxNodeStreams = rpc.WorkerAnswers
)

// Callers have shares of both limits. So a dashboard that follows the logs of all containers leaves room for other callers, and
// viewers leave room for operators.
const (
	// callerQuarters is the share of one caller, in quarters.
	callerQuarters = 2
	// viewerQuarters is the share of all callers together who may not run programs.
	viewerQuarters = 3
)

// viewers is the caller under which the streams of all callers without the permission to run programs are counted.
const viewers = "viewers"

// teamPrefix begins the caller under which the streams of all users with the same teams are counted. Together they have the
// share of one caller, because each login of a team is another user.
const teamPrefix = "team "

// everybody is the caller under which all streams are counted.
const everybody = ""

// A place counts the streams of a caller to a node, or to all nodes if node is zero.
type place struct {
	caller string
	node   id.ID
}

// counts has the number of open streams. It has no entry for none.
type counts map[place]int

// callersOf returns the names under which a stream that belongs to ctx is counted. The managers' own streams have no caller.
func callersOf(ctx context.Context) []string {
	caller, ok := rpc.FromContext(ctx)
	if !ok {
		return []string{everybody}
	}
	names := []string{everybody, caller.Key() + "@" + caller.SocketNode.String()}
	if role := caller.UserRole; role != modelv1.UserRole_USER_ROLE_UNSPECIFIED && !rpc.Grants(role, rpcv1.Need_NEED_EXEC) {
		names = append(names, viewers)
	}
	if teams := rpc.TeamsOf(ctx); len(teams) > 0 {
		names = append(names, teamPrefix+strings.Join(teams, ", "))
	}
	return names
}

// enter counts a stream to a node, unless its caller has too many. leave ends that.
func (c counts) enter(ctx context.Context, n *modelv1.Node) (leave func(), err error) {
	var places []place
	for _, caller := range callersOf(ctx) {
		all, here := place{caller: caller}, place{caller, idOf(n)}
		if err := c.check(all, here, n); err != nil {
			return nil, err
		}
		places = append(places, all, here)
	}
	for _, p := range places {
		c[p]++
	}
	return func() {
		for _, p := range places {
			if c[p]--; c[p] == 0 {
				delete(c, p)
			}
		}
	}, nil
}

// check returns an error if a caller has no room for another stream to a node.
func (c counts) check(all, here place, n *modelv1.Node) error {
	quarters, whose := callerQuarters, "the caller has"
	switch {
	case strings.HasPrefix(all.caller, teamPrefix):
		whose = "the users of " + all.caller + " have"
	case all.caller == everybody:
		quarters, whose = 4, "this manager has"
	case all.caller == viewers:
		quarters, whose = viewerQuarters, "users who may not run programs have"
	}
	switch {
	case c[all] >= maxStreams*quarters/4:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "%s %d streams to nodes open, which is the limit", whose, c[all]),
			"end other commands that follow tasks, or use another manager")
	case c[here] >= maxNodeStreams*quarters/4:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "%s %d streams to node %s open, which is the limit", whose, c[here], name(n)),
			"end other commands that follow tasks there, or use another manager")
	}
	return nil
}
