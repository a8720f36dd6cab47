// Package seal encrypts backups to public keys or a passphrase, and decrypts them.
//
// It uses the format of age (https://age-encryption.org/v1), so "age --decrypt" can also
// open a backup. No other package imports the age library. A cluster in FIPS 140-3 mode
// uses another format with approved algorithms. The package keeps no key longer than it
// processes a file, and stores no files itself.
//
// Invariants: for a changed or truncated file, the reader returns an error instead of a
// shorter text; errors contain no key or passphrase.
package seal

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"filippo.io/age"
	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
)

const (
	// MaxKeys limits the recipients of one file.
	MaxKeys = 64
	// MaxPassphrase limits the length of a passphrase in bytes.
	MaxPassphrase = 1024
)

// A Lock contains the recipients or the passphrase of a file. The zero Lock cannot
// encrypt.
type Lock struct {
	recipients []age.Recipient
	// phrase and rounds are set by ToFIPSPassphrase.
	phrase sealed.Secret
	rounds uint32
}

// ToKeys returns a lock for the owners of the recipient keys; each of them can decrypt
// the file. Each text contains keys ("age1…"), one per line. ToKeys ignores empty lines
// and lines that begin with #.
func ToKeys(texts ...string) (Lock, error) {
	var l Lock
	for _, text := range texts {
		found, err := age.ParseRecipients(strings.NewReader(text)) //nolint:staticcheck // its successor refuses the X25519 keys of stored schedules
		if err != nil {
			return Lock{}, rpc.Errorf(errdefs.ErrInvalidArgument, "recipient key: %v", err)
		}
		l.recipients = append(l.recipients, found...)
	}
	if len(l.recipients) == 0 || len(l.recipients) > MaxKeys {
		return Lock{}, rpc.Errorf(errdefs.ErrInvalidArgument, "%d recipient keys, want 1 to %d", len(l.recipients), MaxKeys)
	}
	return l, nil
}

// ToPassphrase returns a lock for a passphrase. The key derivation with scrypt takes
// about a second and 256 MiB.
func ToPassphrase(p sealed.Secret) (Lock, error) { return toPassphrase(p, scryptWorkFactor) }

// scryptWorkFactor is the binary logarithm of the scrypt cost, the default of the age library. It is also the highest
// cost that a file can demand of its reader: each step doubles the memory, so a file with a higher one counts as changed.
const scryptWorkFactor = 18

func toPassphrase(p sealed.Secret, work int) (Lock, error) {
	if err := checkPassphrase(p); err != nil {
		return Lock{}, err
	}
	r, err := age.NewScryptRecipient(string(p.Reveal()))
	if err != nil {
		return Lock{}, fmt.Errorf("passphrase: %w", err)
	}
	r.SetWorkFactor(work)
	return Lock{recipients: []age.Recipient{r}}, nil
}

func checkPassphrase(p sealed.Secret) error {
	if p.IsZero() || p.Len() > MaxPassphrase {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "passphrase of %d bytes, want 1 to %d", p.Len(), MaxPassphrase)
	}
	return nil
}

// Encrypt returns a writer that encrypts its input to w. The file is complete only after
// the writer's Close has returned nil.
func (l Lock) Encrypt(w io.Writer) (io.WriteCloser, error) {
	if !l.phrase.IsZero() {
		return l.encryptFIPS(w)
	}
	out, err := age.Encrypt(w, l.recipients...)
	if err != nil {
		return nil, fmt.Errorf("encrypt: %w", err)
	}
	return out, nil
}

// A Key decrypts files.
type Key struct {
	identities []age.Identity
	phrases    []sealed.Secret // empty for identities
}

// Identities parses the keys in an identity file of age-keygen ("AGE-SECRET-KEY-1…").
func Identities(text []byte) (Key, error) {
	found, err := age.ParseIdentities(bytes.NewReader(text))
	if err != nil {
		// Omit the library's error, which may quote the key.
		return Key{}, rpc.Errorf(errdefs.ErrInvalidArgument, "no readable age identity (AGE-SECRET-KEY-1…)")
	}
	return Key{identities: found}, nil
}

// Passphrase returns a key that tries the passphrases in order.
func Passphrase(phrases ...sealed.Secret) (Key, error) {
	k := Key{phrases: phrases}
	for _, p := range phrases {
		if err := checkPassphrase(p); err != nil {
			return Key{}, err
		}
		i, err := age.NewScryptIdentity(string(p.Reveal()))
		if err != nil {
			return Key{}, fmt.Errorf("passphrase: %w", err)
		}
		i.SetMaxWorkFactor(scryptWorkFactor)
		k.identities = append(k.identities, i)
	}
	return k, nil
}

// ErrWrongKey is wrapped by the error of Open if the key does not belong to the file.
var ErrWrongKey = rpc.Errorf(errdefs.ErrPermissionDenied, "this key or passphrase does not decrypt the backup")

// ErrBroken is wrapped by the errors for a changed or truncated file.
var ErrBroken = rpc.Errorf(errdefs.ErrDataLoss, "the encrypted file was changed or truncated")

// Decrypt returns a reader of the decrypted text. The reader returns an error at the first
// changed or missing chunk.
func (k Key) Decrypt(in io.Reader) (io.Reader, error) {
	r := bufio.NewReader(in)
	if isFIPS(r) {
		return k.decryptFIPS(r)
	}
	text, err := age.Decrypt(r, k.identities...)
	switch {
	case errors.As(err, new(*age.NoIdentityMatchError)):
		return nil, ErrWrongKey
	case err != nil:
		return nil, fmt.Errorf("%w (its header: %w)", ErrBroken, err)
	}
	return opened{text}, nil
}

// opened converts the errors of the age library to ErrBroken.
type opened struct{ r io.Reader }

// Read reads decrypted text.
func (o opened) Read(p []byte) (int, error) {
	n, err := o.r.Read(p)
	if err != nil && !errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = ErrBroken
	}
	return n, err
}

// Needs says what is necessary to decrypt a file.
type Needs int

const (
	// NeedsNothing is for a file that is not encrypted or has an unknown format.
	NeedsNothing Needs = iota
	// NeedsIdentity is for a file that is encrypted to public keys.
	NeedsIdentity
	// NeedsPassphrase is for a file that is encrypted with a passphrase.
	NeedsPassphrase
)

// Detect returns what is necessary to decrypt the file at the start of r. It does not
// advance r.
func Detect(r *bufio.Reader) Needs {
	if isFIPS(r) {
		return NeedsPassphrase
	}
	head, _ := r.Peek(256) // a shorter file returns fewer bytes
	rest, ok := bytes.CutPrefix(head, []byte("age-encryption.org/v1\n-> "))
	switch {
	case !ok:
		return NeedsNothing
	case bytes.HasPrefix(rest, []byte("scrypt ")):
		return NeedsPassphrase
	}
	return NeedsIdentity
}
