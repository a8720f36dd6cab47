package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent"
	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/client"
	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/version"
	"github.com/skep-project/skep/manager"
	"github.com/skep-project/skep/manager/auditor"
	"github.com/skep-project/skep/manager/backup"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Restore recreates a cluster from a backup, with this machine as its only manager. The
// machine becomes a new node, or keeps its id if the backup contains its identity.
func (l *local) Restore(stream grpc.ClientStreamingServer[localv1.RestoreRequest, localv1.RestoreResponse]) error {
	ctx := stream.Context()
	if err := requireLocal(ctx); err != nil {
		return err
	}
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	if first.GetOptions() == nil {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "restore: the first message has no options")
	}
	im, err := backup.Read(&restoreStream{in: stream, rest: first.GetData()})
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	resp, err := l.node.restore(ctx, first.GetOptions(), im)
	if err != nil {
		return err
	}
	return stream.SendAndClose(resp)
}

// restore creates the cluster and waits until this node is its leader.
func (n *Node) restore(ctx context.Context, opts *localv1.RestoreOptions, im *backup.Image) (*localv1.RestoreResponse, error) {
	r := &restoration{node: n, opts: opts, image: im, by: auditor.InitiatorOf(ctx), answer: &localv1.RestoreResponse{Manifest: im.Manifest}}
	if err := r.checkBackup(ctx); err != nil {
		return nil, err
	}
	r.answer.Warnings = n.restoreWarnings(im.Store.Snapshot(), time.Now())
	if err := n.submit(ctx, command{before: r.mayOverwrite, do: r.initSwarm}); err != nil {
		return nil, err
	}
	life, err := n.awaitMember(ctx)
	if err != nil {
		return nil, err
	}
	token, address, err := life.awaitLeadership(ctx)
	if err != nil {
		return nil, err
	}
	life.awaitSession(ctx)
	r.answer.Warnings = append(r.answer.Warnings, n.locker.warnings()...)
	r.answer.Node, r.answer.WorkerToken, r.answer.Address = life.identity.Node.Bytes(), token, address
	return r.answer, nil
}

// restoration holds the state of one restore.
type restoration struct {
	node   *Node
	opts   *localv1.RestoreOptions
	image  *backup.Image
	by     *logv1.Initiator
	answer *localv1.RestoreResponse
}

// checkBackup checks the backup and the old cluster. It returns an error if the backup is
// inconsistent or managers of the old cluster still answer, unless force is set.
func (r *restoration) checkBackup(ctx context.Context) error {
	if r.image.Store.Snapshot().Cluster().GetFips() && !r.node.cfg.FIPS {
		return errNotFIPS("restore: the swarm requires FIPS 140-3 mode on each node")
	}
	r.answer.Faults = r.image.Check(time.Now())
	if len(r.answer.Faults) > 0 && !r.opts.GetForce() {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrDataLoss, "restore: the backup is inconsistent: %s", strings.Join(r.answer.Faults, "; ")),
			"use another backup, or restore this one as it is with --force")
	}
	r.answer.Answered = r.findManagers(ctx)
	if len(r.answer.Answered) > 0 && !r.opts.GetForce() {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition,
			"restore: the swarm may still be alive: its managers answer at %s. Two swarms with one id run every task twice and take over each other's nodes",
			strings.Join(r.answer.Answered, ", ")),
			"stop those daemons first, or abandon their swarm with --force")
	}
	return nil
}

// findManagersTimeout limits the search for managers of the old cluster.
const findManagersTimeout = 3 * time.Second

// findManagers returns the addresses in the backup at which a manager of that cluster answers,
// except this node's own. The cluster may have rotated its root since the backup.
func (r *restoration) findManagers(ctx context.Context) []string {
	snap := r.image.Store.Snapshot()
	roots := snap.Cluster().GetRoot().GetCertificates()
	if len(roots) == 0 {
		return nil
	}
	ctx, stop := context.WithTimeout(ctx, findManagersTimeout)
	defer stop()
	var own id.ID
	if _, life, _ := r.node.get(); life != nil {
		own = life.identity.Node
	}
	var mu sync.Mutex // guards out
	var out []string
	var wg sync.WaitGroup
	for m := range snap.Members() {
		if string(m.GetNode()) == string(own.Bytes()) {
			continue
		}
		wg.Go(func() {
			_, _, err := client.Probe(ctx, m.GetAddress(), ca.RootDigest(roots[0]), r.node.cfg.Environment.dial())
			if err == nil || errors.Is(err, ca.ErrClock) || client.ClaimsCluster(err, r.image.Cluster()) {
				mu.Lock()
				defer mu.Unlock()
				out = append(out, m.GetAddress())
			}
		})
	}
	wg.Wait()
	slices.Sort(out)
	return out
}

// mayOverwrite returns an error if this node may not be overwritten: a member of another
// cluster, or a node that the backup does not contain. A manager with its own log needs
// force, because that log may be newer.
func (r *restoration) mayOverwrite(ctx context.Context, life *member) error {
	if life == nil || life.identity.Cluster != r.image.Cluster() {
		return r.node.refuseIfTaken(ctx, life)
	}
	if r.image.Store.Snapshot().Node(life.identity.Node) == nil {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "restore: the backup does not contain this node: it joined the swarm after the backup was made, or an earlier restore has created it"),
			`after a restore, the swarm already runs: see "ctl node ls". To restore here anyway, leave with "ctl swarm leave --force" first, which removes its containers, or restore on another host`)
	}
	if life.hasLog() && !r.opts.GetForce() {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "restore: this node is a manager of the swarm and has a log of its own, which may be newer than the backup"),
			`"ctl swarm init --force-new-cluster" continues from that log; --force replaces it with the backup`)
	}
	return nil
}

// initSwarm creates the cluster on disk. It writes log and keyring first and the identity
// last, as for a new cluster.
func (r *restoration) initSwarm(ctx context.Context) error {
	n, snap := r.node, r.image.Store.Snapshot()
	former, err := r.previousIdentity()
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	was := former.facts()
	at, err := chooseEndpoint(n.addresses(), orString(r.opts.GetListenAddr(), was.Listen), orString(r.opts.GetAdvertiseAddr(), was.Advertise))
	if err != nil {
		return err
	}
	if err := checkDataPath(n.addresses(), r.opts.GetDataPathAddr()); err != nil {
		return err
	}
	node := id.New()
	if former != nil {
		node = former.who.Node
	}
	me, cert, err := r.identity(ctx, node, former)
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	me.Settings = keystore.Settings{
		Advertise: at.advertise, Listen: at.listen, Interface: n.interfaceFor(at, was), DataPath: orString(r.opts.GetDataPathAddr(), was.DataPath), Availability: orActive(r.opts.GetAvailability()),
		FIPS: snap.Cluster().GetFips(),
		// The journal of a node that keeps its id still lists this manager with its old
		// key.
		GivenManagers: &cav1.ManagerList{Managers: []*cav1.Manager{{Node: node.Bytes(), Address: at.advertise, Keys: [][]byte{cert.GetKeySha256()}}}},
	}
	if err := r.clear(ctx, former); err != nil {
		return err
	}
	c := snap.Cluster()
	if err := n.locker.relock(ctx, sealed.NewSecret(c.GetUnlockKey()), c.GetUnlockNumber(), r.resealJournal(former)); err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	ring := sealed.NewKeyring()
	if err := n.keys.SaveRing(ring.Proto()); err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	index, err := manager.Restore(manager.RaftLog{
		Dir: n.cfg.StateDir, RaftID: manager.NewRaftID(), Cluster: r.image.Cluster(), History: id.New(), Node: node, Ring: ring, Initiator: r.by, Log: n.cfg.Log,
	}, r.image.Store, r.record(node, former, cert, at), at.advertise)
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	if err := (managerState{Member: index}).write(n.state, managerStateFile); err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	if err := n.keys.Save(me); err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	r.answer.KeptIdentity, r.answer.Others = former != nil, uint32(snap.Counts().Nodes) //nolint:gosec // nodes are few
	if former != nil {
		r.answer.Others--
	}
	n.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "a swarm was restored from a backup", slog.String("node", node.String()),
		slog.String("cluster", r.image.Cluster().String()), slog.Uint64("backup", r.image.Manifest.GetIndex()), slog.Uint64("index", index))
	return nil
}

// previousIdentity is this machine's existing identity in the backup's cluster. It is nil if
// there is none.
type previousIdentity struct {
	kept *keystore.Node
	who  ca.Identity
}

func (i *previousIdentity) facts() keystore.Settings {
	if i == nil {
		return keystore.Settings{}
	}
	return i.kept.Settings
}

// previousIdentity returns this machine's existing identity if the backup's cluster issued it, and
// nil otherwise.
func (r *restoration) previousIdentity() (*previousIdentity, error) {
	kept, err := r.node.keys.Load()
	if err != nil {
		return nil, nil //nolint:nilerr // no identity, or none that can be used: a new node
	}
	cred, err := kept.Credential()
	if err != nil || cred.Identity.Cluster != r.image.Cluster() {
		return nil, err
	}
	return &previousIdentity{kept: kept, who: cred.Identity}, nil
}

// identity creates this node's key and gets a certificate from the backup's CA. The
// generation is higher than that of every earlier certificate.
func (r *restoration) identity(ctx context.Context, node id.ID, former *previousIdentity) (*keystore.Node, *modelv1.Certificate, error) {
	n, snap := r.node, r.image.Store.Snapshot()
	c := snap.Cluster()
	p := ca.Profile{Cluster: r.image.Cluster(), Node: node, Role: modelv1.Role_ROLE_MANAGER, Generation: 1}
	if former != nil {
		p.Generation = 1 + max(former.who.Generation, snap.Node(node).GetCurrent().GetGeneration())
	}
	p.Lifetime = ca.Lifetime(p.Role, c.GetSpec())
	return n.ownIdentity(ctx, p, c.GetRoot(), time.Now())
}

// record returns this node's record for the restored state.
func (r *restoration) record(node id.ID, former *previousIdentity, cert *modelv1.Certificate, at endpoint) *modelv1.Node {
	if former != nil {
		self := proto.CloneOf(r.image.Store.Snapshot().Node(node))
		self.Current, self.Previous = cert, nil
		if a := r.opts.GetAvailability(); a != modelv1.Availability_AVAILABILITY_UNSPECIFIED {
			self.Spec.Availability = a
		}
		return self
	}
	return &modelv1.Node{
		Id:   node.Bytes(),
		Spec: &modelv1.NodeSpec{Role: modelv1.Role_ROLE_MANAGER, Availability: orActive(r.opts.GetAvailability())},
		Role: modelv1.Role_ROLE_MANAGER, Membership: modelv1.Membership_MEMBERSHIP_ACCEPTED, Current: cert,
		Description: &modelv1.NodeDescription{Hostname: r.node.hostname(), Version: version.Version, FeatureLevel: version.FeatureLevel, Address: at.host(), Fips: r.node.cfg.FIPS},
	}
}

// clear removes the old files. A node that keeps its id also keeps its journal and
// containers.
func (r *restoration) clear(ctx context.Context, former *previousIdentity) error {
	if former != nil {
		return r.node.clearManager()
	}
	return r.node.clearState(ctx)
}

// resealJournal returns a function that encrypts the journal of a node that keeps its id
// with the new KEK.
func (r *restoration) resealJournal(former *previousIdentity) func(was, kek sealed.Secret) error {
	return func(was, kek sealed.Secret) error {
		if former == nil {
			return nil
		}
		return agent.ResealJournal(filepath.Join(r.node.cfg.StateDir, agentDir), was, kek, former.who.Cluster, former.who.Node)
	}
}
