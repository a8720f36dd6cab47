package node

import (
	"context"
	"crypto/ecdsa"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/agent"
	"github.com/skep-project/skep/agent/csi"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/guard"
	"github.com/skep-project/skep/agent/hostcheck"
	"github.com/skep-project/skep/agent/network"
	"github.com/skep-project/skep/agent/network/router"
	"github.com/skep-project/skep/agent/session"
	"github.com/skep-project/skep/agent/volume"
	"github.com/skep-project/skep/agent/workload"
	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/client"
	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/version"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager"
	"github.com/skep-project/skep/manager/backup"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// member is this node's membership in a cluster under one identity. It always runs the
// agent, and runs the manager while the node has that role.
type member struct {
	node       *Node
	identity   ca.Identity
	runtime    runtime
	network    *containerNetwork
	output     *containerOutput
	guards     *guard.Manager
	identities *workload.Keeper
	mover      *volume.Mover
	csi        *csi.Manager
	agent      *agent.Agent
	host       *hostcheck.Monitor
	renewer    *client.Renewer

	// farewell is what the agent announces when the membership ends or the daemon stops.
	farewell modelv1.Farewell
	// listedBucket lets only the first upload of a backup list the bucket.
	listedBucket backup.Listed

	mu      sync.Mutex // guards the fields below
	me      *keystore.Node
	trust   trustVersion
	desired *dispatchv1.DesiredNodeState
	revoked string
	removed bool // a manager has said that the swarm has no record of this node
	manager *manager.Manager
	fault   error // why the manager does not run
	// formerFault is the fault before the manager was last started again, at startedAgain.
	formerFault  error
	startedAgain time.Time
	addressErr   error // why others cannot reach this node at its address
	suspicion    cloneSuspicion
	clock        skew // as the managers report it
	pending      *client.PendingError
	renewalErr   string // why the managers do not renew the certificate, and what to do
	// wireguardKey is the public key with which this host encrypts packets to others. It is empty if
	// the host cannot encrypt them.
	wireguardKey []byte
	changed      chan struct{} // closed and replaced when one of the fields above changes

	// clockChecks holds a manager whose certificate has expired by this host's clock.
	clockChecks chan *cav1.Manager // capacity 1: the clock of one manager is enough
	// unsavedSuspicion has an element while suspicionFile is out of date.
	unsavedSuspicion chan struct{} // capacity 1: only the newest suspicion is written
}

// newMember creates the components of a membership. It does not start them.
func (n *Node) newMember(ctx context.Context, me *keystore.Node) (*member, error) {
	cred, err := me.Credential()
	if err != nil {
		return nil, err
	}
	n.holder.Set(cred)
	trusts := cred.Roots.Digest()
	mem := &member{
		node: n, identity: cred.Identity, me: me, changed: make(chan struct{}), clockChecks: make(chan *cav1.Manager, 1),
		farewell: modelv1.Farewell_FAREWELL_RESTARTING, mover: volume.NewMover(n.volumes, n.holder, volume.MovePort),
		unsavedSuspicion: make(chan struct{}, 1),
	}
	if n.cfg.Environment != nil {
		mem.mover.UseNetwork(moveNetwork{mem})
	}
	mem.suspectClone(ctx)
	mem.updateAddress(ctx)
	mem.me = n.ensureWireGuardKey(ctx, mem.me)
	me = mem.me
	key := n.wireguardKey(ctx, me)
	if mem.network, err = n.newContainerNetwork(mem, key); err != nil {
		return nil, err
	}
	if mem.output, err = n.newContainerOutput(); err != nil {
		return nil, err
	}
	if mem.guards, err = n.newGuards(); err != nil {
		return nil, err
	}
	mem.identities = mem.newIdentities()
	if mem.runtime, err = n.newRuntime(mem.identity, mem.network, mem.output, mem.guards, mem.identities); err != nil {
		return nil, err
	}
	if err := n.state.MkdirAll(agentDir, 0o700); err != nil {
		return nil, err
	}
	if err := n.finishRelock(mem.identity); err != nil {
		return nil, errors.Join(err, mem.runtime.Close())
	}
	if mem.csi, err = csi.New(n.csiConfig(mem.identity, mem.runtime)); err != nil {
		return nil, errors.Join(err, mem.runtime.Close())
	}
	mem.agent, err = agent.New(agent.Config{
		Runtime: mem.runtime, Guards: mem.guards, ClusterVolumes: mem.csi, LogDiskFault: mem.output.fault, StateDir: filepath.Join(n.cfg.StateDir, agentDir), KEK: n.keys.KEK(),
		Node: mem.identity.Node, Cluster: mem.identity.Cluster, Hello: n.hello(), Dial: mem.dialSession, Managers: mem.firstManagers(), Named: me.Settings.GivenManagers.GetManagers(),
		Description: &modelv1.NodeDescription{
			Hostname: n.hostname(), HostnameChosen: n.cfg.Hostname != "", Version: version.Version, FeatureLevel: version.FeatureLevel,
			DataAddressChosen: me.Settings.DataPath != "", Fips: n.cfg.FIPS,
			DockerSockets: describeSockets(n.cfg.DockerSockets),
		},
		PinnedVolumes: n.volumes.Pinned, UnpinnedVolumes: n.volumes.Unpinned, VolumesChanged: n.volumes.Changed(), VolumeFindings: n.volumes,
		Hostname: n.hostname, HostRoutes: n.hostRoutes, HostAddresses: n.hostAddresses,
		DataAddress: mem.dataAddress, StreamHandlers: mem.streamHandlers(), BeforeJournalWrite: n.cfg.Environment.beforeJournalWrite(),
		Generations: n.volumes, MayBeClone: mem.suspicion.exists(), OnClone: mem.onRefusedAsClone,
		OnNetworks: mem.network.SetState, OnNetworksCopy: mem.restoreNetwork, OnAvailable: mem.network.SetAvailable,
		OnDesiredState: mem.onDesiredState, OnRevoked: mem.onRevoked, OnManagers: mem.onManagers, Log: n.cfg.Log,
	})
	if err != nil {
		return nil, errors.Join(err, mem.runtime.Close())
	}
	mem.host = hostcheck.NewMonitor(n.hostSettings(), mem.reportHost, n.cfg.Log)
	mem.agent.SetAddress(endpoint{advertise: me.Settings.Advertise}.host())
	mem.agent.SetTrustDigest(trusts[:])
	mem.agent.SetKeptPorts(mem.network.KeptPorts())
	mem.wireguardKey = network.PublicKey(key)
	mem.reportWireGuardKeys()
	mem.renewer, err = client.NewRenewer(client.RenewerConfig{
		Holder: n.holder, PendingKey: n.keys.Pending, Save: mem.save, Renew: mem.renew, OnPending: mem.onPending,
		OnRenewed: func(cred *ca.Credential) { mem.reportTrust(cred.Roots); mem.agent.Renewed(); mem.notifyAll() }, Log: n.cfg.Log,
	})
	if err != nil {
		return nil, errors.Join(err, mem.runtime.Close())
	}
	return mem, nil
}

// run runs the membership until ctx ends. At the end the manager transfers leadership and
// closes its streams while the agent still runs. Then the agent announces why it stops.
// Containers continue to run.
func (mem *member) run(ctx context.Context) error {
	defer mem.runtime.Close() //nolint:errcheck // closing a containerd client loses no data
	var saving sync.WaitGroup
	defer saving.Wait()
	stopped := make(chan struct{}) // closed when nothing can change the suspicion any more
	defer close(stopped)
	saving.Go(func() { mem.keepSuspicionSaved(stopped) })
	agentCtx, stopAgent := context.WithCancel(context.WithoutCancel(ctx))
	defer stopAgent()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return mem.renewer.Run(ctx) })
	g.Go(func() error { return mem.checkClocks(ctx) })
	g.Go(func() error { mem.findLeftovers(ctx); return nil })
	g.Go(func() error { mem.node.locker.keepSaved(ctx, mem.agent.SetUnlockKeySave); return nil })
	g.Go(func() error {
		defer mem.announceStop(agentCtx, stopAgent)
		return mem.keepManager(ctx)
	})
	g.Go(func() error { return mem.runtime.Run(agentCtx) })
	g.Go(func() error { return mem.mover.Run(agentCtx) })
	g.Go(func() error { return mem.identities.Run(agentCtx) })
	if env := mem.node.cfg.Environment; env == nil {
		_ = mem.network.Floating().Report() // or the first description could cost a holder its rank; Run logs the error
		g.Go(func() error { return mem.network.Run(agentCtx) })
		g.Go(func() error { mem.host.Run(ctx); return nil })
		g.Go(func() error { mem.awaitEncryption(ctx, router.EncryptionFault); return nil })
		g.Go(func() error { return mem.output.Run(agentCtx) })
	} else if env.Router != nil {
		g.Go(func() error { mem.network.Simulate(agentCtx, env.Router); return nil })
	}
	g.Go(func() error { return mem.agent.Run(agentCtx) })
	err := g.Wait()
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// announceTimeout limits the agent's last announcement, and announcePause is the pause between its
// attempts.
const (
	announceTimeout = 2 * time.Second
	announcePause   = 20 * time.Millisecond
)

// announceStop announces to the managers why the agent stops, then stops it.
func (mem *member) announceStop(ctx context.Context, stop context.CancelFunc) {
	mem.mu.Lock()
	say := mem.farewell
	mem.mu.Unlock()
	select {
	case <-mem.node.cfg.HostDown:
		say = modelv1.Farewell_FAREWELL_HOST_DOWN
	default:
	}
	if say != modelv1.Farewell_FAREWELL_RESTARTING {
		mem.network.Floating().HandOver(ctx)
	}
	ctx, end := context.WithTimeout(ctx, announceTimeout)
	defer end()
	err := mem.agent.AnnounceStop(ctx, say)
	// On a manager, the agent's own session may have ended with the manager. It then
	// retries with another manager.
	for errors.Is(err, session.ErrNoSession) && mem.hasOthers() && ctx.Err() == nil {
		wait.Sleep(ctx, announcePause)
		err = mem.agent.AnnounceStop(ctx, say)
	}
	if err != nil {
		mem.node.cfg.Log.LogAttrs(ctx, slog.LevelDebug, "announcing the stop to a manager failed", slog.Any("err", err))
	}
	stop()
}

// setFarewell sets the announcement for the end of the membership.
func (mem *member) setFarewell(f modelv1.Farewell) {
	mem.mu.Lock()
	defer mem.mu.Unlock()
	mem.farewell = f
}

// hasOthers reports whether the cluster has another manager.
func (mem *member) hasOthers() bool {
	for _, m := range mem.managers().GetManagers() {
		if string(m.GetNode()) != string(mem.identity.Node.Bytes()) {
			return true
		}
	}
	return false
}

// firstManagers returns the manager list with which the agent starts. The first node of a
// cluster has no list yet and is the only manager.
func (mem *member) firstManagers() *cav1.ManagerList {
	if mem.me.Settings.Managers != nil {
		return mem.me.Settings.Managers
	}
	return &cav1.ManagerList{Managers: []*cav1.Manager{{Node: mem.identity.Node.Bytes(), Address: mem.me.Settings.Advertise}}}
}

// dialSession is dial for the agent, which has its own timeouts.
func (mem *member) dialSession(_ context.Context, m *cav1.Manager) (*grpc.ClientConn, error) {
	return mem.dial(m, rpc.WithLongConnect())
}

// dial connects to a manager from the newest list. The connection fails if another node
// answers at that address.
func (mem *member) dial(m *cav1.Manager, more ...grpc.DialOption) (*grpc.ClientConn, error) {
	address, peer, err := mem.peer(m)
	if err != nil {
		return nil, err
	}
	return rpc.Dial(address, rpc.ClientTLS(mem.node.holder, peer), append(more, rpc.WithDialer(mem.node.cfg.Environment.dial())...)...)
}

// peer returns the address of a manager from the list and the identity that it must
// prove.
func (mem *member) peer(m *cav1.Manager) (address string, peer rpc.Peer, err error) {
	node, err := id.FromBytes(m.GetNode())
	if err != nil {
		return "", peer, fmt.Errorf("manager at %s: %w", m.GetAddress(), err)
	}
	address = m.GetAddress()
	if node == mem.identity.Node {
		address = mem.ownAddress()
		if s := mem.currentSuspicion(); s.originalAnswers { // so that the swarm learns of this clone
			address = s.Address
		}
	}
	peer = rpc.Peer{Node: node, ListedAt: mem.listedAt(), OnClockSkew: func() { mem.requestClockCheck(m) }}
	if mem.isManager() {
		// Managers accept each other's expired certificates for renewal. So a cluster
		// recovers after being off for longer than the certificates are valid.
		peer.Grace = rpc.ExpiredGrace
	}
	for _, k := range m.GetKeys() {
		d, err := ca.DigestFromBytes(k)
		if err != nil {
			return "", peer, fmt.Errorf("manager at %s: %w", m.GetAddress(), err)
		}
		peer.Keys = append(peer.Keys, d)
	}
	return address, peer, nil
}

// listedAt returns when this node received its manager list, or an earlier time. The
// first node of a cluster has no such time before its first renewal. It then returns the
// issue time of the certificate, which is never later.
func (mem *member) listedAt() time.Time {
	mem.mu.Lock()
	defer mem.mu.Unlock()
	if at := mem.me.Settings.ListedAt; !at.IsZero() {
		return at
	}
	return mem.me.IssuedAt
}

// managers returns the newest manager list of this node.
func (mem *member) managers() *cav1.ManagerList {
	if list := mem.agent.Status().Managers; len(list.GetManagers()) > 0 {
		return list
	}
	mem.mu.Lock()
	defer mem.mu.Unlock()
	return mem.me.Settings.Managers
}

// renew requests the next certificate. A machine that may be a clone does not, see renewalObstacle. Once the
// managers refuse its certificate, its request is harmless and waits for an operator.
func (mem *member) renew(ctx context.Context, csr []byte) (issued *cav1.Issued, err error) {
	expired := time.Now().After(mem.node.holder.Get().Identity.NotAfter)
	if why := mem.currentSuspicion().renewalObstacle(!mem.hasOthers(), expired); why != "" && mem.snapshot().revoked == "" {
		return nil, rpc.Errorf(errdefs.ErrUnavailable, "%s", why)
	}
	err = mem.anyManager(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		resp, err := cav1.NewAuthorityClient(conn).Renew(ctx, &cav1.RenewRequest{Csr: csr})
		issued = resp.GetIssued()
		return err
	})
	mem.mu.Lock()
	defer mem.mu.Unlock()
	switch {
	case err == nil:
		mem.renewalErr = ""
	case errdefs.IsPermissionDenied(err) || errdefs.IsUnauthorized(err):
		mem.renewalErr, mem.pending = withHint(err), nil
	}
	return issued, err
}

// save stores a renewed certificate on disk before it is used.
func (mem *member) save(cred *ca.Credential, key *ecdsa.PrivateKey, list *cav1.ManagerList) error {
	mem.mu.Lock()
	defer mem.mu.Unlock()
	f := mem.me.Settings
	if list != nil && list.GetIndex() >= f.Managers.GetIndex() {
		f.Managers, f.ListedAt = list, time.Now()
	}
	mem.node.setNextWireGuardKey(&f)
	if err := mem.node.saveIdentity(cred, key, f); err != nil {
		return err
	}
	mem.me = &keystore.Node{Key: key, Chain: cred.Chain, Roots: cred.Roots.DER(), IssuedAt: cred.IssuedAt, Settings: f}
	mem.reportWireGuardKeys()
	return nil
}

// onManagers stores a newer manager list and drops the managers that the operator named.
// The agent's journal also keeps the list.
func (mem *member) onManagers(list *cav1.ManagerList) {
	mem.mu.Lock()
	defer mem.mu.Unlock()
	next := *mem.me
	next.Settings.Managers, next.Settings.ListedAt, next.Settings.GivenManagers = list, time.Now(), nil
	if mem.me.Settings.GivenManagers != nil {
		if err := mem.node.keys.Save(&next); err != nil {
			mem.node.cfg.Log.Warn("saving the manager list failed, an older list is used after a restart", "err", err)
		}
	}
	mem.me = &next
}

// onDesiredState handles the desired state of this node.
func (mem *member) onDesiredState(desired *dispatchv1.DesiredNodeState) {
	mem.onAccepted()
	mem.node.markActive(mem) // before waiters read the state
	mem.mu.Lock()
	mem.desired, mem.revoked, mem.removed = desired, "", false
	mem.notifyLocked()
	mem.mu.Unlock()
	mem.onRoots(desired)
	mem.identities.SetTrust(desired.GetServiceTrust())
	mem.onReportedClock(desired)
	mem.useNextWireGuardKey(desired.GetWireguardSharedKey())
	if desired.GetRenew() && mem.node.holder.Get().Identity.Role != desired.GetRole() {
		mem.renewer.RenewForRole(desired.GetRole())
	}
}

// onRevoked records that a manager refuses this node as a member.
func (mem *member) onRevoked(refusal error) {
	mem.mu.Lock()
	defer mem.mu.Unlock()
	// The renewer detects an expired certificate itself, but not a revoked one.
	if mem.revoked == "" {
		mem.renewer.RenewRevoked()
	}
	mem.revoked = refusal.Error()
	mem.removed = mem.removed || rpc.RefusalOf(refusal).GetMustRejoin() != nil
	if mem.removed {
		mem.network.Floating().Retire()
	}
	mem.notifyLocked()
}

// isRemoved reports whether a manager has said, since this daemon started, that this node was removed.
func (mem *member) isRemoved() bool {
	mem.mu.Lock()
	defer mem.mu.Unlock()
	return mem.removed
}

// onPending records that an operator must approve this node's next certificate. nil means
// that no approval is pending.
func (mem *member) onPending(e *client.PendingError) {
	mem.mu.Lock()
	defer mem.mu.Unlock()
	mem.pending = e
	mem.notifyLocked()
}

// notifyLocked wakes the goroutines that wait for a change. The caller must hold mem.mu.
func (mem *member) notifyLocked() {
	close(mem.changed)
	mem.changed = make(chan struct{})
}

// notifyAll is signal for callers that do not hold mem.mu.
func (mem *member) notifyAll() {
	mem.mu.Lock()
	defer mem.mu.Unlock()
	mem.notifyLocked()
}

// view is a copy of the membership's state, with a channel that is closed when the state
// changes.
type view struct {
	desired     *dispatchv1.DesiredNodeState
	revoked     string
	pending     *client.PendingError
	renewalErr  string
	manager     *manager.Manager
	fault       error
	formerFault error // until a manager that was started again after a fault should have contact to the others
	addressErr  error
	clone       string // why this machine is certainly a clone, or ""
	changed     <-chan struct{}
}

func (mem *member) snapshot() view {
	mem.mu.Lock()
	defer mem.mu.Unlock()
	v := view{desired: mem.desired, revoked: mem.revoked, pending: mem.pending, renewalErr: mem.renewalErr, manager: mem.manager, fault: mem.fault, addressErr: mem.addressErr, changed: mem.changed}
	v.clone = mem.suspicion.proof()
	if time.Since(mem.startedAgain) < contactTime {
		v.formerFault = mem.formerFault
	}
	return v
}

// removeAll stops and removes all containers of the node at the same time, each with its
// own signal and grace period. With force it does not stop them first. It leaves those of the tasks in keep.
func removeAll(ctx context.Context, rt exec.Runtime, who ca.Identity, force bool, keep ...id.ID) error {
	found, err := rt.List(ctx)
	if err != nil {
		return err
	}
	var g errgroup.Group
	for _, c := range found {
		if slices.Contains(keep, c.Task) {
			continue
		}
		g.Go(func() error {
			task := rt.Task(exec.Spec{Cluster: who.Cluster, Node: who.Node, Task: c.Task, Service: c.Service, CreatedIndex: c.CreatedIndex})
			if !force && c.Running {
				if err := task.Shutdown(ctx); err != nil {
					return err
				}
			}
			return task.Remove(ctx)
		})
	}
	return g.Wait()
}

// dataAddress returns the IPv4 address of this host for the packets between hosts, see the function of this name.
func (mem *member) dataAddress() netip.Addr {
	mem.mu.Lock()
	settings := mem.me.Settings
	mem.mu.Unlock()
	return dataAddress(mem.node.addresses(), settings)
}
