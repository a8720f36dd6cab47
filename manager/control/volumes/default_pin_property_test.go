package volumes_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/testenv"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestPlainCommandsNeitherLoseDataNorAddAWriter takes random steps with mounts that have no options. At each start, a task must
// be on the node with the data of its volume, and the diskWorld checks for a second writer. Every third swarm begins at level 6.
func TestPlainCommandsNeitherLoseDataNorAddAWriter(t *testing.T) {
	t.Parallel()
	seeds := uint64(24)
	if testenv.IsLong() {
		seeds = 600
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			inDiskWorld(t, []uint32{featurelevel.Floor, featurelevel.Seventh, featurelevel.Seventh}[seed%3], func(w *diskWorld) {
				h := &plainHistory{diskWorld: w, rng: rand.New(rand.NewPCG(seed, 0)), names: map[string]string{}, data: map[string]id.ID{}}
				h.take(40)
			})
		})
	}
}

// A plainHistory has a database, a cron job that shares its volume, a cluster with a volume for each member, and replicas with copies.
type plainHistory struct {
	*diskWorld
	rng *rand.Rand
	// names has the present name of the service of each program.
	names   map[string]string
	renames int
	// data has the node of the first start, by volume. For the copies, the key is the service and its slot.
	data  map[string]id.ID
	story []string
}

var plainPrograms = map[string]struct {
	replicas uint64
	volume   string
}{"db": {1, "data"}, "cron": {1, "data"}, "member": {2, "part-{{.Task.Slot}}"}, "web": {2, "copies"}}

func (h *plainHistory) take(steps int) {
	h.onStart = h.checkData
	for _, program := range []string{"db", "member", "web"} {
		h.create(program)
	}
	h.run()
	for step := range steps {
		if step == steps/4 && h.Snapshot().FeatureLevel() < featurelevel.Seventh {
			h.repair()
			h.raise(featurelevel.Seventh)
			h.run()
		}
		h.IgnoresStops = h.rng.IntN(4) == 0
		if h.step(); h.rng.IntN(4) > 0 {
			h.run()
		}
		if h.Failed() {
			h.Fatalf("the history:\n%s", strings.Join(h.story, "\n"))
		}
	}
	h.repair()
	for _, name := range h.names {
		if want := h.View(name).GetService().GetSpec().GetReplicated().GetReplicas(); uint64(len(h.places(name))) != want {
			h.Errorf("service %s runs on %q after all repairs, want %d tasks:\n%s", name, h.places(name), want, strings.Join(h.story, "\n"))
		}
	}
}

func (h *plainHistory) checkData(t *store.Task, volume string) {
	if volume == "copies" {
		volume = fmt.Sprint(t.Service, " ", t.Slot)
	}
	if node, exists := h.data[volume]; exists && node != t.Node {
		h.Errorf("a task starts with volume %s on node %d, and the data is on node %d", volume, t.Node[15], node[15])
	}
	h.data[volume] = t.Node
}

// repair removes all obstacles.
func (h *plainHistory) repair() {
	h.IgnoresStops = false
	for n := range byte(3) {
		h.powerOn(n + 1)
		h.SetAvailability(fmt.Sprintf("dev%02d", n+1), modelv1.Availability_AVAILABILITY_ACTIVE)
	}
	for _, program := range []string{"db", "cron", "member", "web"} {
		if name := h.names[program]; name != "" {
			h.edit(name, func(req *controlv1.UpdateServiceRequest) { force(req); req.Template.Placement = nil })
		}
	}
	h.run()
}

func (h *plainHistory) note(err error, words ...any) {
	h.story = append(h.story, strings.TrimSpace(fmt.Sprintln(append(words, err)...)))
	if err != nil && !errdefs.IsFailedPrecondition(err) {
		h.Error(err)
	}
}

// create creates the service of a program under a new name. An earlier one stays.
func (h *plainHistory) create(program string) {
	h.renames++
	name, p := fmt.Sprint(program, h.renames), plainPrograms[program]
	err := h.try(service(name, p.replicas, p.volume, "start-first"))
	if h.note(err, "create", name); err == nil {
		h.names[program] = name
	}
}

func (h *plainHistory) step() {
	n, program := byte(1+h.rng.IntN(3)), []string{"db", "db", "cron", "member", "web"}[h.rng.IntN(5)]
	node, name := fmt.Sprintf("dev%02d", n), h.names[program]
	kinds := 11
	if h.Snapshot().FeatureLevel() < featurelevel.Seventh { // only a slot remembers its data there
		kinds, program, name = 7, "db", h.names["db"]
	}
	switch kind := h.rng.IntN(kinds); {
	case kind == 0:
		h.note(nil, "power off", node)
		h.powerOff(n)
	case kind == 1, kind == 2:
		h.note(nil, "power on and activate", node)
		h.powerOn(n)
		h.SetAvailability(node, modelv1.Availability_AVAILABILITY_ACTIVE)
	case kind == 3:
		h.note(nil, "drain", node)
		h.SetAvailability(node, modelv1.Availability_AVAILABILITY_DRAIN)
	case kind == 4:
		h.note(nil, "crash on", node)
		h.crashOn(n)
	case name == "":
		h.create(program)
	case kind == 5:
		h.note(h.Update(name, force), "update", name)
	case kind == 6:
		constraint := "node.hostname" + []string{"==", "!="}[h.rng.IntN(2)] + node
		h.note(h.Update(name, func(req *controlv1.UpdateServiceRequest) {
			req.Template.Placement = &modelv1.Placement{Constraints: []string{constraint}}
		}), "constrain", name, constraint)
	case program == "web": // its removed slots give up their data
	case kind == 7:
		replicas := h.rng.Uint64N(3)
		if err := h.Update(name, scaleTo(replicas)); err == nil || replicas < 2 {
			h.note(err, "scale", name, replicas)
		}
	case kind == 8:
		h.create(program)
	default:
		h.note(nil, "remove", name)
		h.remove(name)
		if delete(h.names, program); kind == 9 {
			h.create(program)
		}
	}
}
