package virtualtime

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/status"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestServicesConvergeOnSickHosts lets calls of the runtime and the journal hang on workers and managers, in an order chosen from a seed, while
// programs end and operators update and drain. Twice a second, it compares the state with the containers, see sickRules.
func TestServicesConvergeOnSickHosts(t *testing.T) {
	for seed := *historyFrom; seed < *historyFrom+*historyCount; seed++ {
		t.Run(fmt.Sprintf("seed %d", seed), func(t *testing.T) {
			withSickHosts(t, seed, func(h *sickHistory) {
				for range sickSteps {
					oneOf(h.rng, h.hang, h.hang, h.hang, h.freeze, h.cure, h.endPrograms, h.endPrograms, h.update, h.update, h.drain, h.damage)(oneOf(h.rng, h.c.hosts...))
					h.pass(oneOf(h.rng, time.Second, 5*time.Second, 20*time.Second, 100*time.Second))
				}
				h.finish()
			})
		})
	}
}

const sickSteps = 14

// sickServices has the number of tasks of each service. "web" gets no faulty update. A job runs beside them.
var sickServices = map[string]uint64{"web": 3, "api": 1, "db": 2, "pinned": 1, "exclusive": 1, "global": 5}

// A sickHistory is one run.
type sickHistory struct {
	*sickRules
	rng     *rand.Rand
	updates int
}

func withSickHosts(t *testing.T, seed uint64, test func(*sickHistory)) {
	t.Helper()
	inBubble(t, func(_ *testing.T, c *cluster) {
		h := &sickHistory{sickRules: newSickRules(c), rng: rand.New(rand.NewPCG(seed, 4))}
		c.workers(2, c.managers(3, nil)[0])
		h.create()
		h.pass(30 * time.Second)
		test(h)
	})
}

func sickScript(s exec.Spec) exectest.Script {
	script := imageScript(s.Template)
	if strings.HasSuffix(s.Template.GetContainer().GetImage(), "unstartable") {
		script.StartErr = taskstate.Reject(errors.New("mount: no such device"))
	}
	if s.ServiceName == "job" {
		script.Ends, script.RunFor, script.Exit = true, 30*time.Second, exec.Exit{}
	}
	return script
}

func (h *sickHistory) create() {
	for _, w := range h.c.hosts {
		w.containers.SetScript(sickScript)
	}
	for _, name := range append(slices.Sorted(maps.Keys(sickServices)), "job") {
		spec, tpl := replicated(name, sickServices[name]), template(name+":1")
		tpl.Placement = nil
		volume := &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: name + "-{{.Task.Slot}}", Target: "/data"}
		switch name {
		case "db":
			tpl.Container.Mounts = []*modelv1.Mount{unpinnedMount(volume.GetSource())}
		case "pinned":
			h.createPin(h.c.hosts[3], "pinned-1")
			tpl.Container.Mounts = []*modelv1.Mount{volume}
		case "exclusive":
			spec.Exclusive = true
		case "global":
			spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		case "job":
			spec.Mode, spec.Update = &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}, nil
			spec.Schedule = &modelv1.Schedule{Cron: "* * * * *"}
			tpl.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: "/srv", Target: "/data", ReadOnly: h.rng.IntN(2) == 0}}
		}
		h.c.hosts[0].createFrom(spec, tpl)
	}
}

func (h *sickHistory) createPin(w *host, name string) {
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	req := &controlv1.CreateVolumeRequest{RequestId: requestID(), Name: name, Node: w.name, Options: map[string]string{"pin": "true"}}
	if _, err := h.c.hosts[0].control().CreateVolume(ctx, req); err != nil {
		h.c.t.Fatal(err)
	}
}

func (h *sickHistory) hang(w *host) {
	h.hangIn(w, exectest.Calls(1)<<h.rng.IntN(7)|oneOf(h.rng, 0, 0, exectest.Kills))
}

// freeze lets the disk of the journal hang. The runtime can have the same one.
func (h *sickHistory) freeze(w *host) {
	h.hangIn(w, exectest.Journal|oneOf(h.rng, 0, exectest.Writes, exectest.Writes|exectest.Kills))
}

func (h *sickHistory) hangIn(w *host, calls exectest.Calls) {
	h.disturb("%s hangs in the calls %09b", w.name, calls)
	h.sick[w] = true
	w.containers.Hang(calls)
}

func (h *sickHistory) cure(*host) {
	for _, w := range h.c.hosts {
		if h.sick[w] {
			h.disturb("%s continues", w.name)
			delete(h.sick, w)
			w.containers.Hang(0)
			w.containers.SetDown(false)
			return
		}
	}
}

// damage reboots a host whose runtime then does not start.
func (h *sickHistory) damage(w *host) {
	h.sick[w] = true
	w.containers.SetDown(true)
	w.reboot()
	h.disturb("%s has rebooted without its runtime", w.name)
	h.blindUntil = time.Now().Add(20 * time.Second)
}

// endPrograms ends the programs of a host, and those of all sick ones.
func (h *sickHistory) endPrograms(chosen *host) {
	h.disturb("programs end on %s and on sick hosts", chosen.name)
	for _, w := range h.c.hosts {
		for _, task := range w.containers.Running() {
			if w == chosen || h.sick[w] {
				w.containers.Exit(task, exec.Exit{Code: 1})
			}
		}
	}
}

func (h *sickHistory) update(*host) {
	name, tag := oneOf(h.rng, slices.Sorted(maps.Keys(sickServices))...), oneOf(h.rng, "good", "unstartable")
	if name == "web" {
		tag = "good"
	}
	h.setImage(name, tag)
}

func (h *sickHistory) setImage(name, tag string) {
	h.updates++
	h.disturb("update %s to %s", name, tag)
	h.c.hosts[0].mustEdit(name, func(q *controlv1.UpdateServiceRequest) {
		q.Template.Container.Image = fmt.Sprintf("%s:%d-%s", name, h.updates, tag)
	})
}

// drain drains a host, or makes the drained one active.
func (h *sickHistory) drain(w *host) {
	availability := drainedNode
	if h.drained == nil {
		h.drained = w
	} else {
		w, h.drained, availability = h.drained, nil, activeNode
	}
	h.disturb("%s: %v", w.name, availability)
	if err := h.c.hosts[0].update(w, 0, availability); err != nil {
		h.c.t.Fatal(err)
	}
}

// finish ends all faults. After an update that works, exactly the tasks of each service must run.
func (h *sickHistory) finish() {
	for len(h.sick) > 0 {
		h.cure(nil)
	}
	if h.drained != nil {
		h.drain(nil)
	}
	h.pass(30 * time.Second)
	for _, name := range slices.Sorted(maps.Keys(sickServices)) {
		h.setImage(name, "last")
	}
	h.pass(50 * time.Second)
	h.wantAllRunning("last")
	for name := range sickServices {
		if got := status.NewReader(h.state()).Of(h.state().ServiceByName(name)); got.GetReason() != 0 {
			h.c.t.Errorf("%s has the status %v, want no fault", name, got)
		}
	}
	h.c.hosts[0].checkBackup("the history")
}

func (h *sickHistory) wantAllRunning(tag string) {
	s, got := h.state(), map[string]uint64{}
	for task := range h.programs() {
		t := s.Task(task)
		if name := s.Service(t.Service).GetSpec().GetName(); name != "job" {
			got[name]++
			h.require(strings.HasSuffix(templateOf(s, t).GetContainer().GetImage(), tag), "it has the tag "+tag, t)
		}
	}
	for name, want := range sickServices {
		if status := status.NewReader(s).Of(s.ServiceByName(name)); status.GetRunning() != want {
			h.c.t.Errorf("%s has the status %v, want %d running tasks", name, status, want)
		}
		if got[name] != want {
			h.c.t.Errorf("%d programs of %s run, want %d\n%s", got[name], name, want, h.traceOf(name))
		}
	}
}

func TestAnUpdateWhoseProgramCannotStartLeavesEachServiceRunning(t *testing.T) {
	withSickHosts(t, 1, func(h *sickHistory) {
		for range 2 {
			for name := range sickServices {
				h.setImage(name, "unstartable")
			}
			h.pass(20 * time.Second)
			h.wantAllRunning(":1")
		}
	})
}

func TestTheTasksOfAHostThatBootsWithoutItsRuntimeAreReplacedAtOnce(t *testing.T) {
	withSickHosts(t, 1, func(h *sickHistory) {
		for _, name := range []string{"exclusive", "api"} {
			w := h.hostOf(id.Of(h.c.hosts[0].tasks(name, isRunning)[0].GetTask().GetNode()))
			h.damage(w)
			h.pass(25 * time.Second)
			if got := h.c.hosts[0].tasks(name, isRunning); len(got) != int(sickServices[name]) || slices.ContainsFunc(got, on(w)) {
				h.c.t.Errorf("%s does not run completely on the other hosts\n%s", name, h.traceOf(name))
			}
		}
	})
}
