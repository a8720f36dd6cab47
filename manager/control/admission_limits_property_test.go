package control

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/portspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A portHistory makes random changes to the service web, and checks its ports after each one. It has few numbers, so that
// ports often exchange their published numbers, targets and modes.
type portHistory struct {
	*world
	*rand.Rand
	log []string
	// ports are those after the last step. clients has the last clients of each target, also after its last port is gone.
	ports   []*modelv1.PublishedPort
	clients map[uint32][]string
}

func TestOnlyAnExplicitFromChangesALimitInAnyHistory(t *testing.T) {
	for seed := range uint64(40) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			inLimitWorld(t, func(w *world) {
				w.OneWeb(func(r *controlv1.CreateServiceRequest) { r.Template.HostPorts = ports("7001:80") })
				h := portHistory{world: w, Rand: rand.New(rand.NewPCG(seed, 0)), clients: map[uint32][]string{}}
				h.check("create", nil)
				for range 50 {
					switch n := h.IntN(10); {
					case n < 6:
						h.update()
					case n < 9:
						h.rollBack()
					default: // completes the update, or rolls it back
						h.finishUpdates()
						h.check("wait", nil)
					}
				}
			})
		})
	}
}

// update sends up to three ports. A third of the requests have no template, and half of them have no from, as those of an older ctl
// and of Docker's API.
func (h *portHistory) update() {
	hasTemplate, knowsFrom := h.IntN(3) > 0, h.IntN(2) == 0
	var everyNode, host []*modelv1.PublishedPort
	stated := map[uint32]bool{}
	for _, i := range h.Perm(3)[:h.IntN(4)] {
		p := &modelv1.PublishedPort{Published: 7001 + uint32(i), Target: 80 + h.Uint32N(3)}
		if from := []string{"", "all", office, "127.0.0.1"}[h.IntN(4)]; knowsFrom && from != "" {
			p.From, stated[p.GetTarget()] = []string{from}, true
		}
		if hasTemplate && h.IntN(3) > 0 {
			host = append(host, p)
		} else {
			everyNode = append(everyNode, p)
		}
	}
	image := []string{"web:1", "web:2", "broken"}[h.IntN(3)]
	what := fmt.Sprintf("update to %s", describeClients(everyNode))
	if hasTemplate {
		what += fmt.Sprintf(", host ports %s, image %s", describeClients(host), image)
	}
	// The managers forget the limit of a target when neither the service nor its previous revision publishes the target.
	remembered := slices.Concat(h.ports, h.View("web").GetPreviousTemplate().GetHostPorts())
	err := h.Update("web", func(r *controlv1.UpdateServiceRequest) {
		r.Spec.Ports, r.Template.HostPorts, r.Template.Container.Image = everyNode, host, image
		r.Spec.Update.FailureAction = modelv1.FailureAction_FAILURE_ACTION_ROLLBACK
		if !hasTemplate {
			r.Template = nil
		}
	})
	if err != nil {
		if !strings.Contains(err.Error(), "need the same clients") && !strings.Contains(err.Error(), "published twice") {
			h.fail("%s: %v", what, err)
		}
		h.check(what+" (refused)", nil)
		return
	}
	for _, p := range slices.Concat(everyNode, host) {
		if !slices.ContainsFunc(remembered, func(o *modelv1.PublishedPort) bool { return o.GetTarget() == p.GetTarget() }) {
			delete(h.clients, p.GetTarget())
		}
	}
	h.check(what, stated)
}

func (h *portHistory) rollBack() {
	canRollBack := rollbackTemplate(h.Snapshot(), h.View("web").GetService()) != nil
	err := h.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Rollback = true })
	if err != nil && canRollBack {
		h.fail("the rollback was refused: %v", err)
	}
	h.check("rollback", nil)
}

// check compares the ports with those before a step. stated contains the targets for which the step had from.
func (h *portHistory) check(step string, stated map[uint32]bool) {
	v := h.View("web")
	now := portspec.All(v.GetService().GetSpec(), v.GetTemplate())
	h.log = append(h.log, step+" gives "+describeClients(now))
	for _, template := range []*modelv1.TaskTemplate{v.GetTemplate(), v.GetPreviousTemplate()} {
		if err := portspec.Check(v.GetService().GetSpec(), template); template != nil && err != nil {
			h.fail("the service or its rollback is invalid: %v", err)
		}
	}
	for _, p := range now {
		if stated[p.GetTarget()] {
			continue
		}
		if was := h.clients[p.GetTarget()]; len(was) > 0 && !slices.Equal(p.GetFrom(), was) {
			h.fail("target %d has the clients %v, want %v", p.GetTarget(), p.GetFrom(), was)
		}
		wasLimited := slices.ContainsFunc(h.ports, func(o *modelv1.PublishedPort) bool {
			return o.GetPublished() == p.GetPublished() && portspec.IsLimited(o)
		})
		targetWasOpen := slices.ContainsFunc(h.ports, func(o *modelv1.PublishedPort) bool { return o.GetTarget() == p.GetTarget() && !portspec.IsLimited(o) })
		if wasLimited && !targetWasOpen && !portspec.IsLimited(p) {
			h.fail("port %d is open to all", p.GetPublished())
		}
	}
	h.ports = nil
	for _, p := range now {
		h.ports, h.clients[p.GetTarget()] = append(h.ports, proto.CloneOf(p)), p.GetFrom()
	}
}

func (h *portHistory) fail(format string, args ...any) {
	h.Fatalf("%s\n%s", strings.Join(h.log, "\n"), fmt.Sprintf(format, args...))
}

// describeClients formats ports as "[7001:80 7002:81@127.0.0.1]".
func describeClients(all []*modelv1.PublishedPort) string {
	var texts []string
	for _, p := range all {
		texts = append(texts, strings.Join(append([]string{fmt.Sprintf("%d:%d", p.GetPublished(), p.GetTarget())}, p.GetFrom()...), "@"))
	}
	return fmt.Sprint(texts)
}
