package nodes

import (
	"context"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// LoadImage passes the client's archive of images to a node.
func (s *Server) LoadImage(client grpc.BidiStreamingServer[controlv1.LoadImageRequest, controlv1.LoadImageResponse]) error {
	first, err := client.Recv()
	if err != nil {
		return err
	}
	start := first.GetStart()
	node, err := s.useNode(client.Context(), dispatchv1.StreamKind_STREAM_KIND_LOAD_IMAGE, start, start.GetRef(), "asked to load images")
	if err != nil {
		return err
	}
	defer node.Close()
	go relayRequests(client, node) // ends with the client's stream
	return relayAnswers(node, client)
}

// ReadNodeReport sends the part of a node for a support file to the client.
func (s *Server) ReadNodeReport(msg *controlv1.ReadNodeReportRequest, client grpc.ServerStreamingServer[controlv1.ReadNodeReportResponse]) error {
	req := &localv1.ReadReportRequest{Since: msg.GetReport().GetSince()}
	node, err := s.useNode(client.Context(), dispatchv1.StreamKind_STREAM_KIND_READ_REPORT, req, msg.GetRef(), "asked for its report")
	if err != nil {
		return err
	}
	defer node.Close()
	return eachAnswer(node, func(m *localv1.ReadReportResponse) error {
		return client.Send(&controlv1.ReadNodeReportResponse{Report: m})
	})
}

// useNode records the use of a node in the audit trail, and opens a stream to it.
func (s *Server) useNode(ctx context.Context, kind dispatchv1.StreamKind, req proto.Message, ref, use string) (Stream, error) {
	snap := s.snapshot()
	if s.cfg.OpenNode == nil {
		return nil, rpc.Errorf(errdefs.ErrNotImplemented, "this manager cannot ask nodes")
	}
	n, err := lookup.LiveNode(ctx, snap, s.cfg.Self, ref)
	if err != nil {
		return nil, err
	}
	if err := s.cfg.RecordUse.Record(ctx, &logv1.AuditObject{Kind: "node", Id: n.GetId(), Name: display.NodeName(n), Became: use}); err != nil {
		return nil, err
	}
	return s.cfg.OpenNode(ctx, id.Of(n.GetId()), kind, req)
}
