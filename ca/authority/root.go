package authority

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A NextRootRequest is a request to replace a cluster's root with the next one.
type NextRootRequest struct {
	Cluster id.ID
	Spec    *modelv1.ClusterSpec
	From    *modelv1.RootKey
	// To is the root that an operator gives, with its key or its external CAs. If it is
	// nil, NextRoot creates one.
	To *modelv1.RootKey
	// Cross is To as certified by From, in DER. It is required if the cluster does not
	// have From's key; otherwise NextRoot creates it.
	Cross []byte
}

// NextRoot returns the next root of a cluster and the certificates that lead to it from
// the previous roots. It creates the root, or checks the given one. It records nothing
// and signs only test certificates with the new root.
func (s *Server) NextRoot(ctx context.Context, n NextRootRequest, now time.Time) (to *modelv1.RootKey, cross []byte, err error) {
	to = n.To
	if to == nil {
		der, key, err := issue.NextRoot(n.Cluster, n.From.GetCertificate(), now)
		if err != nil {
			return nil, nil, err
		}
		to = &modelv1.RootKey{Certificate: der, Key: key.Reveal()}
	}
	if err := checkNextRoot(to, now); err != nil {
		return nil, nil, err
	}
	if cross, err = crossCertificate(n, to); err != nil {
		return nil, nil, err
	}
	leads, err := s.testNextRoot(ctx, n, to, cross, now)
	if err != nil {
		return nil, nil, err
	}
	if err := leads(n.From.GetCertificate(), [][]byte{cross}); err != nil {
		return nil, nil, fmt.Errorf("peers that trust only the current root cannot verify certificates of the next one: %w", err)
	}
	// Add as many roots before From as still lead to the next root.
	formers := []ca.PreviousRoot{{Root: n.From.GetCertificate(), Cross: cross}}
	for _, f := range ca.ParseCrossChain(n.From.GetVia()) {
		longer := append(slices.Clone(formers), f)
		if len(longer) > ca.MaxPreviousRoots || leads(f.Root, ca.CrossChain(longer)) != nil {
			break
		}
		formers = longer
	}
	to.Via = ca.CrossChain(formers)
	return to, cross, nil
}

// checkNextRoot returns an error if a root is not valid as a cluster's root.
func checkNextRoot(to *modelv1.RootKey, now time.Time) error {
	if len(to.GetExternal()) > 0 {
		return issue.CheckExternalRoot(to.GetCertificate(), now)
	}
	return issue.CheckRoot(to.GetCertificate(), sealed.NewSecret(to.GetKey()), now)
}

// pathCheck returns an error unless a peer that trusts only the root from can verify the next
// root's certificates with via.
type pathCheck func(from []byte, via [][]byte) error

// testNextRoot requests a test certificate if an external CA has the next root's key. It returns a
// function that checks whether a peer can verify the next root's certificates.
func (s *Server) testNextRoot(ctx context.Context, n NextRootRequest, to *modelv1.RootKey, cross []byte, now time.Time) (pathCheck, error) {
	if len(to.GetExternal()) == 0 {
		key := sealed.NewSecret(to.GetKey())
		return func(from []byte, via [][]byte) error {
			return issue.CheckTrustPath(from, via, to.GetCertificate(), key, now)
		}, nil
	}
	testCert, err := s.TestExternalCAs(ctx, n.Cluster, n.Spec, to, [][]byte{cross})
	return func(from []byte, via [][]byte) error { return testCert.CheckTrustPath(from, via, now) }, err
}

// crossCertificate returns the next root as certified by the previous one.
func crossCertificate(n NextRootRequest, to *modelv1.RootKey) ([]byte, error) {
	switch {
	case len(n.Cross) > 0:
		return n.Cross, issue.CheckCross(n.From.GetCertificate(), to.GetCertificate(), n.Cross)
	case len(n.From.GetKey()) > 0:
		return issue.Cross(n.From.GetCertificate(), sealed.NewSecret(n.From.GetKey()), to.GetCertificate())
	}
	return nil, errors.New("the swarm does not have the key of the current root: sign the next root with that key, then use --ca-cert FILE --cross-cert FILE with --ca-key FILE or --external-ca")
}
