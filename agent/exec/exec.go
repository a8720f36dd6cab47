// Package exec defines the interface between the agent and a container runtime. It
// contains no runtime.
//
// A [Runtime] describes the host and lists this node's containers. A [Controller]
// prepares, starts, awaits, stops and removes the container of one task. Every method may
// be repeated, also by the next process, and continues where the last call stopped: the
// runtime stores the container's state, the controller stores none.
//
// Invariants of every runtime, which exectest.Conform checks:
//   - A container is started at most once, so a task that has ended never runs again.
//   - Containers outlive the agent and a restart of the runtime's own daemon.
//   - List returns the containers of this cluster and node only, and never omits one.
//   - A task with networks has its network namespace (see [Network]) before its container
//     exists and until the container has ended.
//   - A runtime that does not answer returns an error that says so, never an exit.
package exec

import (
	"context"
	"net"
	"net/netip"
	"syscall"
	"time"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The labels by which the agent finds a container and its owner.
const (
	LabelCluster = "skep.cluster" // id of the cluster, 25 digits
	LabelNode    = "skep.node"    // id of the node, 25 digits
	LabelTask    = "skep.task"    // id of the task, 25 digits
	LabelService = "skep.service" // id of the service, 25 digits
	LabelIndex   = "skep.index"   // index of the entry that created the task, decimal
)

// A Runtime runs containers on this host. Its methods are safe for concurrent use.
type Runtime interface {
	// Describe returns the host's description. Hostname and Address may be empty: the
	// agent's configuration provides them. Together with an error, the description is nil or
	// lacks only the version of the runtime.
	Describe(ctx context.Context) (*modelv1.NodeDescription, error)
	// List returns every container with the labels of this cluster and node, running or
	// not. It also lists the remains of an interrupted Prepare and held tasks without a container,
	// as not started and with index 0, so that Remove can delete them. A runtime may still finish
	// such a container later.
	List(ctx context.Context) ([]Container, error)
	// ProbeWrite returns when the runtime has written to its disk, or has failed to.
	ProbeWrite(ctx context.Context) error
	// Task returns the controller of a task's container, which need not exist yet. It
	// does no I/O. For an existing container, a spec without a template is enough for
	// Wait, Exec, StartCheckHelper, Dial, Health, SaveHealth, Shutdown, Remove and ContainerID.
	// Prepare of such a spec returns [taskstate.ErrRejected].
	Task(spec Spec) Controller
}

// A Controller controls the container of one task. One goroutine prepares and starts it;
// the other methods may run concurrently.
type Controller interface {
	// Prepare fetches the image and creates the container without starting it. It returns
	// nil at once if the container exists. It takes the snapshots of the task's volumes: while that pauses other
	// containers, they count as running, and their Start, Exec and Shutdown wait.
	Prepare(ctx context.Context) error
	// PrepareHeld is Prepare for a held task, whose predecessor still runs. If the task has cluster volumes or named ones (see
	// [volumespec.HasNamedVolumes]), it attaches none and creates no container: it fetches the image, checks the rest of the
	// template, and keeps the image until Prepare, Shutdown or Remove. The caller calls Prepare before Start.
	PrepareHeld(ctx context.Context) error
	// Start starts the prepared container. It does nothing if the container was ever
	// started, even if it has ended since. It returns [ErrGone] if there is no container.
	Start(ctx context.Context) error
	// Wait waits for the container's end and returns its exit. Repeated calls return the
	// same exit. It returns [ErrGone] if there is no container or its exit is unknown,
	// for example after a reboot. For a container that is not started yet, it waits.
	Wait(ctx context.Context) (Exit, error)
	// Exec starts an additional process in the container. The process runs until ctx ends at the
	// latest (see Process.Wait). It returns [ErrGone] if the container does not run.
	Exec(ctx context.Context, spec ProcessSpec) (Process, error)
	// StartCheckHelper starts the helper that runs the command of the container's health check. The helper has the ID
	// [CheckProcess], and runs until its Close; ctx only limits the start. StartCheckHelper returns [ErrNoHelper] if the
	// container was created without a helper, and [ErrGone] if the container does not run.
	StartCheckHelper(ctx context.Context) (CheckHelper, error)
	// Dial connects to a TCP port at 127.0.0.1 in the container's network namespace, or else at ::1. It returns [ErrGone] if
	// the container does not run, and [ErrNoConnection] if it does not accept the connection before ctx ends.
	// Other errors say nothing about the container.
	Dial(ctx context.Context, port uint16) (net.Conn, error)
	// DialAddress is Dial for the container's own address: the one to which published ports lead, in IPv4 or else in IPv6.
	// It returns [ErrNoAddress] if there is none.
	DialAddress(ctx context.Context, port uint16) (net.Conn, error)
	// Listeners returns the addresses of the TCP sockets that listen in the container's network namespace, including that of the
	// node's name server. It opens no connection. It returns [ErrNoAddress] if the container uses the network of its host, and
	// [ErrGone] if the container does not run.
	Listeners(ctx context.Context) ([]netip.AddrPort, error)
	// Signal sends a signal to the container's process. It returns [ErrGone] if the container does not run.
	Signal(ctx context.Context, sig syscall.Signal) error
	// Health returns the health check of the container and the state that SaveHealth stored last.
	// It returns [ErrGone] if there is no container.
	Health(ctx context.Context) (Health, error)
	// SaveHealth stores the state of the container's health check. It returns [ErrGone] if the
	// container has ended.
	SaveHealth(ctx context.Context, state HealthState) error
	// Shutdown drains the container's connections (see [Network]), sends the stop signal, kills
	// the container after the grace period, and returns when it has ended. It returns nil at
	// once if no container runs. If ctx ends
	// first, the container may still run, and the caller may call Shutdown again. It also
	// unmounts the volumes of a container that never ran, see [Volumes].
	Shutdown(ctx context.Context) error
	// HasProcesses reports whether a process of the container may exist. It waits for no disk and no runtime. Of an exclusive
	// task, only the first process counts, because [Guards.End] ends the others.
	HasProcesses() bool
	// ForceStop ends the processes of the container without the runtime, by its stop signal and grace period. It returns when
	// none is left. A Start whose context has ended cannot run the program afterwards. The exit can be lost.
	// The caller must still call Shutdown.
	ForceStop(ctx context.Context) error
	// Remove deletes the container and all its resources, and kills it if it runs. It
	// returns nil if there is no container.
	Remove(ctx context.Context) error
	// ContainerID returns the container's id in the runtime. The id depends only on the
	// spec, so it is known before Prepare.
	ContainerID() string
}

// A Container is an existing container, as List returns it.
type Container struct {
	Task    id.ID
	Service id.ID
	// ID is the container's id in the runtime.
	ID string
	// CreatedIndex is the index of the log entry that created the task.
	CreatedIndex uint64
	// CreatedAt is the time at which the runtime created the container; zero for the remains of an interrupted Prepare.
	CreatedAt time.Time
	// Started is true if the container was ever started, even if it has ended since.
	Started bool
	// Running is true while the container's process runs.
	Running bool
	// Silent is true if the runtime answers, but not for this container. It then counts as running.
	Silent bool
	// AwaitsHealth is true if the container has a health check that has never succeeded.
	AwaitsHealth bool
	// Exit is the container's exit; nil if it has not ended or its exit is unknown.
	Exit *Exit
}

// An Exit is the end of a container's first process.
type Exit struct {
	// Code is the exit status; 128 + n if signal n killed the process.
	Code int32
	// At is the time of the exit; zero if it is unknown.
	At time.Time
	// OOM is true if the kernel killed the process because it was out of memory.
	OOM bool
	// OOMKills is how many processes of the container the kernel has killed for lack of memory. The first
	// process can outlive them.
	OOMKills int
	// Unhealthy is the reason why the container was unhealthy, if it was. The agent has then stopped
	// it.
	Unhealthy string
	// Hint is a possible reason for the exit code; empty if none is known.
	Hint string
}
