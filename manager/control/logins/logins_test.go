package logins

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/login/logintest"
	"github.com/skep-project/skep/manager/store"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A world is a swarm with the issuer "ci" for jobs. Its certificates are records without signatures.
type world struct {
	*swarmtest.World
	server   *Server
	provider *logintest.Issuer
	csr      []byte
	callers  int
	audited  int
}

type namedListener struct{ *bufconn.Listener }

func (namedListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, 9), Port: 443} }

func inWorld(t *testing.T, test func(w *world)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := namedListener{bufconn.Listen(1 << 16)}
		provider, stop := logintest.Start(l)
		defer stop()
		w := &world{World: swarmtest.New(t), provider: provider}
		w.Init(1, [][]byte{[]byte("root")}, false)
		w.server = New(Config{
			DB: w.DB, Managers: func(*store.Snapshot) *cav1.ManagerList { return nil }, RecordCertificate: recordCertificate,
			SignCertificate: func(_ context.Context, user id.ID, _ ca.PublicKey, _ []byte) (*controlv1.IssuedUser, error) {
				return &controlv1.IssuedUser{User: w.Snapshot().User(user)}, nil
			},
			Revoke: func(context.Context, func(*modelv1.Deployer) bool) error { return nil },
			Dial:   func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) },
		})
		key, _ := ca.NewKey()
		w.csr, _ = ca.NewCSR(key)
		test(w)
	})
}

func recordCertificate(_ context.Context, tx *store.Tx, u *modelv1.User, key ca.PublicKey) error {
	root := store.Signer(tx.Cluster().GetRoot())
	u.Current = &modelv1.Certificate{KeySha256: key.SHA256[:], Issuer: root[:], IssuedAt: time.Now().UnixNano(), NotAfter: time.Now().UnixNano() + u.GetTtl()}
	return nil
}

func (w *world) spec() *modelv1.IssuerSpec {
	return &modelv1.IssuerSpec{Name: "ci", Url: w.provider.URL, Trust: w.provider.Trust()}
}

func (w *world) create(spec *modelv1.IssuerSpec) error {
	_, err := w.server.CreateIssuer(w.Ctx(), &controlv1.CreateIssuerRequest{RequestId: swarmtest.NewRequestID(), Spec: spec})
	return err
}

func (w *world) tryAllow(subject string, grants ...*modelv1.Grant) (id.ID, error) {
	rule := &modelv1.LoginRule{Claims: map[string]string{"sub": subject}, Role: modelv1.UserRole_USER_ROLE_VIEWER, Grants: grants}
	if len(grants) > 0 {
		rule.Role = modelv1.UserRole_USER_ROLE_TEAM_VIEWER
	}
	resp, err := w.server.AddLoginRule(w.Ctx(), &controlv1.AddLoginRuleRequest{RequestId: swarmtest.NewRequestID(), Ref: "ci", Rule: rule})
	return id.Of(resp.GetId()), err
}

// allow creates the issuer with a rule for each subject.
func (w *world) allow(spec *modelv1.IssuerSpec, subjects ...string) {
	w.Helper()
	w.want(w.create(spec), "")
	for _, subject := range subjects {
		_, err := w.tryAllow(subject)
		w.want(err, "")
	}
}

func (w *world) token(subject string) string {
	return w.provider.Sign(logintest.Claims{"sub": subject, "email": subject + "@example.com", "aud": ca.JobAudience(swarmtest.Num(200))})
}

// login sends a new token, each time from another address.
func (w *world) login(subject string) error {
	w.callers++
	return w.send(fmt.Sprint("host", w.callers), w.token(subject))
}

func (w *world) send(from, token string) error {
	_, err := w.server.Login(rpc.WithCaller(w.Context(), rpc.Caller{Address: from + ":1"}), &controlv1.LoginRequest{Token: token, Csr: w.csr})
	return err
}

func (w *world) want(err error, text string) {
	w.Helper()
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		w.Fatalf("got %v, want %q", err, text)
	}
}

func (w *world) refreshAfter(d time.Duration) *modelv1.FetchedKeys {
	w.Helper()
	time.Sleep(d)
	w.want(w.server.RefreshIssuerKeys(w.Context(), func(ctx context.Context) context.Context { w.audited++; return ctx }, slog.New(slog.DiscardHandler)), "")
	return slices.Collect(w.Snapshot().Issuers())[0].GetFetched()
}

var down = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) })

func TestAnIssuerAndItsRulesAreUnique(t *testing.T) {
	inWorld(t, func(w *world) {
		w.allow(w.spec())
		w.want(w.create(w.spec()), "issuer ci already exists")
		people := w.spec()
		people.Name = "people"
		w.want(w.create(people), "issuer ci already has this URL and client id")
		people.ClientId = "skep"
		w.want(w.create(people), "")
		first, _ := w.tryAllow("job")
		if again, err := w.tryAllow("job"); err != nil || again != first || first.IsZero() {
			t.Errorf("the same rule gets the ids %s and %s, %v", first, again, err)
		}
		_, err := w.tryAllow("job", &modelv1.Grant{Team: "shop", Role: modelv1.UserRole_USER_ROLE_VIEWER})
		w.want(err, "team shop not found")
		if resp, err := w.server.GetLogin(w.Context(), nil); err != nil || len(resp.GetIssuers()) != 1 || resp.GetIssuers()[0].GetName() != "people" {
			t.Errorf("anyone sees %v, %v; want only the issuer for people", resp.GetIssuers(), err)
		}
	})
}

func TestFetchedKeysAreRefreshedAndExpire(t *testing.T) {
	inWorld(t, func(w *world) {
		w.allow(w.spec(), "job")
		if w.refreshAfter(refreshInterval - time.Second); w.provider.Fetches() != 1 {
			t.Errorf("%d fetches within an hour, want 1", w.provider.Fetches())
		}
		if w.refreshAfter(time.Second); w.provider.Fetches() != 2 || w.audited != 0 {
			t.Errorf("%d fetches after an hour and %d audit records, want 2 and 0", w.provider.Fetches(), w.audited)
		}
		time.Sleep(refreshInterval)
		withdrawn := w.token("job")
		w.provider.ReplaceKey()
		if w.refreshAfter(0); w.audited != 1 {
			t.Errorf("%d audit records for other keys, want 1", w.audited)
		}
		w.want(w.send("a", withdrawn), "no such key")

		w.provider.Override(down)
		if got := w.refreshAfter(maxKeyAge - time.Second).GetError(); !strings.Contains(got, "status 502") {
			t.Errorf("the stored reason is %q, want the status", got)
		}
		w.want(w.login("job"), "")
		time.Sleep(time.Second)
		w.want(w.login("job"), "needs new keys of issuer ci")
		w.provider.Override(nil)
		time.Sleep(FetchPause)
		w.want(w.login("job"), "")
		if got := w.refreshAfter(0).GetError(); got != "" {
			t.Errorf("the reason %q has outlived the failure", got)
		}
	})
}

func TestUnknownKeysCauseOneFetchAMinuteForWhichOneCallWaits(t *testing.T) {
	inWorld(t, func(w *world) {
		w.allow(w.spec(), "job")
		w.provider.ReplaceKey()
		w.want(w.login("job"), "")
		w.provider.ReplaceKey()
		w.want(w.login("job"), "no such key")
		time.Sleep(FetchPause)
		w.provider.Override(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
		var first sync.WaitGroup
		var firstErr error
		began, token := time.Now(), w.token("job")
		first.Go(func() { firstErr = w.send("a", token) })
		synctest.Wait()
		if err := w.login("job"); !errdefs.IsResourceExhausted(err) || time.Since(began) != 0 {
			t.Errorf("a second login gets %v after %v, want a refusal at once", err, time.Since(began))
		}
		first.Wait()
		w.want(firstErr, "no answer in time")
		w.want(w.login("job"), "no answer in time")
		if took := time.Since(began); took != fetchTimeout || w.provider.Fetches() != 3 {
			t.Errorf("%d fetches, and the last took %v; want 3 and %v", w.provider.Fetches(), took, fetchTimeout)
		}
	})
}

func TestGivenKeysAreNeverFetched(t *testing.T) {
	inWorld(t, func(w *world) {
		spec := w.spec()
		spec.Keys, spec.Reusable = w.provider.Keys(), true
		w.allow(spec, "job")
		w.refreshAfter(2 * maxKeyAge)
		w.want(w.login("job"), "")
		w.provider.ReplaceKey()
		if err := w.login("job"); !strings.Contains(rpc.HintOf(err), "ctl issuer update --keys") || w.provider.Fetches() != 0 {
			t.Errorf("an unknown key gives %v after %d fetches, want a hint and none", err, w.provider.Fetches())
		}
	})
}

// copyLogins adds n copies of a login and of its mark, which is faster than tokens.
func (w *world) copyLogins(of *modelv1.User, n int) {
	w.Helper()
	var ops []*logv1.Operation
	for range n {
		u, x := proto.CloneOf(of), id.New()
		u.Id, u.Meta = x.Bytes(), nil
		mark := &modelv1.Claim{Kind: store.ClaimUsedToken, Key: store.UsedTokenKey(time.Now(), sha256.Sum256(x[:])), Owner: u.GetLogin().GetRules()[0]}
		ops = append(ops, &logv1.Operation{Op: &logv1.Operation_PutUser{PutUser: u}}, &logv1.Operation{Op: &logv1.Operation_Claim{Claim: mark}})
	}
	for part := range slices.Chunk(ops, 2*store.MaxEndedLogins) {
		w.Do(part...)
	}
}

func TestOneRuleCannotUseUpTheLogins(t *testing.T) {
	inWorld(t, func(w *world) {
		w.allow(w.spec(), "busy", "quiet")
		w.want(w.login("busy"), "")
		busy := slices.Collect(w.Snapshot().Logins())[0]
		w.copyLogins(busy, maxLoginsPerRuleOfJob-2)
		w.want(w.login("busy"), "")
		w.want(w.login("busy"), "has 1000 logins, which is the limit")
		w.want(w.login("quiet"), "")

		w.copyLogins(busy, maxMarksPerRule-maxLoginsPerRuleOfJob)
		if resp, err := w.server.EndLogins(w.Ctx(), &controlv1.EndLoginsRequest{Subject: "Busy@example.com"}); err != nil || resp.GetEnded() != maxMarksPerRule {
			t.Fatalf("ended %d logins, %v; want all of the subject", resp.GetEnded(), err)
		}
		w.want(w.login("busy"), "has accepted 10000 tokens that are still valid")
		w.want(w.login("quiet"), "")
	})
}

func (w *world) allowGroups(groups ...string) {
	w.Helper()
	for _, group := range groups {
		rule := &modelv1.LoginRule{Claims: map[string]string{"groups": group}, Role: modelv1.UserRole_USER_ROLE_VIEWER}
		_, err := w.server.AddLoginRule(w.Ctx(), &controlv1.AddLoginRuleRequest{RequestId: swarmtest.NewRequestID(), Ref: "ci", Rule: rule})
		w.want(err, "")
	}
}

func TestABusySubjectLocksOutNoOther(t *testing.T) {
	for client, limit := range map[string]int{"skep": maxLoginsPerPerson, "": maxLoginsPerRuleOfJob} {
		t.Run("client "+client, func(t *testing.T) {
			inWorld(t, func(w *world) {
				spec := w.spec()
				spec.ClientId, spec.Device = client, client != ""
				w.allow(spec)
				w.allowGroups("staff", "admins")
				login := func(subject string, groups ...string) error {
					return w.send("a", w.provider.Sign(logintest.Claims{"sub": subject, "groups": groups, "aud": cmp.Or(client, ca.JobAudience(swarmtest.Num(200)))}))
				}
				w.want(login("intern", "staff"), "")
				w.copyLogins(slices.Collect(w.Snapshot().Logins())[0], limit-1)
				w.want(login("intern", "staff"), fmt.Sprintf("has %d logins, which is the limit", limit))
				w.want(login("boss", "staff", "admins"), "")
				if client != "" {
					w.want(login("colleague", "staff"), "")
				}
			})
		})
	}
}

func TestOneSubjectCannotFloodTheAuditTrail(t *testing.T) {
	inWorld(t, func(w *world) {
		w.allow(w.spec(), "busy", "quiet")
		for range subjectBurst {
			w.want(w.login("busy"), "")
		}
		w.want(w.login("busy"), "too many logins with this subject")
		w.want(w.login("quiet"), "")
		time.Sleep(subjectPause)
		w.want(w.login("busy"), "")
	})
}

func TestAnIssuerCanWithdrawItsLastKey(t *testing.T) {
	inWorld(t, func(w *world) {
		w.allow(w.spec(), "job")
		w.provider.Override(http.HandlerFunc(func(answer http.ResponseWriter, _ *http.Request) {
			_, _ = fmt.Fprintf(answer, `{"issuer":%q,"jwks_uri":%[1]q,"keys":[]}`, w.provider.URL)
		}))
		w.refreshAfter(refreshInterval)
		w.want(w.login("job"), "the set has no key")
	})
}

func TestTwentyThousandLoginsAreTheLimitAndLeaveNoRecord(t *testing.T) {
	inWorld(t, func(w *world) {
		w.allow(w.spec(), "many", "late")
		w.want(w.login("many"), "")
		w.copyLogins(slices.Collect(w.Snapshot().Logins())[0], maxLogins-1)
		w.want(w.login("late"), "the swarm has 20000 logins")
		time.Sleep(time.Hour + time.Second)
		w.want(w.server.EndExpiredLogins(w.Context()), "")
		if users, claims := w.Snapshot().CountUsers(), len(slices.Collect(w.Snapshot().Claims())); users != 0 || claims != 2 {
			t.Errorf("%d users and %d claims are left, want only the two claims of the issuer", users, claims)
		}
	})
}

func TestAMarkLastsAsLongAsItsToken(t *testing.T) {
	inWorld(t, func(w *world) {
		spec := w.spec()
		spec.Ttl = int64(time.Minute)
		w.allow(spec, "job")
		token := w.token("job")
		w.want(w.send("a", token), "")
		time.Sleep(time.Minute)
		for range 8 * 6 {
			time.Sleep(10 * time.Second)
			w.want(w.server.EndExpiredLogins(w.Context()), "")
			if err := w.send("a", token); !errdefs.IsPermissionDenied(err) {
				t.Fatalf("a second use at %v: got %v, want a refusal", time.Now(), err)
			}
		}
	})
}

func TestOneAddressCannotUseUpTheRate(t *testing.T) {
	inWorld(t, func(w *world) {
		w.allow(w.spec(), "job")
		for range 10 * addressRate {
			w.want(w.send("flood", "x"), "no JSON Web Token")
		}
		for range 10 * totalRate {
			w.want(w.send("flood", "x"), "too many requests")
		}
		w.want(w.login("job"), "")
	})
}

func TestEachNameOfAPersonEndsTheirLogins(t *testing.T) {
	inWorld(t, func(w *world) {
		w.allow(w.spec(), "opaque", "other")
		w.want(w.login("other"), "")
		for _, claim := range []string{"email", "preferred_username", "upn", "oid"} {
			w.want(w.send(claim, w.provider.Sign(logintest.Claims{"sub": "opaque", claim: "Dev@example.com", "aud": ca.JobAudience(swarmtest.Num(200))})), "")
			if resp, err := w.server.EndLogins(w.Ctx(), &controlv1.EndLoginsRequest{Subject: "dev@example.com"}); resp.GetEnded() != 1 {
				w.Errorf("%s: %d logins have ended, %v; want 1", claim, resp.GetEnded(), err)
			}
		}
	})
}

func TestTheRulesOfSuppliersDifferInTheirSecrets(t *testing.T) {
	allow := func(w *world, secrets ...string) error {
		rule := &modelv1.LoginRule{Claims: map[string]string{"sub": "renew"}, Role: modelv1.UserRole_USER_ROLE_SUPPLIER, Secrets: secrets}
		_, err := w.server.AddLoginRule(w.Ctx(), &controlv1.AddLoginRuleRequest{RequestId: swarmtest.NewRequestID(), Ref: "ci", Rule: rule})
		return err
	}
	inWorld(t, func(w *world) {
		w.allow(w.spec())
		w.want(allow(w), "0 secrets")
		for _, secrets := range [][]string{{"c"}, {"a", "b"}, {"b", "a"}} {
			w.want(allow(w, secrets...), "")
		}
		w.want(w.login("renew"), "")
		if u := slices.Collect(w.Snapshot().Users())[0]; len(u.GetLogin().GetRules()) != 2 || !slices.Equal(u.GetSecrets(), []string{"a", "b", "c"}) {
			w.Errorf("login %v, want three secrets from two rules", u)
		}
	})
}
