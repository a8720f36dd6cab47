package uitest

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/logline"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Manager answers for a Swarm. The methods that the page does not call panic.
type Manager struct {
	controlv1.ControlClient
	Name string
	// Off is true for a host without power: its calls and streams hang.
	Off bool
	// Replays is true for a manager that has just started: it sends all events, whatever the caller has.
	Replays bool
	// Err is the error of each call.
	Err error
	// Silence is the time since its last contact with the quorum. 0: it has contact.
	Silence time.Duration
	// Removed is true if it knows that its node was removed.
	Removed bool

	swarm *Swarm
}

// call returns a copy of an answer, which it makes with the swarm locked.
func call[A proto.Message](ctx context.Context, m *Manager, method string, answer func(*Swarm) A) (a A, err error) {
	if late := m.swarm.await(ctx, func() bool {
		if !m.Off {
			m.swarm.Calls[method]++
			if err = m.Err; err == nil {
				a = proto.CloneOf(answer(m.swarm))
			}
		}
		return !m.Off
	}); late != nil {
		return a, late
	}
	return a, err
}

// selects reports whether a filter's ids are empty or contain an id.
func selects(ids []string, id []byte) bool {
	return len(ids) == 0 || slices.Contains(ids, formatter.ID(id))
}

// ListNodes implements the Control service.
func (m *Manager) ListNodes(ctx context.Context, _ *controlv1.ListNodesRequest, opts ...grpc.CallOption) (*controlv1.ListNodesResponse, error) {
	return call(ctx, m, "ListNodes", func(s *Swarm) *controlv1.ListNodesResponse {
		for _, o := range opts {
			if h, ok := o.(grpc.HeaderCallOption); ok { // as rpc.FreshnessOf reads it
				*h.HeaderAddr = metadata.Pairs("skep-freshness", m.freshness())
			}
		}
		for _, n := range s.Nodes {
			n.Self = n == s.Node(m.Name)
		}
		return &controlv1.ListNodesResponse{Nodes: s.Nodes, Clock: Now.Add(s.Elapsed).UnixNano()}
	})
}

// GetCluster implements the Control service.
func (m *Manager) GetCluster(ctx context.Context, _ *controlv1.GetClusterRequest, _ ...grpc.CallOption) (*controlv1.GetClusterResponse, error) {
	return call(ctx, m, "GetCluster", func(s *Swarm) *controlv1.GetClusterResponse {
		c := &modelv1.Cluster{Spec: &modelv1.ClusterSpec{Name: "prod"}, FloatingAddresses: s.FloatingAddresses, FeatureLevel: s.FeatureLevel}
		if s.RootRotation != nil {
			c.Root = &modelv1.RootCA{Rotation: &modelv1.RootRotation{}}
		}
		return &controlv1.GetClusterResponse{Cluster: c}
	})
}

// GetRoot implements the Control service.
func (m *Manager) GetRoot(ctx context.Context, _ *controlv1.GetRootRequest, _ ...grpc.CallOption) (*controlv1.GetRootResponse, error) {
	return call(ctx, m, "GetRoot", func(s *Swarm) *controlv1.GetRootResponse {
		return &controlv1.GetRootResponse{Root: &controlv1.RootView{Rotation: s.RootRotation}}
	})
}

// ListServices implements the Control service.
func (m *Manager) ListServices(ctx context.Context, q *controlv1.ListServicesRequest, _ ...grpc.CallOption) (*controlv1.ListServicesResponse, error) {
	return call(ctx, m, "ListServices", func(s *Swarm) *controlv1.ListServicesResponse {
		return &controlv1.ListServicesResponse{Services: slices.DeleteFunc(slices.Clone(s.Services), func(v *controlv1.ServiceView) bool {
			return !selects(q.GetFilter().GetIds(), v.GetService().GetId())
		})}
	})
}

// GetService implements the Control service.
func (m *Manager) GetService(ctx context.Context, q *controlv1.GetServiceRequest, _ ...grpc.CallOption) (*controlv1.GetServiceResponse, error) {
	resp, err := m.ListServices(ctx, &controlv1.ListServicesRequest{Filter: &controlv1.Filter{Ids: []string{q.GetRef()}}})
	if err != nil {
		return nil, err
	}
	return &controlv1.GetServiceResponse{Service: resp.GetServices()[0]}, nil
}

// ListTasks implements the Control service.
func (m *Manager) ListTasks(ctx context.Context, q *controlv1.ListTasksRequest, _ ...grpc.CallOption) (*controlv1.ListTasksResponse, error) {
	return call(ctx, m, "ListTasks", func(s *Swarm) *controlv1.ListTasksResponse {
		tasks := slices.DeleteFunc(slices.Clone(s.Tasks), func(t *controlv1.TaskView) bool {
			return !selects(q.GetFilter().GetServices(), t.GetTask().GetService())
		})
		s.TasksSent += len(tasks)
		return &controlv1.ListTasksResponse{Tasks: tasks, Now: Now.UnixNano()}
	})
}

// ListNetworks implements the Control service.
func (m *Manager) ListNetworks(ctx context.Context, _ *controlv1.ListNetworksRequest, _ ...grpc.CallOption) (*controlv1.ListNetworksResponse, error) {
	return call(ctx, m, "ListNetworks", func(s *Swarm) *controlv1.ListNetworksResponse {
		return &controlv1.ListNetworksResponse{Networks: s.Networks}
	})
}

// ListSecrets implements the Control service.
func (m *Manager) ListSecrets(ctx context.Context, _ *controlv1.ListSecretsRequest, _ ...grpc.CallOption) (*controlv1.ListSecretsResponse, error) {
	return call(ctx, m, "ListSecrets", func(s *Swarm) *controlv1.ListSecretsResponse {
		return &controlv1.ListSecretsResponse{Secrets: s.Secrets, Users: s.Users}
	})
}

// ListConfigs implements the Control service.
func (m *Manager) ListConfigs(ctx context.Context, _ *controlv1.ListConfigsRequest, _ ...grpc.CallOption) (*controlv1.ListConfigsResponse, error) {
	return call(ctx, m, "ListConfigs", func(*Swarm) *controlv1.ListConfigsResponse { return &controlv1.ListConfigsResponse{} })
}

// ListVolumes implements the Control service.
func (m *Manager) ListVolumes(ctx context.Context, _ *controlv1.ListVolumesRequest, _ ...grpc.CallOption) (*controlv1.ListVolumesResponse, error) {
	return call(ctx, m, "ListVolumes", func(s *Swarm) *controlv1.ListVolumesResponse {
		return &controlv1.ListVolumesResponse{Volumes: s.Volumes}
	})
}

// Explain implements the Control service.
func (m *Manager) Explain(ctx context.Context, q *controlv1.ExplainRequest, _ ...grpc.CallOption) (*controlv1.ExplainResponse, error) {
	return call(ctx, m, "Explain", func(s *Swarm) *controlv1.ExplainResponse {
		for name, findings := range s.Findings {
			if formatter.ID(ID(name)) == q.GetRef() || name == q.GetRef() {
				return &controlv1.ExplainResponse{Findings: findings}
			}
		}
		return &controlv1.ExplainResponse{}
	})
}

// ListServiceCertificates implements the Control service.
func (m *Manager) ListServiceCertificates(ctx context.Context, _ *controlv1.ListServiceCertificatesRequest, _ ...grpc.CallOption) (*controlv1.ListServiceCertificatesResponse, error) {
	return call(ctx, m, "ListServiceCertificates", func(s *Swarm) *controlv1.ListServiceCertificatesResponse {
		return &controlv1.ListServiceCertificatesResponse{Certificates: s.Certificates}
	})
}

// CheckNodeNetwork implements the Control service. A node has links to the managers, and no task reaches another.
func (m *Manager) CheckNodeNetwork(ctx context.Context, q *controlv1.CheckNodeNetworkRequest, _ ...grpc.CallOption) (*controlv1.CheckNodeNetworkResponse, error) {
	return call(ctx, m, "CheckNodeNetwork", func(s *Swarm) *controlv1.CheckNodeNetworkResponse {
		resp := &controlv1.CheckNodeNetworkResponse{Network: &localv1.CheckNetworkResponse{}, NodeNames: map[uint32]string{}}
		if q.GetFrom() != "" {
			resp.Network.Faults = []string{q.GetFrom() + " and " + q.GetTo() + " have no network in common"}
			return resp
		}
		for i, other := range s.Managers {
			number := uint32(i + 1)
			resp.NodeNames[number] = other.Name
			resp.Network.Links = append(resp.Network.Links, &localv1.NetworkLink{Node: number, LastHandshake: Ago(41 * time.Second), ReceivedBytes: 12e8 << i, SentBytes: 9e8})
		}
		return resp
	})
}

// change records a request that changes the swarm.
func change[A any](m *Manager, q proto.Message) (a *A, err error) {
	m.swarm.Edit(func(s *Swarm) { s.Changes, err = append(s.Changes, q), s.Refusal })
	return new(A), err
}

// UpdateService implements the Control service.
func (m *Manager) UpdateService(_ context.Context, q *controlv1.UpdateServiceRequest, _ ...grpc.CallOption) (*controlv1.UpdateServiceResponse, error) {
	return change[controlv1.UpdateServiceResponse](m, q)
}

// PromoteService implements the Control service.
func (m *Manager) PromoteService(_ context.Context, q *controlv1.PromoteServiceRequest, _ ...grpc.CallOption) (*controlv1.PromoteServiceResponse, error) {
	return change[controlv1.PromoteServiceResponse](m, q)
}

// RemoveService implements the Control service.
func (m *Manager) RemoveService(_ context.Context, q *controlv1.RemoveServiceRequest, _ ...grpc.CallOption) (*controlv1.RemoveServiceResponse, error) {
	return change[controlv1.RemoveServiceResponse](m, q)
}

// UpdateNode implements the Control service.
func (m *Manager) UpdateNode(_ context.Context, q *controlv1.UpdateNodeRequest, _ ...grpc.CallOption) (*controlv1.UpdateNodeResponse, error) {
	resp, err := change[controlv1.UpdateNodeResponse](m, q)
	m.swarm.Edit(func(s *Swarm) { resp.Warnings = s.NodeWarnings })
	return resp, err
}

// RemoveNode implements the Control service.
func (m *Manager) RemoveNode(_ context.Context, q *controlv1.RemoveNodeRequest, _ ...grpc.CallOption) (*controlv1.RemoveNodeResponse, error) {
	return change[controlv1.RemoveNodeResponse](m, q)
}

// BalanceServices implements the Control service. It always finds the same move.
func (m *Manager) BalanceServices(_ context.Context, q *controlv1.BalanceServicesRequest, _ ...grpc.CallOption) (*controlv1.BalanceServicesResponse, error) {
	if !q.GetDryRun() {
		return change[controlv1.BalanceServicesResponse](m, q)
	}
	return &controlv1.BalanceServicesResponse{
		Moves:   []*controlv1.TaskMoveView{{ServiceName: "shop_search", Slot: 2, FromName: "w06", ToName: "w09"}},
		Skipped: []*controlv1.SkippedService{{Name: "shop_orders-db", Reason: "it is exclusive"}},
	}, nil
}

// A stream sends what next returns, which it calls with the swarm locked. While that is nil, it ends or waits for an Edit.
type stream[M any] struct {
	grpc.ClientStream
	ctx    context.Context //nolint:containedctx // as in gRPC
	m      *Manager
	follow bool
	next   func(*Swarm) *M
}

func open[M any](ctx context.Context, m *Manager, method string, follow bool, next func(*Swarm) *M) (grpc.ServerStreamingClient[M], error) {
	_, err := call(ctx, m, method, func(*Swarm) *controlv1.Page { return nil })
	return &stream[M]{ctx: ctx, m: m, follow: follow, next: next}, err
}

// Recv implements [grpc.ServerStreamingClient].
func (s *stream[M]) Recv() (message *M, err error) {
	err = s.m.swarm.await(s.ctx, func() bool {
		if !s.m.Off {
			message = s.next(s.m.swarm)
		}
		return message != nil || !s.m.Off && !s.follow
	})
	if err == nil && message == nil {
		err = io.EOF
	}
	return message, err
}

// WatchEvents implements the Control service.
func (m *Manager) WatchEvents(ctx context.Context, q *controlv1.WatchEventsRequest, _ ...grpc.CallOption) (grpc.ServerStreamingClient[controlv1.WatchEventsResponse], error) {
	after, types := q.GetAfter(), q.GetFilter().GetTypes()
	if m.Replays {
		after = 0
	}
	return open(ctx, m, "WatchEvents", q.GetUntil() == 0, func(s *Swarm) *controlv1.WatchEventsResponse {
		for _, e := range s.Events {
			if e.GetIndex() > after && (len(types) == 0 || slices.Contains(types, e.GetEvents()[0].GetType())) {
				after = e.GetIndex()
				return e
			}
		}
		return nil
	})
}

// ListNodeFailures implements the Control service.
func (m *Manager) ListNodeFailures(ctx context.Context, _ *controlv1.ListNodeFailuresRequest, _ ...grpc.CallOption) (*controlv1.ListNodeFailuresResponse, error) {
	return call(ctx, m, "ListNodeFailures", func(s *Swarm) *controlv1.ListNodeFailuresResponse {
		return &controlv1.ListNodeFailuresResponse{Failures: s.NodeFailures}
	})
}

// PreviewService implements the Control service. It knows only the tasks that a greater number of replicas adds.
func (m *Manager) PreviewService(ctx context.Context, q *controlv1.PreviewServiceRequest, _ ...grpc.CallOption) (*controlv1.PreviewServiceResponse, error) {
	current, err := m.GetService(ctx, &controlv1.GetServiceRequest{Ref: q.GetUpdate().GetRef()})
	resp, spec := &controlv1.PreviewServiceResponse{}, q.GetUpdate().GetSpec()
	if replicas := spec.GetReplicated().GetReplicas(); replicas > current.GetService().GetDesired() {
		resp.Effects = []*controlv1.Effect{{Text: fmt.Sprintf("%s.%d waits: no node has enough memory.", spec.GetName(), replicas), Problem: true}}
	}
	return resp, err
}

// PreviewNode implements the Control service. Without NodeEffects, it returns an error.
func (m *Manager) PreviewNode(ctx context.Context, _ *controlv1.PreviewNodeRequest, _ ...grpc.CallOption) (*controlv1.PreviewNodeResponse, error) {
	resp, err := call(ctx, m, "PreviewNode", func(s *Swarm) *controlv1.PreviewNodeResponse {
		return &controlv1.PreviewNodeResponse{Effects: s.NodeEffects, Refusals: s.NodeRefusals}
	})
	if err == nil && len(resp.GetEffects()) == 0 {
		err = errdefs.ErrNotImplemented
	}
	return resp, err
}

// WatchStats implements the Control service. It sends two values of each running task and of each node, which follow from
// their ids.
func (m *Manager) WatchStats(ctx context.Context, _ *controlv1.WatchStatsRequest, _ ...grpc.CallOption) (grpc.ServerStreamingClient[controlv1.WatchStatsResponse], error) {
	var left []*controlv1.WatchStatsResponse
	return open(ctx, m, "WatchStats", true, func(s *Swarm) (next *controlv1.WatchStatsResponse) {
		if left == nil {
			left = append(s.usage(1), s.usage(2)...)
		}
		if len(left) > 0 {
			next, left = left[0], left[1:]
		}
		return next
	})
}

// usage returns a message for each node, with its counters after some seconds.
func (s *Swarm) usage(seconds uint64) (all []*controlv1.WatchStatsResponse) {
	byNode := map[string]*controlv1.WatchStatsResponse{}
	for _, view := range s.Nodes {
		n, size := view.GetNode(), view.GetNode().GetDescription().GetResources()
		byNode[string(n.GetId())] = &controlv1.WatchStatsResponse{Node: &controlv1.NodeUsage{
			Node: n.GetId(), Cpu: seconds * 2e8, CpuTotal: seconds * uint64(size.GetNanoCpus()), Memory: 9e8, MemoryTotal: uint64(size.GetMemoryBytes()),
			Disk: 2e10 + uint64(n.GetId()[0])*2e8, DiskTotal: 16e10,
		}}
		all = append(all, byNode[string(n.GetId())])
	}
	for _, view := range s.Tasks {
		if t := view.GetTask(); t.GetStatus().GetState() == taskstate.Running {
			m, size := byNode[string(t.GetNode())], uint64(t.GetService()[0])*4+uint64(t.GetId()[0])
			u := &controlv1.TaskUsage{Task: t.GetId(), At: int64(seconds) * 1e9, Cpu: seconds * size * 5e5, Memory: size * 1e6}
			m.Tasks, m.Node.Cpu, m.Node.Memory = append(m.Tasks, u), m.GetNode().GetCpu()+u.GetCpu(), m.GetNode().GetMemory()+u.GetMemory()
		}
	}
	return all
}

// ReadServiceLogs implements the Control service. It knows only ids as refs, and no tail.
func (m *Manager) ReadServiceLogs(ctx context.Context, q *controlv1.ReadServiceLogsRequest, _ ...grpc.CallOption) (grpc.ServerStreamingClient[controlv1.ReadServiceLogsResponse], error) {
	after, refs, match, read := map[string]int64{}, q.GetRefs(), logline.NewMatch(q.GetMatch()), 0
	for _, p := range q.GetPositions() {
		after[string(p.GetTask())] = p.GetAfter()
	}
	return open(ctx, m, "ReadServiceLogs", q.GetFollow(), func(s *Swarm) *controlv1.ReadServiceLogsResponse {
		if read == len(s.Lines) {
			return nil
		}
		resp, selected := &controlv1.ReadServiceLogsResponse{}, map[string]bool{}
		for _, view := range s.Tasks {
			if t := view.GetTask(); selects(refs, t.GetService()) || selects(refs, t.GetId()) {
				selected[string(t.GetId())] = true
				resp.Tasks = append(resp.Tasks, &controlv1.LogTask{Id: t.GetId(), ServiceName: view.GetServiceName(), Slot: t.GetSlot(), NodeName: view.GetNodeName()})
			}
		}
		for _, l := range s.Lines[read:] {
			if id := l.GetTask(); selected[string(id)] && l.GetTime() > after[string(id)] && match.Selects(l.GetText()) {
				resp.Lines = append(resp.Lines, l)
			}
		}
		read = len(s.Lines)
		return resp
	})
}

func (m *Manager) freshness() string {
	text := fmt.Sprintf("true 1 %t %d", m.Silence == 0, m.Silence)
	if m.Removed {
		text += " removed"
	}
	return text
}
