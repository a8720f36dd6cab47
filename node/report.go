package node

import (
	"context"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/streams"
	"github.com/skep-project/skep/internal/report"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/node/metrics"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// reportPart is the number of bytes of a report in one message.
const reportPart = 64 << 10

// ReadReport sends the part of this node for a support file to a local user. It needs no swarm.
func (l *local) ReadReport(req *localv1.ReadReportRequest, stream grpc.ServerStreamingServer[localv1.ReadReportResponse]) error {
	if err := requireLocal(stream.Context()); err != nil {
		return err
	}
	return l.node.sendReport(stream.Context(), req, stream.Send)
}

// readReport sends the part of this node for a support file to a manager.
func (mem *member) readReport(ctx context.Context, request []byte, s *streams.Stream) error {
	req := &localv1.ReadReportRequest{}
	if err := proto.Unmarshal(request, req); err != nil {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "decode the request: %v", err)
	}
	return mem.node.sendReport(ctx, req, func(m *localv1.ReadReportResponse) error { return s.Send(m) })
}

func (n *Node) sendReport(ctx context.Context, req *localv1.ReadReportRequest, send func(*localv1.ReadReportResponse) error) error {
	files := report.Host(ctx, n.reportMask(), time.Now().Add(-time.Duration(req.GetSince())), n.cfg.StateDir, n.cfg.RunDir, n.logDir())
	text, err := metrics.Text(n.sample)
	for _, f := range append(files, report.File{Name: report.Metrics, Text: text, Err: err}) {
		for part := range slices.Chunk([]byte(f.Text), reportPart) {
			if err := send(&localv1.ReadReportResponse{Name: f.Name, Data: part}); err != nil {
				return err
			}
		}
		if f.Err == nil {
			continue
		}
		if err := send(&localv1.ReadReportResponse{Name: f.Name, Error: strings.ToValidUTF8(f.Err.Error(), "?")}); err != nil {
			return err
		}
	}
	return nil
}

// reportMask returns a mask for the values that this node knows: those in its commands and variables, and in the templates
// of its tasks.
func (n *Node) reportMask() *report.Mask {
	m := &report.Mask{}
	m.Keep(n.hostname())
	m.AddSettings("SKEP_FLAGS=" + os.Getenv("SKEP_FLAGS") + " " + n.cfg.UnlockCommand + " " + n.cfg.UnlockSaveCommand + " " + n.cfg.BackupCommand)
	for _, variable := range n.cfg.CredentialHelperEnv {
		if !strings.HasPrefix(variable, "PATH=") && !strings.HasPrefix(variable, "HOME=") {
			m.AddVariables(variable)
		}
	}
	if _, life, _ := n.get(); life != nil {
		containers, _, _ := life.agent.Containers() // an agent that does not run has no templates
		for _, c := range containers {
			m.Learn(c.Spec.Template)
			m.Keep(c.Spec.ServiceName)
		}
	}
	return m
}
