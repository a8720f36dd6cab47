package state

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/natural"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// deploymentsTime limits one read of the deployments. The rest is then unknown.
	deploymentsTime = 3 * time.Second
	// maxLeaderCalls limits the histories for which one read asks the leader. Further deployments have no steps, or are unknown.
	maxLeaderCalls = 50
)

// deployments are the result of one read.
type deployments struct {
	// newest has one deployment for each stack. isUnknown is true if it can be incomplete or out of date.
	newest    []*controlv1.DeploymentView
	isUnknown bool
	// leaderCalls is the number of histories for which the read has asked.
	leaderCalls int
}

// HasStopped reports whether a deployment has failed or was cancelled.
func HasStopped(d *controlv1.DeploymentView) bool {
	return d.GetState() == modelv1.DeploymentState_DEPLOYMENT_STATE_FAILED || d.GetState() == modelv1.DeploymentState_DEPLOYMENT_STATE_CANCELLED
}

// readDeployments returns the newest deployment of each stack. After an error, those of the facts stay.
func readDeployments(ctx context.Context, api controlv1.ControlClient, f *facts) (next deployments) {
	unknown := deployments{newest: f.deployments.newest, isUnknown: true}
	if f.contact != Live {
		return unknown
	}
	ctx, stop := context.WithTimeout(ctx, deploymentsTime)
	defer stop()
	resp, err := api.ListDeployments(ctx, &controlv1.ListDeploymentsRequest{})
	switch {
	case errdefs.IsNotImplemented(err): // the manager has version 0.4
		return deployments{isUnknown: leaderLevel(f) > featurelevel.Floor}
	case err != nil:
		return unknown
	case onlyLeaderKnows(f):
		return askLeader(ctx, api, newSwarm(f).Stacks)
	}
	next.newest = resp.GetDeployments()
	for i, d := range next.newest {
		if HasStopped(d) {
			next.newest[i] = next.withSteps(ctx, api, d, f.deployments.newest)
		}
	}
	return next
}

// onlyLeaderKnows reports whether the leader can have deployments that the answering manager does not have. Up to the feature level of
// version 0.4, a newer leader keeps them in its memory.
func onlyLeaderKnows(f *facts) bool {
	return f.cluster.GetFeatureLevel() <= featurelevel.Floor && !f.leader().GetSelf() && leaderLevel(f) != featurelevel.Floor
}

// leader returns the leader, or nil.
func (f *facts) leader() *controlv1.NodeView {
	return first(f.nodes, func(n *controlv1.NodeView) bool { return n.GetManager().GetLeader() })
}

// leaderLevel returns the feature level of the leader's version, or 0 if the user does not see it.
func leaderLevel(f *facts) uint32 { return f.leader().GetNode().GetDescription().GetFeatureLevel() }

// askLeader reads the newest deployment of each stack from its history.
func askLeader(ctx context.Context, api controlv1.ControlClient, stacks []*Stack) (next deployments) {
	for _, stack := range Where(stacks, func(s *Stack) bool { return s.Name != "" }) {
		if next.leaderCalls == maxLeaderCalls {
			next.isUnknown = true
			break
		}
		next.leaderCalls++
		resp, err := api.GetStackHistory(ctx, &controlv1.GetStackHistoryRequest{Stack: stack.Name})
		if errdefs.IsNotImplemented(err) {
			break
		}
		if history := resp.GetDeployments(); len(history) > 0 {
			next.newest = append(next.newest, history[len(history)-1])
		}
		next.isUnknown = next.isUnknown || err != nil && !errdefs.IsInvalidArgument(err) // a label can have a name that no deployment has
	}
	return next
}

// withSteps returns a deployment that has ended with its steps, if known or the leader has them.
func (ds *deployments) withSteps(ctx context.Context, api controlv1.ControlClient, d *controlv1.DeploymentView, known []*controlv1.DeploymentView) *controlv1.DeploymentView {
	old := first(known, func(old *controlv1.DeploymentView) bool { return bytes.Equal(old.GetId(), d.GetId()) })
	if old.GetState() == d.GetState() && len(old.GetSteps()) > 0 {
		return old
	}
	if ds.leaderCalls == maxLeaderCalls {
		return d
	}
	ds.leaderCalls++
	resp, _ := api.GetStackHistory(ctx, &controlv1.GetStackHistoryRequest{Stack: d.GetStack(), Number: d.GetNumber()}) // the next read asks again
	if found := resp.GetDeployments(); len(found) == 1 && bytes.Equal(found[0].GetId(), d.GetId()) {
		return found[0]
	}
	return d
}

// addDeployments adds the deployments, except those of stacks that were removed.
func (s *Swarm) addDeployments(f *facts) {
	stacks := map[string]*Stack{}
	for _, stack := range s.Stacks {
		stacks[stack.Name] = stack
	}
	for _, d := range f.deployments.newest {
		stack := stacks[d.GetStack()]
		if stack != nil {
			stack.Deployment = d
		}
		if stack != nil || formatter.ShowsEmptyStack(d) {
			s.Deployments = append(s.Deployments, d)
		}
	}
	slices.SortFunc(s.Deployments, func(a, b *controlv1.DeploymentView) int { return natural.Compare(a.GetStack(), b.GetStack()) })
	s.DeploymentsUnknown = f.deployments.isUnknown
}

// Deployment returns the newest deployment of a stack, or nil. The stack can be without services, and is then not in Stacks.
func (s *Swarm) Deployment(stack string) *controlv1.DeploymentView {
	return first(s.Deployments, func(d *controlv1.DeploymentView) bool { return d.GetStack() == stack })
}
