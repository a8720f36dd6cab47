package release

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"github.com/skep-project/skep/internal/lazy"
)

// namespace keeps a signature that the same key has made for another purpose, such as a commit, from counting for a release.
const namespace = "skep-release"

// Errors of [Open].
var (
	// ErrUnsigned means that a release has no signature.
	ErrUnsigned = errors.New("it is not signed: it has no file " + signatureFile)
	// ErrNoKey means that the caller has no key to check the signature with.
	ErrNoKey = errors.New("this build of ctl has no key to check the signature with")
)

// Trust states which releases the caller accepts. The zero value accepts none.
type Trust struct {
	// Unsigned accepts every release, without reading its signature.
	Unsigned bool

	keys []ssh.PublicKey
}

// TrustKeys returns the Trust in the releases that one of some keys has signed. Each line of text is a public key of SSH, or a line
// for the option -f of "ssh-keygen -Y verify". No error quotes the text, which may be a private key.
func TrustKeys(text []byte) (Trust, error) {
	var t Trust
	for i, line := range strings.Split(string(text), "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		key, err := parseKey(line)
		if err != nil {
			return Trust{}, fmt.Errorf("line %d: %w", i+1, err)
		}
		t.keys = append(t.keys, key)
	}
	if len(t.keys) == 0 {
		return Trust{}, errors.New("it contains no key")
	}
	return t, nil
}

// signerPrefix matches what a list of signers has before a key of releases.
var signerPrefix = lazy.Regexp(`^release@skep\s+(namespaces="` + namespace + `"\s+)?`)

// parseKey refuses options, such as valid-before, because ignoring one would trust a key more than the file does.
func parseKey(line string) (ssh.PublicKey, error) {
	key, _, options, _, err := ssh.ParseAuthorizedKey([]byte(signerPrefix().ReplaceAllString(line, "")))
	if err != nil || len(options) > 0 {
		return nil, errors.New(`want a public key, such as "ssh-ed25519 AAAA…", with at most release@skep and its namespace before it`)
	}
	return key, nil
}

func (t Trust) verify(list, armored []byte) error {
	if len(t.keys) == 0 {
		return ErrNoKey
	}
	signature, err := sshsig.Unarmor(armored)
	if err != nil {
		return fmt.Errorf("%s is no signature of ssh-keygen: %w", signatureFile, err)
	}
	at := slices.IndexFunc(t.keys, func(k ssh.PublicKey) bool { return bytes.Equal(k.Marshal(), signature.PublicKey.Marshal()) })
	if at < 0 {
		return fmt.Errorf("it is signed with the unknown key %s", ssh.FingerprintSHA256(signature.PublicKey))
	}
	if err := sshsig.Verify(bytes.NewReader(list), signature, t.keys[at], signature.HashAlgorithm, namespace); err != nil {
		return fmt.Errorf("the signature does not fit %s: %w", listFile, err)
	}
	return nil
}
