package imagetrust

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/lazy"
)

// A key for RSA with fewer or more bits is refused.
const minRSABits, maxRSABits = 2048, 8192

// pemBlock matches the type and the content of a block of PEM, wherever its lines begin and end.
var pemBlock = lazy.Regexp(`(?s)-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END `)

// DecodeKey returns the public key in a file of "cosign generate-key-pair" or "cosign public-key". The key may be indented or on
// one line, as in a copy from YAML or JSON. Its errors do not quote the file, which can be a private key.
func DecodeKey(file []byte) ([]byte, error) {
	blocks := pemBlock().FindAllStringSubmatch(string(file), -1)
	switch {
	case slices.ContainsFunc(blocks, func(b []string) bool { return slices.Contains(strings.Fields(b[1]), "PRIVATE") }):
		return nil, errors.New("the file has a private key: want only its public key")
	case len(blocks) > 1:
		return nil, fmt.Errorf("the file has %d keys or certificates: want one public key in each file", len(blocks))
	case len(blocks) == 0 || blocks[0][1] != "PUBLIC KEY":
		return nil, errors.New(`want one public key in PEM, which begins with "-----BEGIN PUBLIC KEY-----"`)
	}
	lines := strings.Fields(strings.NewReplacer(`\n`, " ", `\r`, " ").Replace(blocks[0][2]))
	der, err := base64.StdEncoding.DecodeString(strings.Join(lines, ""))
	if err != nil {
		return nil, errors.New("the public key is damaged: want only base64 between its first and last line")
	}
	_, err = parseKey(der)
	return der, err
}

func parseKey(der []byte) (crypto.PublicKey, error) {
	key, err := x509.ParsePKIXPublicKey(der)
	if err != nil {
		return nil, errors.New("the public key is damaged, or of an unknown kind")
	}
	switch k := key.(type) {
	case *rsa.PublicKey:
		if bits := k.N.BitLen(); bits < minRSABits || bits > maxRSABits {
			return nil, fmt.Errorf("an RSA key of %d bits: want %d to %d", bits, minRSABits, maxRSABits)
		}
	case *ecdsa.PublicKey, ed25519.PublicKey:
	default:
		return nil, errors.New("want a public key for ECDSA, RSA or Ed25519")
	}
	return key, nil
}

func keyID(der []byte) []byte {
	sum := sha256.Sum256(der)
	return sum[:]
}

// verifies reports whether a key has made a signature of message. cosign 2 uses SHA-256 with each curve and plain Ed25519.
// cosign 3 can use the hash that fits the curve, and Ed25519ph.
func verifies(der, message, signature []byte) bool {
	key, _ := parseKey(der) // Add has accepted it
	sum256, sum384, sum512 := sha256.Sum256(message), sha512.Sum384(message), sha512.Sum512(message)
	switch k := key.(type) {
	case *ecdsa.PublicKey:
		fitting := map[int][]byte{384: sum384[:], 521: sum512[:]}[k.Params().BitSize]
		return ecdsa.VerifyASN1(k, sum256[:], signature) || fitting != nil && ecdsa.VerifyASN1(k, fitting, signature)
	case *rsa.PublicKey:
		return rsa.VerifyPKCS1v15(k, crypto.SHA256, sum256[:], signature) == nil
	case ed25519.PublicKey:
		return ed25519.Verify(k, message, signature) || ed25519.VerifyWithOptions(k, sum512[:], signature, &ed25519.Options{Hash: crypto.SHA512}) == nil
	}
	return false
}
