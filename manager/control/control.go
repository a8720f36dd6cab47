// Package control implements the public API of a swarm. It validates requests, fills in
// defaults, commits changes and answers queries.
//
// It writes the objects that operators own: the specs of nodes and of the cluster,
// services with their revisions, users, teams and join tokens. Other packages act on them:
// reconcile creates and places tasks, and membership changes the raft group. Package rpc
// authorizes the callers and selects the manager.
//
// The Server embeds those of the packages nodes, volumes, clustervolumes, logins, explain and deployments. They and this package find objects with package
// lookup, show them with package display and commit changes with package request. A service changes only through
// admissionSteps. The user of a team reaches only the server of ForTeams.
//
// Invariants:
//
//   - Stored objects are complete and valid, so other packages do not check them again.
//   - A changing request takes effect once, even if the client sends it again (see "Idempotent
//     requests" in ordering-rules.md).
//   - No answer contains a key or a token, except those of the four methods that show or rotate
//     join tokens and the unlock key.
//   - A user gets a certificate only after its record is committed.
package control

import (
	"context"
	"errors"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/oidc"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/audit"
	"github.com/skep-project/skep/manager/control/clustervolumes"
	"github.com/skep-project/skep/manager/control/deployments"
	"github.com/skep-project/skep/manager/control/events"
	"github.com/skep-project/skep/manager/control/explain"
	"github.com/skep-project/skep/manager/control/logins"
	"github.com/skep-project/skep/manager/control/nodes"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/control/volumes"
	"github.com/skep-project/skep/manager/keys/servicekeys"
	"github.com/skep-project/skep/manager/store"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Group is this manager's view of the raft group.
type Group interface {
	// Leader returns the raft id of the leader, or 0 if it is unknown.
	Leader() uint64
	// Reachability returns whether this manager can reach a member. It always reaches
	// itself.
	Reachability(raftID uint64) controlv1.ManagerStatus_Reachability
	// MissedSince returns when this manager lost contact to a member, in Unix nanoseconds
	// of its own clock; 0 if it is in contact.
	MissedSince(raftID uint64) int64
	// Contact returns nil while this manager is in contact with the quorum, or lost it
	// only a moment ago. Otherwise its error names the missing managers.
	Contact() error
	// CanLose returns nil if the group keeps its quorum without the vote of the node.
	// Otherwise its error contains the numbers. Only the leader can answer.
	CanLose(node id.ID) error
	// DiskSpace returns an error while the disk of this manager is too full for changes.
	DiskSpace() error
	// CommitTimes returns how long the leader takes to commit a change at present, and how long its disk takes of
	// that. The times are 0 if there was no change.
	CommitTimes(ctx context.Context) (commit, write time.Duration, err error)
	// RaiseFeatureLevel raises the feature level of the cluster to the highest one that
	// every manager supports. Only the leader can do this. With force, the level also rises if that closes published ports.
	RaiseFeatureLevel(ctx context.Context, force bool) (level uint32, unchanged bool, err error)
}

// Config configures a Server. Fields without "nil" are required.
type Config struct {
	// Self is the id of this manager's node.
	Self id.ID
	// DB reads and changes the cluster state.
	DB    *store.DB
	Group Group
	// Events contains the recent events. It must observe the store of DB.
	Events events.Reader
	// Users issues the certificates of users.
	Users UserCA
	// Roots creates the next root CA.
	Roots RootRotator
	// Managers returns the managers to which agents and clients may connect.
	Managers func(*store.Snapshot) *cav1.ManagerList
	// SignCheckpoint signs a checkpoint of the audit trail with the key of the root CA. If an
	// external CA holds that key, it uses the key of this manager.
	SignCheckpoint func(root *modelv1.RootCA, p audit.Purpose, s *audit.Seal) error
	// ResolveImage gets the digest of an image from its registry. Nil disables the
	// method.
	ResolveImage ImageResolver
	// ImagePlatforms gets the platforms of an image from its registry. If nil, they are unknown.
	ImagePlatforms PlatformLister
	// FindImage gets the proof of an image from its registry. If nil, only rules for digests trust an image.
	FindImage ImageFinder
	// VerifyIdentities verifies signatures without a key. If nil, none of them counts.
	VerifyIdentities IdentityVerifier
	// CallNode sends a request to the agent of a node and stores the answer in response. Nil
	// disables the methods that need it.
	CallNode func(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, request, response proto.Message) error
	// OpenNode opens a stream to the agent of a node, which ends with ctx. Nil disables the
	// methods that need it.
	OpenNode func(ctx context.Context, node id.ID, kind dispatchv1.StreamKind, request proto.Message) (nodes.Stream, error)
	// RecordUse writes to the audit trail. Nil disables the methods that need it.
	RecordUse request.UseRecorder
	// CheckRecipients returns an error unless backups can be encrypted for the keys. If nil, only their form is checked.
	CheckRecipients func(keys []string) error
	// DialIssuer opens the connections to issuers. Nil means a net.Dialer.
	DialIssuer oidc.Dial
}

func (c Config) check() error {
	if c.Self.IsZero() || c.DB == nil || c.Group == nil || c.Events == nil || c.Users == nil || c.Roots == nil || c.Managers == nil || c.SignCheckpoint == nil {
		return errors.New("control: a required field of Config is missing")
	}
	return nil
}

// A Server serves the API on one manager. Apart from its engine for deployments, it has no state of its own.
type Server struct {
	// UnsafeControlServer has no default methods, so the compiler finds a method of the API that no part has.
	controlv1.UnsafeControlServer
	*nodeServer
	*volumeServer
	*clusterVolumeServer
	*loginServer
	*explainServer
	*deploymentServer

	cfg Config
	// engine is the same in the servers for teams.
	engine    *deployments.Engine
	fetches   *rate.Limiter // see fetchRate
	teamRates teams.Rates
	keptPorts teams.KeptPorts
	// portCheckTimeouts has the time at which the question about ports has last timed out, by the id of the node.
	portCheckTimeouts sync.Map
	// ensureServiceCA changes the whole state, also in the server for teams.
	ensureServiceCA func(context.Context) error
}

// The aliases give the embedded servers different names.
type (
	nodeServer          = nodes.Server
	volumeServer        = volumes.Server
	clusterVolumeServer = clustervolumes.Server
	loginServer         = logins.Server
	explainServer       = explain.Server
	deploymentServer    = deployments.Server
)

var _ controlv1.ControlServer = (*Server)(nil)

// New returns a Server, or an error if cfg lacks a required field.
func New(cfg Config) (*Server, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	var s *Server
	engine := deployments.NewEngine(cfg.DB, func(ctx context.Context, teams []string, isChange bool) (deployments.Control, error) {
		return s.deploymentControl(ctx, teams, isChange)
	})
	s = newServer(cfg, engine)
	return s, nil
}

func newServer(cfg Config, engine *deployments.Engine) *Server {
	s := &Server{cfg: cfg, engine: engine, fetches: rate.NewLimiter(fetchRate, fetchBurst)}
	s.ensureServiceCA = func(ctx context.Context) error { return servicekeys.Ensure(ctx, cfg.DB) }
	s.nodeServer = nodes.New(nodes.Config{Self: cfg.Self, DB: cfg.DB, Contact: cfg.Group.Contact, CallNode: cfg.CallNode, OpenNode: cfg.OpenNode, RecordUse: cfg.RecordUse})
	s.volumeServer = volumes.New(volumes.Config{Self: cfg.Self, DB: cfg.DB, CallNode: cfg.CallNode, RecordUse: cfg.RecordUse})
	s.clusterVolumeServer = clustervolumes.New(clustervolumes.Config{DB: cfg.DB, FindSecret: secrets.find})
	s.loginServer = logins.New(logins.Config{DB: cfg.DB, Managers: cfg.Managers, RecordCertificate: s.recordCertificate, SignCertificate: s.signIssued, Dial: cfg.DialIssuer,
		Revoke: engine.Revoke})
	s.explainServer = explain.New(explain.Config{Self: cfg.Self, DB: cfg.DB, Group: cfg.Group, Nodes: s.nodeServer, ManagerStatus: s.managerStatus,
		Deployments: engine.NewestRecords})
	s.deploymentServer = deployments.NewServer(engine, forDeployments{s})
	return s
}

func (s *Server) snapshot() *store.Snapshot { return s.cfg.DB.Snapshot() }

// now returns the time for answers and new updates in Unix nanoseconds; it is never
// behind log time.
func now(snap *store.Snapshot) int64 { return snap.Now().UnixNano() }

// change makes the change that msg requests, see [request.Change].
func (s *Server) change(ctx context.Context, msg request.Message, prepare func(*store.Snapshot) (id.ID, error), fn func(*store.Tx, id.ID) error) (request.Answer, error) {
	return request.Change(ctx, s.cfg.DB, msg, prepare, fn)
}

// idOrError returns the id of an object that a lookup returned, or the error of the
// lookup.
func idOrError[T interface{ GetId() []byte }](found T, err error) (id.ID, error) {
	if err != nil {
		return id.ID{}, err
	}
	return id.Of(found.GetId()), nil
}

// callerName returns the name of the caller for the records of a change.
func callerName(ctx context.Context) string {
	caller, _ := rpc.FromContext(ctx)
	return caller.Key()
}
