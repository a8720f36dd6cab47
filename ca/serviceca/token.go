package serviceca

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Token is a signed JSON Web Token.
type Token struct {
	// Text is a secret, and ID is not.
	Text, ID string
}

func keyID(k *modelv1.ServiceKey) string {
	sum := sha256.Sum256(k.GetPublic())
	return base64.RawURLEncoding.EncodeToString(sum[:16])
}

func tokenSigner(k *modelv1.ServiceKey) (jose.Signer, error) {
	key, err := x509.ParsePKCS8PrivateKey(k.GetPrivateKey())
	if err != nil {
		return nil, errors.New("a key for tokens is damaged")
	}
	return jose.NewSigner(jose.SigningKey{Algorithm: jose.RS256, Key: jose.JSONWebKey{Key: key, KeyID: keyID(k)}}, (&jose.SignerOptions{}).WithType("JWT"))
}

// Token signs a token for a task. issuer is its claim "iss".
//
// Source: sections 2 and 3 of the JWT-SVID standard.
func (s *Signer) Token(who Subject, issuer string, audience []string, now time.Time, life time.Duration) (Token, error) {
	claims := jwt.Claims{
		ID: id.New().String(), Issuer: issuer, Subject: who.Names.GetSpiffeId(), Audience: audience, IssuedAt: jwt.NewNumericDate(now), Expiry: jwt.NewNumericDate(now.Add(life)),
	}
	own := map[string]any{"service": who.Names.GetCommonName(), "task": who.Task.String()}
	text, err := jwt.Signed(s.tokens[signing(s.record.GetTokenKeys(), now)]).Claims(claims).Claims(own).Serialize()
	return Token{text, claims.ID}, err
}

// A KeyUse is the member "use" of a JSON Web Key.
type KeyUse string

// SPIFFE's libraries ignore the keys of OpenID Connect, and the other way round.
const (
	ForOpenID KeyUse = "sig"
	ForSPIFFE KeyUse = "jwt-svid"
)

// KeySet returns the keys that verify tokens at a time, as a JSON Web Key Set.
func KeySet(b *modelv1.TrustBundle, use KeyUse, now time.Time) ([]byte, error) {
	var set jose.JSONWebKeySet
	for _, k := range Trusted(b.GetTokenKeys(), now) {
		key, err := x509.ParsePKIXPublicKey(k.GetPublic())
		if err != nil {
			return nil, errors.New("a public key for tokens is damaged")
		}
		set.Keys = append(set.Keys, jose.JSONWebKey{Key: key, KeyID: keyID(k), Algorithm: string(jose.RS256), Use: string(use)})
	}
	return json.Marshal(set)
}

// Distinct returns the root certificates or public keys that are trusted at a time. Two CAs of an operator can have one root.
func Distinct(keys []*modelv1.ServiceKey, now time.Time) (ders [][]byte) {
	keys = Trusted(keys, now)
	for i, k := range keys {
		if !Contains(keys[:i], k.GetPublic()) {
			ders = append(ders, k.GetPublic())
		}
	}
	return ders
}

// PEM returns blocks of one type, such as "CERTIFICATE".
func PEM(kind string, ders ...[]byte) (text []byte) {
	for _, der := range ders {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})...)
	}
	return text
}
