package nodes

import (
	"context"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// copyClient is the server's end of a client that copies files to a task, or from one.
type copyClient struct {
	grpc.ServerStream
	ctx context.Context
}

func (c copyClient) Context() context.Context { return c.ctx }

func (copyClient) Send(*controlv1.CopyToResponse) error { return nil }

func (copyClient) Recv() (*controlv1.CopyToRequest, error) {
	return &controlv1.CopyToRequest{Start: &controlv1.CopyToStart{Ref: "web.1", Path: "/etc"}}, nil
}

type copyFromClient struct{ copyClient }

func (copyFromClient) Send(*controlv1.CopyFromResponse) error { return nil }

// TestNoContainerIsUsedWithoutARecord uses a container in each way while the audit trail cannot be written.
func TestNoContainerIsUsedWithoutARecord(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	w.Task(21, w.PutService(web()), 1, 2, taskstate.Running)
	w.cfg.OpenNode = func(context.Context, id.ID, dispatchv1.StreamKind, proto.Message) (Stream, error) {
		t.Error("a stream to the node was opened")
		return nil, rpc.Errorf(errdefs.ErrInternal, "must not be called")
	}
	asked := 0
	w.cfg.RecordUse = func(context.Context, rpc.Caller, *logv1.AuditEvent) error {
		asked++
		return rpc.Errorf(errdefs.ErrUnavailable, "no leader")
	}
	for name, use := range map[string]func() error{
		"exec": func() error {
			_, err := w.exec(&controlv1.ExecStart{Ref: "web.1", Command: []string{"sh"}})
			return err
		},
		"copy from": func() error {
			return w.CopyFrom(&controlv1.CopyFromRequest{Ref: "web.1", Path: "/etc"}, copyFromClient{copyClient{ctx: w.Ctx()}})
		},
		"forward": func() error { return w.forward("web", 80) },
		"copy to": func() error { return w.CopyTo(copyClient{ctx: w.Ctx()}) },
	} {
		before := asked
		if err := use(); !errdefs.IsUnavailable(err) || asked != before+1 {
			t.Errorf("%s: %v after %d attempts to record it, want the error of the first one", name, err, asked-before)
		}
	}
}

func TestTheTrailDoesNotSayThatAUseSucceeded(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	w.Task(21, w.PutService(web()), 1, 2, taskstate.Running)
	w.cfg.OpenNode = func(context.Context, id.ID, dispatchv1.StreamKind, proto.Message) (Stream, error) {
		return nil, rpc.Errorf(errdefs.ErrFailedPrecondition, "node is down")
	}
	var use *logv1.AuditEvent
	w.cfg.RecordUse = func(_ context.Context, _ rpc.Caller, e *logv1.AuditEvent) error { use = e; return nil }
	if _, err := w.exec(&controlv1.ExecStart{Ref: "web.1", Command: []string{"sh"}}); err == nil {
		t.Fatal("no error from a node that is down")
	}
	if !use.GetRequested() || !strings.HasPrefix(use.GetObjects()[0].GetBecame(), "asked to run ") {
		t.Errorf("the record is %v, want a request", use)
	}
}

func TestAnotherSpellingDoesNotHideAFile(t *testing.T) {
	t.Parallel()
	long := "/" + strings.Repeat("x/", 200)
	for name, want := range map[string]string{
		"sh": "sh",
		strings.Repeat("/.", 500) + "/etc/shadow": "/etc/shadow",
		"/tmp/../etc//shadow":                     "/etc/shadow",
		"a\x1b[2J":                                "a?[2J",
	} {
		if got := usedName(name); got != want {
			t.Errorf("usedName(%.40q) = %q, want %q", name, got, want)
		}
	}
	if a, b := usedName(long+"a"+long+"shadow"), usedName(long+"b"+long+"shadow"); a == b || !strings.Contains(a, "/shadow") || len(a) > maxUsedName {
		t.Errorf("two long names have the records %q and %q, want different ones with the end", a, b)
	}
}

func TestTheTrailNamesTheProgramThatRuns(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	w.Task(21, w.PutService(web()), 1, 2, taskstate.Running)
	w.cfg.OpenNode = func(context.Context, id.ID, dispatchv1.StreamKind, proto.Message) (Stream, error) {
		return nil, rpc.Errorf(errdefs.ErrUnavailable, "no node")
	}
	for program, want := range map[string]string{
		"sh":                                   "sh",
		"./sh":                                 "./sh",
		"/":                                    "/",
		"/link/../bin/true":                    "/link/../bin/true",
		strings.Repeat("/.", 500) + "//bin/sh": "/bin/sh",
	} {
		got := ""
		w.cfg.RecordUse = func(_ context.Context, _ rpc.Caller, e *logv1.AuditEvent) error {
			got = e.GetObjects()[0].GetBecame()
			return nil
		}
		if _, err := w.exec(&controlv1.ExecStart{Ref: "web.1", Command: []string{program}}); got != "asked to run "+want {
			t.Errorf("%.40q: got the record %q and %v, want %q", program, got, err, want)
		}
	}
}
