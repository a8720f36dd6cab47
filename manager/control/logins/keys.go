package logins

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/oidc"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/login"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// refreshInterval is the age at which the leader fetches keys again.
	refreshInterval = time.Hour
	// maxKeyAge is the age from which fetched keys verify no token, because the issuer may have withdrawn them.
	maxKeyAge = 7 * 24 * time.Hour
	// fetchTimeout limits both requests for the keys of an issuer together. Then the attempt has failed.
	fetchTimeout = 5 * time.Second
	// FetchPause is the shortest time between two attempts of RefreshIssuerKeys for one issuer, and between two that logins cause.
	FetchPause = time.Minute
	// maxReason limits the stored reason of a failure in bytes. A longer one is cut.
	maxReason = 300
)

// fetchKeys returns the current keys of an issuer.
func (s *Server) fetchKeys(ctx context.Context, spec *modelv1.IssuerSpec) (*modelv1.FetchedKeys, error) {
	ctx, stop := context.WithTimeout(ctx, fetchTimeout)
	defer stop()
	client, err := oidc.NewClient(spec.GetTrust(), s.cfg.Dial)
	if err != nil {
		return nil, err
	}
	provider, err := oidc.Discover(ctx, client, spec.GetUrl())
	if err != nil {
		return nil, err
	}
	keySet, err := oidc.Get(ctx, client, provider.KeysURL, nil)
	if err != nil {
		return nil, err
	}
	if keySet, err = login.CleanKeys(keySet); err != nil {
		return nil, fmt.Errorf("get %.200s: %w", provider.KeysURL, err)
	}
	return &modelv1.FetchedKeys{Keys: keySet, At: time.Now().UnixNano()}, nil
}

// olderThan reports whether fetched keys have an age. A time in the future counts as such, because a clock was wrong.
func olderThan(keys *modelv1.FetchedKeys, age time.Duration) bool {
	return keys != nil && time.Since(time.Unix(0, keys.GetAt())).Abs() >= age
}

// RefreshIssuerKeys fetches the keys that are an hour old, and stores them or the reason of the failure. audited returns
// the context with which it writes keys that have changed.
func (s *Server) RefreshIssuerKeys(ctx context.Context, audited func(context.Context) context.Context, log *slog.Logger) error {
	for i := range s.cfg.DB.Snapshot().Issuers() {
		if !olderThan(i.GetFetched(), refreshInterval) {
			continue
		}
		next, err := s.fetchKeys(ctx, i.GetSpec())
		write := ctx
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err != nil:
			next = proto.CloneOf(i.GetFetched())
			if errors.Is(err, login.ErrNoKeys) { // the issuer has withdrawn the stored ones, so they expire now
				next.At = min(next.GetAt(), time.Now().Add(-maxKeyAge).UnixNano())
			}
			if next.Error = rpc.OneLine(err.Error(), maxReason); i.GetFetched().GetError() == "" {
				log.LogAttrs(ctx, slog.LevelWarn, "fetching the keys of an issuer failed, retrying", slog.String("issuer", i.GetSpec().GetName()), slog.String("err", next.GetError()))
			}
		case !bytes.Equal(next.GetKeys(), i.GetFetched().GetKeys()):
			write = audited(ctx)
		}
		if err := s.storeKeys(write, i, next); err != nil {
			return err
		}
	}
	return nil
}

// storeKeys stores the result of a fetch for the issuer was, unless its settings or its keys have changed since.
func (s *Server) storeKeys(ctx context.Context, was *modelv1.Issuer, next *modelv1.FetchedKeys) error {
	_, err := s.cfg.DB.Update(ctx, nil, func(tx *store.Tx) error {
		i := tx.Issuer(id.Of(was.GetId()))
		if !proto.Equal(i.GetSpec(), was.GetSpec()) || i.GetFetched().GetAt() != was.GetFetched().GetAt() || proto.Equal(i.GetFetched(), next) {
			return nil
		}
		i = proto.CloneOf(i)
		i.Fetched = next
		return tx.PutIssuer(i)
	})
	return err
}

// A keyFetch is the last attempt that a login has caused for one issuer.
type keyFetch struct {
	began time.Time
	err   error // errFetching until it has ended
}

var errFetching = errors.New("the leader is fetching them")

// fetchForLogin fetches and stores the keys of an issuer, unless a login has caused that within FetchPause: then it returns that
// result. Only one call waits for an issuer, so that a silent one occupies no other connections.
func (s *Server) fetchForLogin(ctx context.Context, i *modelv1.Issuer) error {
	last, begun := s.beginFetch(i)
	if begun {
		ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), 2*fetchTimeout) // a caller that hangs up must not spend the attempt
		defer stop()
		next, err := s.fetchKeys(ctx, i.GetSpec())
		if err == nil && (!bytes.Equal(next.GetKeys(), i.GetFetched().GetKeys()) || olderThan(i.GetFetched(), refreshInterval)) {
			err = s.storeKeys(ctx, i, next)
		}
		last.err = err
		s.endFetch(i, last)
	}
	switch name := i.GetSpec().GetName(); {
	case errors.Is(last.err, errFetching):
		return errBusy(fmt.Sprintf("the token needs new keys of issuer %s, and %v", name, last.err))
	case last.err != nil:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "login: the token needs new keys of issuer %s: %s", name, rpc.OneLine(last.err.Error(), maxReason)),
			"try again in a minute; an admin can store the keys: ctl issuer update --keys FILE "+name)
	}
	return nil
}

// beginFetch returns the attempt of the last FetchPause, or begins one.
func (s *Server) beginFetch(i *modelv1.Issuer) (f keyFetch, begun bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for x, f := range s.fetches {
		if time.Since(f.began) >= FetchPause {
			delete(s.fetches, x)
		}
	}
	f, recent := s.fetches[id.Of(i.GetId())]
	if !recent {
		f = keyFetch{began: time.Now(), err: errFetching}
		s.fetches[id.Of(i.GetId())] = f
	}
	return f, !recent
}

func (s *Server) endFetch(i *modelv1.Issuer, f keyFetch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fetches[id.Of(i.GetId())] = f
}
