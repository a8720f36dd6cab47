package login

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/rsa"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/go-jose/go-jose/v4"
)

const (
	// maxKeys limits the keys of an issuer. A set with more is refused.
	maxKeys = 100
	// RSA keys outside these sizes are left out: smaller ones are weak, and larger ones cost anonymous callers nothing and the
	// leader milliseconds.
	minRSABits, maxRSABits = 2048, 8192
	// maxKeyID limits the id of a key in bytes. A key with a longer one is left out.
	maxKeyID = 200
)

// algorithms are the signatures that tokens may have. "none" and HMAC are not among them.
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512,
}

// ErrNoKeys is the error for a well-formed set without a key that verifies tokens.
var ErrNoKeys = fmt.Errorf("the set has no key for signatures with ECDSA, or with RSA of %d to %d bits", minRSABits, maxRSABits)

// CleanKeys returns the form of a JSON Web Key Set that the state stores: only the keys that verify tokens, without their
// certificates, sorted by id.
func CleanKeys(keySet []byte) ([]byte, error) {
	keys, err := parseKeys(keySet)
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(keys, func(a, b jose.JSONWebKey) int { return cmp.Compare(a.KeyID, b.KeyID) })
	return json.Marshal(jose.JSONWebKeySet{Keys: keys})
}

// parseKeys leaves out keys of other kinds, as RFC 7517 asks in section 5.
func parseKeys(keySet []byte) (keys []jose.JSONWebKey, err error) {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	switch err := json.Unmarshal(keySet, &set); {
	case err != nil || set.Keys == nil:
		return nil, errors.New(`want a JSON Web Key Set: an object with the list "keys"`)
	case len(set.Keys) > maxKeys:
		return nil, fmt.Errorf("the set has %d keys: at most %d", len(set.Keys), maxKeys)
	}
	for _, raw := range set.Keys {
		var k jose.JSONWebKey
		if k.UnmarshalJSON(raw) != nil {
			continue
		}
		if !k.IsPublic() {
			return nil, errors.New("the set has a private key: want only public ones")
		}
		if verifiesTokens(k) {
			keys = append(keys, jose.JSONWebKey{Key: k.Key, KeyID: k.KeyID, Algorithm: k.Algorithm})
		}
	}
	if len(keys) == 0 {
		return nil, ErrNoKeys
	}
	return keys, nil
}

func verifiesTokens(k jose.JSONWebKey) bool {
	if k.Use != "" && k.Use != "sig" || len(k.KeyID) > maxKeyID || k.Algorithm != "" && !slices.Contains(algorithms, jose.SignatureAlgorithm(k.Algorithm)) {
		return false
	}
	switch key := k.Key.(type) {
	case *rsa.PublicKey:
		return key.N.BitLen() >= minRSABits && key.N.BitLen() <= maxRSABits
	case *ecdsa.PublicKey:
		return true
	}
	return false
}

// ErrUnknownKey is wrapped by the error for a token whose key the issuer may have published since its keys were fetched.
var ErrUnknownKey = errors.New("the issuer has no such key")

// keyFor returns the one key with which a signature is checked. A token needs no key id if the issuer has a single key (OpenID
// Connect Core, section 10.1).
func keyFor(keys []jose.JSONWebKey, h jose.Header) (jose.JSONWebKey, error) {
	for _, k := range keys {
		if (k.KeyID == h.KeyID || h.KeyID == "" && len(keys) == 1) && (k.Algorithm == "" || k.Algorithm == h.Algorithm) {
			return k, nil
		}
	}
	return jose.JSONWebKey{}, fmt.Errorf("it is signed with %s by the key %.60q: %w", h.Algorithm, h.KeyID, ErrUnknownKey)
}
