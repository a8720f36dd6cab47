package clustervolume

import (
	"context"
	"errors"
	"log/slog"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// errHang makes a call take effect and never answer.
var errHang = errors.New("hang")

// A rig runs the leader's workers with a controller plugin in memory.
type rig struct {
	*swarm
	deposed atomic.Bool
	stop    func()
	name    string
	general []*csi.PluginCapability
	methods []csi.ControllerServiceCapability_RPC_Type

	mu sync.Mutex // guards the fields below
	// faults has errors by the beginning of a text in calls.
	faults map[string]error
	// calls has "METHOD SUBJECT" for each call about a volume, and nodes the node of each call.
	calls   []string
	nodes   []id.ID
	disks   map[string]bool
	created *csi.CreateVolumeRequest
}

func inRig(t *testing.T, test func(*testing.T, *rig), options ...func(*modelv1.ClusterVolume)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{swarm: newSwarm(t, options...), stop: func() {}, name: driverName, faults: map[string]error{}, disks: map[string]bool{}}
		r.declare(csi.PluginCapability_Service_CONTROLLER_SERVICE)
		r.methods = append(r.methods, csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME,
			csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME, csi.ControllerServiceCapability_RPC_EXPAND_VOLUME)
		defer func() { r.stop() }()
		test(t, r)
	})
}

func (r *rig) declare(service csi.PluginCapability_Service_Type) {
	r.general = append(r.general, &csi.PluginCapability{Type: &csi.PluginCapability_Service_{Service: &csi.PluginCapability_Service{Type: service}}})
}

func (r *rig) declareGrowth(when csi.PluginCapability_VolumeExpansion_Type) {
	growth := &csi.PluginCapability_VolumeExpansion{Type: when}
	r.general = append(r.general, &csi.PluginCapability{Type: &csi.PluginCapability_VolumeExpansion_{VolumeExpansion: growth}})
}

// lead ends the leader, and starts the next one.
func (r *rig) lead() {
	r.stop()
	ctx, stop := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		Run(ctx, Config{DB: r.DB, Barrier: r.barrier, CallNode: r.callNode, Log: slog.New(slog.DiscardHandler)})
	})
	r.stop = func() { stop(); running.Wait() }
	settle()
}

// settle lets the workers react, for less than the first pause after a failure.
func settle() { elapse(3 * passPause) }

func elapse(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// confirm lets the nodes confirm the next states of their attachments.
func (r *rig) confirm(nodes ...id.ID) {
	settle()
	for _, node := range nodes {
		r.report(node)
	}
	settle()
}

func (r *rig) barrier(context.Context) error {
	if r.deposed.Load() {
		return errors.New("deposed")
	}
	return nil
}

func (r *rig) fail(call string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.faults[call] = err
}

func (r *rig) wantCalls(call string, want int) {
	r.t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if got := slices.DeleteFunc(slices.Clone(r.calls), func(text string) bool { return !strings.HasPrefix(text, call) }); len(got) != want {
		r.t.Fatalf("%d calls %q, want %d: %q", len(got), call, want, r.calls)
	}
}

func (r *rig) wantFault(want string) {
	r.t.Helper()
	if got := r.volume().GetFault(); !strings.Contains(got, want) || want == "" && got != "" {
		r.t.Fatalf("fault = %q, want %q", got, want)
	}
}

func (r *rig) callNode(ctx context.Context, node id.ID, _ dispatchv1.StreamKind, request, response proto.Message) error {
	req, resp := request.(*dispatchv1.CallDriverRequest), response.(*dispatchv1.CallDriverResponse)
	answer, err := r.serve(node, path.Base(req.GetMethod()), req.GetRequest())
	refusal, fromDriver := status.FromError(err)
	if errors.Is(err, errHang) {
		<-ctx.Done()
	}
	if !fromDriver {
		return status.Error(codes.FailedPrecondition, err.Error()) // as a broken stream
	}
	resp.Code, resp.Message = uint32(refusal.Code()), refusal.Message()
	resp.Response, err = proto.Marshal(answer)
	return err
}

func decoded[M proto.Message](data []byte, m M) M {
	proto.Unmarshal(data, m)
	return m
}

func (r *rig) serve(node id.ID, method string, data []byte) (answer proto.Message, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.nodes = append(r.nodes, node)
	subject, effect := "", func() {}
	switch method {
	case "GetPluginInfo":
		return &csi.GetPluginInfoResponse{Name: r.name}, nil
	case "GetPluginCapabilities":
		return &csi.GetPluginCapabilitiesResponse{Capabilities: r.general}, nil
	case "ControllerGetCapabilities":
		var all []*csi.ControllerServiceCapability
		for _, m := range r.methods {
			all = append(all, &csi.ControllerServiceCapability{Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: m}}})
		}
		return &csi.ControllerGetCapabilitiesResponse{Capabilities: all}, nil
	case "CreateVolume":
		r.created = decoded(data, &csi.CreateVolumeRequest{})
		subject, effect = r.created.GetName(), func() { r.disks[subject] = true }
		answer = &csi.CreateVolumeResponse{Volume: &csi.Volume{VolumeId: subject, CapacityBytes: 128}}
	case "DeleteVolume":
		subject, effect = decoded(data, &csi.DeleteVolumeRequest{}).GetVolumeId(), func() { delete(r.disks, subject) }
	case "ControllerPublishVolume":
		subject = decoded(data, &csi.ControllerPublishVolumeRequest{}).GetNodeId()
	case "ControllerUnpublishVolume":
		subject = decoded(data, &csi.ControllerUnpublishVolumeRequest{}).GetNodeId()
	case "ControllerExpandVolume":
		answer = &csi.ControllerExpandVolumeResponse{CapacityBytes: 256, NodeExpansionRequired: true}
	case "ValidateVolumeCapabilities":
		answer = &csi.ValidateVolumeCapabilitiesResponse{Confirmed: &csi.ValidateVolumeCapabilitiesResponse_Confirmed{}}
	}
	r.calls = append(r.calls, method+" "+subject)
	for call, fault := range r.faults {
		if strings.HasPrefix(method+" "+subject, call) {
			err = fault
		}
	}
	if err == nil || errors.Is(err, errHang) {
		effect()
	}
	return answer, err
}
