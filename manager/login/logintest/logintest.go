// Package logintest provides an issuer of ID tokens for tests: call New or Start, then Sign. Its server has the metadata and the
// keys of an OpenID provider, a code flow without pages, and the method of GitHub's runner. The suite "browser" has a real provider.
package logintest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/skep-project/skep/internal/invariant"
)

// Claims are those of a token. A nil value removes a claim.
type Claims map[string]any

// With returns a copy of c with further claims.
func (c Claims) With(more Claims) Claims {
	out := Claims{}
	maps.Copy(out, c)
	maps.Copy(out, more)
	return out
}

// RunnerSecret authorises a request to the path /runner.
const RunnerSecret = "secret-of-the-runner" //nolint:gosec // only for tests

// An Issuer signs tokens. It is safe for concurrent use.
type Issuer struct {
	// URL is "https://" with an IP address and a port.
	URL string
	tls tls.Certificate

	mu       sync.Mutex // guards the fields below
	key      jose.JSONWebKey
	holder   Claims
	override http.Handler
	fetches  int
	codes    map[string]url.Values
	issued   []string
}

func must[T any](v T, err error) T {
	invariant.Check(err == nil, "logintest: %v", err)
	return v
}

// New returns an issuer for an address such as "10.0.0.5:443", without a server.
func New(address string) *Issuer {
	host, _, _ := net.SplitHostPort(address)
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	cert := &x509.Certificate{
		IPAddresses: []net.IP{net.ParseIP(host)}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(10, 0, 0), IsCA: true, BasicConstraintsValid: true,
	}
	cert.Subject.CommonName = "issuer for tests"
	der := must(x509.CreateCertificate(rand.Reader, cert, cert, key.Public(), key))
	i := &Issuer{URL: "https://" + address, tls: tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, codes: map[string]url.Values{}}
	i.ReplaceKey()
	return i
}

// Start returns an issuer that serves l until stop is called.
func Start(l net.Listener) (i *Issuer, stop func()) {
	i = New(l.Addr().String())
	srv := &http.Server{Handler: i, ReadHeaderTimeout: time.Minute, ErrorLog: log.New(io.Discard, "", 0)}
	var serving sync.WaitGroup
	serving.Go(func() {
		_ = srv.Serve(tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{i.tls}, MinVersion: tls.VersionTLS12}))
	})
	return i, func() { _ = srv.Close(); serving.Wait() }
}

// Trust returns the certificate of the server, in DER.
func (i *Issuer) Trust() [][]byte { return i.tls.Certificate }

// TrustPEM returns it in PEM.
func (i *Issuer) TrustPEM() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: i.tls.Certificate[0]})
}

// ReplaceKey withdraws the key, and signs with a new one.
func (i *Issuer) ReplaceKey() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.key = jose.JSONWebKey{Key: must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)), KeyID: rand.Text(), Use: "sig"}
}

// Keys returns the public keys, as a JSON Web Key Set.
func (i *Issuer) Keys() []byte {
	i.mu.Lock()
	defer i.mu.Unlock()
	return must(json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{i.key.Public()}}))
}

// Sign returns a token that is valid for five minutes, unless c has other times.
func (i *Issuer) Sign(c Claims) string {
	i.mu.Lock()
	defer i.mu.Unlock()
	c = Claims{"iss": i.URL, "jti": rand.Text(), "iat": time.Now().Unix(), "exp": time.Now().Add(5 * time.Minute).Unix()}.With(c)
	maps.DeleteFunc(c, func(_ string, value any) bool { return value == nil })
	signer := must(jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: i.key}, (&jose.SignerOptions{}).WithType("JWT")))
	token := must(must(signer.Sign(must(json.Marshal(c)))).CompactSerialize())
	i.issued = append(i.issued, token)
	return token
}

// Issued returns all tokens so far.
func (i *Issuer) Issued() []string {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.issued
}

// SetHolder sets the claims of the tokens from the server.
func (i *Issuer) SetHolder(c Claims) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.holder = c
}

// Override lets h answer all requests, until it is called with nil.
func (i *Issuer) Override(h http.Handler) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.override = h
}

// Fetches returns the number of requests for the metadata.
func (i *Issuer) Fetches() int {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.fetches
}

const metadataPath = "/.well-known/openid-configuration"

// ServeHTTP implements [http.Handler].
func (i *Issuer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	i.mu.Lock()
	override, holder := i.override, i.holder
	if r.URL.Path == metadataPath {
		i.fetches++
	}
	i.mu.Unlock()
	w.Header().Set("Content-Type", "application/json")
	answer := func(v any) { _ = json.NewEncoder(w).Encode(v) }
	switch path := r.URL.Path; {
	case override != nil:
		override.ServeHTTP(w, r)
	case path == metadataPath:
		answer(map[string]string{"issuer": i.URL, "jwks_uri": i.URL + "/keys", "authorization_endpoint": i.URL + "/authorize", "token_endpoint": i.URL + "/token"})
	case path == "/keys":
		answer(json.RawMessage(i.Keys()))
	case path == "/runner" && r.Header.Get("Authorization") == "Bearer "+RunnerSecret:
		answer(map[string]string{"value": i.Sign(holder.With(Claims{"aud": r.URL.Query().Get("audience")}))})
	case path == "/authorize":
		back := url.Values{"code": {i.newCode(r.URL.Query())}, "state": {r.URL.Query().Get("state")}}
		http.Redirect(w, r, r.URL.Query().Get("redirect_uri")+"?"+back.Encode(), http.StatusFound) //nolint:gosec // only for tests
	case path == "/token":
		asked, challenge := i.takeCode(r.PostFormValue("code")), sha256.Sum256([]byte(r.PostFormValue("code_verifier")))
		if asked.Get("code_challenge") != base64.RawURLEncoding.EncodeToString(challenge[:]) {
			http.Error(w, `{"error":"invalid_grant"}`, http.StatusBadRequest)
			return
		}
		answer(map[string]string{"access_token": "unused", "id_token": i.Sign(holder.With(Claims{"aud": asked.Get("client_id"), "nonce": asked.Get("nonce")}))})
	default:
		http.NotFound(w, r)
	}
}

func (i *Issuer) newCode(request url.Values) string {
	i.mu.Lock()
	defer i.mu.Unlock()
	code := rand.Text()
	i.codes[code] = request
	return code
}

func (i *Issuer) takeCode(code string) url.Values {
	i.mu.Lock()
	defer i.mu.Unlock()
	defer delete(i.codes, code)
	return i.codes[code]
}

// Holders has claims as the documentation of each platform lists them, with values for tests.
var Holders = map[string]Claims{
	"github": {
		"sub": "repo:acme/shop:ref:refs/heads/main", "repository": "acme/shop", "repository_id": "4711", "repository_owner": "acme", "repository_owner_id": "65",
		"ref": "refs/heads/main", "ref_type": "branch", "event_name": "push", "workflow": "deploy", "actor": "dev", "run_id": "1658821493", "sha": "5f1e9c0d",
		"workflow_ref": "acme/shop/.github/workflows/deploy.yml@refs/heads/main", "runner_environment": "github-hosted",
	},
	"gitlab": {
		"sub": "project_path:acme/shop:ref_type:branch:ref:main", "project_path": "acme/shop", "project_id": "20", "namespace_path": "acme", "namespace_id": "72",
		"ref": "main", "ref_type": "branch", "ref_protected": "true", "pipeline_source": "push", "pipeline_id": "574", "job_id": "302", "user_login": "dev", "runner_id": 1, "sha": "714a629c",
	},
	"kubernetes": {
		"sub": "system:serviceaccount:ci:deployer",
		"kubernetes.io": map[string]any{
			"namespace": "ci", "serviceaccount": map[string]any{"name": "deployer", "uid": "14ee3fa4"}, "pod": map[string]any{"name": "deploy-69cbf", "uid": "778a530c"},
		},
	},
	"person": {"sub": "00u7k2", "email": "dev@example.com", "email_verified": true, "groups": []string{"staff", "shop-devs"}},
}
