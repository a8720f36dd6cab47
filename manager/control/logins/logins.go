// Package logins serves the methods for issuers, their rules and logins. The Server of package control embeds the one of New,
// and the leader calls its steps EndExpiredLogins and RefreshIssuerKeys.
//
// Package login decides about tokens and rules, package control issues the certificates, and the store deletes a login with its rules.
//
// Invariants: a token reaches no record and no error. It gives one login, unless its issuer is reusable. A caller without a
// certificate makes the leader call an issuer at most once a minute.
package logins

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/oidc"
	"github.com/skep-project/skep/internal/ratelimit"
	"github.com/skep-project/skep/manager/store"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Config configures a Server. All fields except Dial are required.
type Config struct {
	// DB reads and changes the cluster state.
	DB *store.DB
	// Managers returns the managers to which clients may connect.
	Managers func(*store.Snapshot) *cav1.ManagerList
	// RecordCertificate makes a certificate for key the current one of u, which the caller then writes.
	RecordCertificate func(ctx context.Context, tx *store.Tx, u *modelv1.User, key ca.PublicKey) error
	// SignCertificate signs the recorded certificate of a user.
	SignCertificate func(ctx context.Context, user id.ID, key ca.PublicKey, csr []byte) (*controlv1.IssuedUser, error)
	// Revoke cancels the running deployments of the users that match.
	Revoke func(ctx context.Context, matches func(*modelv1.Deployer) bool) error
	// Dial opens the connections to issuers. Nil means a net.Dialer.
	Dial oidc.Dial
}

// These limit Login in calls per second, with bursts of ten times as many. Further calls are refused, and ctl repeats them.
// Joins have limits of their own.
const addressRate, totalRate = 10, 100

// One subject gets subjectBurst logins at once, and then one each subjectPause. Each login writes to the audit trail.
const subjectPause, subjectBurst = 10 * time.Second, 300

// Logins use maxSigning of the connections to an external CA, which joins need too. One that finds none within signingWait is
// refused, and ctl repeats it.
const maxSigning, signingWait = 2, 100 * time.Millisecond

// A Server serves the methods on one manager.
type Server struct {
	cfg        Config
	perAddress *ratelimit.PerKey
	total      *rate.Limiter
	perSubject *ratelimit.PerKey
	signing    *semaphore.Weighted

	mu      sync.Mutex // guards fetches; never held during I/O
	fetches map[id.ID]keyFetch
}

// New returns a Server.
func New(cfg Config) *Server {
	return &Server{
		cfg: cfg, perAddress: ratelimit.NewPerKey(addressRate, 10*addressRate), total: rate.NewLimiter(totalRate, 10*totalRate),
		perSubject: ratelimit.NewPerKey(rate.Every(subjectPause), subjectBurst), signing: semaphore.NewWeighted(maxSigning), fetches: map[id.ID]keyFetch{},
	}
}

// GetRootChain returns the roots from that of an address to the newest one.
func (s *Server) GetRootChain(_ context.Context, msg *controlv1.GetRootChainRequest) (*controlv1.GetRootChainResponse, error) {
	c := s.cfg.DB.Snapshot().Cluster()
	return &controlv1.GetRootChainResponse{Chain: store.RootChain(c, msg.GetPin()), Cluster: c.GetId()}, nil
}

// address returns the address for logins.
func (s *Server) address(snap *store.Snapshot) *controlv1.LoginAddress {
	a := &controlv1.LoginAddress{Pin: store.LoginPin(snap.Cluster())}
	for _, m := range s.cfg.Managers(snap).GetManagers() {
		a.Managers = append(a.Managers, m.GetAddress())
	}
	return a
}

// EndExpiredLogins deletes the logins that have ended or whose root or key for tokens was dropped, and the marks of expired tokens.
// It uses the clock, as certificates and tokens do.
func (s *Server) EndExpiredLogins(ctx context.Context) error {
	for more := true; more; {
		_, err := s.cfg.DB.Update(ctx, nil, func(tx *store.Tx) error {
			now, root := time.Now(), tx.Cluster().GetRoot()
			ended, err := tx.EndLogins(func(u *modelv1.User) bool {
				return now.UnixNano() > min(u.GetLogin().GetEndsAt(), u.GetCurrent().GetNotAfter()) || store.UserRoot(root, u.GetCurrent().GetIssuer()) == nil ||
					hasLostItsKey(tx.Cluster(), u.GetLogin())
			})
			if err != nil {
				return err
			}
			released, err := releaseMarks(tx, now)
			more = max(ended, released) == store.MaxEndedLogins
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// markMargin keeps a mark beyond the end of its token, for a next leader whose clock is behind.
const markMargin = time.Minute

func releaseMarks(tx *store.Tx, now time.Time) (n int, err error) {
	firstValid := store.UsedTokenKey(now.Add(-markMargin), ca.Digest{})
	for c := range tx.Base().ClaimsOn(store.ClaimUsedToken, "") {
		if c.GetKey() >= firstValid || n == store.MaxEndedLogins {
			break
		}
		if err := tx.Release(store.ClaimUsedToken, c.GetKey(), id.Of(c.GetOwner())); err != nil {
			return 0, err
		}
		n++
	}
	return n, nil
}
