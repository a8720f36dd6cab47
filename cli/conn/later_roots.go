package conn

import (
	"context"
	"crypto/tls"

	"github.com/skep-project/skep/ca"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// followRoots handles the error unknown of an attempt whose manager has a root that the context lacks. It returns the credential of
// the attempt with the later roots to which a trusted root leads. Without such a chain, it returns unknown.
//
// Anyone can replay an old chain, so the result serves only one attempt. The context stores the roots that a verified manager names.
func (c *Conn) followRoots(ctx context.Context, a *attempt, unknown error) (*ca.UserCredential, error) {
	ctx, stop := context.WithTimeout(ctx, connectTimeout)
	defer stop()
	//nolint:gosec // the call sends no secret, and the signatures in the answer are verified below
	anyServer := &tls.Config{MinVersion: tls.VersionTLS13, InsecureSkipVerify: true}
	cluster := a.who.Identity.Cluster
	for _, root := range a.who.Roots.DER() {
		pin := ca.LoginPin(cluster, root)
		resp, err := callOnce(ctx, c, a.host, anyServer, controlv1.ControlClient.GetRootChain, &controlv1.GetRootChainRequest{Pin: pin[:]})
		if err != nil { // without its text, which anyone can have chosen
			return nil, a.unreachable("it has a root CA that the context does not know, and has not sent the chain of its roots", nil)
		}
		if later, err := ca.FollowRootChain(pin, cluster, resp.GetChain()); err == nil {
			return a.who.WithRoots(later), nil
		}
	}
	return nil, unknown
}
