package dockerapi

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"net/http"
	"net/netip"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// getSwarm returns the settings of the swarm and its join tokens.
func (s *Server) getSwarm(r *http.Request) (response, error) {
	resp, err := s.api.GetCluster(r.Context(), &controlv1.GetClusterRequest{})
	if err != nil {
		return response{}, err
	}
	tokens, err := s.joinTokens(r.Context())
	return response{body: swarm.Swarm{ClusterInfo: *dockerCluster(resp.GetCluster()), JoinTokens: tokens}}, err
}

// joinTokens returns the default join tokens. A token is empty if the swarm has none, or the user may not
// see it. The managers would record such an attempt, so the server does not make it.
func (s *Server) joinTokens(ctx context.Context) (out swarm.JoinTokens, err error) {
	if !s.permits(rpcv1.Need_NEED_ADMIN) {
		return out, nil
	}
	for role, token := range map[modelv1.Role]*string{modelv1.Role_ROLE_WORKER: &out.Worker, modelv1.Role_ROLE_MANAGER: &out.Manager} {
		resp, err := s.api.GetJoinToken(ctx, &controlv1.GetJoinTokenRequest{Role: role})
		if err != nil && !isDisabled(err) {
			return out, err
		}
		*token = resp.GetToken()
	}
	return out, nil
}

// isDisabled reports whether a call for a token or a key failed because the swarm has none.
func isDisabled(err error) bool {
	return errdefs.IsFailedPrecondition(err) && rpc.RefusalOf(err).GetNotManager() == nil
}

// getUnlockKey returns the unlock key, which is empty without autolock.
func (s *Server) getUnlockKey(r *http.Request) (response, error) {
	resp, err := s.api.GetUnlockKey(r.Context(), &controlv1.GetUnlockKeyRequest{})
	if err != nil && !isDisabled(err) {
		return response{}, err
	}
	return response{body: swarm.UnlockKeyResponse{UnlockKey: resp.GetUnlockKey()}}, nil
}

// updateSwarm changes the settings of the swarm, and then replaces the tokens and keys that the request names.
func (s *Server) updateSwarm(r *http.Request) (response, error) {
	version, err := readVersion(r)
	if err != nil {
		return response{}, err
	}
	var in swarm.Spec
	raw, err := readBody(r, &in)
	if err != nil {
		return response{}, err
	}
	resp, err := s.api.GetCluster(r.Context(), &controlv1.GetClusterRequest{})
	if err != nil {
		return response{}, err
	}
	now := resp.GetCluster()
	sent := in
	in, err = keepUnknown(r, raw, clusterToDocker(now.GetSpec()), laterSwarmSettings)
	if err != nil {
		return response{}, err
	}
	spec, err := changedCluster(now.GetSpec(), in)
	if err != nil {
		return response{}, err
	}
	if have := settingsVersion(now.GetSpec()); have != version {
		return response{}, rpc.Refuse(rpc.Errorf(errdefs.ErrAborted, "%s: the swarm's settings have version %d, the change is based on version %d", phrase.OutOfSequence, have, version),
			"read them again and repeat the change")
	}
	kept := clusterToDocker(spec)
	kept.CAConfig.ForceRotate = in.CAConfig.ForceRotate
	if err := checkServed("swarm update", sent, kept); err != nil {
		return response{}, err
	}
	if !proto.Equal(spec, now.GetSpec()) {
		if err := s.storeSettings(r.Context(), now, spec); err != nil {
			return response{}, err
		}
	}
	return response{}, s.replaceKeys(r, in.CAConfig.ForceRotate != 0)
}

// settingsVersion returns the version that clients get for the settings of the swarm: a hash of them, which fits into
// a JavaScript number. The version of the cluster cannot serve, because the managers also change it, for example
// while they replace a data key.
func settingsVersion(spec *modelv1.ClusterSpec) uint64 {
	text, err := proto.MarshalOptions{Deterministic: true}.Marshal(spec)
	if err != nil { // only for text that is not UTF-8, which the managers refuse
		return 1
	}
	hash := sha256.Sum256(text)
	return binary.BigEndian.Uint64(hash[:])>>11 | 1 // clients take 0 for a missing version
}

// storeTries is how often the settings are stored although the managers change the cluster at the same time.
const storeTries = 5

// storeSettings replaces the settings of the cluster now, unless another user has changed them since.
func (s *Server) storeSettings(ctx context.Context, now *modelv1.Cluster, spec *modelv1.ClusterSpec) error {
	for try := 1; ; try++ {
		req := &controlv1.UpdateClusterRequest{RequestId: requestID(), Version: now.GetMeta().GetVersion(), Spec: spec}
		_, failed := s.api.UpdateCluster(ctx, req)
		if !errdefs.IsAborted(failed) || try == storeTries {
			return failed
		}
		resp, err := s.api.GetCluster(ctx, &controlv1.GetClusterRequest{})
		if err != nil || !proto.Equal(resp.GetCluster().GetSpec(), now.GetSpec()) {
			return cmp.Or(err, failed)
		}
		now = resp.GetCluster()
	}
}

// replaceKeys replaces the join tokens and the unlock key that the query names, and the root. Clients count
// up CAConfig.ForceRotate for a new root. Its value is never stored, so any number requests one.
func (s *Server) replaceKeys(r *http.Request, root bool) error {
	for _, t := range []struct {
		flag string
		role modelv1.Role
	}{{"rotateWorkerToken", modelv1.Role_ROLE_WORKER}, {"rotateManagerToken", modelv1.Role_ROLE_MANAGER}} {
		if !isSet(r, t.flag) {
			continue
		}
		if _, err := s.api.RotateJoinToken(r.Context(), &controlv1.RotateJoinTokenRequest{RequestId: requestID(), Role: t.role}); err != nil {
			return err
		}
	}
	if isSet(r, "rotateManagerUnlockKey") {
		if _, err := s.api.RotateUnlockKey(r.Context(), &controlv1.RotateUnlockKeyRequest{RequestId: requestID()}); err != nil {
			return err
		}
	}
	if !root {
		return nil
	}
	_, err := s.api.RotateRoot(r.Context(), &controlv1.RotateRootRequest{RequestId: requestID()})
	return err
}

// changedCluster returns the stored settings with the changes of a client. Clients send back the spec that
// they got, so only what differs from that spec changes.
func changedCluster(stored *modelv1.ClusterSpec, want swarm.Spec) (*modelv1.ClusterSpec, error) {
	if n := want.Orchestration.TaskHistoryRetentionLimit; n != nil && *n == 0 { // the managers would take 0 for the default
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "task history limit 0: want 1 or more"), "a negative number keeps all tasks")
	}
	out := &modelv1.ClusterSpec{}
	proto.Merge(out, stored)
	mergeChanges(out.ProtoReflect(), clusterFromDocker(clusterToDocker(stored)).ProtoReflect(), clusterFromDocker(want).ProtoReflect())
	return out, nil
}

// clusterFromDocker translates the settings that Docker has. As with ctl, the heartbeat determines the lease.
func clusterFromDocker(in swarm.Spec) *modelv1.ClusterSpec {
	heartbeat := int64(in.Dispatcher.HeartbeatPeriod)
	return &modelv1.ClusterSpec{
		Name: in.Name, Labels: in.Labels, HeartbeatPeriod: heartbeat, Lease: clusterspec.LeaseHeartbeats * heartbeat,
		TaskHistory: valueOr(in.Orchestration.TaskHistoryRetentionLimit, 0), SnapshotInterval: in.Raft.SnapshotInterval,
		OldSnapshots: valueOr(in.Raft.KeepOldSnapshots, 0), CertExpiry: int64(in.CAConfig.NodeCertExpiry), Autolock: in.EncryptionConfig.AutoLockManagers,
	}
}

// Docker counts raft ticks of a second. These are the values of Docker Swarm, which clients show.
const (
	heartbeatTick = 1
	electionTick  = 10
)

// The defaults of a cluster's settings, which clients show.
const (
	defaultCertExpiry       = 90 * 24 * time.Hour
	defaultTaskHistory      = 5
	defaultSnapshotInterval = 10_000
)

// clusterToDocker translates the settings, with the defaults for those that are not set.
func clusterToDocker(spec *modelv1.ClusterSpec) swarm.Spec {
	history, old := cmp.Or(spec.GetTaskHistory(), defaultTaskHistory), spec.GetOldSnapshots()
	return swarm.Spec{
		Annotations:      swarm.Annotations{Name: cmp.Or(spec.GetName(), "default"), Labels: orEmpty(spec.GetLabels())},
		Orchestration:    swarm.OrchestrationConfig{TaskHistoryRetentionLimit: &history},
		Raft:             swarm.RaftConfig{SnapshotInterval: cmp.Or(spec.GetSnapshotInterval(), defaultSnapshotInterval), KeepOldSnapshots: &old, ElectionTick: electionTick, HeartbeatTick: heartbeatTick},
		Dispatcher:       swarm.DispatcherConfig{HeartbeatPeriod: clusterspec.Heartbeat(spec)},
		CAConfig:         swarm.CAConfig{NodeCertExpiry: cmp.Or(time.Duration(spec.GetCertExpiry()), defaultCertExpiry)},
		EncryptionConfig: swarm.EncryptionConfig{AutoLockManagers: spec.GetAutolock()},
	}
}

func dockerCluster(c *modelv1.Cluster) *swarm.ClusterInfo {
	networks, meta := c.GetSpec().GetNetworks(), dockerMeta(c.GetMeta())
	meta.Version.Index = settingsVersion(c.GetSpec())
	var pools []netip.Prefix
	for _, text := range clusterspec.AddressPools(networks) {
		if p, err := netip.ParsePrefix(text); err == nil { // the managers have checked it
			pools = append(pools, p)
		}
	}
	return &swarm.ClusterInfo{
		ID: idText(c.GetId()), Meta: meta, Spec: clusterToDocker(c.GetSpec()),
		TLSInfo: newTrust(c.GetRoot().GetCertificates()).swarm, RootRotationInProgress: c.GetRoot().GetRotation() != nil,
		DefaultAddrPool: pools, SubnetSize: cmp.Or(networks.GetSubnetLength(), 24), DataPathPort: clusterspec.DataPathPort(networks),
	}
}
