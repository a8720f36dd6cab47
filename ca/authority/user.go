package authority

import (
	"context"
	"log/slog"
	"time"

	"github.com/skep-project/skep/ca"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// PrepareUser returns the record for a user's certificate. The caller has checked that
// the user may have one, and commits the record before it calls SignUser.
func (s *Server) PrepareUser(ctx context.Context, p ca.UserProfile, key ca.PublicKey, now time.Time) (*modelv1.Certificate, error) {
	_, i, err := s.clusterAndIssuer(ctx)
	if err != nil {
		return nil, err
	}
	return i.PrepareUser(p, key, now)
}

// SignUser signs the recorded certificate of a user. It also returns the roots that the
// user should trust.
func (s *Server) SignUser(ctx context.Context, p ca.UserProfile, record *modelv1.Certificate, csr []byte) (chain, roots [][]byte, err error) {
	cluster, i, err := s.clusterAndIssuer(ctx)
	if err != nil {
		return nil, nil, err
	}
	if chain, err = s.signUser(ctx, cluster, i, p, record, csr); err != nil {
		return nil, nil, err
	}
	s.log.LogAttrs(ctx, slog.LevelInfo, "user certified", slog.String("user", "user:"+p.Name), slog.Uint64("generation", record.GetGeneration()))
	return chain, i.Roots().DER(), nil
}
