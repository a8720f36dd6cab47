package virtualtime

import (
	"slices"
	"time"

	"github.com/containerd/errdefs"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// noDeadline lets the tasks of a drained node wait for ever.
const noDeadline time.Duration = -1

// memory returns a reservation. Each host has 8 GiB.
func memory(gib int64) *modelv1.Resources { return &modelv1.Resources{MemoryBytes: gib << 30} }

func globalService(name string) *modelv1.ServiceSpec {
	return &modelv1.ServiceSpec{Name: name, Mode: &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}}
}

// scaleTo returns a change of the replicas. It leaves a global service as it is.
func scaleTo(replicas uint64) func(*controlv1.UpdateServiceRequest) {
	return func(q *controlv1.UpdateServiceRequest) {
		if r := q.GetSpec().GetReplicated(); r != nil {
			r.Replicas = replicas
		}
	}
}

func toImage(image string) func(*controlv1.UpdateServiceRequest) {
	return func(q *controlv1.UpdateServiceRequest) { q.Template.Container.Image = image }
}

func (h *host) createFrom(spec *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) {
	h.c.t.Helper()
	ctx, stop := h.c.within(5 * time.Second)
	defer stop()
	if _, err := h.control().CreateService(ctx, &controlv1.CreateServiceRequest{RequestId: requestID(), Spec: spec, Template: tpl}); err != nil {
		h.c.t.Fatalf("create %s: %v", spec.GetName(), err)
	}
}

// mustEdit is edit for a change that the managers must accept. Like ctl, it reads the service again if the planner has changed it.
func (h *host) mustEdit(service string, change func(*controlv1.UpdateServiceRequest)) {
	h.c.t.Helper()
	err := h.edit(service, change)
	for try := 1; try < 5 && (errdefs.IsConflict(err) || errdefs.IsAborted(err)); try++ {
		err = h.edit(service, change)
	}
	if err != nil {
		h.c.t.Fatalf("update %s: %v", service, err)
	}
}

// changeNode sends req for the node of a host.
func (h *host) changeNode(of *host, req *controlv1.UpdateNodeRequest) error {
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	req.RequestId, req.Ref = requestID(), of.id.String()
	_, err := h.control().UpdateNode(ctx, req)
	return err
}

// mustChangeNode sends req with the deadline of "ctl node update".
func (h *host) mustChangeNode(of *host, req *controlv1.UpdateNodeRequest) {
	h.c.t.Helper()
	deadline := int64(2 * time.Minute)
	req.Deadline = &deadline
	if err := h.changeNode(of, req); err != nil {
		h.c.t.Fatalf("update the node %s: %v", of.name, err)
	}
}

func (h *host) setAvailability(of *host, a modelv1.Availability) {
	h.c.t.Helper()
	h.mustChangeNode(of, &controlv1.UpdateNodeRequest{Availability: &a})
}

func (h *host) explain(ref string) []*controlv1.Finding {
	h.c.t.Helper()
	ctx, stop := h.c.within(30 * time.Second)
	defer stop()
	resp, err := h.control().Explain(ctx, &controlv1.ExplainRequest{Ref: ref})
	if err != nil {
		h.c.t.Fatalf("explain %s: %v", ref, err)
	}
	return resp.GetFindings()
}

// reboot cuts the power of the host and starts it again at once.
func (h *host) reboot() {
	h.kill()
	h.containers.Reboot()
	h.boot()
	h.start()
}

// busyWorker returns the first worker that runs a container.
func busyWorker(ws []*host) *host {
	return ws[slices.IndexFunc(ws, func(w *host) bool { return len(w.containers.Running()) > 0 })]
}
