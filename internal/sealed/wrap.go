package sealed

import (
	"crypto/cipher"
	"crypto/rand"
	"errors"
	"fmt"
	"io"

	"github.com/containerd/errdefs"
)

// wrapFormat is the first byte of a wrapped blob.
const wrapFormat = 1

// ErrWrongKey means that a blob cannot be decrypted: the key is wrong or the blob was
// changed. These two cases are indistinguishable.
var ErrWrongKey = fmt.Errorf("encrypted data cannot be decrypted with this key: %w", errdefs.ErrPermissionDenied)

// Wrap encrypts a small blob (a keyring, a private key, a row of a journal) with a
// key-encryption key of at least 16 bytes. aad identifies the use of the blob, and Unwrap
// needs the same value. The result consists of one format byte, 16 bytes of salt, 12 of
// nonce, the ciphertext and 16 of tag.
func Wrap(kek Secret, plaintext, aad []byte) ([]byte, error) {
	w, err := NewWrapper(kek)
	if err != nil {
		return nil, err
	}
	return w.Wrap(plaintext, aad), nil
}

// A Wrapper is Wrap for many blobs, with one salt and so with one derivation of the key. Each blob gets a random nonce, so a
// Wrapper must not encrypt more than 2³² of them.
type Wrapper struct {
	head []byte // the format and the salt
	aead cipher.AEAD
}

// NewWrapper returns a Wrapper with a new salt.
func NewWrapper(kek Secret) (Wrapper, error) {
	if kek.Len() < 16 {
		return Wrapper{}, fmt.Errorf("wrap: key-encryption key of %d bytes, want 16 or more: %w", kek.Len(), errdefs.ErrInvalidArgument)
	}
	head := make([]byte, 1+SaltBytes)
	head[0] = wrapFormat
	_, _ = rand.Read(head[1:]) // never fails: the Go runtime would end the process
	aead, err := derive(kek, head[1:], "skep wrap v1")
	return Wrapper{head, aead}, err
}

// Wrap returns a blob that Unwrap decrypts.
func (w Wrapper) Wrap(plaintext, aad []byte) []byte {
	out := append(make([]byte, 0, len(w.head)+overhead+len(plaintext)), w.head...)
	return w.aead.Seal(out, nil, plaintext, aad)
}

// Format implements [fmt.Formatter]. It prints no part of the key.
func (Wrapper) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "[wrapper]") }

// Unwrap decrypts a blob that Wrap encrypted with the same kek and aad. Otherwise it
// returns ErrWrongKey.
func Unwrap(kek Secret, blob, aad []byte) ([]byte, error) {
	if len(blob) == 0 {
		return nil, errors.Join(errors.New("unwrap: no data"), ErrWrongKey)
	}
	if blob[0] != wrapFormat {
		return nil, fmt.Errorf("unwrap: format %d, this version supports %d; run the version that wrote it: %w", blob[0], wrapFormat, errdefs.ErrNotImplemented)
	}
	if len(blob) < 1+SaltBytes+overhead {
		return nil, fmt.Errorf("unwrap: %d bytes: %w", len(blob), ErrWrongKey)
	}
	aead, err := derive(kek, blob[1:1+SaltBytes], "skep wrap v1")
	if err != nil {
		return nil, err
	}
	plain, err := aead.Open(nil, nil, blob[1+SaltBytes:], aad)
	if err != nil {
		return nil, fmt.Errorf("unwrap: %w", ErrWrongKey)
	}
	return plain, nil
}
