package teams

import (
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

// A NodeScope limits the requests to agents to the tasks and volumes in a snapshot with the scope of teams.
type NodeScope struct{ *store.Snapshot }

// nodeRequests decides on the kinds of requests that are open to teams. Others are refused.
var nodeRequests = map[dispatchv1.StreamKind]func(NodeScope, proto.Message) bool{
	dispatchv1.StreamKind_STREAM_KIND_EXEC:          when(NodeScope.hasTask),
	dispatchv1.StreamKind_STREAM_KIND_FORWARD:       when(NodeScope.hasTask),
	dispatchv1.StreamKind_STREAM_KIND_COPY_FROM:     when(NodeScope.hasTask),
	dispatchv1.StreamKind_STREAM_KIND_COPY_TO:       when(NodeScope.hasTask),
	dispatchv1.StreamKind_STREAM_KIND_PROCESSES:     when(NodeScope.hasTask),
	dispatchv1.StreamKind_STREAM_KIND_CREATE_VOLUME: when(NodeScope.hasVolume),
	dispatchv1.StreamKind_STREAM_KIND_REMOVE_VOLUME: when(NodeScope.hasVolume),
	dispatchv1.StreamKind_STREAM_KIND_SEND_VOLUME:   when(func(s NodeScope, r *dispatchv1.SendVolumeRequest) bool { return r.GetEnd() || s.hasVolume(r) }),
	dispatchv1.StreamKind_STREAM_KIND_RECEIVE_VOLUME: when(func(s NodeScope, r *dispatchv1.ReceiveVolumeRequest) bool {
		return s.hasVolume(r.GetVolume())
	}),
	dispatchv1.StreamKind_STREAM_KIND_RENAME_VOLUME: when(func(s NodeScope, r *dispatchv1.RenameVolumeRequest) bool {
		return s.hasVolume(r) && s.InScope(r.GetSource()) && s.InScope(r.GetKeepAs())
	}),
	dispatchv1.StreamKind_STREAM_KIND_STATS: when(func(s NodeScope, r *controlv1.NodeStatsRequest) bool {
		return !r.GetNode() && !slices.ContainsFunc(r.GetTasks(), s.hidesTask)
	}),
	dispatchv1.StreamKind_STREAM_KIND_READ_LOGS: when(func(s NodeScope, r *localv1.ReadLogsRequest) bool {
		return !slices.ContainsFunc(r.GetTasks(), func(p *localv1.LogPosition) bool { return s.hidesTask(p.GetTask()) }) &&
			!slices.ContainsFunc(r.GetServices(), func(name string) bool { return !s.InScope(name) })
	}),
	dispatchv1.StreamKind_STREAM_KIND_LIST_CERTIFICATES: when(func(s NodeScope, r *workloadv1.ListCertificatesRequest) bool {
		return !slices.ContainsFunc(r.GetTasks(), s.hidesTask)
	}),
	dispatchv1.StreamKind_STREAM_KIND_CHECK_PORTS: when(func(_ NodeScope, r *dispatchv1.CheckPortsRequest) bool {
		return len(r.GetListened())+len(r.GetConfirm()) == 0 && !r.GetProblems()
	}),
	// Filter limits the answers of these.
	dispatchv1.StreamKind_STREAM_KIND_LIST_VOLUMES: func(NodeScope, proto.Message) bool { return true },
	dispatchv1.StreamKind_STREAM_KIND_LIST_PULLS:   func(NodeScope, proto.Message) bool { return true },
}

func when[R any](permits func(NodeScope, R) bool) func(NodeScope, proto.Message) bool {
	return func(s NodeScope, m proto.Message) bool {
		r, ok := m.(R)
		return ok && permits(s, r)
	}
}

// Check returns an error unless the teams may send the request.
func (s NodeScope) Check(kind dispatchv1.StreamKind, request proto.Message) error {
	if permits := nodeRequests[kind]; permits != nil && permits(s, request) {
		return nil
	}
	return rpc.Errorf(errdefs.ErrPermissionDenied, "request %v to a node: it concerns more than the objects of the user's teams", kind)
}

// Filter removes the objects of others from the answer of a node.
func (s NodeScope) Filter(response proto.Message) {
	switch r := response.(type) {
	case *dispatchv1.ListVolumesResponse:
		r.Volumes = slices.DeleteFunc(r.Volumes, func(v *modelv1.NodeVolume) bool { return !s.hasVolume(v) })
		for _, v := range r.GetVolumes() {
			// A service without a team can mount the volume. A removal or a move would tell the node that its hidden task has ended.
			v.Tasks = slices.DeleteFunc(v.Tasks, func(x []byte) bool { return s.hidesTask(x) && !s.Whole().Task(id.Of(x)).Terminal() })
		}
	case *dispatchv1.ListPullsResponse:
		r.Retries = slices.DeleteFunc(r.Retries, func(retry *dispatchv1.Retry) bool { return s.Task(id.Of(retry.GetTask())) == nil })
		for _, retry := range r.GetRetries() {
			if t := s.Task(id.Of(retry.GetTask())); len(t.ClusterVolumes) > 0 && !t.Held() { // the cause can be the text of a driver, with servers and options
				retry.Reason, _, _ = strings.Cut(retry.GetReason(), ": ")
			}
		}
		r.Pulls = slices.DeleteFunc(r.Pulls, func(p *dispatchv1.Pull) bool { return !s.hasImage(p.GetImage()) })
	}
}

func (s NodeScope) hasTask(r interface{ GetRef() string }) bool {
	x, err := id.Parse(r.GetRef())
	return err == nil && s.Task(x) != nil
}

// hidesTask is false for a task that was deleted since the handler has chosen it.
func (s NodeScope) hidesTask(x []byte) bool {
	return s.Task(id.Of(x)) == nil && s.Whole().Task(id.Of(x)) != nil
}

func (s NodeScope) hasVolume(v interface{ GetName() string }) bool { return s.InScope(v.GetName()) }

func (s NodeScope) hasImage(image string) bool {
	for r := range s.AllRevisions() {
		if r.GetTemplate().GetContainer().GetImage() == image {
			return true
		}
	}
	return false
}
