package dispatch

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// secret stores a secret whose data is its name.
func (r *replica) secret(n byte, name string) {
	r.do(&logv1.Operation{Op: &logv1.Operation_PutFile{PutFile: &modelv1.File{
		Id: nodeN(n).Bytes(), Kind: modelv1.FileKind_FILE_KIND_SECRET, Spec: &modelv1.FileSpec{Name: name}, Data: []byte(name),
	}}})
}

// revisionWith stores a revision that uses a secret.
func (r *replica) revisionWith(number uint64, secret byte) {
	r.do(&logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{
		Service: nodeN(50).Bytes(), Number: number, Template: &modelv1.TaskTemplate{
			Container: &modelv1.ContainerSpec{Image: "alpine"}, Secrets: []*modelv1.FileReference{{File: nodeN(secret).Bytes(), Name: "key"}},
		},
	}}})
}

func (r *replica) reports(task byte, state modelv1.TaskState) {
	r.do(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{
		Task: nodeN(task).Bytes(), Node: nodeN(1).Bytes(), Status: &modelv1.TaskStatus{State: state},
	}}})
}

// changedFiles describes the secrets that a message sends and drops: "+key -key".
func changedFiles(a *dispatchv1.Assignments) string {
	var out []string
	for _, f := range a.GetFiles() {
		out = append(out, "+"+string(f.GetData()))
	}
	for _, o := range a.GetDropObjects() {
		if o.GetKind() == dispatchv1.ObjectKind_OBJECT_KIND_FILE {
			out = append(out, "-"+string(o.GetId()[len(o.GetId())-1:]))
		}
	}
	return strings.Join(out, " ")
}

// TestASecretIsSentOnlyToNodesWithATaskThatStarts checks what each session receives. An agent
// cannot ask for a secret: no message of a session or method for nodes names one.
func TestASecretIsSentOnlyToNodesWithATaskThatStarts(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, leader, follower *manager) {
		r.service()
		r.secret('k', "key")
		r.secret('o', "other")
		r.revisionWith(2, 'k')
		open := func(m *manager, node byte, session uint64) *agent { return m.open(ctx, t, node, opening(session)) }
		want := func(what string, a *dispatchv1.Assignments, want string) {
			t.Helper()
			if got := changedFiles(a); got != want {
				t.Errorf("%s: got the secrets %q, want %q", what, got, want)
			}
		}
		a, other := open(leader, 1, 1), open(follower, 3, 1)
		want("a node without a task", a.nextAssignments(), "")
		want("another node without a task", other.nextAssignments(), "")
		r.taskOf(10, 2)
		want("the first task", a.nextAssignments(), "+key")
		r.taskOf(11, 2)
		want("another task", a.nextAssignments(), "")
		r.reports(10, modelv1.TaskState_TASK_STATE_RUNNING)
		r.reports(11, modelv1.TaskState_TASK_STATE_RUNNING)
		if err := a.Send(&dispatchv1.SessionRequest{Heartbeat: 2}); err != nil {
			t.Fatal(err)
		}
		want("all tasks run", a.nextAssignments(), "-k")
		r.taskOf(12, 2)
		want("a task after that", a.nextAssignments(), "+key")
		r.remove(12)
		want("its end", a.nextAssignments(), "-k")
		a.drop()
		time.Sleep(time.Second)
		want("a new session while all tasks run", open(follower, 1, 2).nextAssignments(), "")
		r.taskOf(13, 2)
		time.Sleep(time.Second)
		want("a new session with a task that starts", open(leader, 1, 3).nextAssignments(), "+key")
	})
}

func TestSecretsComeBeforeTheirTasksInALargeMessage(t *testing.T) {
	t.Parallel()
	big := func(c byte) *dispatchv1.FileData {
		return &dispatchv1.FileData{Id: nodeN(c).Bytes(), Data: bytes.Repeat([]byte{c}, 1000<<10)}
	}
	a := &dispatchv1.Assignments{Put: []*dispatchv1.Assignment{{Task: nodeN(9).Bytes()}}}
	for c := range byte(10) {
		a.Files = append(a.Files, big(c))
	}
	divided := divideAssignments(a)
	var files []*dispatchv1.FileData
	for i, part := range divided {
		if len(part.GetPut()) > 0 && i < len(divided)-1 {
			t.Errorf("part %d of %d has the task", i, len(divided))
		}
		files = append(files, part.GetFiles()...)
	}
	if len(divided) < 2 || !slices.EqualFunc(files, a.GetFiles(), func(a, b *dispatchv1.FileData) bool { return proto.Equal(a, b) }) {
		t.Errorf("%d parts with %d of 10 configs", len(divided), len(files))
	}
}
