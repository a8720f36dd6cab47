package cli

import (
	"context"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/identityspec"
	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func infoCommand(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "info",
		Usage: "show this node and its swarm",
		Flags: []cli.Flag{
			formatter.FormatFlag(),
			conn.StaleFlag(), conn.TimeoutFlag(conn.AnswerTimeout),
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			i, err := getInfo(ctx, api)
			if err != nil {
				return err
			}
			if format := c.String("format"); format != "" {
				return formatter.One(s.Out, format, i)
			}
			if err := printLines(s.Out, strings.TrimRight(i.text(), "\n")); err != nil {
				return err
			}
			if c := i.Swarm.Cluster; c != nil && c.Backups.warning() != "" {
				s.Warn(c.Backups.warning())
			}
			if i.Swarm.Managers == 2 && i.Swarm.Witness == "" {
				s.Warn("this swarm has two managers: if one of them fails, the swarm cannot be changed; " +
					"add a third manager, let a worker vote with \"ctl node promote --witness\", or demote one")
			}
			return nil
		}),
	}
}

// getInfo queries this host's daemon, or the manager of the current context.
func getInfo(ctx context.Context, api *conn.Conn) (info, error) {
	p, err := conn.CurrentRemote(ctx, api)
	switch {
	case err != nil:
		return info{}, err
	case p != nil:
		return remoteInfo(ctx, api, p)
	}
	local, err := conn.CallLocal(ctx, api, localv1.LocalClient.Info, &localv1.InfoRequest{})
	if err != nil {
		return info{}, err
	}
	cluster, err := getCluster(ctx, api, local)
	if err != nil {
		// The remaining information is still useful, and the daemon may report the cause.
		local.Error = strings.TrimSuffix(err.Error()+"; "+local.GetError(), "; ")
	}
	return newInfo(local, cluster, api.Streams().Now()), nil
}

// getCluster queries what only managers know. A manager without a quorum would wait for a
// leader, so getCluster returns its last known state at once, with an error.
func getCluster(ctx context.Context, api *conn.Conn, local *localv1.InfoResponse) (*controlv1.GetClusterResponse, error) {
	if local.GetState() != localv1.State_STATE_ACTIVE || local.GetRole() != modelv1.Role_ROLE_MANAGER {
		return nil, nil
	}
	if !local.GetOutOfContact() {
		return conn.Read(ctx, api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{})
	}
	last, err := conn.Read(rpc.Stale(ctx), api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{})
	if err != nil {
		return nil, err
	}
	return last, rpc.Errorf(errdefs.ErrUnavailable, "%s", rpc.NoLeader)
}

// info is the output of "ctl info". The field names are Docker's. Fields are added but
// never removed.
type info struct {
	Name            string
	ServerVersion   string
	OperatingSystem string
	Architecture    string
	NCPU            string
	MemTotal        int64
	Runtime         string
	// StateDir and Containers are known only at the node's local socket.
	StateDir   string  `json:",omitempty"`
	Containers *uint32 `json:",omitempty"`
	// LeftoverContainers counts the containers that this host ran under a previous node
	// id. It is known only at the node's local socket.
	LeftoverContainers uint32 `json:",omitempty"`
	// Conditions prevent new tasks on this node.
	Conditions []formatter.Condition `json:",omitempty"`
	// FIPS reports whether the daemon runs in FIPS 140-3 mode. FIPSModule is known only
	// at the node's local socket.
	FIPS       bool
	FIPSModule string `json:",omitempty"`
	// Context is set if the answer came over the network.
	Context *contextInfo `json:",omitempty"`
	Swarm   swarmInfo
}

type swarmInfo struct {
	LocalNodeState string
	NodeID         string `json:",omitempty"`
	Error          string `json:",omitempty"`
	// PendingFingerprint is the fingerprint of the key of a node that waits for approval.
	// PendingUntil is when the request expires.
	PendingFingerprint  string     `json:",omitempty"`
	PendingUntil        *time.Time `json:",omitempty"`
	ControlAvailable    bool       // the node is a manager
	NodeAddr            string     `json:",omitempty"`
	RemoteManagers      []string   `json:",omitempty"`
	UnreachableManagers []string   `json:",omitempty"`
	// UnreachableSince has one time for each of UnreachableManagers, in the same order.
	// Zero means unknown.
	UnreachableSince []time.Time `json:",omitempty"`
	// KeysAtRest describes how this manager's keys are protected on its disk.
	KeysAtRest         string `json:",omitempty"`
	OutOfContact       bool   `json:",omitempty"`
	CertificateExpires *time.Time
	CertificateRenews  *time.Time
	// Clock describes this host's clock skew; empty if the clock is correct.
	Clock         string `json:",omitempty"`
	HeartbeatTick int64  `json:",omitempty"`
	ElectionTick  int64  `json:",omitempty"`
	Nodes         uint32 `json:",omitempty"`
	Managers      uint32 `json:",omitempty"`
	// Witness is the name of the witness.
	Witness string `json:",omitempty"`
	// LogTime describes how far log time is ahead of the manager's clock; empty if it is not.
	LogTime string `json:",omitempty"`
	// Leader and States, the number of nodes in each state, are set if the answer came
	// over the network.
	Leader     string            `json:",omitempty"`
	States     map[string]uint32 `json:",omitempty"`
	Cluster    *clusterInfo      `json:",omitempty"`
	hasCluster bool

	inTeams bool // as in conn.Conn.InTeams
}

type clusterInfo struct {
	ID string
	// FIPS reports whether every node must run in FIPS 140-3 mode.
	FIPS             bool
	TaskHistory      int64
	SnapshotInterval uint64
	OldSnapshots     uint64
	HeartbeatPeriod  time.Duration
	Lease            time.Duration
	ExclusiveGrace   time.Duration
	MassLossGuard    bool
	NodeCertExpiry   time.Duration
	// ManagerCertExpiry is the lifetime of managers' certificates, which differs from
	// that of workers.
	ManagerCertExpiry time.Duration
	// ExpiredRenewal is auto, approve or never. ExpiredGrace is how long after expiry it
	// applies.
	ExpiredRenewal     string
	ExpiredGrace       time.Duration
	DeadManagerRemoval time.Duration `json:",omitempty"`
	JoinTokens         joinTokens
	// Autolock reports whether managers start locked. DataKeyRotation describes the
	// reason and progress of a data key rotation, and is empty if there is none.
	Autolock        bool
	DataKey         uint32
	DataKeyRotation string `json:",omitempty"`
	// RootRotation reports whether the root CA is being rotated.
	RootRotation bool `json:",omitempty"`
	// RootRotationInterval is that of scheduled root rotations, and NextRootRotation the start of the next one.
	RootRotationInterval time.Duration `json:",omitempty"`
	NextRootRotation     time.Time     `json:",omitzero"`
	// ExternalCAs are the external CAs that sign if the swarm does not have the root's
	// key.
	ExternalCAs []externalCA `json:",omitempty"`
	// AutoBalance reports whether the leader moves tasks to nodes where they have a better place.
	AutoBalance bool `json:",omitempty"`
	// SpareImages reports whether a second node keeps the image of each service that runs on only one node.
	SpareImages bool `json:",omitempty"`
	// DrainDeadline is the deadline of drains whose requests have none. It is negative for never.
	DrainDeadline time.Duration `json:",omitempty"`
	// ContainerDefaults is the version of the defaults of new services.
	ContainerDefaults uint32 `json:",omitempty"`
	// ImageTrust is "warn" or "enforce" if the swarm has rules for images.
	ImageTrust string `json:",omitempty"`
	// TrustDomain is that of the services with an identity.
	TrustDomain string `json:",omitempty"`
	// DefaultUserns is "private" if new services get user namespaces.
	DefaultUserns string `json:",omitempty"`
	// DataPathEncryption is on or off,
	// DefaultNetwork is isolated or host. DataPathMTU is 0 if the MTU of the hosts applies.
	DefaultAddrPool    []string `json:",omitempty"`
	SubnetSize         uint32   `json:",omitempty"`
	DataPathPort       uint32   `json:",omitempty"`
	DataPathMTU        uint32   `json:",omitempty"`
	DataPathEncryption string   `json:",omitempty"`
	DefaultNetwork     string   `json:",omitempty"`
	// FloatingAddresses have the syntax of --address-add.
	FloatingAddresses []string `json:",omitempty"`
	// Backups is nil without a schedule.
	Backups *backupInfo `json:",omitempty"`
	// FeatureLevel is nil if the manager that answered is of a version without feature
	// levels.
	FeatureLevel *featureLevelInfo `json:",omitempty"`
}

// joinTokens describes the swarm's join tokens.
type joinTokens struct {
	// Standing reports whether default tokens exist, which any number of nodes can use.
	// RotationInterval is 0 if they are rotated only by hand. Otherwise NextRotation is
	// the time of the next rotation, and PreviousUntil is when the previous tokens
	// expire.
	Standing         bool
	RotationInterval time.Duration
	NextRotation     *time.Time `json:",omitempty"`
	PreviousUntil    *time.Time `json:",omitempty"`
	// Made counts the valid tokens created for certain nodes. Pending counts the nodes
	// that used one and wait for approval.
	Made    uint32
	Pending uint32
}

func newInfo(l *localv1.InfoResponse, g *controlv1.GetClusterResponse, now time.Time) info {
	d := l.GetDescription()
	i := info{
		Name: l.GetHostname(), ServerVersion: l.GetVersion(), OperatingSystem: d.GetOs(), Architecture: d.GetArchitecture(),
		NCPU: formatter.CPUs(d.GetResources().GetNanoCpus()), MemTotal: d.GetResources().GetMemoryBytes(),
		FIPS: l.GetFips(), FIPSModule: l.GetFipsModule(),
		Runtime: l.GetRuntime(), StateDir: l.GetStateDir(), Containers: new(l.GetRunning()),
		LeftoverContainers: l.GetLeftoverContainers(),
		Conditions:         formatter.NodeConditions(&modelv1.Node{Description: d, Status: &modelv1.NodeStatus{Conditions: l.GetConditions()}}),
		Swarm: swarmInfo{
			LocalNodeState:   strings.ToLower(strings.TrimPrefix(l.GetState().String(), "STATE_")),
			NodeID:           formatter.ID(l.GetNode()),
			Error:            l.GetError(),
			ControlAvailable: l.GetRole() == modelv1.Role_ROLE_MANAGER,
			NodeAddr:         l.GetAddress(), RemoteManagers: l.GetManagerAddresses(),
			UnreachableManagers: l.GetUnreachableManagers(), OutOfContact: l.GetOutOfContact(),
			CertificateExpires: formatter.Time(l.GetCertNotAfter()), CertificateRenews: formatter.Time(l.GetCertRenewAt()),
		},
	}
	if key, err := ca.DigestFromBytes(l.GetPendingKey()); err == nil {
		i.Swarm.PendingFingerprint, i.Swarm.PendingUntil = key.Fingerprint(), formatter.Time(l.GetPendingUntil())
	}
	i.Swarm.KeysAtRest, i.Swarm.Clock = keysAtRest(l), formatter.Clock(l.GetClockAhead(), l.GetClockBy())
	for _, ns := range l.GetUnreachableSince() {
		i.Swarm.UnreachableSince = append(i.Swarm.UnreachableSince, time.Unix(0, ns).UTC())
	}
	if tick := l.GetRaftTick(); tick > 0 {
		i.Swarm.HeartbeatTick, i.Swarm.ElectionTick = l.GetRaftHeartbeat()/tick, l.GetRaftElection()/tick
	}
	if id := formatter.ID(l.GetCluster()); id != "" && i.Swarm.ControlAvailable {
		i.Swarm.Cluster = &clusterInfo{ID: id}
	}
	if g != nil {
		i.Swarm.setCluster(g, now)
	}
	return i
}

// setCluster fills in the fields that only managers know.
func (s *swarmInfo) setCluster(g *controlv1.GetClusterResponse, now time.Time) {
	s.Nodes, s.Managers, s.Witness, s.hasCluster = g.GetNodes(), g.GetManagers(), g.GetWitness(), true
	s.Cluster, s.LogTime = newClusterInfo(g.GetCluster()), formatter.LogTime(g.GetLogTimeAhead())
	s.Cluster.JoinTokens, s.Cluster.Backups = newJoinTokens(g), newBackupInfo(g, now)
	s.Cluster.FeatureLevel = newFeatureLevelInfo(g.GetFeatureLevel())
	s.Cluster.setNetworks(g.GetCluster().GetSpec().GetNetworks())
	s.Cluster.DefaultNetwork = clusterspec.DefaultNetwork(g.GetCluster().GetSpec())
	s.Cluster.ContainerDefaults = clusterspec.ContainerDefaults(g.GetCluster().GetSpec())
	for _, a := range g.GetCluster().GetFloatingAddresses() {
		s.Cluster.FloatingAddresses = append(s.Cluster.FloatingAddresses, floatingspec.Format(a))
	}
	if trust := g.GetCluster().GetImageTrust(); len(trust.GetRules()) > 0 {
		s.Cluster.ImageTrust = imagetrust.Mode(trust)
	}
	s.Cluster.TrustDomain = identityspec.TrustDomain(g.GetCluster())
	if mode := g.GetCluster().GetSpec().GetDefaultUserns(); mode == modelv1.Userns_USERNS_PRIVATE {
		s.Cluster.DefaultUserns = containerspec.UsernsName(mode)
	}
	if len(g.GetManagerAddresses()) > 0 {
		s.RemoteManagers = g.GetManagerAddresses()
	}
}

// newClusterInfo returns the settings, with the documented defaults for those not set.
func newClusterInfo(c *modelv1.Cluster) *clusterInfo {
	s := c.GetSpec()
	return &clusterInfo{
		ID:               formatter.ID(c.GetId()),
		FIPS:             c.GetFips(),
		TaskHistory:      orDefault(s.GetTaskHistory(), 5),
		SnapshotInterval: orDefault(s.GetSnapshotInterval(), 10000),
		OldSnapshots:     s.GetOldSnapshots(),
		HeartbeatPeriod:  time.Duration(orDefault(s.GetHeartbeatPeriod(), int64(2*time.Second))),
		Lease:            time.Duration(orDefault(s.GetLease(), int64(10*time.Second))),
		ExclusiveGrace:   clusterspec.ExclusiveGrace(s),
		MassLossGuard:    !s.GetMassExpiryGuardOff(),
		NodeCertExpiry:   time.Duration(orDefault(s.GetCertExpiry(), int64(90*24*time.Hour))),

		ManagerCertExpiry:  time.Duration(orDefault(s.GetManagerCertExpiry(), int64(7*24*time.Hour))),
		ExpiredRenewal:     expiredRenewal(s),
		ExpiredGrace:       time.Duration(orDefault(s.GetExpiredGrace(), int64(30*24*time.Hour))),
		DeadManagerRemoval: time.Duration(s.GetDeadManagerRemoval()),
		AutoBalance:        s.GetAutoBalance(),
		SpareImages:        s.GetSpareImages(),
		DrainDeadline:      time.Duration(s.GetDrainDeadline()),
		Autolock:           s.GetAutolock(), DataKey: max(1, c.GetDataKey().GetActive()), DataKeyRotation: dataKeyRotation(c),
		RootRotation: c.GetRoot().GetRotation() != nil, ExternalCAs: externalCAs(c.GetRoot()),
		RootRotationInterval: time.Duration(s.GetRootRotation()), NextRootRotation: clusterspec.NextRootRotation(c).UTC(),
	}
}

func (c *clusterInfo) setNetworks(s *modelv1.NetworkSettings) {
	c.DefaultAddrPool, c.SubnetSize, c.DataPathPort = clusterspec.AddressPools(s), orDefault(s.GetSubnetLength(), 24), clusterspec.DataPathPort(s)
	c.DataPathEncryption, c.DataPathMTU = "on", s.GetDataPathMtu()
	if s.GetEncryption() == modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF {
		c.DataPathEncryption = "off"
	}
}

func expiredRenewal(s *modelv1.ClusterSpec) string {
	mode := orDefault(s.GetExpiredRenewal(), modelv1.ExpiredRenewal_EXPIRED_RENEWAL_AUTO)
	return strings.ToLower(strings.TrimPrefix(mode.String(), "EXPIRED_RENEWAL_"))
}

func newJoinTokens(g *controlv1.GetClusterResponse) joinTokens {
	c := g.GetCluster()
	j := joinTokens{
		Standing: !c.GetSpec().GetNoStandingTokens(), Made: g.GetActiveTokens(), Pending: g.GetPendingNodes(),
		PreviousUntil: formatter.Time(c.GetPreviousUntil()),
	}
	j.RotationInterval, j.NextRotation = clusterspec.TokenRotation(c), formatter.Time(clusterspec.NextTokenRotation(c))
	return j
}

func (s swarmInfo) text(b *strings.Builder, field func(depth int, name string, value any)) {
	field(1, "NodeID", s.NodeID)
	field(1, "Error", s.Error)
	if s.Clock != "" {
		field(1, "Clock", s.Clock+"; "+rpc.ClockHint)
	}
	if s.LogTime != "" {
		field(1, "Log Time", s.LogTime+`; see "ctl explain self"`)
	}
	if s.PendingFingerprint != "" {
		field(1, "Pending Key", s.PendingFingerprint)
		if s.PendingUntil != nil {
			field(1, "Pending Until", s.PendingUntil.Format(time.RFC3339))
		}
		return
	}
	if s.LocalNodeState == "inactive" {
		return
	}
	field(1, "Is Manager", s.ControlAvailable)
	if s.Cluster != nil {
		field(1, "ClusterID", s.Cluster.ID)
	}
	if s.hasCluster {
		s.clusterText(b, field)
	}
	if s.OutOfContact {
		field(1, "Quorum Contact", false)
	}
	field(1, "Keys At Rest", s.KeysAtRest)
	field(1, "Node Address", s.NodeAddr)
	list(b, "Manager Addresses", s.RemoteManagers)
	list(b, "Unreachable Managers", s.unreachable())
}
