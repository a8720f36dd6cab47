package virtualtime

import (
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestClientsAreServedOrSkepSaysWhyNot causes faults that leave the heartbeats of all nodes intact, in an order chosen from a
// seed, while operators update and drain, hosts reboot and the leader changes. An outageJudge checks each second.
func TestClientsAreServedOrSkepSaysWhyNot(t *testing.T) {
	for seed := *outageFrom; seed < *outageFrom+*outageCount; seed++ {
		t.Run(fmt.Sprintf("seed %d", seed), func(t *testing.T) {
			withOutages(t, seed, func(h *outageHistory) {
				defer func() {
					if h.c.t.Failed() {
						h.c.t.Logf("repeat with: go test ./integration/virtualtime -run ClientsAreServed -outage-from %d -outage-count 1", seed)
					}
				}()
				faults, companions := dealFaults(seed, 1, outageFaults), dealFaults(seed, 2, companionFaults)
				for i := range faults {
					var steps []func()
					for range h.rng.IntN(4) {
						steps = append(steps, oneOf(h.rng, h.update, h.update, h.drain, h.reboot, h.changeLeader, h.snapshot))
					}
					h.episode(companions[i], faults[i], steps...)
				}
			})
		})
	}
}

// dealFaults returns half of the faults in a random order. An odd seed and the next one get different halves.
func dealFaults(seed, stream uint64, all []outageFault) []outageFault {
	deck, half := slices.Clone(all), len(all)/2
	rand.New(rand.NewPCG((seed+1)/2, stream)).Shuffle(len(deck), func(a, b int) { deck[a], deck[b] = deck[b], deck[a] })
	return deck[int(seed%2)*half:][:half]
}

// An outageService is a service with a published port.
type outageService struct {
	name string
	port uint16
	// tasks is the number of its tasks while no node is drained.
	tasks int
	// movable is true if its tasks may leave a node that other nodes do not reach.
	movable bool
}

var (
	webService       = outageService{name: "web", port: 8001, tasks: 3, movable: true}
	apiService       = outageService{name: "api", port: 8002, tasks: 1, movable: true}
	dataService      = outageService{name: "db", port: 8003, tasks: 1}
	exclusiveService = outageService{name: "queue", port: 8004, tasks: 1}
	// workerService has a task on each worker.
	workerService = outageService{name: "proxy", port: 8005, tasks: 3}

	outageServices = []outageService{webService, apiService, dataService, exclusiveService, workerService}
)

// An outageHistory is one run on three managers and three workers. Among six nodes, not all are neighbors.
type outageHistory struct {
	*outageJudge
	rng     *rand.Rand
	ms, ws  []*host
	updates int
	// snapshots has an earlier state of the disk of each worker.
	snapshots map[*host]string
	// released is the service that has a release on loopback. Other updates leave it alone.
	released outageService
}

func withOutages(t *testing.T, seed uint64, test func(*outageHistory)) {
	t.Helper()
	inBubble(t, func(_ *testing.T, c *cluster) {
		c.dataPath = newDataPath(seed)
		h := &outageHistory{outageJudge: newOutageJudge(c), rng: rand.New(rand.NewPCG(seed, 7)), snapshots: map[*host]string{}}
		h.ms = c.managers(3, nil)
		h.ws = c.workers(3, h.ms[0])
		h.nodes, h.asked = slices.Concat(h.ms, h.ws), h.ms[0]
		for _, w := range h.ws {
			h.snapshots[w] = w.image()
		}
		h.create()
		h.awaitRest()
		test(h)
	})
}

// script records what a container runs, and lets it listen on all addresses or only on loopback.
func (h *outageHistory) script(s exec.Spec) exectest.Script {
	script := imageScript(s.Template)
	if s.Template == nil {
		return script
	}
	p := servingProgram{onLoopback: strings.HasSuffix(s.Template.GetContainer().GetImage(), "loopback")}
	p.service = outageServices[slices.IndexFunc(outageServices, func(o outageService) bool { return o.name == s.ServiceName })]
	h.programs.Store(s.Task, p)
	script.Dial = func(uint16) (net.Conn, error) {
		conn, _ := net.Pipe()
		return conn, nil
	}
	if !p.onLoopback {
		script.DialAddress = script.Dial
	}
	return script
}

func (h *outageHistory) create() {
	ctx, stop := h.c.within(30 * time.Second)
	defer stop()
	for _, n := range h.nodes {
		n.containers.SetScript(h.script)
	}
	api := h.asked.control()
	h.asked.createSecret("data")
	must(api.CreateNetwork(ctx, &controlv1.CreateNetworkRequest{RequestId: requestID(), Spec: &modelv1.NetworkSpec{Name: "front"}}))
	for _, service := range outageServices {
		spec, tpl := replicated(service.name, uint64(service.tasks)), template(service.name+":1")
		spec.Ports = []*modelv1.PublishedPort{{Published: uint32(service.port), Target: 80}}
		tpl.Container.Health = &modelv1.HealthCheck{Probe: &modelv1.HealthProbe{Port: 80}, StartInterval: int64(time.Second)}
		if service != workerService {
			tpl.Placement = nil
		}
		switch service {
		case dataService:
			tpl.Container.Mounts = []*modelv1.Mount{cacheMount()} // the history of data has the volumes that wait
		case exclusiveService:
			spec.Exclusive = true
		case workerService:
			spec.Mode, tpl.Secrets = globalService(service.name).GetMode(), []*modelv1.FileReference{{Name: "key"}}
		}
		must(api.CreateService(ctx, &controlv1.CreateServiceRequest{RequestId: requestID(), Spec: spec, Template: tpl, Networks: []*controlv1.NetworkRef{{Ref: "front"}}}))
	}
}

// wrongMoveTime is more than the time after which Skep would move tasks because of a fault.
const wrongMoveTime = 75 * time.Second

// episode begins two faults, takes some steps, and waits until the judge has seen the reaction of Skep. Then it ends the faults.
func (h *outageHistory) episode(companion, fault outageFault, steps ...func()) {
	endCompanion := companion(h)
	endFault := fault(h)
	for _, step := range steps {
		h.pass(oneOf(h.rng, time.Second, 5*time.Second, 15*time.Second, 40*time.Second))
		step()
	}
	for h.pass(wrongMoveTime); h.waits(); {
		h.pass(time.Second)
	}
	endCompanion()
	endFault()
	h.setCause(outageCause{})
	h.disturb("the faults end")
	if h.drained != nil {
		h.drain()
	}
	h.awaitRest()
}

// awaitRest waits until each service has exactly its containers, and all requests succeed.
func (h *outageHistory) awaitRest() {
	h.pass(10 * time.Second)
	for _, service := range outageServices {
		h.await("each service runs completely after the faults", service, func() bool { return len(h.hostsOf(service)) == service.tasks && !h.waits() })
	}
}

// await lets time pass until ok holds. The rule is broken if that takes longer than the aftermath of a step.
func (h *outageHistory) await(rule string, service outageService, ok func() bool) {
	for began := time.Now(); !ok(); h.pass(time.Second) {
		if time.Since(began) > aftermath {
			h.brokenf(rule, service.name, "%s has %d containers; ctl explain prints %q", service.name, len(h.hostsOf(service)), h.explain())
		}
	}
}

// victim returns a node. It prefers those with the only task of a service.
func (h *outageHistory) victim() *host {
	service, other := oneOf(h.rng, apiService, apiService, dataService, exclusiveService, outageService{}), oneOf(h.rng, h.nodes...)
	return append(h.hostsOf(service), other)[0]
}

func (h *outageHistory) update() {
	if service := oneOf(h.rng, outageServices...); service != h.released {
		h.release(service, "good", func(*controlv1.UpdateServiceRequest) {})
	}
}

// release updates a service to a new image, together with another change.
func (h *outageHistory) release(service outageService, tag string, change func(*controlv1.UpdateServiceRequest)) {
	h.updates++
	h.trace.notef("update %s to a %s release", service.name, tag)
	h.allowEnds(service.name)
	h.asked.mustEdit(service.name, func(q *controlv1.UpdateServiceRequest) {
		q.Template.Container.Image = fmt.Sprintf("%s:%d-%s", service.name, h.updates, tag)
		change(q)
	})
}

// drain drains a node, or makes the drained one active.
func (h *outageHistory) drain() {
	n, availability := h.victim(), drainedNode
	if h.drained == nil {
		h.drained = n
	} else {
		n, h.drained, availability = h.drained, nil, activeNode
	}
	h.trace.notef("%s: %v", n.name, availability)
	h.asked.setAvailability(n, availability)
}

func (h *outageHistory) reboot() { h.rebootHost(h.victim()) }

func (h *outageHistory) rebootHost(n *host) {
	h.disturb("reboot %s", n.name)
	h.forgetContainers(n)
	n.reboot()
	h.awaitManagers()
}

// awaitManagers waits until the managers accept changes again.
func (h *outageHistory) awaitManagers() { h.pass(3 * time.Second) }

func (h *outageHistory) changeLeader() {
	h.withoutManager(leaderOf(h.c, h.ms), h.awaitManagers)
}

// withoutManager kills the daemon of a manager for as long as do takes, which must be less than a lease.
func (h *outageHistory) withoutManager(m *host, do func()) {
	h.disturb("kill the daemon of %s", m.name)
	h.asked = h.ms[(slices.Index(h.ms, m)+1)%len(h.ms)]
	m.kill()
	do()
	m.start()
	h.awaitManagers()
}

// snapshot copies the disk of a worker, for a later return to it.
func (h *outageHistory) snapshot() {
	w := oneOf(h.rng, h.ws...)
	h.disturb("restart the daemon of %s for a snapshot", w.name)
	h.snapshots[w] = w.image()
}
