package node

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/client"
	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/bundle"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/version"
	"github.com/skep-project/skep/manager"
	"github.com/skep-project/skep/manager/keys/rootca"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// initSwarm creates a cluster with this node as its only manager. by is the initiator for the
// audit trail. It writes log and keyring first and the identity last, because the
// identity makes the node a member.
func (n *Node) initSwarm(ctx context.Context, req *localv1.InitRequest, by *logv1.Initiator) error {
	at, err := chooseEndpoint(n.addresses(), req.GetListenAddr(), req.GetAdvertiseAddr())
	if err != nil {
		return err
	}
	if err := checkDataPath(n.addresses(), req.GetDataPathAddr()); err != nil {
		return err
	}
	if req.GetFips() && !n.cfg.FIPS {
		return errNotFIPS("create a swarm with --fips")
	}
	if err := n.checkPort(at.listen); err != nil {
		return err
	}
	if err := n.clearState(ctx); err != nil {
		return err
	}
	now := time.Now()
	cluster, history, node := id.New(), id.New(), id.New()
	root, err := n.firstRoot(ctx, cluster, req, now)
	if err != nil {
		return fmt.Errorf("create swarm: %w", err)
	}
	if err := rootca.CheckSchedule(&modelv1.Cluster{Spec: req.GetSpec(), Root: root}); err != nil {
		return err
	}
	me, record, err := n.ownIdentity(ctx, ca.Profile{
		Cluster: cluster, Node: node, Role: modelv1.Role_ROLE_MANAGER, Generation: 1,
		Lifetime: ca.Lifetime(modelv1.Role_ROLE_MANAGER, req.GetSpec()),
	}, root, now)
	if err != nil {
		return fmt.Errorf("create swarm: %w", err)
	}
	me.Settings = keystore.Settings{
		Advertise: at.advertise, Listen: at.listen, Interface: interfaceOf(n.addresses(), at), DataPath: req.GetDataPathAddr(), Availability: req.GetAvailability(), FIPS: req.GetFips(),
	}
	unlock, number := firstUnlockKey(req.GetSpec())
	// Lock the keys before saving the keyring, so that the keyring is never on disk under
	// an unencrypted KEK.
	if err := n.locker.relock(ctx, unlock, number, nil); err != nil {
		return fmt.Errorf("create swarm: %w", err)
	}
	ring := sealed.NewKeyring()
	raftID := manager.NewRaftID()
	routes, err := n.hostRoutes()
	if err != nil {
		n.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "the first networks can have addresses that this host needs", slog.Any("err", err))
	}
	first := &logv1.Transaction{Initiator: by, Units: []*logv1.Unit{{Operations: []*logv1.Operation{
		{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{
			Id: cluster.Bytes(), History: history.Bytes(), Spec: firstSettings(req.GetSpec()),
			Root:        root,
			WorkerToken: newDefaultToken(req.GetSpec()), ManagerToken: newDefaultToken(req.GetSpec()),
			UnlockKey: unlock.Reveal(), UnlockNumber: number, Fips: req.GetFips(), ChecksAddresses: true,
		}}},
		{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{
			Id:   node.Bytes(),
			Spec: &modelv1.NodeSpec{Role: modelv1.Role_ROLE_MANAGER, Availability: orActive(req.GetAvailability())},
			Role: modelv1.Role_ROLE_MANAGER, Membership: modelv1.Membership_MEMBERSHIP_ACCEPTED, Current: record,
			Description: &modelv1.NodeDescription{Hostname: n.hostname(), Version: version.Version, FeatureLevel: version.FeatureLevel, Address: at.host(), Routes: routes, Fips: n.cfg.FIPS},
		}}},
		{Op: &logv1.Operation_PutMember{PutMember: &modelv1.Member{
			RaftId: raftID, Node: node.Bytes(), Address: at.advertise,
			Kind: modelv1.MemberKind_MEMBER_KIND_FULL, Voter: true, FeatureLevel: version.FeatureLevel,
		}}},
		// This is an operation, because an older version must stop at it when it reads
		// the log.
		{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: version.FeatureLevel}}},
	}}}}
	if err := n.keys.SaveRing(ring.Proto()); err != nil {
		return fmt.Errorf("create swarm: %w", err)
	}
	err = manager.Bootstrap(manager.RaftLog{
		Dir: n.cfg.StateDir, RaftID: raftID, Cluster: cluster, History: history, Node: node, Ring: ring, Log: n.cfg.Log,
	}, first)
	if err != nil {
		return fmt.Errorf("create swarm: %w", err)
	}
	if err := (managerState{Member: 1}).write(n.state, managerStateFile); err != nil {
		return fmt.Errorf("create swarm: %w", err)
	}
	if err := n.keys.Save(me); err != nil {
		return fmt.Errorf("create swarm: %w", err)
	}
	n.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "swarm created", slog.String("node", node.String()), slog.String("cluster", cluster.String()))
	return nil
}

// newDefaultToken returns the secret of a default join token, or nil if they are disabled.
func newDefaultToken(s *modelv1.ClusterSpec) []byte {
	if s.GetNoStandingTokens() {
		return nil
	}
	return ca.NewTokenSecret().Reveal()
}

func orString(s, otherwise string) string {
	if s == "" {
		return otherwise
	}
	return s
}

func orEmpty(s *modelv1.ClusterSpec) *modelv1.ClusterSpec {
	if s == nil {
		return &modelv1.ClusterSpec{}
	}
	return s
}

// firstSettings returns the settings of a new swarm. Its services get the latest defaults and spare images, unless the request
// says otherwise.
func firstSettings(requested *modelv1.ClusterSpec) *modelv1.ClusterSpec {
	s := proto.CloneOf(orEmpty(requested))
	s.ContainerDefaults = cmp.Or(s.GetContainerDefaults(), clusterspec.LatestDefaults)
	s.DefaultUserns = containerspec.StoredUserns(s.GetDefaultUserns(), modelv1.Userns_USERNS_HOST)
	if s.SpareImages == nil {
		s.SpareImages = new(true)
	}
	return s
}

func orActive(a modelv1.Availability) modelv1.Availability {
	if a == modelv1.Availability_AVAILABILITY_UNSPECIFIED {
		return modelv1.Availability_AVAILABILITY_ACTIVE
	}
	return a
}

// ownIdentity creates the key of a cluster's first manager and gets its certificate. The
// new root signs it, or the external CA that holds the root's key.
func (n *Node) ownIdentity(ctx context.Context, p ca.Profile, root *modelv1.RootCA, now time.Time) (*keystore.Node, *modelv1.Certificate, error) {
	key, err := ca.NewKey()
	if err != nil {
		return nil, nil, err
	}
	csr, err := ca.NewCSR(key)
	if err != nil {
		return nil, nil, err
	}
	public, err := ca.ParseCSR(csr)
	if err != nil {
		return nil, nil, err
	}
	issuer, err := issuerOf(root)
	if err != nil {
		return nil, nil, err
	}
	record, err := issuer.Prepare(p, public, now)
	if err != nil {
		return nil, nil, err
	}
	chain, record, err := n.certify(ctx, p, root, issuer, record, csr)
	if err != nil {
		return nil, nil, err
	}
	return &keystore.Node{Key: key, Chain: chain, Roots: root.GetCertificates(), IssuedAt: time.Unix(0, record.GetIssuedAt())}, record, nil
}

// enroll gets a certificate for this machine with a join token. Without --advertise-addr
// the node advertises an address of the interface that has the connection to the manager.
func (n *Node) enroll(ctx context.Context, token ca.Token, req *localv1.JoinRequest) error {
	at, err := chooseEndpoint(n.addresses(), req.GetListenAddr(), req.GetAdvertiseAddr())
	if err != nil && req.GetAdvertiseAddr() != "" {
		return err
	}
	if err := checkDataPath(n.addresses(), req.GetDataPathAddr()); err != nil {
		return err
	}
	key, err := n.keys.Pending()
	if err != nil {
		return fmt.Errorf("join: %w", err)
	}
	got, err := client.Enroll(ctx, client.Join{
		Token: token, Remotes: withPort(req.GetRemotes()), Key: key,
		Availability: orActive(req.GetAvailability()), Hostname: n.hostname(),
		FIPS: n.cfg.FIPS, Dial: n.cfg.Environment.dial(),
	})
	if err != nil {
		return err
	}
	if req.GetAdvertiseAddr() == "" {
		choose := chooseEndpoint
		if usesIPv4(got.Managers) {
			choose = joinEndpoint
		}
		if at, err = choose(n.addresses(), req.GetListenAddr(), got.LocalAddress); err != nil {
			return err
		}
	}
	return n.saveIdentity(got.Credential, key, keystore.Settings{
		Advertise: at.advertise, Listen: at.listen, Interface: interfaceOf(n.addresses(), at), DataPath: req.GetDataPathAddr(), Availability: orActive(req.GetAvailability()),
		Managers: got.Managers, ListedAt: time.Now(), FIPS: got.FIPS,
	})
}

// usesIPv4 reports whether a manager advertises an IPv4 address.
func usesIPv4(list *cav1.ManagerList) bool {
	return slices.ContainsFunc(list.GetManagers(), func(m *cav1.Manager) bool { return endpoint{advertise: m.GetAddress()}.ipv4().IsValid() })
}

// withPort adds the default port to each remote without a port.
func withPort(remotes []string) []string {
	out := make([]string, 0, len(remotes))
	for _, r := range remotes {
		if _, _, err := net.SplitHostPort(r); err != nil {
			r = net.JoinHostPort(strings.Trim(r, "[]"), strconv.Itoa(DefaultPort))
		}
		out = append(out, r)
	}
	return out
}

// saveIdentity saves an identity, which makes this node a member.
func (n *Node) saveIdentity(cred *ca.Credential, key *ecdsa.PrivateKey, f keystore.Settings) error {
	me := &keystore.Node{Key: key, Chain: cred.Chain, Roots: cred.Roots.DER(), IssuedAt: cred.IssuedAt, Settings: f}
	if err := n.keys.Save(me); err != nil {
		return fmt.Errorf("save certificate: %w", err)
	}
	if err := n.keys.ClearPending(); err != nil {
		return fmt.Errorf("save certificate: %w", err)
	}
	return nil
}

func (n *Node) loadRing() (*sealed.Keyring, error) {
	p, err := n.keys.LoadRing()
	if err != nil {
		return nil, err
	}
	return sealed.KeyringFromProto(p)
}

// wipe removes the node's containers, log, journal and keyring. It removes the identity
// last, so that an interrupted wipe can run again. With force it kills running
// containers; otherwise it stops them first.
func (n *Node) wipe(ctx context.Context, force bool) error {
	if cluster, node, err := n.keys.IDs(); err == nil {
		if err := n.removeContainers(ctx, ca.Identity{Cluster: cluster, Node: node}, force); err != nil {
			n.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "removing the containers of the swarm failed, some remain", slog.Any("err", err))
		}
	}
	if n.cfg.Environment == nil {
		if err := n.removeNetwork(ctx); err != nil {
			n.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "a part of the container network remains", slog.Any("err", err))
		}
		if err := n.removeOutput(ctx); err != nil {
			n.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "the log writer of the containers remains", slog.Any("err", err))
		}
	}
	if err := n.clearState(ctx); err != nil {
		return err
	}
	if err := n.keys.Wipe(); err != nil {
		return fmt.Errorf("leave: %w", err)
	}
	n.holder.Set(nil)
	n.setWait(pendingJoin{})
	n.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "node left the swarm")
	return nil
}

// clearState removes everything on disk that belongs to an identity, except the identity
// itself.
func (n *Node) clearState(context.Context) error {
	if err := errors.Join(n.clearManager(), n.clearWitness()); err != nil {
		return err
	}
	if err := errors.Join(n.state.RemoveAll(agentDir), n.state.RemoveAll(suspicionFile)); err != nil {
		return fmt.Errorf("clear the state directory: %w", err)
	}
	return nil
}

// clearManager removes log, snapshots and keyring. A new member must not reuse them (see
// "Rollback detection" in ordering-rules.md).
func (n *Node) clearManager() error {
	if err := manager.Remove(n.cfg.StateDir); err != nil {
		return fmt.Errorf("clear the state directory: %w", err)
	}
	if err := n.keys.RemoveRing(); err != nil && !os.IsNotExist(err) {
		return fmt.Errorf("clear the state directory: %w", err)
	}
	return managerState{}.write(n.state, managerStateFile)
}

// removeContainers stops and removes the containers of this node's tasks.
func (n *Node) removeContainers(ctx context.Context, who ca.Identity, force bool) error {
	rt, err := n.anyRuntime(who)
	if err != nil {
		return err
	}
	defer rt.Close() //nolint:errcheck // the removal has already finished or failed
	n.unmountClusterVolumes(ctx, who, rt, force)
	return removeAll(ctx, rt, who, force)
}

// newRuntime returns the container runtime of this node. network connects its containers,
// output stores what they print, guards end those of exclusive services, and identities keep their certificates.
func (n *Node) newRuntime(who ca.Identity, network exec.Network, output containerd.Output, guards exec.Guards, identities exec.Identities) (runtime, error) {
	if n.cfg.Environment != nil {
		rt := n.cfg.Environment.Runtime(who.Cluster, who.Node, identities)
		if user, ok := rt.(volumeUser); ok {
			rt = user.WithVolumes(n.volumes)
		}
		return sharedRuntime{rt}, nil
	}
	return containerd.New(containerd.Config{
		Address: n.containerdAddress(), Cluster: who.Cluster, Node: who.Node, BundleDirs: bundle.Parents(n.cfg.StateDir),
		StateDir: filepath.Join(n.cfg.StateDir, agentDir), RunDir: n.cfg.RunDir, HostsDir: n.cfg.HostsDir,
		CredentialHelpers: n.cfg.CredentialHelpers, CredentialHelperEnv: n.cfg.CredentialHelperEnv, FreezerCgroup: n.privateCgroup(),
		CgroupParent: n.cfg.CgroupParent, Network: network, Volumes: n.volumes, Output: output, Guards: guards, Identities: identities,
		ImageCleanupAbove: n.cfg.ImageCleanupAbove, Devices: n.cfg.Devices, UsernsIDs: n.cfg.UsernsIDs, GenericResources: n.cfg.GenericResources, Log: n.cfg.Log,
	})
}

// agentDir contains the journal and the files of the tasks.
const agentDir = "agent"
