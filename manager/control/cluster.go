package control

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/identityspec"
	"github.com/skep-project/skep/internal/networkspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/control/swarmcheck"
	"github.com/skep-project/skep/manager/keys/rootca"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// cluster returns the cluster object, or ErrUnavailable if this manager has no state yet.
func cluster(snap *store.Snapshot) (*modelv1.Cluster, error) {
	if c := snap.Cluster(); c != nil {
		return c, nil
	}
	return nil, rpc.Errorf(errdefs.ErrUnavailable, "this manager has not received the swarm's state yet")
}

// GetCluster returns the cluster without its keys and tokens.
func (s *Server) GetCluster(context.Context, *controlv1.GetClusterRequest) (*controlv1.GetClusterResponse, error) {
	snap := s.snapshot()
	c, err := cluster(snap)
	if err != nil {
		return nil, err
	}
	resp := &controlv1.GetClusterResponse{Cluster: publicCluster(c), LogTimeAhead: display.LogTimeAhead(snap)}
	for n := range snap.Nodes() {
		resp.Nodes++
		if n.GetRole() == modelv1.Role_ROLE_MANAGER {
			resp.Managers++
		}
		if display.Membership(n) == membershipPending {
			resp.PendingNodes++
		}
	}
	for t := range snap.Tokens() {
		if t.GetEnd() == 0 {
			resp.ActiveTokens++
		}
	}
	for m := range snap.Members() {
		if store.IsWitness(m) {
			resp.Witness = display.NodeName(snap.Node(id.Of(m.GetNode())))
			continue
		}
		resp.ManagerAddresses = append(resp.ManagerAddresses, m.GetAddress())
	}
	slices.Sort(resp.ManagerAddresses)
	resp.FeatureLevel = featureLevelStatus(snap)
	return resp, nil
}

// CheckSwarm returns where the swarm is weaker than it could be.
func (s *Server) CheckSwarm(ctx context.Context, req *controlv1.CheckSwarmRequest) (*controlv1.CheckSwarmResponse, error) {
	snap := s.snapshot()
	if _, err := cluster(snap); err != nil {
		return nil, err
	}
	var digests []swarmcheck.Digest
	if req.GetAskRegistries() && slices.Contains(req.GetAdvisory(), swarmcheck.RegistryLoss) {
		digests = swarmcheck.DigestsInUse(snap)
		s.findDigests(ctx, snap, digests)
	}
	return &controlv1.CheckSwarmResponse{Checks: swarmcheck.Run(snap, s.replacedHolders(ctx, snap), req.GetAdvisory(), digests)}, nil
}

// UpdateCluster replaces the spec of the cluster, and adds and removes floating addresses.
func (s *Server) UpdateCluster(ctx context.Context, msg *controlv1.UpdateClusterRequest) (*controlv1.UpdateClusterResponse, error) {
	check := func(snap *store.Snapshot) (id.ID, error) {
		if err := CheckSettings(msg.GetSpec()); err != nil {
			return id.ID{}, err
		}
		if err := s.probeAddresses(ctx, snap, msg); err != nil {
			return id.ID{}, err
		}
		return id.ID{}, s.checkExternal(ctx, snap, msg)
	}
	workerToken, managerToken := ca.NewTokenSecret(), ca.NewTokenSecret()
	unlock := sealed.NewUnlockKey()
	_, err := s.change(ctx, msg, check, func(tx *store.Tx, _ id.ID) error {
		c, err := cluster(tx.Snapshot)
		if err != nil {
			return err
		}
		if have := c.GetMeta().GetVersion(); have != msg.GetVersion() && msg.GetVersion() != 0 {
			return request.OutOfSequence("the swarm", have, msg.GetVersion())
		}
		spec := completeSettings(c.GetSpec(), msg.GetSpec())
		if err := request.CheckLevel(tx.Snapshot, changedSettings(c.GetSpec(), spec)); err != nil {
			return err
		}
		if err := cmp.Or(checkNetworkChange(tx.Snapshot, spec), admitBackupBucket(tx, spec.GetBackup())); err != nil {
			return err
		}
		c = proto.CloneOf(c)
		c.Spec = spec
		if err := cmp.Or(checkRootSchedule(tx.Snapshot, c), applyCertSettings(tx.Snapshot, c)); err != nil {
			return err
		}
		if err := s.rescheduleBackups(tx.Snapshot, c, msg.GetRetryBackup(), now(tx.Base())); err != nil {
			return err
		}
		if c.FloatingAddresses, err = editedAddresses(tx.Base(), msg); err != nil {
			return err
		}
		ensureDefaultTokens(c, workerToken, managerToken)
		updateUnlockKey(c, unlock)
		if len(msg.GetExternal()) > 0 {
			if err := rootca.SetExternalCAs(c, msg.GetExternal()); err != nil {
				return err
			}
		}
		return tx.PutCluster(c)
	})
	if err != nil {
		return nil, err
	}
	return &controlv1.UpdateClusterResponse{Cluster: publicCluster(s.snapshot().Cluster())}, nil
}

// completeSettings returns the settings to store for a request. Clients that do not know the container defaults, the default
// user namespace, spare images or the settings for the certificates of services send none, and the swarm keeps the old ones.
func completeSettings(old, requested *modelv1.ClusterSpec) *modelv1.ClusterSpec {
	spec := proto.CloneOf(requested)
	spec.ContainerDefaults = cmp.Or(spec.GetContainerDefaults(), old.GetContainerDefaults())
	spec.DefaultUserns = containerspec.StoredUserns(spec.GetDefaultUserns(), old.GetDefaultUserns())
	if spec.SpareImages == nil && old.GetSpareImages() {
		spec.SpareImages = new(true)
	}
	if spec.GetServiceCerts() == nil {
		spec.ServiceCerts = old.GetServiceCerts()
	} else if proto.Size(spec.GetServiceCerts()) == 0 {
		spec.ServiceCerts = nil
	}
	return spec
}

// changedSettings returns spec without the settings that old has too. An older leader stores settings that it does not know,
// and these must not block other changes.
func changedSettings(old, spec *modelv1.ClusterSpec) *modelv1.ClusterSpec {
	changed := &modelv1.ClusterSpec{}
	for f, value := range spec.ProtoReflect().Range {
		if !old.ProtoReflect().Has(f) || !old.ProtoReflect().Get(f).Equal(value) {
			changed.ProtoReflect().Set(f, value)
		}
	}
	return changed
}

// checkRootSchedule returns an error if the schedule for root rotations in c does not fit the root or a join token.
func checkRootSchedule(snap *store.Snapshot, c *modelv1.Cluster) error {
	for t := range snap.Tokens() {
		if err := rootca.CheckTokenExpiry(c, t, t.GetMeta().GetCreatedAt()); err != nil {
			return err
		}
	}
	return rootca.CheckSchedule(c)
}

// checkExternal requests test certificates from the external CAs before anything is
// stored. It returns an error if a CA does not sign for the swarm's root, or signs for
// longer than the configured lifetime.
func (s *Server) checkExternal(ctx context.Context, snap *store.Snapshot, msg *controlv1.UpdateClusterRequest) error {
	cas := msg.GetExternal()
	var f faults.List
	validateExternalCAs(&f, cas)
	if err := f.Err("swarm"); err != nil {
		return err
	}
	c, err := cluster(snap)
	if err != nil {
		return err
	}
	old, spec := c.GetSpec(), msg.GetSpec()
	c = proto.CloneOf(c)
	c.Spec = spec
	switch {
	case len(cas) > 0:
		if err := rootca.SetExternalCAs(c, cas); err != nil {
			return err
		}
	case old.GetCertExpiry() == spec.GetCertExpiry() && old.GetManagerCertExpiry() == spec.GetManagerCertExpiry():
		return nil
	}
	return s.cfg.Roots.VerifyExternal(ctx, c, c.GetRoot().GetExternal())
}

// CheckSettings returns an error that names all invalid settings of a swarm.
func CheckSettings(spec *modelv1.ClusterSpec) error {
	var f faults.List
	f.Check(spec != nil, "spec: missing")
	heartbeat, lease := clusterspec.Heartbeat(spec), clusterspec.Lease(spec)
	f.Check(heartbeat >= clusterspec.MinHeartbeat, "heartbeat %v: at least %v", heartbeat, clusterspec.MinHeartbeat)
	f.Check(lease/clusterspec.MinLease >= heartbeat, "lease %v: at least %d heartbeats of %v", lease, clusterspec.MinLease, heartbeat) // a product could overflow
	for what, d := range map[string]int64{"certificate expiry": spec.GetCertExpiry(), "manager certificate expiry": spec.GetManagerCertExpiry()} {
		f.Check(d == 0 || time.Duration(d) >= ca.MinExpiry, "%s %v: at least %v", what, time.Duration(d), ca.MinExpiry)
	}
	dead := time.Duration(spec.GetDeadManagerRemoval())
	f.Check(dead == 0 || dead >= clusterspec.MinDeadManagerRemoval, "dead manager removal %v: at least %v, or 0 for never", dead, clusterspec.MinDeadManagerRemoval)
	rotation := time.Duration(spec.GetTokenRotation())
	f.Check(rotation == 0 || rotation >= clusterspec.MinTokenRotation, "token rotation %v: at least %v, or 0 for the default", rotation, clusterspec.MinTokenRotation)
	roots := time.Duration(spec.GetRootRotation())
	f.Check(roots == 0 || roots >= clusterspec.MinRootRotation && roots <= clusterspec.MaxRootRotation,
		"root rotation %v: want %v to %v, or 0 for never", roots, clusterspec.MinRootRotation, clusterspec.MaxRootRotation)
	_, known := modelv1.ExpiredRenewal_name[int32(spec.GetExpiredRenewal())]
	f.Check(known, "expired renewal: want auto, approve or never")
	_, known = modelv1.WitnessMode_name[int32(spec.GetWitness())]
	f.Check(known, "witness: want manual or auto")
	_, known = modelv1.Userns_name[int32(spec.GetDefaultUserns())]
	f.Check(known, "default userns: want host or private")
	f.Check(spec.GetExpiredGrace() >= 0, "expired grace %v: want 0 or more", time.Duration(spec.GetExpiredGrace()))
	grace := clusterspec.ExclusiveGrace(spec)
	f.Check(grace >= clusterspec.MinExclusiveGrace && grace <= clusterspec.MaxExclusiveGrace,
		"exclusive grace %v: want %v to %v", grace, clusterspec.MinExclusiveGrace, clusterspec.MaxExclusiveGrace)
	f.Check(spec.GetContainerDefaults() <= clusterspec.LatestDefaults, "container defaults %d: at most %d", spec.GetContainerDefaults(), clusterspec.LatestDefaults)
	f.Labels("label", spec.GetLabels())
	validateDrainDeadline(&f, "drain deadline", spec.GetDrainDeadline())
	networkspec.ValidateSettings(&f, spec.GetNetworks())
	validateBackupSchedule(&f, spec.GetBackup())
	identityspec.CheckSettings(&f, spec.GetServiceCerts())
	return f.Err("swarm")
}

// checkNetworkChange returns an error if the network settings of a cluster cannot change to
// those in spec.
func checkNetworkChange(snap *store.Snapshot, spec *modelv1.ClusterSpec) error {
	old, settings := snap.Cluster().GetSpec().GetNetworks(), spec.GetNetworks()
	if proto.Equal(old, settings) {
		return nil
	}
	if err := checkDataPathPort(snap, settings); err != nil {
		return err
	}
	off := modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF
	if !snap.Cluster().GetFips() || old.GetEncryption() != off || settings.GetEncryption() == off {
		return nil
	}
	for n := range snap.Networks() {
		if !n.GetRemoving() {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "swarm: %s, and it has network %s", notApproved, n.GetSpec().GetName()),
				"remove the networks first: ctl network rm NETWORK")
		}
	}
	return nil
}

// ensureDefaultTokens sets or removes the default join tokens of c, as its spec demands. It keeps existing
// tokens. During the recovery from a compromised manager, the cluster has none.
func ensureDefaultTokens(c *modelv1.Cluster, worker, manager sealed.Secret) {
	if c.GetSpec().GetNoStandingTokens() || c.GetCondemnation() != nil {
		c.WorkerToken, c.ManagerToken, c.PreviousWorkerToken, c.PreviousManagerToken, c.PreviousUntil = nil, nil, nil, nil, 0
		return
	}
	if len(c.GetWorkerToken()) == 0 {
		c.WorkerToken = worker.Reveal()
	}
	if len(c.GetManagerToken()) == 0 {
		c.ManagerToken = manager.Reveal()
	}
}

// standingTokenSecret returns the secret of the default join token for a role.
func standingTokenSecret(c *modelv1.Cluster, role modelv1.Role) (secret []byte, err error) {
	switch role {
	case modelv1.Role_ROLE_WORKER:
		return c.GetWorkerToken(), nil
	case modelv1.Role_ROLE_MANAGER:
		return c.GetManagerToken(), nil
	}
	return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "join token: want the role worker or manager")
}

// joinToken returns the complete default join token for a role.
func joinToken(c *modelv1.Cluster, role modelv1.Role) (string, error) {
	if _, err := standingTokenSecret(c, role); err != nil {
		return "", err
	}
	if c.GetSpec().GetNoStandingTokens() {
		return "", rpc.RefuseNoDefaultTokens()
	}
	t, ok := store.DefaultJoinToken(c, role)
	if !ok {
		return "", rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "the swarm has no default %s token", roleName(role)),
			"create one with: ctl swarm join-token --rotate "+roleName(role))
	}
	return t.Reveal(), nil
}

// joinAddress returns the address for joining nodes: that of this manager if it belongs
// to the raft group, otherwise that of the first member.
func (s *Server) joinAddress(snap *store.Snapshot) string {
	if m := snap.MemberByNode(s.cfg.Self); m != nil {
		return m.GetAddress()
	}
	for m := range snap.Members() {
		if !store.IsWitness(m) {
			return m.GetAddress()
		}
	}
	return ""
}

// GetJoinToken returns the default join token for a role.
func (s *Server) GetJoinToken(_ context.Context, msg *controlv1.GetJoinTokenRequest) (*controlv1.GetJoinTokenResponse, error) {
	snap := s.snapshot()
	c, err := cluster(snap)
	if err != nil {
		return nil, err
	}
	if err := refuseTokens(c); err != nil {
		return nil, err
	}
	token, err := joinToken(c, msg.GetRole())
	if err != nil {
		return nil, err
	}
	return &controlv1.GetJoinTokenResponse{Token: token, Address: s.joinAddress(snap)}, nil
}

// RotateJoinToken replaces the default join token for a role. The old token stops working at
// once. Only admins get the new token: a rotator with a manager token could become a
// manager.
func (s *Server) RotateJoinToken(ctx context.Context, msg *controlv1.RotateJoinTokenRequest) (*controlv1.RotateJoinTokenResponse, error) {
	check := func(*store.Snapshot) (id.ID, error) {
		_, err := standingTokenSecret(nil, msg.GetRole())
		return id.ID{}, err
	}
	secret := ca.NewTokenSecret()
	_, err := s.change(ctx, msg, check, func(tx *store.Tx, _ id.ID) error {
		c, err := cluster(tx.Snapshot)
		if err != nil {
			return err
		}
		c = proto.CloneOf(c)
		if c.GetSpec().GetNoStandingTokens() {
			return rpc.RefuseNoDefaultTokens()
		}
		if err := refuseTokens(c); err != nil {
			return err
		}
		// An operator rotates a token if it may have leaked, so the old one gets no grace
		// period.
		if msg.GetRole() == modelv1.Role_ROLE_MANAGER {
			c.ManagerToken, c.PreviousManagerToken = secret.Reveal(), nil
		} else {
			c.WorkerToken, c.PreviousWorkerToken = secret.Reveal(), nil
		}
		return tx.PutCluster(c)
	})
	if err != nil {
		return nil, err
	}
	snap := s.snapshot()
	if !isAdmin(ctx) {
		return &controlv1.RotateJoinTokenResponse{Address: s.joinAddress(snap)}, nil
	}
	token, err := joinToken(snap.Cluster(), msg.GetRole())
	if err != nil {
		return nil, err
	}
	return &controlv1.RotateJoinTokenResponse{Token: token, Address: s.joinAddress(snap)}, nil
}

// roleName returns the name of a role in commands.
func roleName(r modelv1.Role) string {
	if r == modelv1.Role_ROLE_MANAGER {
		return "manager"
	}
	return "worker"
}
