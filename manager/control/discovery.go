package control

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// The functions in this file return what a caller with the role discovery may see of an object: names, labels,
// states, addresses and ports. Like those in redact.go, they list the visible fields.

// mayOnlyDiscover reports whether the caller has a role without the permission to see whole objects.
func mayOnlyDiscover(ctx context.Context) bool {
	c, ok := rpc.FromContext(ctx)
	return ok && c.Kind == rpc.User && c.UserRole != modelv1.UserRole_USER_ROLE_UNSPECIFIED && !rpc.IsTeamRole(c.UserRole) && !rpc.Grants(c.UserRole, rpcv1.Need_NEED_VIEW)
}

func discoveredNode(v *controlv1.NodeView) *controlv1.NodeView {
	n, d, status := v.GetNode(), v.GetNode().GetDescription(), v.GetNode().GetStatus()
	return &controlv1.NodeView{
		Node: &modelv1.Node{
			Meta: n.GetMeta(), Id: n.GetId(), Spec: n.GetSpec(), Role: n.GetRole(), Membership: n.GetMembership(),
			Description: &modelv1.NodeDescription{
				Hostname: d.GetHostname(), Os: d.GetOs(), Architecture: d.GetArchitecture(), Resources: d.GetResources(), Version: d.GetVersion(),
				EngineLabels: d.GetEngineLabels(), Address: d.GetAddress(),
			},
			Status: &modelv1.NodeStatus{State: status.GetState(), LostSince: status.GetLostSince(), ObservedAddress: status.GetObservedAddress()},
		},
		Manager: v.GetManager(), Self: v.GetSelf(),
	}
}

func discoveredService(v *controlv1.ServiceView) *controlv1.ServiceView {
	s, spec := v.GetService(), v.GetService().GetSpec()
	return &controlv1.ServiceView{
		Service: &modelv1.Service{
			Meta: s.GetMeta(), Id: s.GetId(), Current: s.GetCurrent(), Previous: s.GetPrevious(), Target: s.GetTarget(), Removing: s.GetRemoving(),
			VirtualAddresses: s.GetVirtualAddresses(), Job: discoveredJob(s.GetJob()),
			Spec: &modelv1.ServiceSpec{Name: spec.GetName(), Labels: spec.GetLabels(), Mode: spec.GetMode(), EndpointMode: spec.GetEndpointMode(), Ports: spec.GetPorts()},
		},
		Template: clusterspec.DiscoveredTemplate(v.GetTemplate()), PreviousTemplate: clusterspec.DiscoveredTemplate(v.GetPreviousTemplate()),
		Networks: v.GetNetworks(), Running: v.GetRunning(), Desired: v.GetDesired(), Completed: v.GetCompleted(), Completions: v.GetCompletions(), NextRun: v.GetNextRun(),
		LeftOut: v.GetLeftOut(), Status: discoveredStatus(v.GetStatus()),
	}
}

// discoveredJob leaves out the reasons why nodes got no task, because they name the faults of nodes.
func discoveredJob(job *modelv1.JobStatus) *modelv1.JobStatus {
	job = proto.CloneOf(job)
	for _, run := range job.GetRuns() {
		run.LeftOutReasons = nil
	}
	return job
}

func discoveredStatus(s *controlv1.ServiceStatus) *controlv1.ServiceStatus {
	return &controlv1.ServiceStatus{
		State: s.GetState(), Reason: s.GetReason(), Version: s.GetVersion(), Desired: s.GetDesired(), Running: s.GetRunning(), Ready: s.GetReady(),
		Updated: s.GetUpdated(), Completed: s.GetCompleted(), Active: s.GetActive(), Surplus: s.GetSurplus(), Withdrawn: s.GetWithdrawn(),
		LeftOut: s.GetLeftOut(), Outdated: s.GetOutdated(), Down: s.GetDown(), ReadySince: s.GetReadySince(),
	}
}

func discoveredTask(v *controlv1.TaskView) *controlv1.TaskView {
	t, status := v.GetTask(), v.GetTask().GetStatus()
	out := &controlv1.TaskView{
		Task: &modelv1.Task{
			Id: t.GetId(), Service: t.GetService(), Revision: t.GetRevision(), Slot: t.GetSlot(), Node: t.GetNode(), Desired: t.GetDesired(),
			CreatedIndex: t.GetCreatedIndex(), DecidedIndex: t.GetDecidedIndex(), CreatedAt: t.GetCreatedAt(), DesiredAt: t.GetDesiredAt(),
			Attachments: t.GetAttachments(), Run: t.GetRun(), Role: t.GetRole(),
		},
		ServiceName: v.GetServiceName(), NodeName: v.GetNodeName(), NodeAddress: v.GetNodeAddress(), Image: v.GetImage(), UnknownSince: v.GetUnknownSince(),
	}
	if status != nil {
		out.Task.Status = &modelv1.TaskStatus{State: status.GetState(), At: status.GetAt(), ExitCode: status.ExitCode, Readiness: taskstate.ReadinessWithoutReason(status)}
	}
	return out
}
