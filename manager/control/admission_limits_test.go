package control

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmcheck"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const office = "192.168.7.0/24"

// portFrom returns a list with one port, which has these clients.
func portFrom(text string, from ...string) []*modelv1.PublishedPort {
	all := ports(text)
	all[0].From = from
	return all
}

// inLimitWorld runs f in a swarm of three nodes.
func inLimitWorld(t *testing.T, f func(*world)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		for n := range byte(3) {
			w.redescribe(n+1, func(d *modelv1.NodeDescription) {
				d.Version, d.WireguardKey = "v1", []byte{n + 1}
			})
		}
		f(w)
	})
}

func (w *world) redescribe(n byte, change func(*modelv1.NodeDescription)) {
	node := proto.CloneOf(w.Snapshot().Node(swarmtest.Num(n)))
	change(node.GetDescription())
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: node.GetId(), Description: node.GetDescription(), Status: node.GetStatus()}}})
}

// warningsOfUpdate updates the service web, and returns the warnings.
func (w *world) warningsOfUpdate(change func(*controlv1.UpdateServiceRequest)) string {
	w.Helper()
	req := w.Edit("web", change).GetUpdateService()
	req.RequestId, req.Version = newRequestID(), w.View("web").GetService().GetMeta().GetVersion()
	resp, err := w.UpdateService(w.Ctx(), req)
	if err != nil {
		w.Fatal(err)
	}
	return strings.Join(resp.GetWarnings(), "\n")
}

// wantClients checks the clients of the only port of web.
func (w *world) wantClients(when string, want ...string) {
	w.Helper()
	v := w.View("web")
	if got := portspec.All(v.GetService().GetSpec(), v.GetTemplate()); len(got) != 1 || !slices.Equal(got[0].GetFrom(), want) {
		w.Errorf("%s: got the ports %v, want one from %v", when, got, want)
	}
}

// finishUpdates lets the swarm work for a minute. The tasks with the image "broken" fail.
func (w *world) finishUpdates() {
	for range 10 {
		w.Settle(func(t *store.Task) *modelv1.TaskStatus {
			if strings.Contains(w.Snapshot().Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetImage(), "broken") {
				return &modelv1.TaskStatus{State: taskstate.Failed}
			}
			return &modelv1.TaskStatus{State: taskstate.Running}
		})
		w.Pass(6 * time.Second)
	}
}

func TestARequestWithoutFromKeepsTheLimitAndWarns(t *testing.T) {
	inLimitWorld(t, func(w *world) {
		w.OneWeb(func(r *controlv1.CreateServiceRequest) { r.Spec.Ports = portFrom("5432:5432", office, office) })
		for _, tt := range []struct {
			name            string
			everyNode, host []*modelv1.PublishedPort
		}{
			{"the same port", ports("5432:5432"), nil},
			{"another number", ports("5433:5432"), nil},
			{"mode host", nil, ports("5433:5432")},
			{"the same host port", nil, ports("5433:5432")},
			{"every node again, with a chosen number", ports("5432"), nil},
		} {
			got := w.warningsOfUpdate(func(r *controlv1.UpdateServiceRequest) { r.Spec.Ports, r.Template.HostPorts = tt.everyNode, tt.host })
			if !strings.Contains(got, "only "+office+" can connect to port") || !strings.Contains(got, "from=all") {
				w.Errorf("%s: got the warnings %q, want the limit and how to remove it", tt.name, got)
			}
			w.wantClients(tt.name, office)
		}
		got := w.warningsOfUpdate(func(r *controlv1.UpdateServiceRequest) { r.Spec.Ports[0].From = []string{"all"} })
		if w.wantClients("from=all"); !strings.Contains(got, "all clients can now connect") {
			w.Errorf("got the warnings %q, want one of the open port", got)
		}
	})
}

func TestAnOpenPortToTheTargetOfALimitedOneIsRefused(t *testing.T) {
	inLimitWorld(t, func(w *world) {
		w.OneWeb(func(r *controlv1.CreateServiceRequest) { r.Spec.Ports = ports("5432:5432", "80:80") })
		err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template.HostPorts = portFrom("5433:5432", office) })
		w.WantRefusal(err, errdefs.IsInvalidArgument, "ports 5432, 5433 lead to port 5432 of the containers, so they need the same clients", "")
	})
}

func TestARollbackRestoresHostPortsThatFitThePresentPorts(t *testing.T) {
	type change = func(*controlv1.UpdateServiceRequest)
	publish := func(everyNode, host []*modelv1.PublishedPort) change {
		return func(r *controlv1.UpdateServiceRequest) { r.Spec.Ports, r.Template.HostPorts = everyNode, host }
	}
	fails := func(r *controlv1.UpdateServiceRequest) {
		publish(ports("7001:80"), nil)(r)
		r.Template.Container.Image, r.Spec.Update.FailureAction = "broken", modelv1.FailureAction_FAILURE_ACTION_ROLLBACK
	}
	for name, tt := range map[string]struct {
		from    []string
		changes []change
		want    string
	}{
		"another target was opened": {[]string{office}, []change{publish(nil, portFrom("7001:443", "all")), asRollback}, "[7001:80@" + office + "]"},
		"the target was limited later": {
			nil, []change{publish(nil, nil), publish(portFrom("7002:80", office), nil), asRollback}, "[7002:80@" + office + " 7001:80@" + office + "]",
		},
		"every node has the port":             {nil, []change{publish(ports("7001:80"), nil), asRollback}, "[7001:80]"},
		"every node got the port later":       {nil, []change{publish(nil, nil), publish(ports("7001:80"), nil), asRollback}, "[7001:80]"},
		"the update to every node has failed": {nil, []change{fails}, "[7001:80]"},
	} {
		t.Run(name, func(t *testing.T) {
			inLimitWorld(t, func(w *world) {
				w.OneWeb(func(r *controlv1.CreateServiceRequest) { r.Template.HostPorts = portFrom("7001:80", tt.from...) })
				w.finishUpdates()
				for _, change := range tt.changes {
					w.warningsOfUpdate(change)
					w.finishUpdates()
				}
				v := w.View("web")
				got, state := describeClients(portspec.All(v.GetService().GetSpec(), v.GetTemplate())), v.GetService().GetUpdate().GetState()
				if got != tt.want || state != modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED {
					w.Errorf("got %s in the state %s, want %s after a completed rollback", got, state, tt.want)
				}
				w.warningsOfUpdate(func(r *controlv1.UpdateServiceRequest) { r.Template.Force++ }) // must be accepted
			})
		})
	}
}

func TestAnUpdateSaysWhenItsLimitDoesNotWork(t *testing.T) {
	inLimitWorld(t, func(w *world) {
		w.OneWeb(func(r *controlv1.CreateServiceRequest) { r.Spec.Ports = ports("80:80") })
		w.finishUpdates()
		var home byte
		for t := range w.Snapshot().Tasks() {
			home = t.Node[15]
		}
		other := home%3 + 1
		want := func(when, want string, ports []*modelv1.PublishedPort) {
			w.Helper()
			got := phrase.LimitFaults(strings.Split(w.warningsOfUpdate(func(r *controlv1.UpdateServiceRequest) { r.Spec.Ports = ports }), "\n"))
			if (got == "") != (want == "") || !strings.Contains(got, want) {
				w.Errorf("%s: got the faults %q, want %q", when, got, want)
			}
		}
		want("all nodes are ready", "", portFrom("80:80", "10.0.0.1"))
		w.MarkDown(other, now(w.Snapshot()))
		want("a node is down", "can serve the previous clients", portFrom("80:80", office))
		want("the same clients", "", portFrom("80:80", office))
		want("a port that the node never had", "", portFrom("81:81", office))
	})
}

func TestALimitWithAllAddressesIsExplainedAsOpen(t *testing.T) {
	inLimitWorld(t, func(w *world) {
		w.OneWeb(func(r *controlv1.CreateServiceRequest) { r.Spec.Ports = portFrom("80:80", "0.0.0.0/0", "::/0") })
		if got := w.FormatAnswer("web"); !strings.Contains(got, "all machines can connect to port 80") || strings.Contains(got, "refuse all other clients") {
			w.Errorf("got:\n%s\nwant an open port", got)
		}
	})
}

func TestPort53IsRefusedIfOnlyLoopbackMayConnect(t *testing.T) {
	inLimitWorld(t, func(w *world) {
		w.OneWeb(func(r *controlv1.CreateServiceRequest) { r.Spec.Ports = portFrom("53:53", "127.0.0.1", office) })
		err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Spec.Ports = portFrom("53:53", "127.0.0.1", "::1") })
		if err == nil || !strings.Contains(err.Error(), "port 53 for loopback only") {
			w.Errorf("got %v, want a refusal, because no client could connect", err)
		}
	})
}

func TestNoRollbackRemovesTheLimitOfAHostPort(t *testing.T) {
	limitWith := func(image string, canaries uint64) func(*controlv1.UpdateServiceRequest) {
		return func(r *controlv1.UpdateServiceRequest) {
			r.Template.Container.Image, r.Template.HostPorts, r.Canaries = image, portFrom("80:80", office), canaries
			r.Spec.Update.FailureAction = modelv1.FailureAction_FAILURE_ACTION_ROLLBACK
		}
	}
	for name, requests := range map[string][]func(*controlv1.UpdateServiceRequest){
		"manual":      {limitWith("web:2", 0), asRollback},
		"three times": {limitWith("web:2", 0), asRollback, asRollback, asRollback},
		"automatic":   {limitWith("broken", 0)},
		"of canaries": {limitWith("web:2", 1), asRollback},
	} {
		t.Run(name, func(t *testing.T) {
			inLimitWorld(t, func(w *world) {
				w.ThreeWebs(func(r *controlv1.CreateServiceRequest) { r.Template.HostPorts = ports("80:80") })
				w.finishUpdates()
				for _, change := range requests {
					w.warningsOfUpdate(change)
					w.finishUpdates()
					w.wantClients("after a request", office)
				}
				v := w.View("web")
				if image, state := v.GetTemplate().GetContainer().GetImage(), v.GetService().GetUpdate().GetState(); image != swarmtest.WebImage || state != modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED {
					w.Errorf("got the image %s in the state %s, want a completed rollback to the first one", image, state)
				}
			})
		})
	}
}

func TestTheNetworkOfTheHostCannotHaveALimitedPort(t *testing.T) {
	inLimitWorld(t, func(w *world) {
		w.OneWeb(func(r *controlv1.CreateServiceRequest) {
			r.Template.HostPorts, r.Networks = ports("80:80"), []*controlv1.NetworkRef{{Ref: "host"}}
		})
		w.finishUpdates()
		limit := func(r *controlv1.UpdateServiceRequest) { r.Template.HostPorts = portFrom("80:80", office) }
		if err := w.Update("web", limit); !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "cannot be limited") {
			w.Errorf("got %v, want a refusal", err)
		}
		got := w.warningsOfUpdate(func(r *controlv1.UpdateServiceRequest) {
			limit(r)
			r.NetworksAdd = []*controlv1.NetworkRef{{Ref: "isolated"}}
		})
		if previous := w.View("web").GetService().GetPrevious(); previous != 0 || !strings.Contains(got, "cannot roll back to it") {
			w.Errorf("got the previous revision %d and the warnings %q, want no way back to the open port", previous, got)
		}
	})
}

func TestTheNodesThatDoNotKeepALimitAreNamed(t *testing.T) {
	inLimitWorld(t, func(w *world) {
		w.OneWeb(func(r *controlv1.CreateServiceRequest) { r.Spec.Ports = ports("80:80") })
		w.MarkDown(3, now(w.Snapshot()))
		got := w.warningsOfUpdate(func(r *controlv1.UpdateServiceRequest) { r.Spec.Ports, r.Template.Force = portFrom("80:80", office), 1 })
		got += "\n" + w.FormatAnswer("web")
		for _, want := range []string{
			"until they reach a manager: dev03",
			"web: only " + office + " can connect to port 80",
		} {
			if !strings.Contains(got, want) {
				w.Errorf("got:\n%s\nwant %q", got, want)
			}
		}
	})
}

func TestTheSwarmCheckFindsOpenPortsBehindAFirewall(t *testing.T) {
	inLimitWorld(t, func(w *world) {
		limited, idle := publishing("limited"), publishingOnHosts("idle", "83:80")
		limited.Spec.Ports, idle.Spec.Mode = portFrom("82:80", office), &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{}}
		for _, req := range []*controlv1.CreateServiceRequest{publishing("mesh", "80:80"), limited, idle} {
			w.Create(req)
		}
		w.ThreeWebs(func(r *controlv1.CreateServiceRequest) { r.Template.HostPorts = portFrom("81:80", "0.0.0.0/0", "::/0") })
		w.finishUpdates()
		findings := func() (found []string) {
			for _, c := range swarmcheck.Run(w.Snapshot(), nil, nil, nil) {
				for _, x := range c.GetWeaknesses() {
					if detail, _, _ := strings.Cut(x.GetDetail(), ";"); c.GetName() == "open-ports" {
						found = append(found, x.GetObject()+": "+detail)
					}
				}
			}
			return found
		}
		if got := findings(); len(got) > 0 {
			w.Errorf("without a firewall: got %q, want nothing", got)
		}
		w.redescribe(2, func(d *modelv1.NodeDescription) { d.InputFirewall = "ufw" })
		want := []string{"mesh: all clients can connect to port 80, although ufw on dev02 denies input", "web: all clients can connect to port 81, although ufw on dev02 denies input"}
		if got := findings(); !slices.Equal(got, want) {
			w.Errorf("got %q, want %q", got, want)
		}
		w.raiseToSeventh()
		if got := findings(); !slices.Equal(got, want) {
			w.Errorf("with an older agent: got %q, want %q", got, want)
		}
		w.redescribe(2, func(d *modelv1.NodeDescription) { d.FeatureLevel = featurelevel.Seventh })
		if got := findings(); len(got) > 0 {
			w.Errorf("after the upgrade: got %q, want nothing", got)
		}
	})
}
