package logins

import (
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca/serviceca"
	"github.com/skep-project/skep/internal/identityspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// isOwn reports whether an issuer stands for the tokens that the swarm gives to its services.
func isOwn(c *modelv1.Cluster, spec *modelv1.IssuerSpec) bool {
	return spec.GetUrl() == identityspec.TokenIssuer(c)
}

// withOwnKeys gives the swarm's own issuer the keys that its services trust now. No copy of them outlasts a rotation.
func withOwnKeys(c *modelv1.Cluster, i *modelv1.Issuer) (_ *modelv1.Issuer, err error) {
	if !isOwn(c, i.GetSpec()) {
		return i, nil
	}
	i = proto.CloneOf(i)
	i.Fetched = nil
	i.Spec.Keys, err = serviceca.KeySet(serviceca.Bundle(c), serviceca.ForOpenID, time.Now())
	return i, err
}

// CheckOwnIssuer returns an error if the settings in next would change which issuer stands for the services.
func CheckOwnIssuer(snap *store.Snapshot, next *modelv1.Cluster) error {
	for i := range snap.Issuers() {
		switch spec := i.GetSpec(); {
		case isOwn(snap.Cluster(), spec) && !isOwn(next, spec):
			return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "swarm: services log in by issuer %s with tokens of %s", spec.GetName(), spec.GetUrl()),
				"remove it first, and add it again with the next URL: ctl issuer rm "+spec.GetName())
		case !isOwn(snap.Cluster(), spec) && isOwn(next, spec):
			return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "swarm: %s is the URL of issuer %s", spec.GetUrl(), spec.GetName()),
				"choose another URL for the tokens of services, or first remove that issuer: ctl issuer rm "+spec.GetName())
		}
	}
	return nil
}

// distrustedAt returns Login.service_ca_distrusted_at for a token of an issuer that is verified now.
func distrustedAt(c *modelv1.Cluster, spec *modelv1.IssuerSpec) *int64 {
	if !isOwn(c, spec) {
		return nil
	}
	return new(c.GetServiceCa().GetDistrustedAt())
}

// hasLostItsKey reports whether an immediate rotation has ended the trust in the token of a login, which can have been forged.
func hasLostItsKey(c *modelv1.Cluster, l *modelv1.Login) bool {
	return l.ServiceCaDistrustedAt != nil && l.GetServiceCaDistrustedAt() != c.GetServiceCa().GetDistrustedAt()
}
