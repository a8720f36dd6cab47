package node

import (
	"context"
	"fmt"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/external"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// firstRoot returns the root CA of a new cluster: a new one, or the external one that req
// contains. It tests external CAs before anything is written.
func (n *Node) firstRoot(ctx context.Context, cluster id.ID, req *localv1.InitRequest, now time.Time) (*modelv1.RootCA, error) {
	if len(req.GetExternal()) == 0 {
		der, key, err := issue.NewRoot(cluster, now)
		return &modelv1.RootCA{Certificates: [][]byte{der}, Key: key.Reveal()}, err
	}
	root := &modelv1.RootCA{Certificates: [][]byte{req.GetRoot()}, External: req.GetExternal(), Given: true}
	if err := checkExternal(root, now); err != nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "%v", err)
	}
	issuer, err := issuerOf(root)
	if err != nil {
		return nil, err
	}
	c := external.New(external.Config{Dial: n.cfg.Environment.dial()})
	for _, at := range root.GetExternal() {
		_, err := issuer.SignTestCertificates(cluster, func(r modelv1.Role) time.Duration { return ca.Lifetime(r, req.GetSpec()) }, now, func(r ca.SigningRequest, take func([]byte) error) error {
			return c.SignTest(ctx, at, req.GetRoot(), r, take)
		})
		if err != nil {
			return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "%v", err)
		}
	}
	return root, nil
}

// checkExternal returns an error if a root certificate or its external CAs cannot serve a
// cluster.
func checkExternal(root *modelv1.RootCA, now time.Time) error {
	if n := len(root.GetExternal()); n > ca.MaxExternalCAs {
		return fmt.Errorf("%d external CAs: at most %d", n, ca.MaxExternalCAs)
	}
	for _, at := range root.GetExternal() {
		if err := ca.CheckExternalURL(at.GetUrl()); err != nil {
			return fmt.Errorf("external CA: %w", err)
		}
	}
	return issue.CheckExternalRoot(root.GetCertificates()[0], now)
}

func issuerOf(root *modelv1.RootCA) (issuer *issue.Issuer, err error) {
	if len(root.GetExternal()) > 0 {
		issuer, err = issue.NewExternal(root.GetCertificates())
	} else {
		issuer, err = issue.New(root.GetCertificates(), sealed.NewSecret(root.GetKey()))
	}
	if err != nil {
		return nil, err
	}
	return issuer.WithCrossChain(root.GetVia())
}

// certify gets a signature for a prepared certificate. It returns the chain and the final
// record, which an external CA may have changed.
func (n *Node) certify(ctx context.Context, p ca.Profile, root *modelv1.RootCA, issuer *issue.Issuer, record *modelv1.Certificate, csr []byte) (chain [][]byte, _ *modelv1.Certificate, err error) {
	if !issuer.IsExternal() {
		chain, err = issuer.Sign(p.Cluster, p.Node, record, csr)
		return chain, record, err
	}
	r, err := issuer.SigningRequest(p.Cluster, p.Node, record, csr)
	if err != nil {
		return nil, nil, err
	}
	// The node has no certificate yet, so this fails with an external CA that requires a
	// client certificate.
	c := external.New(external.Config{Dial: n.cfg.Environment.dial()})
	var settled *modelv1.Certificate
	err = c.Sign(ctx, root.GetExternal(), root.GetCertificates()[0], r, func(der []byte) (err error) {
		chain, settled, err = issuer.Accept(p.Cluster, p.Node, record, der, time.Now())
		return err
	})
	return chain, settled, err
}
