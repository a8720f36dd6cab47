package nodes

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

const (
	// certificateNodes is how many nodes a request asks at the same time, and certificateTimeout limits the wait for all of them.
	certificateNodes, certificateTimeout = 64, 5 * time.Second
	// maxCertificates limits the tasks of a list. A longer one is refused.
	maxCertificates = 20_000
	// maxCertificateFault and maxSerial limit the texts of a node, in bytes. The rest is cut off.
	maxCertificateFault, maxSerial = 400, 40
)

// Certificates are the answers of nodes about the certificates of their tasks.
type Certificates struct {
	byTask   map[id.ID]*modelv1.TaskCertificate
	answered map[id.ID]bool
}

// Of returns nil unless the node of a task has asked for its certificate.
func (c Certificates) Of(task id.ID) *modelv1.TaskCertificate { return c.byTask[task] }

// wantsCertificate reports whether a task has an identity and is meant to run, now or after its predecessor.
func wantsCertificate(snap *store.Snapshot, t *store.Task) bool {
	return !t.Terminal() && t.Desired <= taskstate.Complete && snap.Revision(t.Service, t.Revision).GetTemplate().GetIdentity() != nil
}

// Certificates asks the nodes of those tasks that have an identity.
func (s *Server) Certificates(ctx context.Context, snap *store.Snapshot, tasks []*store.Task) Certificates {
	found, byNode := Certificates{map[id.ID]*modelv1.TaskCertificate{}, map[id.ID]bool{}}, map[id.ID][][]byte{}
	for _, t := range tasks {
		if s.cfg.CallNode != nil && wantsCertificate(snap, t) && lookup.IsReady(snap.Node(t.Node)) {
			byNode[t.Node] = append(byNode[t.Node], t.ID.Bytes())
		}
	}
	ctx, stop := context.WithTimeout(ctx, certificateTimeout)
	defer stop()
	var asked errgroup.Group
	var mu sync.Mutex // guards found
	asked.SetLimit(certificateNodes)
	for node, ids := range byNode {
		asked.Go(func() error {
			answer := &workloadv1.ListCertificatesResponse{}
			if s.cfg.CallNode(ctx, node, dispatchv1.StreamKind_STREAM_KIND_LIST_CERTIFICATES, &workloadv1.ListCertificatesRequest{Tasks: ids}, answer) == nil {
				mu.Lock()
				defer mu.Unlock()
				found.add(snap, node, answer)
			}
			return nil
		})
	}
	_ = asked.Wait() // no function returns an error
	return found
}

// add takes from the answer of a node, which can be compromised, only what concerns its own tasks.
func (c Certificates) add(snap *store.Snapshot, node id.ID, answer *workloadv1.ListCertificatesResponse) {
	c.answered[node] = true
	for _, x := range answer.GetCertificates() {
		if t := snap.Task(id.Of(x.GetTask())); t != nil && t.Node == node {
			c.byTask[t.ID] = &modelv1.TaskCertificate{
				Task: x.GetTask(), State: x.GetState(), NotAfter: x.GetNotAfter(), Serial: rpc.OneLine(x.GetSerial(), maxSerial), Fault: rpc.OneLine(x.GetFault(), maxCertificateFault),
			}
		}
	}
}

// describe returns the certificate of a task, or why it has none.
func (c Certificates) describe(snap *store.Snapshot, t *store.Task) *modelv1.TaskCertificate {
	none := &modelv1.TaskCertificate{Task: t.ID.Bytes(), State: modelv1.CertificateState_CERTIFICATE_STATE_NONE}
	switch {
	case c.Of(t.ID) != nil:
		return c.Of(t.ID)
	case t.Node.IsZero():
		none.Fault = "the task has no node yet"
	case snap.AssignedState(t) < taskstate.Running:
		none.Fault = "the task waits for its turn to start"
	case !c.answered[t.Node]:
		none.State, none.Fault = modelv1.CertificateState_CERTIFICATE_STATE_UNSPECIFIED, "its node does not answer"
	default:
		none.Fault = "its container does not run"
	}
	return none
}

// ListServiceCertificates returns the certificates of the tasks of one service, or of all.
func (s *Server) ListServiceCertificates(ctx context.Context, msg *controlv1.ListServiceCertificatesRequest) (*controlv1.ListServiceCertificatesResponse, error) {
	snap := s.snapshot()
	services := slices.Collect(snap.Services())
	if msg.GetRef() != "" {
		svc, err := lookup.Service(snap, msg.GetRef())
		if err != nil {
			return nil, err
		}
		services = []*modelv1.Service{svc}
	}
	slices.SortFunc(services, func(a, b *modelv1.Service) int { return cmp.Compare(a.GetSpec().GetName(), b.GetSpec().GetName()) })
	var tasks []*store.Task
	for _, svc := range services {
		own := slices.DeleteFunc(slices.Collect(snap.TasksByService(id.Of(svc.GetId()))), func(t *store.Task) bool { return !wantsCertificate(snap, t) })
		slices.SortStableFunc(own, func(a, b *store.Task) int { return cmp.Compare(a.Slot, b.Slot) })
		tasks = append(tasks, own...)
	}
	if len(tasks) > maxCertificates {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "list the certificates of %d tasks: at most %d", len(tasks), maxCertificates), "name a service")
	}
	found, resp := s.Certificates(ctx, snap, tasks), &controlv1.ListServiceCertificatesResponse{}
	for _, t := range tasks {
		view := &controlv1.ServiceCertificateView{TaskName: display.TaskName(snap, t), Certificate: found.describe(snap, t)}
		if !t.Node.IsZero() {
			view.NodeName = display.NodeNameOf(snap, t.Node)
		}
		resp.Certificates = append(resp.Certificates, view)
	}
	return resp, nil
}
