package control

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/hostreport"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// inPortWorld runs f in a swarm at level 7. On dev02, smtpd listens on port 25. ufw on dev02 and dev03 closes the ports 80 and 81, and
// only port 80 opens with the usual command. dev01 names a firewall of its own for port 82. A call to a node in silent times out.
func inPortWorld(t *testing.T, f func(w *world, silent map[id.ID]bool)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w, silent := newWorld(t, 3), map[id.ID]bool{}
		for n := range byte(3) {
			w.redescribe(n+1, func(d *modelv1.NodeDescription) { d.Version, d.FeatureLevel = "v1", featurelevel.Seventh })
		}
		w.raiseToSeventh()
		w.setCallNode(func(ctx context.Context, node id.ID, _ dispatchv1.StreamKind, req, resp proto.Message) error {
			question, _ := req.(*dispatchv1.CheckPortsRequest)
			answer, _ := resp.(*dispatchv1.CheckPortsResponse)
			if answer != nil && silent[node] {
				<-ctx.Done()
				return ctx.Err()
			}
			for i, p := range question.GetListened() {
				if node == num(2) && p.GetPublished() == 25 {
					answer.Listeners = append(answer.Listeners, &dispatchv1.CheckPortsResponse_Listener{Port: 99}, &dispatchv1.CheckPortsResponse_Listener{Port: uint32(i), Process: "process smtpd (7)"})
				}
			}
			for i, p := range question.GetClosed() {
				switch number := p.GetPublished(); {
				case node == num(1) && number == 82:
					answer.Closed = append(answer.Closed, &dispatchv1.CheckPortsResponse_Closed{Port: uint32(i), Firewall: "x; reboot", UsualCommand: true})
				case node != num(1) && (number == 80 || number == 81):
					answer.Closed = append(answer.Closed, &dispatchv1.CheckPortsResponse_Closed{Port: uint32(i), Firewall: "ufw", UsualCommand: number == 80})
				}
			}
			return nil
		})
		f(w, silent)
	})
}

func constrained(req *controlv1.CreateServiceRequest, constraint string) *controlv1.CreateServiceRequest {
	req.Template.Placement = &modelv1.Placement{Constraints: []string{constraint}}
	return req
}

func TestANewPortIsNotTakenFromAProcess(t *testing.T) {
	t.Parallel()
	const refusal = "service web: process smtpd (7) on node dev02 listens on port 25, and would lose its clients"
	for name, tt := range map[string]struct {
		req  *controlv1.CreateServiceRequest
		want string
	}{
		"on all nodes":                 {publishing("web", "8080:80", "25:25"), refusal},
		"also without a task there":    {constrained(publishing("web", "25:25"), "node.hostname==dev01"), refusal},
		"in mode host":                 {publishingOnHosts("web", "25:25"), refusal},
		"in mode host on another node": {constrained(publishingOnHosts("web", "25:25"), "node.hostname!=dev02"), ""},
		"another port":                 {publishing("web", "2525:25"), ""},
	} {
		inPortWorld(t, func(w *world, _ map[id.ID]bool) {
			if tt.want != "" {
				w.WantDryRun([]*controlv1.TrialChange{{Request: &controlv1.TrialChange_CreateService{CreateService: tt.req}}}, "0 ports: "+tt.want)
			}
			_, err := w.CreateService(w.Ctx(), tt.req)
			if (err == nil) != (tt.want == "") || err != nil && (err.Error() != tt.want || rpc.HintOf(err) == "") {
				t.Errorf("%s: got %v; want %q", name, err, tt.want)
			}
		})
	}
}

func TestAnUpdateIsRefusedOnlyForAPortThatItAdds(t *testing.T) {
	t.Parallel()
	inPortWorld(t, func(w *world, silent map[id.ID]bool) {
		w.Create(publishing("web", "8080:80"))
		update := func(published ...string) error {
			req := w.Edit("web", func(r *controlv1.UpdateServiceRequest) { r.Spec.Ports = ports(published...) }).GetUpdateService()
			req.RequestId, req.Version = newRequestID(), w.View("web").GetService().GetMeta().GetVersion()
			_, err := w.UpdateService(w.Ctx(), req)
			return err
		}
		if err := update("8080:80", "25:25"); err == nil {
			t.Error("the update has taken port 25; want a refusal")
		}
		silent[num(2)] = true
		began := time.Now()
		if err := update("8080:80", "25:25"); err != nil || time.Since(began) != portCheckTimeout {
			t.Errorf("with a silent node: %v after %v; want success after one timeout", err, time.Since(began))
		}
		silent[num(2)] = false
		time.Sleep(portCheckPause)
		if err := update("8081:80", "25:2525"); err != nil {
			t.Errorf("with the port that the service has: %v; want success", err)
		}
	})
}

func TestAHostPortDoesNotMoveToANodeWhereAProcessHasIt(t *testing.T) {
	t.Parallel()
	inPortWorld(t, func(w *world, _ map[id.ID]bool) {
		w.Create(constrained(publishingOnHosts("web", "25:25"), "node.hostname==dev01"))
		moveTo := func(node string) []*controlv1.TrialChange {
			return []*controlv1.TrialChange{w.Edit("web", func(r *controlv1.UpdateServiceRequest) {
				r.Template.Placement.Constraints = []string{"node.hostname==" + node}
			})}
		}
		w.WantDryRun(moveTo("dev03"))
		w.WantDryRun(moveTo("dev02"), "0 ports: service web: process smtpd (7) on node dev02 listens on port 25")
	})
}

func TestTheCommandThatPublishesAPortNamesTheFirewallsThatCloseIt(t *testing.T) {
	t.Parallel()
	loopback := publishing("web")
	loopback.Spec.Ports = portFrom("80:80", "127.0.0.1")
	for _, tt := range []struct {
		req  *controlv1.CreateServiceRequest
		want string
	}{
		{publishing("web", "80:80", "8080:80"), "service web: ufw on dev02, dev03 admits nobody to 80/tcp; to admit all clients, run there: ufw allow 80/tcp"},
		{publishing("web", "80:80", "81:80"), "service web: ufw on dev02, dev03 admits nobody to 80/tcp, 81/tcp; to see how to admit clients, run there: ctl host check"},
		{constrained(publishingOnHosts("web", "80:80"), "node.hostname==dev03"), "service web: ufw on dev03 admits nobody to 80/tcp; to admit all clients, run there: ufw allow 80/tcp"},
		{publishing("web", "82:80"), "service web: 82/tcp stays closed on dev01, whose kernel lacks a feature; run there: ctl host check"},
		{loopback, ""},
	} {
		inPortWorld(t, func(w *world, _ map[id.ID]bool) {
			resp, err := w.CreateService(w.Ctx(), tt.req)
			got := slices.DeleteFunc(resp.GetWarnings(), func(text string) bool { return !strings.Contains(text, " there") })
			if err != nil || strings.Join(got, "\n") != tt.want {
				t.Errorf("got %q, %v; want %q", got, err, tt.want)
			}
		})
	}
}

func TestTheStatusOfTheLevelListsThePortsThatTheNextOneWouldClose(t *testing.T) {
	inLimitWorld(t, func(w *world) {
		w.redescribe(2, func(d *modelv1.NodeDescription) {
			d.FeatureLevel, d.HostProblems = featurelevel.Seventh, []*modelv1.HostProblem{{Check: hostreport.PublishedPorts, Message: "works without some: ufw closes 80/tcp"}}
		})
		if got, want := featureLevelStatus(w.Snapshot()).GetObstacles(), []string{"dev02: ufw closes 80/tcp"}; !slices.Equal(got, want) {
			t.Errorf("got %q; want %q", got, want)
		}
		w.raiseToSeventh()
		if got := featureLevelStatus(w.Snapshot()).GetObstacles(); len(got) > 0 {
			t.Errorf("at level 7: got %q; want none", got)
		}
	})
}
