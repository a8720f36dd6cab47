package store

import (
	"bytes"
	"cmp"
	"iter"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func deploymentOrders() []order[*modelv1.Deployment] {
	byStack := func(a, b *modelv1.Deployment) bool {
		return cmp.Or(cmp.Compare(a.GetStack(), b.GetStack()), cmp.Compare(a.GetNumber(), b.GetNumber()), bytes.Compare(a.GetId(), b.GetId())) < 0
	}
	return []order[*modelv1.Deployment]{
		{less: func(a, b *modelv1.Deployment) bool { return bytes.Compare(a.GetId(), b.GetId()) < 0 }},
		{less: byStack},
		{less: byStack, holds: func(d *modelv1.Deployment) bool {
			return d.GetState() == deploymentRunning || d.GetState() == deploymentAwaitsPromotion
		}},
	}
}

func (s *state) deployment(key []byte) *modelv1.Deployment {
	d, _ := s.deployments.get(&modelv1.Deployment{Id: key})
	return d
}

// deploymentsFrom walks the deployments of a stack in one of the orders by stack, from a number on.
func (s *state) deploymentsFrom(by int, stack string, number uint64) iter.Seq[*modelv1.Deployment] {
	return s.deployments.run(by, &modelv1.Deployment{Stack: stack, Number: number}, func(d *modelv1.Deployment) bool { return d.GetStack() == stack })
}

// Deployment returns the deployment with the id.
func (s *Snapshot) Deployment(x id.ID) *modelv1.Deployment { return s.state.deployment(x[:]) }

// Deployments walks all deployments by stack, then by number.
func (s *Snapshot) Deployments() iter.Seq[*modelv1.Deployment] {
	return s.state.deployments.run(deploymentByStack, &modelv1.Deployment{}, func(*modelv1.Deployment) bool { return true })
}

// DeploymentsOf walks the deployments of a stack, oldest first.
func (s *Snapshot) DeploymentsOf(stack string) iter.Seq[*modelv1.Deployment] {
	return s.state.deploymentsFrom(deploymentByStack, stack, 0)
}

// OpenDeployments walks the deployments that are running or await a promotion, by stack, then by number. Its cost does not
// depend on the length of the history.
func (s *Snapshot) OpenDeployments() iter.Seq[*modelv1.Deployment] {
	return s.state.deployments.run(deploymentOpen, &modelv1.Deployment{}, func(*modelv1.Deployment) bool { return true })
}

// PutDeployment adds a deployment. Its number must be the highest of its stack, and a stack can have only one running
// deployment. A deployment that has already ended is stored as Advanced would leave it. The caller checks the feature level.
func (tx *Tx) PutDeployment(d *modelv1.Deployment) error {
	d = proto.CloneOf(d)
	d.Meta = nil
	return tx.write(KindDeployment, d.GetId(), &logv1.Operation{Op: &logv1.Operation_PutDeployment{PutDeployment: d}})
}

// AdvanceDeployment changes a deployment as Advanced does. It does not depend on the version of the record, so steps do not
// conflict with each other. It causes a Conflict if the deployment has ended, and so takes the rest of the transaction with it.
func (tx *Tx) AdvanceDeployment(p *modelv1.DeploymentProgress) error {
	return tx.do(&logv1.Operation{Op: &logv1.Operation_DeploymentProgress{DeploymentProgress: proto.CloneOf(p)}})
}
