package ca

import (
	"crypto/rand"
	"fmt"
	"math/big"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/sealed"
)

const (
	tokenPrefix  = "SWMTKN"
	tokenFormat  = "1"
	fipsFormat   = "2-1" // for clusters that require FIPS 140-3 mode, as in Swarm
	digestDigits = 50    // base-36 digits of 256 bits
	// TokenSecretSize is the size of a join token's secret in bytes.
	TokenSecretSize = id.Size
)

// A Token is a join token: it pins the cluster's root and contains a secret that
// authorises a machine to join. The managers know which role the token gives.
//
// Its text is "SWMTKN-1-<digest>-<secret>", with 50 and 25 base-36 digits. With FIPS it
// is "SWMTKN-2-1-<digest>-<secret>", which programs without FIPS support reject.
type Token struct {
	// Digest identifies one root certificate of the cluster.
	Digest Digest
	// Secret contains TokenSecretSize bytes.
	Secret sealed.Secret
	// FIPS reports that the cluster requires FIPS 140-3 mode, so that a machine without
	// it can fail before it connects. Managers check their own setting instead.
	FIPS bool
}

// NewTokenSecret returns a random secret for a token.
func NewTokenSecret() sealed.Secret {
	b := make([]byte, TokenSecretSize)
	_, _ = rand.Read(b) // never fails: the runtime ends the process instead
	return sealed.NewSecret(b)
}

// Reveal returns the whole token, with its secret.
func (t Token) Reveal() string {
	var secret id.ID
	copy(secret[:], t.Secret.Reveal())
	return t.format(secret.String())
}

// String returns the token without its secret, for logs and errors.
func (t Token) String() string {
	return t.format("[secret]")
}

func (t Token) format(secret string) string {
	format := tokenFormat
	if t.FIPS {
		format = fipsFormat
	}
	return strings.Join([]string{tokenPrefix, format, DigestText(t.Digest), secret}, "-")
}

// ParseToken parses a join token. No error quotes a secret.
func ParseToken(s string) (Token, error) {
	parts := strings.Split(strings.TrimSpace(s), "-")
	fips := len(parts) == 5 && parts[1]+"-"+parts[2] == fipsFormat
	if fips {
		parts = append([]string{parts[0], tokenFormat}, parts[3:]...)
	}
	if len(parts) != 4 {
		return Token{}, fmt.Errorf("%s: want 4 parts separated by dashes, got %d", phrase.InvalidToken, len(parts))
	}
	if parts[0] != tokenPrefix {
		return Token{}, fmt.Errorf("%s: it does not begin with %s", phrase.InvalidToken, tokenPrefix)
	}
	if parts[1] != tokenFormat {
		return Token{}, fmt.Errorf("%s: format is not %s: another version created it", phrase.InvalidToken, tokenFormat)
	}
	digest, ok := ParseDigest(parts[2])
	if !ok {
		return Token{}, fmt.Errorf("%s: third part is not a digest of %d base-36 digits", phrase.InvalidToken, digestDigits)
	}
	secret, err := id.Parse(parts[3])
	if err != nil {
		return Token{}, fmt.Errorf("%s: last part is not a secret of %d base-36 digits", phrase.InvalidToken, id.Digits)
	}
	return Token{Digest: digest, Secret: sealed.NewSecret(secret[:]), FIPS: fips}, nil
}

// DigestText returns the 50 base-36 digits by which join tokens and login addresses name a root.
func DigestText(d Digest) string {
	text := new(big.Int).SetBytes(d[:]).Text(36)
	return strings.Repeat("0", digestDigits-len(text)) + text
}

// ParseDigest parses a result of DigestText.
func ParseDigest(s string) (Digest, bool) {
	if len(s) != digestDigits || strings.Trim(s, "0123456789abcdefghijklmnopqrstuvwxyz") != "" {
		return Digest{}, false
	}
	n, ok := new(big.Int).SetString(s, 36)
	if !ok || n.BitLen() > 8*len(Digest{}) {
		return Digest{}, false
	}
	var d Digest
	n.FillBytes(d[:])
	return d, true
}
