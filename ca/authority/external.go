package authority

import (
	"context"
	"fmt"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// signNode signs the recorded certificate of a node and returns its chain and the updated
// record. It checks a certificate from an external CA and records its serial and validity
// period before it returns it. It holds no lock while it waits for the CA.
func (s *Server) signNode(ctx context.Context, cluster Cluster, i *issue.Issuer, node id.ID, record *modelv1.Certificate, csr []byte) ([][]byte, *modelv1.Certificate, error) {
	if !i.IsExternal() {
		chain, err := i.Sign(cluster.ID, node, record, csr)
		return chain, record, err
	}
	r, err := i.SigningRequest(cluster.ID, node, record, csr)
	if err != nil {
		return nil, nil, err
	}
	var chain [][]byte
	var settled *modelv1.Certificate
	err = s.signExternal(ctx, cluster.External, cluster.Roots[0], r, func(der []byte) (err error) {
		chain, settled, err = i.Accept(cluster.ID, node, record, der, time.Now())
		return err
	})
	if err == nil {
		err = s.members.UpdateNodeCertificate(ctx, node, settled)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("certificate of node %s: %w", node, err)
	}
	return chain, settled, nil
}

// signUser does what signNode does, for a user.
func (s *Server) signUser(ctx context.Context, cluster Cluster, i *issue.Issuer, p ca.UserProfile, record *modelv1.Certificate, csr []byte) ([][]byte, error) {
	if !i.IsExternal() {
		return i.SignUser(p, record, csr)
	}
	r, err := i.UserSigningRequest(p, record, csr)
	if err != nil {
		return nil, err
	}
	var chain [][]byte
	var settled *modelv1.Certificate
	err = s.signExternal(ctx, cluster.External, cluster.Roots[0], r, func(der []byte) (err error) {
		chain, settled, err = i.AcceptUser(p, record, der, time.Now())
		return err
	})
	if err == nil {
		err = s.members.UpdateUserCertificate(ctx, p.User, settled)
	}
	if err != nil {
		return nil, fmt.Errorf("certificate of user %s: %w", p.Name, err)
	}
	return chain, nil
}

func (s *Server) signExternal(ctx context.Context, cas []*modelv1.ExternalCA, root []byte, r ca.SigningRequest, take func(der []byte) error) error {
	if s.externalSigner == nil {
		return errNoExternalSigner()
	}
	return s.externalSigner.Sign(ctx, cas, root, r, take)
}

func errNoExternalSigner() error {
	return rpc.Errorf(errdefs.ErrUnavailable, "this manager has no client for external CAs")
}

// TestExternalCAs requests test certificates from each external CA of a root, for a node and a
// user that do not exist. It returns an error that names the first CA with a wrong
// answer. via contains the certificates that lead to the root.
func (s *Server) TestExternalCAs(ctx context.Context, cluster id.ID, spec *modelv1.ClusterSpec, root *modelv1.RootKey, via [][]byte) (issue.TestCertificate, error) {
	i, err := issue.NewExternal([][]byte{root.GetCertificate()})
	if err != nil {
		return issue.TestCertificate{}, err
	}
	if i, err = i.WithCrossChain(via); err != nil {
		return issue.TestCertificate{}, err
	}
	if s.externalSigner == nil {
		return issue.TestCertificate{}, errNoExternalSigner()
	}
	var out issue.TestCertificate
	for _, at := range root.GetExternal() {
		out, err = i.SignTestCertificates(cluster, func(r modelv1.Role) time.Duration { return ca.Lifetime(r, spec) }, time.Now(), func(r ca.SigningRequest, take func([]byte) error) error {
			return s.externalSigner.SignTest(ctx, at, root.GetCertificate(), r, take)
		})
		if err != nil {
			return issue.TestCertificate{}, err
		}
	}
	return out, nil
}
