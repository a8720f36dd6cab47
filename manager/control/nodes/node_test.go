package nodes

import (
	"context"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// loadClient is the server's end of a client that loads images on dev02.
type loadClient struct{ copyClient }

func (loadClient) Send(*controlv1.LoadImageResponse) error { return nil }

func (loadClient) Recv() (*controlv1.LoadImageRequest, error) {
	return &controlv1.LoadImageRequest{Start: &controlv1.LoadImageStart{Ref: "dev02"}}, nil
}

type reportClient struct{ copyClient }

func (reportClient) Send(*controlv1.ReadNodeReportResponse) error { return nil }

func TestNoNodeIsUsedWithoutARecord(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	w.cfg.OpenNode = func(context.Context, id.ID, dispatchv1.StreamKind, proto.Message) (Stream, error) {
		t.Error("a stream to the node was opened")
		return nil, rpc.Errorf(errdefs.ErrInternal, "must not be called")
	}
	var recorded string
	w.cfg.RecordUse = func(_ context.Context, _ rpc.Caller, use *logv1.AuditEvent) error {
		recorded = use.GetObjects()[0].GetName() + " " + use.GetObjects()[0].GetBecame()
		return rpc.Errorf(errdefs.ErrUnavailable, "no leader")
	}
	for want, use := range map[string]func() error{
		"dev02 asked to load images": func() error { return w.LoadImage(loadClient{copyClient{ctx: w.Ctx()}}) },
		"dev02 asked for its report": func() error {
			return w.ReadNodeReport(&controlv1.ReadNodeReportRequest{Ref: "dev02"}, reportClient{copyClient{ctx: w.Ctx()}})
		},
	} {
		if err := use(); !errdefs.IsUnavailable(err) || recorded != want {
			t.Errorf("got %v after the record %q, want the error of the record %q", err, recorded, want)
		}
	}
}
