// Package session keeps the node's session with the managers.
//
// It owns the stream: it chooses the manager, changes managers, and sends and resends
// messages. It does not handle containers: it passes assignments to a [Worker] and gets
// task states through Report.
//
// Invariants:
//   - There is one stream. There are two while the leader's confirmation is late or the
//     node has a new certificate: the client keeps the old stream until the leader
//     confirms the new one, and then ignores the old one.
//   - Every session has a greater counter than all earlier ones.
//   - Each new stream first resends the newest state of every task that no manager has
//     acknowledged as committed.
package session

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// A Worker applies assignments and stores what must survive a restart.
type Worker interface {
	// Position returns the highest (history, index) applied.
	Position() (history id.ID, index uint64)
	// Apply applies a message, or returns an error if the message must not be applied. If the
	// message changes the networks, a.Networks contains their complete state.
	Apply(ctx context.Context, a *dispatchv1.Assignments, lease time.Duration) error
	// Applied returns the index of the newest assignments that are journaled and applied.
	Applied() uint64
	// HoldTasks prevents the start of tasks that are assigned from now on, or allows it again.
	HoldTasks(hold bool)
	// NextSession returns a session counter greater than all earlier ones.
	NextSession() (uint64, error)
	// Managers returns the newest list of managers.
	Managers() *cav1.ManagerList
	// KeepManagers stores a list unless it is older than the stored one.
	KeepManagers(list *cav1.ManagerList) (bool, error)
	// Acknowledge records that a task's status is committed.
	Acknowledge(ctx context.Context, task id.ID, status *modelv1.TaskStatus)
}

// Config configures a Client.
type Config struct {
	// Worker applies assignments. Required.
	Worker Worker
	// Dial returns a connection to a manager, which the client closes. It may return
	// before the connection is established. Required.
	Dial func(ctx context.Context, manager *cav1.Manager) (*grpc.ClientConn, error)
	// Named are managers that the operator named, because those of the worker's list may
	// be gone. The client also dials them until it gets a newer list.
	Named []*cav1.Manager
	// Hello is the first message on every stream; the client fills in the history.
	// Required.
	Hello *rpcv1.Hello
	// OnDesiredState receives the desired state of this node. It must not block.
	OnDesiredState func(*dispatchv1.DesiredNodeState)
	// OnRevoked receives a manager's answer that this node was removed from the cluster
	// or that its certificate is refused. It must not block. The client continues to try
	// other managers; the next call of OnDesiredState ends the refusal.
	OnRevoked func(refusal error)
	// OnClone receives a manager's answer that another machine has the identity of this node. It must not block.
	OnClone func(reason string)
	// MayBeClone prevents the start of tasks until the leader has confirmed a heartbeat.
	MayBeClone bool
	// OnManagers receives each newer list of managers. It must not block.
	OnManagers func(*cav1.ManagerList)
	// OnLease receives each new lease for exclusive services. It must not block.
	OnLease func(exec.Lease)
	// OnDial receives the requests of managers for streams, see package agent/streams. It must
	// not block.
	OnDial func(*dispatchv1.DialRequest)
	// OnSpareImages receives each new list of the images that the node keeps for other nodes. It must not block.
	OnSpareImages func(*dispatchv1.SpareImages)
	// Log receives the client's log records. Required.
	Log *slog.Logger
}

// A Client is the node's side of its session. Its methods are safe for concurrent use.
type Client struct {
	cfg    Config
	outbox *outbox
	events chan event
	// recheck wakes Run's loop to check whether it needs another stream. Its capacity is 1.
	recheck chan struct{}
	// isAcknowledged is rpc.IsAcknowledged. Tests in virtual time have no TCP.
	isAcknowledged func(*grpc.ClientConn) bool

	mu                 sync.Mutex     // guards the fields below; held for memory only
	main               *managerStream // the current stream; nil without a connection
	description        *modelv1.NodeDescription
	descriptionVersion uint64 // number of the newest description
	conditions         *dispatchv1.NodeConditions
	conditionsVersion  uint64       // number of the newest conditions
	renewals           uint64       // number of certificate renewals
	disconnected       Disconnected // the time without main
	stopAnnounced      bool         // AnnounceStop was called: no other session is opened
	stopping           bool         // see AnnounceHostStop
	lateAt             time.Time    // see holdTasks
	pendingManagers    *cav1.ManagerList
	named              []*cav1.Manager
}

// New returns a client; Run runs it.
func New(cfg Config) (*Client, error) {
	if cfg.Worker == nil || cfg.Dial == nil || cfg.Hello == nil || cfg.Log == nil {
		return nil, errors.New("session: worker, dial, hello and log are required")
	}
	if cfg.OnDesiredState == nil {
		cfg.OnDesiredState = func(*dispatchv1.DesiredNodeState) {}
	}
	if cfg.OnRevoked == nil {
		cfg.OnRevoked = func(error) {}
	}
	if cfg.OnClone == nil {
		cfg.OnClone = func(string) {}
	}
	if cfg.OnManagers == nil {
		cfg.OnManagers = func(*cav1.ManagerList) {}
	}
	if cfg.OnLease == nil {
		cfg.OnLease = func(exec.Lease) {}
	}
	if cfg.OnDial == nil {
		cfg.OnDial = func(*dispatchv1.DialRequest) {}
	}
	if cfg.OnSpareImages == nil {
		cfg.OnSpareImages = func(*dispatchv1.SpareImages) {}
	}
	c := &Client{
		cfg: cfg, outbox: newOutbox(), events: make(chan event), recheck: make(chan struct{}, 1), named: cfg.Named, isAcknowledged: rpc.IsAcknowledged,
	}
	if cfg.MayBeClone {
		c.setLate(time.Now())
	}
	return c, nil
}

// Report sends a task's newest state to the managers and resends it on new streams until
// a manager acknowledges it as committed. It never blocks.
func (c *Client) Report(task id.ID, status *modelv1.TaskStatus) { c.outbox.put(task, status) }

// Describe sends the node's description: with each new session, and now if it has
// changed. The caller must not change d afterwards.
func (c *Client) Describe(d *modelv1.NodeDescription) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if proto.Equal(c.description, d) {
		return
	}
	c.description = d
	c.descriptionVersion++
	if c.main != nil {
		notify(c.main.wake)
	}
}

// SetConditions sends everything that the node knows about its faults: now, and with each new session. It never blocks. The
// caller must not change all afterwards.
func (c *Client) SetConditions(all *dispatchv1.NodeConditions) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.conditions = all
	c.conditionsVersion++
	if c.main != nil {
		notify(c.main.wake)
	}
}

// newestConditions returns the node's conditions and the number of their last change.
func (c *Client) newestConditions() (*dispatchv1.NodeConditions, uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.conditions, c.conditionsVersion
}

// AnnounceHostStop notifies the managers, now and with each new session, that the host shuts down
// and the node stops its tasks. It never blocks.
func (c *Client) AnnounceHostStop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stopping = true
	if c.main != nil {
		notify(c.main.wake)
	}
}

func (c *Client) isStopping() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stopping
}

// Renewed reports that new connections use a new certificate. The client replaces an
// older stream by a new one to the same manager, and keeps the old one until the leader
// confirms the new one. It never blocks.
func (c *Client) Renewed() {
	c.mu.Lock()
	c.renewals++
	c.mu.Unlock()
	notify(c.recheck)
}

// certificate returns the number of the current certificate.
func (c *Client) certificate() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.renewals
}

// newestDescription returns the newest description and its number.
func (c *Client) newestDescription() (*modelv1.NodeDescription, uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.description, c.descriptionVersion
}

// Status is the state of the session.
type Status struct {
	// Manager is the connected manager; nil if there is none.
	Manager *cav1.Manager
	// Confirmed is true if the leader has confirmed a heartbeat of this session and no
	// heartbeat has waited for longer than a third of the lease.
	Confirmed bool
	// HasAssignments is true if the worker has applied assignments of this session.
	HasAssignments bool
	// Waiting is the number of task states that are not acknowledged.
	Waiting int
	// Description is the last argument of Describe. The caller must not change it.
	Description *modelv1.NodeDescription
	// Disconnected describes the time without a manager. It is zero while there is one, and
	// until the client has tried every manager a few times.
	Disconnected Disconnected
}

// Disconnected is a time without a session.
type Disconnected struct {
	// Since is the time when the last session ended, or when the client started.
	Since time.Time
	// Err is the error of the newest attempt.
	Err error
}

// Status returns the current state of the session.
func (c *Client) Status() Status {
	s := Status{Waiting: c.outbox.waiting()}
	c.mu.Lock()
	main := c.main
	s.Description = c.description
	if c.disconnected.Err != nil {
		s.Disconnected = c.disconnected
	}
	c.mu.Unlock()
	if main != nil {
		s.Manager, s.HasAssignments = main.manager, main.hasApplied.Load()
		s.Confirmed = main.heartbeats.confirmed(time.Now())
	}
	return s
}

// Conn returns the connection of the session, for other calls to its manager. They fail when the session ends.
func (c *Client) Conn() (grpc.ClientConnInterface, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.main == nil {
		return nil, ErrNoSession
	}
	return c.main.conn, nil
}

// setMain makes ms, which may be nil, the current stream.
func (c *Client) setMain(ms *managerStream) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.main, c.disconnected = ms, Disconnected{}
	if ms == nil {
		c.disconnected.Since = time.Now()
		return
	}
	notify(ms.wake) // the description may have changed since the stream was opened
}

// setDisconnected records why there is still no current stream.
func (c *Client) setDisconnected(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.disconnected.Err = err
}

// candidates returns the managers that may be dialled.
func (c *Client) candidates() []*cav1.Manager {
	c.mu.Lock()
	all := slices.Clone(c.named)
	c.mu.Unlock()
	for _, m := range c.cfg.Worker.Managers().GetManagers() {
		if !slices.ContainsFunc(all, func(o *cav1.Manager) bool { return sameManager(m, o) }) {
			all = append(all, m)
		}
	}
	return all
}

// keepManagers stores a list of managers. It is called again after a change of history,
// because the list may arrive before the proof of its history.
func (c *Client) keepManagers(ctx context.Context, list *cav1.ManagerList) error {
	if list == nil {
		c.mu.Lock()
		list, c.pendingManagers = c.pendingManagers, nil
		c.mu.Unlock()
		if list == nil {
			return nil
		}
	}
	stored, err := c.cfg.Worker.KeepManagers(list)
	if err != nil {
		return err
	}
	if stored {
		c.cfg.Log.LogAttrs(ctx, slog.LevelDebug, "received a newer list of managers",
			slog.Uint64("index", list.GetIndex()), slog.Int("managers", len(list.GetManagers())))
		c.mu.Lock()
		c.named = nil
		c.mu.Unlock()
		c.cfg.OnManagers(list)
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pendingManagers = list
	return nil
}
