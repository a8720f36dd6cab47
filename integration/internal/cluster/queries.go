package cluster

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// callTimeout limits each request in this file.
const callTimeout = 5 * time.Second

// Nodes returns the nodes of the swarm by hostname, as one member reports them.
func (m *Member) Nodes(ctx context.Context) (map[string]*controlv1.NodeView, error) {
	cc, err := m.Dial()
	if err != nil {
		return nil, err
	}
	defer cc.Close()
	ctx, stop := context.WithTimeout(ctx, callTimeout)
	defer stop()
	resp, err := controlv1.NewControlClient(cc).ListNodes(ctx, &controlv1.ListNodesRequest{})
	if err != nil {
		return nil, err
	}
	nodes := map[string]*controlv1.NodeView{}
	for _, n := range resp.GetNodes() {
		nodes[n.GetNode().GetDescription().GetHostname()] = n
	}
	return nodes, nil
}

// Tasks returns the tasks of a service, as one member reports them.
func (m *Member) Tasks(ctx context.Context, service string) ([]*controlv1.TaskView, error) {
	cc, err := m.Dial()
	if err != nil {
		return nil, err
	}
	defer cc.Close()
	ctx, stop := context.WithTimeout(ctx, callTimeout)
	defer stop()
	resp, err := controlv1.NewControlClient(cc).ListTasks(ctx, &controlv1.ListTasksRequest{Filter: &controlv1.Filter{Services: []string{service}}})
	if err != nil {
		return nil, err
	}
	return resp.GetTasks(), nil
}

// A Finding is a fault that "ctl explain" shows.
type Finding struct{ Cause string }

// ExplainLimit limits one run of "ctl explain". The manager waits for nodes that do not answer.
const ExplainLimit = 3 * callTimeout

// ExplainText returns what an operator sees who types "ctl explain" on the member.
func (m *Member) ExplainText(ctx context.Context) (string, error) {
	ctx, stop := context.WithTimeout(ctx, ExplainLimit)
	defer stop()
	return m.Run(ctx, "ctl explain")
}

// Explain returns the findings of "ctl explain" without arguments on the member.
func (m *Member) Explain(ctx context.Context) ([]Finding, error) {
	ctx, stop := context.WithTimeout(ctx, ExplainLimit)
	defer stop()
	out, err := m.Run(ctx, "ctl explain --format json")
	if err != nil {
		return nil, err
	}
	var explanation struct{ Findings []Finding }
	if err := json.Unmarshal([]byte(out), &explanation); err != nil {
		return nil, fmt.Errorf("read the output of ctl explain: %w", err)
	}
	return explanation.Findings, nil
}

// Leader returns the leader, as the first responding manager reports it.
func (f *Fleet) Leader(ctx context.Context) (*Member, error) {
	faults := []error{errors.New("no manager reports a leader")}
	for _, m := range f.Managers() {
		if !m.Up() {
			continue
		}
		nodes, err := m.Nodes(ctx)
		if err != nil {
			faults = append(faults, err)
			continue
		}
		for _, x := range f.Managers() {
			if nodes[x.Name()].GetManager().GetLeader() {
				return x, nil
			}
		}
		faults = append(faults, fmt.Errorf("%s reports no leader", m.Name()))
	}
	return nil, errors.Join(faults...)
}

// Elections counts the leaders that were elected so far.
func (f *Fleet) Elections() (n int) {
	for _, m := range f.Managers() {
		n += ElectionsWon(m.Host)
	}
	return n
}

// ElectionsWon counts in the log of a host how often it has become the leader.
func ElectionsWon(h *lab.Host) int {
	log, _ := os.ReadFile(h.DaemonLog()) // a host that has not run has none
	return bytes.Count(log, []byte("leadership started"))
}

// AwaitReady waits until every manager reports all nodes as ready, and all managers and the
// witness as reachable voters.
func (f *Fleet) AwaitReady(ctx context.Context, limit time.Duration) error {
	return Until(ctx, limit, func(ctx context.Context) error {
		for _, m := range f.Managers() {
			nodes, err := m.Nodes(ctx)
			if err != nil {
				return fmt.Errorf("list nodes on %s: %w", m.Name(), err)
			}
			for _, x := range f.Members {
				if err := ready(x, nodes[x.Name()], x.Manager || x == f.witness); err != nil {
					return fmt.Errorf("%s reports: %w", m.Name(), err)
				}
			}
		}
		return nil
	})
}

func ready(x *Member, v *controlv1.NodeView, votes bool) error {
	if s := v.GetNode().GetStatus().GetState(); s != modelv1.NodeState_NODE_STATE_READY {
		return fmt.Errorf("%s is %v", x.Name(), s)
	}
	if votes && (!v.GetManager().GetVoter() || v.GetManager().GetReachability() == controlv1.ManagerStatus_REACHABILITY_UNREACHABLE) {
		return fmt.Errorf("%s is %v, voter %v", x.Name(), v.GetManager().GetReachability(), v.GetManager().GetVoter())
	}
	return nil
}

// RequestID returns a random id that makes a changing call safe to retry.
func RequestID() []byte {
	b := make([]byte, 16)
	_, _ = rand.Read(b) // documented never to fail
	return b
}
