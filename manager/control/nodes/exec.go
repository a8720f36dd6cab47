package nodes

import (
	"context"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// maxExecBytes limits the command line and the environment of a program, as Linux does by default
// for all its strings together.
const maxExecBytes = 2 << 20

// Exec runs a program in the container of a task and connects the client with it.
func (s *Server) Exec(client grpc.BidiStreamingServer[controlv1.ExecRequest, controlv1.ExecResponse]) error {
	first, err := client.Recv()
	if err != nil {
		return err
	}
	start := first.GetStart()
	if err := checkExec(start); err != nil {
		return err
	}
	program := "the command of its job"
	if !start.GetTaskCommand() {
		program = usedProgram(start.GetCommand()[0])
	}
	node, err := s.openTask(client.Context(), dispatchv1.StreamKind_STREAM_KIND_EXEC, start, &start.Ref, "asked to run "+program)
	if err != nil {
		return err
	}
	defer node.Close()
	go relayRequests(client, node) // ends with the client's stream
	return relayAnswers(node, client)
}

func checkExec(start *controlv1.ExecStart) error {
	var fs faults.List
	if start.GetTaskCommand() {
		fs.Check(len(start.GetCommand()) == 0 && !start.GetDetach(), "the command of a job cannot be replaced or detached")
	} else {
		fs.Check(len(start.GetCommand()) > 0 && start.GetCommand()[0] != "", "the command is missing")
	}
	fs.Check(proto.Size(start) <= maxExecBytes, "the command and its environment have %d bytes: at most %d", proto.Size(start), maxExecBytes)
	fs.Check(start.GetDir() == "" || start.GetDir()[0] == '/', "working directory %.100q: want an absolute path", start.GetDir())
	fs.Check(!start.GetDetach() || !start.GetStdin(), "a detached program has no input")
	return fs.Err("exec")
}

// checkUse returns an error if this manager cannot look into containers.
func (s *Server) checkUse() error {
	if s.cfg.OpenNode == nil {
		return rpc.Errorf(errdefs.ErrNotImplemented, "this manager cannot ask nodes")
	}
	return nil
}

// openTask records the use of the container of a running task, and opens a stream to its node. It
// replaces *ref, which names the task in req, with the task's id.
func (s *Server) openTask(ctx context.Context, kind dispatchv1.StreamKind, req proto.Message, ref *string, use string) (Stream, error) {
	snap := s.snapshot()
	if err := s.checkUse(); err != nil {
		return nil, err
	}
	t, err := lookup.RunningTask(snap, *ref)
	if err != nil {
		return nil, err
	}
	*ref = t.ID.String()
	err = s.cfg.RecordUse.Record(ctx,
		&logv1.AuditObject{Kind: "task", Id: t.ID.Bytes(), Name: display.TaskName(snap, t), Became: use},
		&logv1.AuditObject{Kind: "node", Id: t.Node.Bytes(), Name: display.NodeNameOf(snap, t.Node)})
	if err != nil {
		return nil, err
	}
	return s.cfg.OpenNode(ctx, t.Node, kind, req)
}
