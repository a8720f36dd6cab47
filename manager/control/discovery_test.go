package control

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestDiscoveryShowsNoSettings puts a word into everything that only viewers may see.
func TestDiscoveryShowsNoSettings(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	req := web()
	c := req.GetTemplate().GetContainer()
	c.Labels, c.Env, c.Args = map[string]string{"visible": "yes"}, []string{"KEY=hush"}, []string{"--token=hush"}
	x := w.Create(req)
	w.Task(100, x, 1, 1, taskstate.Running)
	w.Do(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{
		Task: num(100).Bytes(), Node: num(1).Bytes(), Status: &modelv1.TaskStatus{State: taskstate.Failed, Error: "hush"},
	}}})
	n := proto.CloneOf(w.snapshot().Node(num(1)))
	n.JoinedFrom = "hush"
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: n}})
	for _, tt := range []struct {
		role modelv1.UserRole
		sees bool
	}{{modelv1.UserRole_USER_ROLE_DISCOVERY, false}, {modelv1.UserRole_USER_ROLE_VIEWER, true}, {modelv1.UserRole_USER_ROLE_UNSPECIFIED, true}} {
		ctx := rpc.WithCaller(t.Context(), rpc.Caller{Kind: rpc.User, User: "socket:/run/docker.sock", UserRole: tt.role, SocketNode: num(1)})
		services, err1 := w.ListServices(ctx, &controlv1.ListServicesRequest{})
		service, err2 := w.GetService(ctx, &controlv1.GetServiceRequest{Ref: "web"})
		tasks, err3 := w.ListTasks(ctx, &controlv1.ListTasksRequest{})
		nodes, err4 := w.ListNodes(ctx, &controlv1.ListNodesRequest{})
		node, err5 := w.GetNode(ctx, &controlv1.GetNodeRequest{Ref: "self"})
		for i, answer := range []struct {
			proto.Message
			err           error
			always, hides string
		}{{services, err1, "visible", "hush"}, {service, err2, "visible", "hush"}, {tasks, err3, "web", "hush"}, {nodes, err4, "dev01", "hush"}, {node, err5, "dev01", "hush"}} {
			text := fmt.Sprint(answer.Message)
			if answer.err != nil || !strings.Contains(text, answer.always) || strings.Contains(text, answer.hides) != tt.sees {
				t.Errorf("role %v, answer %d: %v; it contains %q: %t, want %t", tt.role, i, answer.err, answer.hides, !tt.sees, tt.sees)
			}
		}
	}
}
