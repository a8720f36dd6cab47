// Package sealed encrypts the log, files and keys, and keeps secrets out of logs and
// errors.
//
// It owns the type Secret and the keyring of data keys. It encrypts with AES-256-GCM in
// three formats: one log entry (TermSealer, Open), one large file in numbered chunks
// (Writer, Reader), and one small blob under a key-encryption key (Wrap, Unwrap). Other
// packages store and rotate the keys.
//
// Invariant: each AEAD key is derived with HKDF from 128 new random bits and the use of
// the data. So two terms or files never share a key, and blobs only if they are from one
// [Wrapper]. The AEAD itself generates the nonces.
package sealed

import (
	"bytes"
	"crypto/subtle"
	"fmt"
	"io"
	"log/slog"
)

// A Secret holds bytes that must not appear in a log, an error or formatted output. The
// zero value is empty.
type Secret struct{ b []byte }

// NewSecret returns a Secret with a copy of b. The caller may clear b.
func NewSecret(b []byte) Secret { return Secret{b: bytes.Clone(b)} }

// Reveal returns the bytes without copying them. The caller must not keep or change them.
func (s Secret) Reveal() []byte { return s.b }

// IsZero reports whether s is empty.
func (s Secret) IsZero() bool { return len(s.b) == 0 }

// Len returns the number of bytes, which is not secret.
func (s Secret) Len() int { return len(s.b) }

// Equal reports whether s and t contain the same bytes. Its duration depends only on
// their lengths.
func (s Secret) Equal(t Secret) bool { return subtle.ConstantTimeCompare(s.b, t.b) == 1 }

// Format prints "[secret]" for every verb, including %#v.
func (Secret) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "[secret]") }

// LogValue returns "[secret]" for slog.
func (Secret) LogValue() slog.Value { return slog.StringValue("[secret]") }

// MarshalText returns "[secret]" for JSON and text encoders.
func (Secret) MarshalText() ([]byte, error) { return []byte("[secret]"), nil }
