package uitest

import (
	"context"
	"fmt"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Deploying returns the shop after a deployment whose migration has failed. The stack blog is being deployed, and has no service yet.
func Deploying() *Swarm {
	const create, update = modelv1.StepAction_STEP_ACTION_CREATE, modelv1.StepAction_STEP_ACTION_UPDATE
	const done, succeeded = modelv1.StepState_STEP_STATE_DONE, modelv1.DeploymentState_DEPLOYMENT_STATE_SUCCEEDED
	step := func(name, tag string, action modelv1.StepAction, state modelv1.StepState, message string) *controlv1.StepView {
		status := &modelv1.StepStatus{Action: action, State: state, Message: message}
		if action == update {
			status.Changes = []*modelv1.SettingChange{{Action: update, Name: "image", Before: image(name, "1.0"), After: image(name, tag)}}
		}
		return &controlv1.StepView{Kind: "service", Name: name, Image: image(name, tag), Status: status}
	}
	s := Healthy()
	s.FeatureLevel = featurelevel.Floor + 1
	for _, n := range s.Nodes {
		n.Node.Description.FeatureLevel = s.FeatureLevel
	}
	s.AddDeployment("blog", time.Minute, modelv1.DeploymentState_DEPLOYMENT_STATE_RUNNING, step("blog_web", "6.1", create, modelv1.StepState_STEP_STATE_WAITING, ""))
	s.AddDeployment("shop", 9*day, succeeded, step("shop_api", "7.2.0", create, done, ""), step("shop_web", "4.18.2", create, done, ""))
	s.AddDeployment("shop", 2*time.Hour, succeeded, step("shop_search", "1.31.0", update, done, "")).Message = "faster search"
	failed := s.AddDeployment("shop", 20*time.Minute, modelv1.DeploymentState_DEPLOYMENT_STATE_FAILED,
		step("shop_report", "1.2.0", update, modelv1.StepState_STEP_STATE_FAILED, "run 213 has failed"),
		step("shop_web", "4.19.0", update, modelv1.StepState_STEP_STATE_SKIPPED, "service shop_web stays unchanged, because service shop_report has failed"))
	failed.Message, failed.Reason = "release 4.19 <b>with vouchers</b>", "service shop_report: run 213 has failed"
	return s
}

// AddDeployment adds the next deployment of the last stack, or the first one of another stack. Unless it runs, it has taken a minute.
func (s *Swarm) AddDeployment(stack string, age time.Duration, state modelv1.DeploymentState, steps ...*controlv1.StepView) *controlv1.DeploymentView {
	d := &controlv1.DeploymentView{Stack: stack, Number: 1, User: "deploy", State: state, StartedAt: Ago(age), Steps: steps}
	if n := len(s.Deployments); n > 0 && s.Deployments[n-1].GetStack() == stack {
		d.Number += s.Deployments[n-1].GetNumber()
	}
	if d.Id = ID(fmt.Sprint(stack, d.GetNumber())); state != modelv1.DeploymentState_DEPLOYMENT_STATE_RUNNING {
		d.EndedAt = Ago(age - time.Minute)
	}
	s.Deployments = append(s.Deployments, d)
	return d
}

// ListDeployments implements the Control service. At the feature level of the previous release, only the leader has deployments.
func (m *Manager) ListDeployments(ctx context.Context, _ *controlv1.ListDeploymentsRequest, _ ...grpc.CallOption) (*controlv1.ListDeploymentsResponse, error) {
	var refusal error
	resp, err := call(ctx, m, "ListDeployments", func(s *Swarm) *controlv1.ListDeploymentsResponse {
		resp := &controlv1.ListDeploymentsResponse{}
		if refusal = s.DeploymentsErr; s.FeatureLevel <= featurelevel.Floor && !s.Node(m.Name).GetManager().GetLeader() {
			return resp
		}
		for i, d := range s.Deployments {
			if i == len(s.Deployments)-1 || s.Deployments[i+1].GetStack() != d.GetStack() {
				head := proto.CloneOf(d)
				head.Steps, resp.Deployments = nil, append(resp.Deployments, head)
			}
		}
		return resp
	})
	if refusal != nil {
		return nil, refusal
	}
	return resp, err
}

// GetStackHistory implements the Control service.
func (m *Manager) GetStackHistory(ctx context.Context, q *controlv1.GetStackHistoryRequest, _ ...grpc.CallOption) (*controlv1.GetStackHistoryResponse, error) {
	var refusal error
	resp, err := call(ctx, m, "GetStackHistory", func(s *Swarm) *controlv1.GetStackHistoryResponse {
		resp := &controlv1.GetStackHistoryResponse{}
		for _, d := range s.Deployments {
			if d.GetStack() == q.GetStack() && (q.GetNumber() == 0 || q.GetNumber() == d.GetNumber()) {
				resp.Deployments = append(resp.Deployments, d)
			}
		}
		if refusal = s.DeploymentsErr; refusal == nil && q.GetNumber() != 0 && len(resp.GetDeployments()) == 0 {
			refusal = rpc.Errorf(errdefs.ErrNotFound, "the history of stack %s does not have deployment %d", q.GetStack(), q.GetNumber())
		}
		return resp
	})
	if refusal != nil {
		return nil, refusal
	}
	return resp, err
}
