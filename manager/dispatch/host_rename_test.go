package dispatch

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// retarget gives the service ping a new target revision.
func (r *replica) retarget(template *modelv1.TaskTemplate) {
	svc := proto.CloneOf(r.Snapshot().Service(nodeN(50)))
	svc.LastRevision++
	svc.Target = svc.GetLastRevision()
	r.do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}},
		&logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{Service: svc.GetId(), Number: svc.GetTarget(), Template: template}}})
}

func constrained(constraint string) *modelv1.TaskTemplate {
	return &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{}, Placement: &modelv1.Placement{Constraints: []string{constraint}}}
}

func TestANodeKeepsItsNameOnlyForServicesThatNeedIt(t *testing.T) {
	t.Parallel()
	const name = "{{.Node.Hostname}}"
	running := func(hostname string, mounts ...*modelv1.Mount) *modelv1.TaskTemplate {
		return &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Hostname: hostname, Mounts: mounts}}
	}
	elsewhere := running("", &modelv1.Mount{Source: "d-" + name})
	elsewhere.Placement = constrained("node.role==manager").GetPlacement()
	for what, tt := range map[string]struct {
		template *modelv1.TaskTemplate
		chosen   bool
		want     string
	}{
		"a constraint on the name":           {template: constrained("node.hostname==OLD"), want: "old"},
		"a constraint against the name":      {template: constrained("node.hostname!=old"), want: "old"},
		"a constraint against the new name":  {template: constrained("node.hostname!=new"), want: "old"},
		"a constraint on the new name":       {template: constrained("node.hostname==new"), want: "new"},
		"a constraint on a label":            {template: constrained("node.labels.x==old"), want: "new"},
		"a name that the operator chose":     {template: constrained("node.hostname==old"), chosen: true, want: "new"},
		"a volume with the name":             {template: running("", &modelv1.Mount{Source: "d-" + name, ReadOnly: true}), want: "old"},
		"such a volume on other nodes":       {template: elsewhere, want: "new"},
		"a volume without the name":          {template: running("", &modelv1.Mount{Source: "d"}), want: "new"},
		"a host name beside data":            {template: running(name, &modelv1.Mount{Source: "d"}), want: "old"},
		"a host name beside read-only files": {template: running(name, &modelv1.Mount{Source: "/", ReadOnly: true}), want: "new"},
	} {
		r := newReplica(t)
		r.service()
		r.do(nodeObservationOp(nodeN(1), nil, &modelv1.NodeDescription{Hostname: "old"}))
		r.retarget(tt.template)
		want := &modelv1.NodeDescription{Hostname: tt.want}
		if tt.want == "old" {
			want.Rename = &modelv1.HostRename{Hostname: "new", Services: []string{"ping"}}
		}
		reported := sanitizeDescription(&modelv1.NodeDescription{Hostname: "new", HostnameChosen: tt.chosen})
		if got := withNeededHostname(r.Snapshot(), nodeN(1), reported); !proto.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", what, got, want)
		}
	}
}

func TestARenameWaitsAtEachLevelAndEndsWithTheLastServiceThatNeedsTheName(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		want := func(step, hostname string, services ...string) {
			t.Helper()
			time.Sleep(2 * time.Second)
			synctest.Wait()
			if d := r.Snapshot().Node(nodeN(1)).GetDescription(); d.GetHostname() != hostname || !slices.Equal(d.GetRename().GetServices(), services) {
				t.Errorf("%s: got %v, want the name %s for %q", step, d, hostname, services)
			}
		}
		r.service()
		r.retarget(constrained("node.hostname==dev01"))
		follower.open(ctx, t, 1, opening(1))
		want("at first", "dev01")

		renamed := opening(2)
		renamed.Description.Hostname = "new"
		a := follower.open(ctx, t, 1, renamed)
		want("below level 7", "dev01")
		r.raiseLevel(featurelevel.Seventh)
		want("at level 7", "dev01", "ping")

		r.task(10, 1)
		assigned := a.until("the task", func(m *dispatchv1.SessionResponse) bool { return len(m.GetAssignments().GetPut()) > 0 })
		if got := assigned.GetAssignments().GetPut()[0].GetNodeHostname(); got != "dev01" {
			t.Errorf("a new task gets the host name %q, want dev01", got)
		}
		r.retarget(constrained("node.labels.disk==ssd"))
		want("without the constraint", "new")
	})
}
