// Package exectest provides an in-memory container runtime and an in-memory network for
// tests, and the conformance tests for real ones.
//
// A [Host] is one machine; its containers outlive every agent that runs on it. By default
// every call succeeds at once, and containers run until they are stopped. A [Script]
// makes a task slow, failing or short-lived. The methods Exit, Vanish, SetDown, Hang and Reboot
// cause faults.
//
// The package uses the time package, so a host inside a synctest bubble uses virtual
// time.
package exectest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Script defines how one task's container behaves. With the zero Script every call
// succeeds at once, and the container runs until it is stopped.
type Script struct {
	// PrepareDelay and PrepareErr are the duration and the result of fetching the image and checking
	// the template. A held task does that before its release.
	PrepareDelay time.Duration
	PrepareErr   error
	// VolumeErr is the result of attaching named volumes. A held task does that after its release.
	VolumeErr error
	// StartDelay and StartErr are the duration and the result of starting it.
	StartDelay time.Duration
	StartErr   error
	// Ends makes the container end by itself after RunFor, with the Code and OOM of Exit.
	Ends   bool
	RunFor time.Duration
	Exit   exec.Exit
	// StopDelay is the time from the stop signal to the end, which has exit code
	// StopCode. If it is longer than the grace period, the container is killed, with code
	// 137.
	StopDelay time.Duration
	StopCode  int32
	// Process returns the shell script that an additional process runs (see runScript). Nil runs
	// the last argument of the process.
	Process func(exec.ProcessSpec) string
	// Dial returns a connection to a port on the loopback address of the running container. Nil refuses all connections.
	Dial func(port uint16) (net.Conn, error)
	// DialAddress is Dial for the address of the container.
	DialAddress func(port uint16) (net.Conn, error)
	// Listeners returns the addresses at which the program listens now. Nil: at none.
	Listeners func() []netip.AddrPort
}

// A Host is a machine with containers. Its methods are safe for concurrent use.
type Host struct {
	mu           sync.Mutex // guards the fields below; held for memory only
	containers   map[id.ID]*container
	remnants     map[id.ID]exec.Spec // remains of interrupted Prepare calls, and held tasks without a container
	fetched      map[id.ID]bool      // tasks whose image PrepareHeld has fetched
	script       func(exec.Spec) Script
	down         bool
	hangs        Calls
	hangsChanged chan struct{} // closed and replaced when hangs changes
	starts       map[id.ID]int
	identities   exec.Identities

	network *Network
}

// NewHost returns a host without containers.
func NewHost() *Host {
	return &Host{
		containers:   make(map[id.ID]*container),
		remnants:     make(map[id.ID]exec.Spec),
		fetched:      make(map[id.ID]bool),
		starts:       make(map[id.ID]int),
		script:       ReadScript,
		hangsChanged: make(chan struct{}),
		network:      NewNetwork("/run/netns"),
	}
}

// Network returns the network to which the host connects containers with networks.
func (h *Host) Network() *Network { return h.network }

// Runtime returns the host's runtime for one node's agent. Another call with the same ids
// returns a runtime with the same containers, like that of a restarted agent.
func (h *Host) Runtime(cluster, node id.ID) exec.Runtime {
	return &runtime{host: h, cluster: cluster, node: node}
}

// ReadScript is the default script of a host. It derives the behaviour from the template:
// Prepare rejects an image, or the source of a bind mount, whose last part is "missing"; the command or arguments "exit
// N" end at once with code N; "sleep D" ends with code 0 after the duration D. Any other
// container runs until it is stopped.
func ReadScript(s exec.Spec) Script {
	c := s.Template.GetContainer()
	image := c.GetImage()
	if name, _, _ := strings.Cut(image[strings.LastIndex(image, "/")+1:], ":"); name == "missing" {
		return Script{PrepareErr: taskstate.Reject(fmt.Errorf("no such image: %s", image))}
	}
	for _, m := range c.GetMounts() {
		if m.GetType() == modelv1.MountType_MOUNT_TYPE_BIND && !m.GetCreateSource() && strings.HasSuffix(m.GetSource(), "/missing") {
			return Script{PrepareErr: taskstate.Reject(fmt.Errorf("mount at %q: source on this node: stat %s: no such file or directory", m.GetTarget(), m.GetSource()))}
		}
	}
	words := strings.Fields(strings.Join(slices.Concat(c.GetCommand(), c.GetArgs()), " "))
	if len(words) < 2 {
		return Script{}
	}
	if code, err := strconv.ParseInt(words[1], 10, 32); words[0] == "exit" && err == nil {
		return Script{Ends: true, Exit: exec.Exit{Code: int32(code)}}
	}
	if d, err := time.ParseDuration(words[1]); words[0] == "sleep" && err == nil {
		return Script{Ends: true, RunFor: d}
	}
	return Script{}
}

// SetScript sets the function that returns the script of each container prepared or
// started from now on. script must be safe for concurrent use.
func (h *Host) SetScript(script func(exec.Spec) Script) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.script = script
}

// SetDown makes every call fail with exec.ErrUnavailable, also those that wait, or ends
// that state. The containers continue to run.
func (h *Host) SetDown(down bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.down = down
	if down {
		for _, c := range h.containers {
			c.changed()
		}
	}
}

// Exit ends a running container as if its process had exited. It reports whether one was
// running.
func (h *Host) Exit(task id.ID, exit exec.Exit) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := h.containers[task]
	return c != nil && c.end(exit)
}

// Vanish removes a container without the agent. It reports whether there was one.
func (h *Host) Vanish(task id.ID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.drop(task)
}

// Reboot ends every process of the host and deletes the network namespaces. The containers
// are still listed, but their exits are unknown.
func (h *Host) Reboot() {
	h.network.Reboot()
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, c := range h.containers {
		if c.running {
			c.running, c.lost = false, true
			c.changed()
		}
	}
}

// Running returns the tasks whose containers run, ordered by id.
func (h *Host) Running() []id.ID {
	return h.tasks(func(c *container) bool { return c.running })
}

// Files returns the secrets and configs with which a task's container was started, by target.
func (h *Host) Files(task id.ID) map[string]string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if c := h.containers[task]; c != nil {
		return c.files
	}
	return nil
}

// Tasks returns the tasks that have a container or remains of an interrupted Prepare,
// ordered by id.
func (h *Host) Tasks() []id.ID {
	found := h.tasks(func(*container) bool { return true })
	h.mu.Lock()
	defer h.mu.Unlock()
	found = slices.AppendSeq(found, maps.Keys(h.remnants))
	slices.SortFunc(found, id.Compare)
	return found
}

// Starts returns how often the task's process was started. More than 1 is an error in the
// agent or in this package.
func (h *Host) Starts(task id.ID) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.starts[task]
}

func (h *Host) tasks(want func(*container) bool) []id.ID {
	h.mu.Lock()
	defer h.mu.Unlock()
	var found []id.ID
	for task, c := range h.containers {
		if want(c) {
			found = append(found, task)
		}
	}
	slices.SortFunc(found, id.Compare)
	return found
}

// drop removes a container. The caller holds h.mu.
func (h *Host) drop(task id.ID) bool {
	c := h.containers[task]
	if c == nil {
		return false
	}
	delete(h.containers, task)
	c.running = false
	c.changed()
	return true
}

// runtime is the view of one node's agent on a host.
type runtime struct {
	host          *Host
	cluster, node id.ID
}

func (r *runtime) Describe(ctx context.Context) (*modelv1.NodeDescription, error) {
	if err := r.host.answer(ctx, Reads); err != nil {
		return nil, err
	}
	r.host.mu.Lock()
	defer r.host.mu.Unlock()
	if r.host.down {
		return nil, exec.ErrUnavailable
	}
	return &modelv1.NodeDescription{
		Os: "linux", Architecture: "amd64", Runtime: "exectest",
		Resources: &modelv1.Resources{NanoCpus: 4e9, MemoryBytes: 8 << 30},
	}, nil
}

func (r *runtime) List(ctx context.Context) ([]exec.Container, error) {
	if err := r.host.answer(ctx, Reads); err != nil {
		return nil, err
	}
	r.host.mu.Lock()
	defer r.host.mu.Unlock()
	if r.host.down {
		return nil, exec.ErrUnavailable
	}
	var found []exec.Container
	for c := range maps.Values(r.host.containers) {
		if c.spec.Cluster == r.cluster && c.spec.Node == r.node {
			l := c.listed()
			l.Silent = l.Running && r.host.hangs&Shims != 0
			found = append(found, l)
		}
	}
	for task, spec := range r.host.remnants {
		if spec.Cluster == r.cluster && spec.Node == r.node {
			found = append(found, exec.Container{ID: containerID(spec), Task: task})
		}
	}
	slices.SortFunc(found, func(a, b exec.Container) int { return cmp.Compare(a.ID, b.ID) })
	return found, nil
}

func (r *runtime) Task(spec exec.Spec) exec.Controller {
	return hanging{&controller{host: r.host, spec: spec}}
}
