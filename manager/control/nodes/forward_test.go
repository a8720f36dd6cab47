package nodes

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

type forwardClient struct {
	copyClient
	start *controlv1.ForwardStart
}

func (forwardClient) Send(*controlv1.ForwardResponse) error { return nil }

func (c forwardClient) Recv() (*controlv1.ForwardRequest, error) {
	return &controlv1.ForwardRequest{Start: c.start}, nil
}

func (w *world) forward(ref string, port uint32) error {
	return w.Forward(forwardClient{copyClient{ctx: w.Ctx()}, &controlv1.ForwardStart{Ref: ref, Port: port}})
}

func TestAForwardIsRecordedAndGoesToTheLowestSlotThatServes(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	service := w.PutService(web())
	w.Task(21, service, 1, 2, taskstate.Failed)
	w.Task(22, service, 2, 2, taskstate.Starting)
	w.Task(23, service, 4, 3, taskstate.Running)
	w.Task(24, service, 3, 2, taskstate.Running)
	var used *logv1.AuditObject
	w.cfg.RecordUse = func(_ context.Context, _ rpc.Caller, e *logv1.AuditEvent) error { used = e.GetObjects()[0]; return nil }
	w.cfg.OpenNode = func(context.Context, id.ID, dispatchv1.StreamKind, proto.Message) (Stream, error) {
		return nil, fmt.Errorf("%s %s", used.GetName(), used.GetBecame())
	}
	for _, tt := range []struct {
		ref  string
		port uint32
		want string
	}{
		{"web", 80, "web.3 asked to connect to port 80"},
		{"web.2", 81, "web.2 asked to connect to port 81"},
		{"web", 0, "<nil>"},
		{"web.1", 0, "is not running"},
		{"db", 0, "not found"},
		{"", 80, "a task must be named"},
		{"web", 65616, "want 1 to 65535"},
	} {
		if got := fmt.Sprint(w.forward(tt.ref, tt.port)); !strings.Contains(got, tt.want) {
			t.Errorf("%q, port %d: got %s, want %s", tt.ref, tt.port, got, tt.want)
		}
	}
}
