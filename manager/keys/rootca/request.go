package rootca

import (
	"bytes"
	"crypto/x509"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// Deadline is the default time limit of a rotation.
	Deadline = 24 * time.Hour

	phaseTrust = modelv1.RootPhase_ROOT_PHASE_TRUST
	phaseRenew = modelv1.RootPhase_ROOT_PHASE_RENEW
	phaseBack  = modelv1.RootPhase_ROOT_PHASE_BACK
)

// From returns the current root with its key, which the requested root will replace. It
// returns nil if msg only changes the running rotation, and an error if the rotation is
// not possible now.
func From(c *modelv1.Cluster, msg *controlv1.RotateRootRequest) (*modelv1.RootKey, error) {
	r := c.GetRoot().GetRotation()
	switch {
	case len(c.GetRoot().GetCertificates()) == 0:
		return nil, rpc.Errorf(errdefs.ErrUnavailable, "the swarm has no root CA yet")
	case (r == nil || msg.GetReplace()) && store.ActiveKey(c) <= c.GetDataKey().GetStale():
		// A stale data key may be known to a node that must not have it. So the next
		// root's key must not be in an entry that is encrypted with one.
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "the data keys are being replaced (%s): the root cannot be rotated until that is done", c.GetDataKey().GetReason()),
			"try again in a moment")
	case r == nil:
		return &modelv1.RootKey{Certificate: c.GetRoot().GetCertificates()[0], Key: c.GetRoot().GetKey(), Via: c.GetRoot().GetVia(), Given: c.GetRoot().GetGiven(), External: c.GetRoot().GetExternal()}, nil
	case msg.GetReplace() && len(c.GetRoot().GetCertificates())+1 > ca.MaxRoots:
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "the rotation was replaced %d times and no more roots can be trusted at once", len(r.GetDropped())),
			"let it end, or abort it: ctl swarm ca --abort")
	case msg.GetReplace():
		return r.GetFrom(), nil
	case r.GetPhase() == phaseBack:
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "a rotation of the root is being aborted"),
			"wait until it ends (see ctl swarm ca), or replace it: ctl swarm ca --rotate --replace")
	case len(msg.GetCertificate()) > 0 && !bytes.Equal(msg.GetCertificate(), r.GetTo().GetCertificate()):
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "a rotation to another root is in progress"),
			"wait until it ends, or replace it: ctl swarm ca --rotate --replace --ca-cert FILE, with the other options of this command")
	}
	return nil, nil
}

// Next is a new root and the certificate that links it to the old one.
type Next struct {
	From, To *modelv1.RootKey
	Cross    []byte
}

// Begin writes a rotation to next into c, a copy that the caller owns. It replaces a
// running rotation. If next.From is nil, it only changes the deadline and policy of the
// running one. at is log time in Unix nanoseconds.
func Begin(c *modelv1.Cluster, msg *controlv1.RotateRootRequest, next Next, by string, at int64) error {
	from, err := From(c, msg)
	if err != nil {
		return err
	}
	if !proto.Equal(from, next.From) {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrAborted, "the root or its rotation has changed"), "check ctl swarm ca, then try again")
	}
	if msg.GetCertExpiry() != 0 {
		c.Spec.CertExpiry = msg.GetCertExpiry()
	}
	root := c.GetRoot()
	if from == nil {
		updatePolicy(root.GetRotation(), msg.GetDeadline(), msg.GetOnStraggler(), at)
		return nil
	}
	if slices.ContainsFunc(root.GetCertificates(), func(der []byte) bool { return isReissue(der, next.To.GetCertificate()) }) {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "the next root has the key of a root that the swarm trusts, so the nodes cannot tell their certificates apart"),
			"create the next root with a new key")
	}
	r := &modelv1.RootRotation{
		Id: msg.GetRequestId(), Phase: phaseTrust, From: from, To: next.To, Cross: next.Cross,
		StartedAt: at, PhaseAt: at, Deadline: at + int64(Deadline), OnStraggler: modelv1.StragglerPolicy_STRAGGLER_POLICY_WAIT, By: by,
	}
	// Only the start decides that, so that an operator can end the wait for a node without locking out the users.
	r.KeepsUsers = featurelevel.OfCluster(c) >= featurelevel.Seventh && c.GetCondemnation() == nil &&
		msg.GetOnStraggler() != modelv1.StragglerPolicy_STRAGGLER_POLICY_QUARANTINE
	if old := root.GetRotation(); old != nil {
		r.KeepsUsers = r.GetKeepsUsers() && (old.GetKeepsUsers() || old.GetPhase() == phaseBack)
		r.Dropped, r.StartedAt = old.GetDropped(), old.GetStartedAt()
		if old.GetPhase() != phaseTrust { // it has signed certificates
			r.Dropped = append(r.Dropped, old.GetTo().GetCertificate())
		}
	}
	updatePolicy(r, msg.GetDeadline(), msg.GetOnStraggler(), at)
	root.Rotation = r
	trust(root, root.GetCertificates()[0])
	return CheckSchedule(c)
}

// isReissue reports whether a and b, in DER, are different certificates for one key.
func isReissue(a, b []byte) bool {
	x, errA := x509.ParseCertificate(a)
	y, errB := x509.ParseCertificate(b)
	return errA == nil && errB == nil && !x.Equal(y) && ca.KeyDigest(x) == ca.KeyDigest(y)
}

// updatePolicy changes the deadline and the policy of a rotation, if they are set. A caller now waits for the rotation, so
// it no longer waits for the end of logins.
func updatePolicy(r *modelv1.RootRotation, deadline int64, policy modelv1.StragglerPolicy, at int64) {
	r.WaitsForLogins = false
	if deadline != 0 {
		r.Deadline = at + deadline
	}
	if policy != modelv1.StragglerPolicy_STRAGGLER_POLICY_UNSPECIFIED {
		r.OnStraggler = policy
	}
}

// trust makes first the signing root, and adds all other roots of the rotation as
// trusted.
func trust(root *modelv1.RootCA, first []byte) {
	r := root.GetRotation()
	all := [][]byte{first}
	for _, der := range append([][]byte{r.GetFrom().GetCertificate(), r.GetTo().GetCertificate()}, r.GetDropped()...) {
		if len(der) > 0 && !slices.ContainsFunc(all, func(have []byte) bool { return bytes.Equal(have, der) }) {
			all = append(all, der)
		}
	}
	root.Certificates = all
	root.Trust++
}

// sign makes k the signing root.
func sign(root *modelv1.RootCA, k *modelv1.RootKey) {
	root.Key, root.Via, root.Given, root.External = k.GetKey(), k.GetVia(), k.GetGiven(), k.GetExternal()
	trust(root, k.GetCertificate())
}

// Abort reverses the running rotation and deletes the key of its new root at once.
func Abort(c *modelv1.Cluster, msg *controlv1.AbortRootRotationRequest, at int64) error {
	root := c.GetRoot()
	r := root.GetRotation()
	if r == nil {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "no rotation of the root is in progress"), "ctl swarm ca shows the root and how the last rotation ended")
	}
	if r.GetPhase() != phaseBack {
		r.Deadline = at + max(r.GetDeadline()-r.GetStartedAt(), int64(time.Minute))
		r.Phase, r.PhaseAt = phaseBack, at
		// The key is useless, because its root signs nothing from now on.
		r.To.Key, r.To.External = nil, nil
		sign(root, r.GetFrom())
	}
	updatePolicy(r, msg.GetDeadline(), msg.GetOnStraggler(), at)
	return nil
}

// SetExternalCAs changes the addresses of the external CAs that sign with the current root. It
// returns an error if the cluster itself has the root's key.
func SetExternalCAs(c *modelv1.Cluster, external []*modelv1.ExternalCA) error {
	root := c.GetRoot()
	if len(root.GetExternal()) == 0 {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "the swarm signs with a root of its own, and no external CA has its key"),
			"rotate to the root of an external CA: ctl swarm ca --rotate --ca-cert FILE --external-ca protocol=cfssl,url=URL")
	}
	root.External = external
	for _, k := range []*modelv1.RootKey{root.GetRotation().GetFrom(), root.GetRotation().GetTo()} {
		if len(k.GetExternal()) > 0 && bytes.Equal(k.GetCertificate(), root.GetCertificates()[0]) {
			k.External = external
		}
	}
	return nil
}
