package control

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// wantUnconfirmed checks the names of the unconfirmed nodes of a service. A node that is Down has a "!".
func (w *world) wantUnconfirmed(when string, service id.ID, want string) {
	w.Helper()
	var names []string
	for _, n := range newServiceViewer(w.Snapshot()).view(w.Snapshot().Service(service)).GetUnconfirmedNodes() {
		names = append(names, n.GetName()+map[bool]string{true: "!"}[n.GetDown()])
	}
	if got := strings.Join(names, " "); got != want {
		w.Errorf("%s: the unconfirmed nodes are %q, want %q", when, got, want)
	}
}

func (w *world) confirmAll(service id.ID) {
	svc := proto.CloneOf(w.Snapshot().Service(service))
	svc.UnconfirmedNodes = nil
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
}

func TestAChangeThatClosesAPortListsTheNodesThatMustConfirmIt(t *testing.T) {
	inLimitWorld(t, func(w *world) {
		x := w.Create(publishing("web", "80:80", "81:81"))
		publish := func(all, onHosts []*modelv1.PublishedPort) {
			w.warningsOfUpdate(func(r *controlv1.UpdateServiceRequest) { r.Spec.Ports, r.Template.HostPorts = all, onHosts })
		}
		publish(ports("80:80"), nil)
		w.wantUnconfirmed("below level 7", x, "")
		w.raiseToSeventh()
		publish(ports("80:80", "82:82"), ports("90:90"))
		w.wantUnconfirmed("after new ports", x, "")
		w.MarkDown(3, now(w.Snapshot()))
		for _, step := range []struct {
			name         string
			all, onHosts []*modelv1.PublishedPort
		}{
			{"a removed port", ports("80:80"), ports("90:90")},
			{"a new limit", portFrom("80:80", office), ports("90:90")},
			{"a limit of a host port", portFrom("80:80", office), portFrom("90:90", office)},
			{"a removed host port", portFrom("80:80", office), nil},
			{"a port that moves to the hosts", nil, portFrom("80:80", office)},
		} {
			publish(step.all, step.onHosts)
			w.wantUnconfirmed("after "+step.name, x, "dev01 dev02 dev03!")
			publish(step.all, step.onHosts)
			w.wantUnconfirmed("after the repetition of "+step.name, x, "dev01 dev02 dev03!")
			if got := w.FormatAnswer("web"); !strings.Contains(got, "a removed or limited port can still be open on dev01") {
				w.Errorf("after %s, the explanation is:\n%s\nwant the open port", step.name, got)
			}
			w.confirmAll(x)
			publish(step.all, step.onHosts)
			w.wantUnconfirmed("after the confirmation of "+step.name, x, "")
		}
	})
}

func TestOnlyTheNodesBehindAPortMustConfirmTheRemovalOfAService(t *testing.T) {
	inLimitWorld(t, func(w *world) {
		w.raiseToSeventh()
		for i, tt := range []struct {
			req  *controlv1.CreateServiceRequest
			want string
		}{{publishing("web", "80:80"), "dev02"}, {publishingOnHosts("proxy", "81:81"), "dev02"}, {publishing("worker"), ""}} {
			x := w.Create(tt.req)
			w.Task(byte(100+2*i), x, 1, 1, taskstate.Failed)
			w.Task(byte(101+2*i), x, 2, 2, taskstate.Running)
			if _, err := w.RemoveService(w.Ctx(), &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: tt.req.GetSpec().GetName()}); err != nil {
				w.Fatal(err)
			}
			w.wantUnconfirmed(tt.req.GetSpec().GetName(), x, tt.want)
		}
	})
}

func TestARemovedPortInTheNetworkOfTheHostsGetsAWarning(t *testing.T) {
	for network, want := range map[string]bool{"host": true, "isolated": false} {
		t.Run(network, func(t *testing.T) {
			inLimitWorld(t, func(w *world) {
				req := publishingOnHosts("web", "80:80")
				req.Networks = []*controlv1.NetworkRef{{Ref: network}}
				w.Create(req)
				warns := func(published ...string) bool {
					warnings := w.warningsOfUpdate(func(r *controlv1.UpdateServiceRequest) { r.Template.HostPorts = ports(published...) })
					return strings.Contains(warnings, "a removed port stays open")
				}
				if added, removed := warns("80:80", "82:82"), warns("82:82"); added || removed != want {
					w.Errorf("warning for an added port: %v, and for a removed one: %v; want false and %v", added, removed, want)
				}
			})
		})
	}
}
