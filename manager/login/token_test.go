package login

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/base64"
	"encoding/json"
	"errors"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/claims"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/login/logintest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

type with = logintest.Claims

var (
	cluster, callerKey = id.ID{1}, ca.Digest{2}
	job                = with{"sub": "job", "aud": ca.JobAudience(cluster)}
	person             = with{"sub": "dev", "aud": "skep", "nonce": ca.LoginNonce(cluster, callerKey)}
)

// issuersOf returns three issuers with the URL of one provider: for jobs, for people, and for people with the device flow.
func issuersOf(provider *logintest.Issuer, keys []byte) (all []*modelv1.Issuer) {
	for _, client := range []string{"", "skep", "device"} {
		all = append(all, &modelv1.Issuer{Spec: &modelv1.IssuerSpec{Name: "corp", Url: provider.URL, ClientId: client, Device: client == "device", Keys: keys}})
	}
	return all
}

func verify(issuers []*modelv1.Issuer, text string) (*Identity, error) {
	token, err := Parse(text)
	if err != nil {
		return nil, err
	}
	i, err := token.FindIssuer(slices.Values(issuers), cluster, callerKey)
	if err != nil {
		return nil, err
	}
	return token.Verify(i, cluster, callerKey, time.Now())
}

// resign returns the claims of a token with another signature.
func resign(t *testing.T, token string, key jose.SigningKey, kind jose.ContentType) string {
	t.Helper()
	payload, _ := base64.RawURLEncoding.DecodeString(strings.Split(token, ".")[1])
	signer, err := jose.NewSigner(key, (&jose.SignerOptions{}).WithType(kind))
	if err != nil {
		t.Fatal(err)
	}
	signed, err := signer.Sign(payload)
	if err != nil {
		t.Fatal(err)
	}
	text, _ := signed.CompactSerialize()
	return text
}

func keySet(keys ...jose.JSONWebKey) []byte {
	text, _ := json.Marshal(jose.JSONWebKeySet{Keys: keys})
	return text
}

func in(d time.Duration) int64 { return time.Now().Add(d).Unix() }

func TestATokenIsRefusedWithItsReason(t *testing.T) {
	t.Parallel()
	provider, stranger := logintest.New("10.0.0.1:443"), logintest.New("10.0.0.1:443")
	issuers, good := issuersOf(provider, provider.Keys()), provider.Sign(job)
	parts, other := strings.Split(good, "."), strings.Split(provider.Sign(job.With(with{"sub": "admin"})), ".")
	ownKey, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	for _, tt := range []struct{ name, token, want string }{
		{"job", good, ""},
		{"bound job", provider.Sign(job.With(with{"aud": []string{ca.BoundJobAudience(cluster, callerKey)}})), ""},
		{"person", provider.Sign(person), ""},
		{"several audiences with azp", provider.Sign(person.With(with{"aud": []string{"api", "skep"}, "azp": "skep"})), ""},
		{"device flow", provider.Sign(with{"sub": "dev", "aud": "device"}), ""},
		{"clocks that differ a little", provider.Sign(job.With(with{"exp": float64(in(-30*time.Second)) + .5, "nbf": in(30 * time.Second)})), ""},

		{"no signature", base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none"}`)) + "." + parts[1] + ".", `algorithm "none"`},
		{"HMAC with the public key", resign(t, good, jose.SigningKey{Algorithm: jose.HS256, Key: provider.Keys()}, "JWT"), `algorithm "HS256"`},
		{"other claims", parts[0] + "." + other[1] + "." + parts[2], "signature is wrong"},
		{"another key", stranger.Sign(job), "no such key"},
		{"another key without an id", resign(t, good, jose.SigningKey{Algorithm: jose.ES256, Key: ownKey}, "JWT"), "signature is wrong"},
		{"access token", resign(t, good, jose.SigningKey{Algorithm: jose.ES256, Key: ownKey}, "application/AT+JWT"), "want an ID token"},
		{"broken header", "e30." + parts[1] + "." + parts[2], "want RSA or ECDSA"},
		{"another issuer", provider.Sign(job.With(with{"iss": provider.URL + "/"})), "no issuer with the URL"},
		{"no audience", provider.Sign(job.With(with{"aud": nil})), `audience ""`},
		{"for another service", provider.Sign(job.With(with{"aud": "vault"})), `audience "vault": want only skep:`},
		{"for another swarm", provider.Sign(job.With(with{"aud": ca.JobAudience(id.ID{9})})), "want only skep:"},
		{"also for another service", provider.Sign(job.With(with{"aud": []string{ca.JobAudience(cluster), "vault"}})), "want only skep:"},
		{"job of another key", provider.Sign(job.With(with{"aud": ca.BoundJobAudience(cluster, ca.Digest{9})})), "another key"},
		{"several audiences without azp", provider.Sign(person.With(with{"aud": []string{"skep", "wiki"}})), "audience"},
		{"of another client", provider.Sign(person.With(with{"azp": "wiki"})), `client "wiki"`},
		{"person of another key", provider.Sign(person.With(with{"nonce": ca.LoginNonce(cluster, ca.Digest{9})})), "another key"},
		{"person of another swarm", provider.Sign(person.With(with{"nonce": ca.LoginNonce(id.ID{9}, callerKey)})), "another swarm"},
		{"bound token at an issuer with the device flow", provider.Sign(with{"sub": "dev", "aud": "device", "nonce": "other"}), "another key"},
		{"no nonce", provider.Sign(person.With(with{"nonce": nil})), "does not allow the device flow"},
		{"expired", provider.Sign(job.With(with{"exp": in(-2 * time.Minute)})), "it expired at"},
		{"without an end", provider.Sign(job.With(with{"exp": nil})), `"exp"`},
		{"with an end that is no number", provider.Sign(job.With(with{"exp": "NaN"})), `"exp"`},
		{"valid for days", provider.Sign(job.With(with{"exp": in(26 * time.Hour)})), "at most 25 hours"},
		{"not yet valid", provider.Sign(job.With(with{"nbf": in(2 * time.Minute)})), "valid from"},
		{"issued in the future", provider.Sign(job.With(with{"iat": 1e18})), `"iat" is no time`},
		{"no subject", provider.Sign(job.With(with{"sub": nil})), `"sub"`},
	} {
		_, err := verify(issuers, tt.token)
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %q", tt.name, err, tt.want)
		}
	}
}

func TestGoogleHasTwoSpellingsOfItsURL(t *testing.T) {
	t.Parallel()
	for iss, want := range map[string]string{"accounts.google.com": "https://accounts.google.com", "https://accounts.google.com": "https://accounts.google.com", "login.example": "login.example"} {
		if got := (&Token{claims: claims.Set{"iss": {iss}}}).issuerURL(); got != want {
			t.Errorf("%s: got %s, want %s", iss, got, want)
		}
	}
}

func TestTokensWithRSAAreVerified(t *testing.T) {
	t.Parallel()
	provider := logintest.New("10.0.0.1:443")
	key, _ := rsa.GenerateKey(rand.Reader, 2048)
	issuers := issuersOf(provider, keySet(jose.JSONWebKey{Key: key.Public(), KeyID: "only", Algorithm: "RS256"}))
	if _, err := verify(issuers, resign(t, provider.Sign(job), jose.SigningKey{Algorithm: jose.RS256, Key: key}, "JWT")); err != nil {
		t.Errorf("a token without a key id, for a single key: %v", err)
	}
	if _, err := verify(issuers, resign(t, provider.Sign(job), jose.SigningKey{Algorithm: jose.PS256, Key: key}, "JWT")); !errors.Is(err, ErrUnknownKey) {
		t.Errorf("another algorithm than that of the key: got %v, want an unknown key", err)
	}
}

func TestBothSpellingsOfASignatureAreOneToken(t *testing.T) {
	t.Parallel()
	provider := logintest.New("10.0.0.1:443")
	issuers, first := issuersOf(provider, provider.Keys()), provider.Sign(job)
	at := strings.LastIndex(first, ".") + 1
	signature, _ := base64.RawURLEncoding.DecodeString(first[at:])
	new(big.Int).Sub(elliptic.P256().Params().N, new(big.Int).SetBytes(signature[32:])).FillBytes(signature[32:])
	a, errA := verify(issuers, first)
	b, errB := verify(issuers, first[:at]+base64.RawURLEncoding.EncodeToString(signature))
	c, errC := verify(issuers, provider.Sign(job))
	if err := errors.Join(errA, errB, errC); err != nil {
		t.Fatal(err)
	}
	if a.Digest != b.Digest || a.Digest == c.Digest {
		t.Errorf("digests %x and %x of one token, and %x of another", a.Digest, b.Digest, c.Digest)
	}
}

func TestOnlyPublicKeysForSignaturesAreKept(t *testing.T) {
	t.Parallel()
	ec, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	edwards, _, _ := ed25519.GenerateKey(rand.Reader)
	rsaOf := func(bits uint) jose.JSONWebKey {
		return jose.JSONWebKey{Key: &rsa.PublicKey{N: new(big.Int).Lsh(big.NewInt(1), bits-1), E: 65537}, KeyID: "rsa"}
	}
	good := jose.JSONWebKey{Key: ec.Public(), KeyID: "good"}
	useless := []jose.JSONWebKey{{Key: ec.Public(), Use: "enc"}, {Key: ec.Public(), Algorithm: "ECDH-ES"}, {Key: edwards}, rsaOf(1024), rsaOf(16384)}
	mixed := strings.Replace(string(keySet(append(useless, rsaOf(4096), good)...)), "[", `[{"kty":"future"},`, 1)
	if got, err := CleanKeys([]byte(mixed)); err != nil || string(got) != string(keySet(good, rsaOf(4096))) {
		t.Errorf("got %s, %v; want the two usable keys", got, err)
	}
	for want, set := range map[string][]byte{
		"no key for signatures": keySet(useless...), "private key": keySet(good, jose.JSONWebKey{Key: ec}), "want only public": keySet(jose.JSONWebKey{Key: []byte("shared secret")}),
		"at most 100": keySet(slices.Repeat([]jose.JSONWebKey{good}, maxKeys+1)...), "JSON Web Key Set": []byte(`{"kty":"EC"}`),
	} {
		if _, err := CleanKeys(set); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func FuzzToken(f *testing.F) {
	provider := logintest.New("10.0.0.1:443")
	issuers := issuersOf(provider, provider.Keys())
	f.Add(provider.Sign(job))
	f.Add(provider.Sign(person.With(with{"sub": "job"})))
	f.Fuzz(func(t *testing.T, text string) {
		who, err := verify(issuers, text)
		if err == nil && who.Subject != "job" {
			t.Errorf("a token for %q is accepted, which the issuer has not signed", who.Subject)
		}
		if signature := text[strings.LastIndex(text, ".")+1:]; err != nil && len(signature) > 40 && strings.Contains(err.Error(), signature) {
			t.Errorf("the error quotes the token: %v", err)
		}
	})
}

func FuzzKeys(f *testing.F) {
	f.Add(logintest.New("10.0.0.1:443").Keys())
	f.Fuzz(func(t *testing.T, set []byte) {
		clean, err := CleanKeys(set)
		if err != nil {
			return
		}
		if again, err := CleanKeys(clean); err != nil || string(again) != string(clean) {
			t.Errorf("the stored form %s becomes %s, %v", clean, again, err)
		}
	})
}
