package dockerapi

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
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
// The managers cannot do that in one transaction, so updateSwarm checks the whole request before its first change.
func (s *Server) updateSwarm(r *http.Request) (response, error) {
	version, err := readVersion(r)
	if err != nil {
		return response{}, err
	}
	var sent swarm.Spec
	raw, err := readBody(r, &sent)
	if err != nil {
		return response{}, err
	}
	resp, err := s.api.GetCluster(r.Context(), &controlv1.GetClusterRequest{})
	if err != nil {
		return response{}, err
	}
	now := resp.GetCluster()
	in, err := keepOmitted(raw, clusterToDocker(now.GetSpec()))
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
	if err := checkRotations(r, now, spec); err != nil {
		return response{}, err
	}
	return response{}, applyChanges(r.Context(), s.swarmChanges(r, now, spec, in.CAConfig.ForceRotate != 0))
}

// keepOmitted returns the settings now with the values of a request. Docker resets the settings that a request omits. But
// some clients send only what their user has named, and the rotation of a token must not turn autolock off.
func keepOmitted(body []byte, now swarm.Spec) (swarm.Spec, error) {
	var sent struct{ Labels json.RawMessage }
	if err := json.Unmarshal(body, &sent); err != nil {
		return now, err
	}
	if sent.Labels != nil { // the decoder would add to the map, which belongs to the stored settings
		now.Labels = nil
	}
	err := json.Unmarshal(body, &now)
	return now, err
}

// The flags of an update that request a rotation.
const (
	rotateWorkerToken  = "rotateWorkerToken"  //nolint:gosec // the name of a flag
	rotateManagerToken = "rotateManagerToken" //nolint:gosec // the name of a flag
	rotateUnlockKey    = "rotateManagerUnlockKey"
)

// checkRotations refuses the rotations that the managers would refuse after they have stored the settings spec.
func checkRotations(r *http.Request, now *modelv1.Cluster, spec *modelv1.ClusterSpec) error {
	rotatesToken := isSet(r, rotateWorkerToken) || isSet(r, rotateManagerToken)
	switch {
	case isSet(r, rotateUnlockKey) && !spec.GetAutolock():
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "swarm update: the rotation of the unlock key needs autolock, which is off or which this request turns off"),
			"set EncryptionConfig.AutoLockManagers to true, or omit "+rotateUnlockKey)
	case rotatesToken && spec.GetNoStandingTokens():
		return rpc.RefuseNoDefaultTokens()
	case rotatesToken && now.GetCondemnation() != nil:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "swarm update: join tokens are disabled, because a manager may be compromised"),
			`wait until the root CA is replaced; "ctl swarm ca" shows the progress`)
	}
	return nil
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

// A swarmChange is one part of an update of the swarm, which the managers make in one transaction.
type swarmChange struct {
	object string
	apply  func(context.Context) error
}

// swarmChanges returns the parts of an update: the settings, the join tokens and the unlock key that the query names, and the
// root. Clients count up CAConfig.ForceRotate for a new root. Its value is never stored, so any number requests one.
func (s *Server) swarmChanges(r *http.Request, now *modelv1.Cluster, spec *modelv1.ClusterSpec, root bool) (changes []swarmChange) {
	addIf := func(requested bool, object string, apply func(context.Context) error) {
		if requested {
			changes = append(changes, swarmChange{object, apply})
		}
	}
	rotateToken := func(role modelv1.Role) func(context.Context) error {
		return func(ctx context.Context) error {
			_, err := s.api.RotateJoinToken(ctx, &controlv1.RotateJoinTokenRequest{RequestId: requestID(), Role: role})
			return err
		}
	}
	addIf(!proto.Equal(spec, now.GetSpec()), "the settings", func(ctx context.Context) error { return s.storeSettings(ctx, now, spec) })
	addIf(isSet(r, rotateWorkerToken), "the worker token", rotateToken(modelv1.Role_ROLE_WORKER))
	addIf(isSet(r, rotateManagerToken), "the manager token", rotateToken(modelv1.Role_ROLE_MANAGER))
	addIf(isSet(r, rotateUnlockKey), "the unlock key", func(ctx context.Context) error {
		_, err := s.api.RotateUnlockKey(ctx, &controlv1.RotateUnlockKeyRequest{RequestId: requestID()})
		return err
	})
	addIf(root, "the root CA", func(ctx context.Context) error {
		_, err := s.api.RotateRoot(ctx, &controlv1.RotateRootRequest{RequestId: requestID()})
		return err
	})
	return changes
}

// applyChanges stops at the first error. A part can still fail after another one, for example if the quorum is lost. The error then
// names the parts that have taken effect.
func applyChanges(ctx context.Context, changes []swarmChange) error {
	var done []string
	for _, c := range changes {
		switch err := c.apply(ctx); {
		case err == nil:
			done = append(done, c.object)
		case len(done) == 0:
			return err
		default:
			return fmt.Errorf("swarm update has already changed %s, and then failed at %s: %w", strings.Join(done, " and "), c.object, err)
		}
	}
	return nil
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
