package sealed

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"fmt"
)

const (
	// unlockPrefix is the prefix of an unlock key in text form. The digit is the version
	// of the format.
	unlockPrefix = "SKEPKEY-1-"
	// checksumBytes is the size of the checksum after the 32 bytes of the key. It
	// distinguishes a typing error from a wrong key. Both parts together make 56 letters.
	checksumBytes = 3
	// MaxUnlockText is the maximum length of an unlock key in text form, including
	// spaces.
	MaxUnlockText = 256
	// MaxUnlockKeys is the number of keys that fit into such a text.
	MaxUnlockKeys = 3
)

var base32Letters = base32.StdEncoding.WithPadding(base32.NoPadding)

// NewUnlockKey returns a new unlock key of KeyBytes random bytes.
func NewUnlockKey() Secret {
	key := make([]byte, KeyBytes)
	_, _ = rand.Read(key) // never fails: the Go runtime would end the process
	return Secret{b: key}
}

// FormatUnlockKey returns an unlock key in text form: "SKEPKEY-1-" and 56 base-32 letters
// and digits. The text is as secret as the key.
func FormatUnlockKey(key Secret) Secret {
	return Secret{b: append([]byte(unlockPrefix), base32Letters.EncodeToString(append(bytes.Clone(key.b), unlockChecksum(key.b)...))...)}
}

// ParseUnlockKey parses the text form of an unlock key. It ignores white space and case,
// and rejects a wrong checksum. Its errors never quote the text.
func ParseUnlockKey(text Secret) (Secret, error) {
	if text.Len() > MaxUnlockText {
		return Secret{}, fmt.Errorf("unlock key: more than %d bytes", MaxUnlockText)
	}
	t := bytes.ToUpper(bytes.Join(bytes.Fields(text.b), nil))
	rest, found := bytes.CutPrefix(t, []byte(unlockPrefix))
	if !found {
		return Secret{}, fmt.Errorf("unlock key: it does not begin with %s", unlockPrefix)
	}
	const want = (KeyBytes + checksumBytes) * 8 / 5
	if len(rest) != want {
		return Secret{}, fmt.Errorf("unlock key: %d letters follow %s, want %d", len(rest), unlockPrefix, want)
	}
	raw := make([]byte, KeyBytes+checksumBytes)
	if _, err := base32Letters.Decode(raw, rest); err != nil {
		return Secret{}, errors.New("unlock key: invalid character, want the letters A to Z and the digits 2 to 7")
	}
	if !bytes.Equal(raw[KeyBytes:], unlockChecksum(raw[:KeyBytes])) {
		return Secret{}, errors.New("unlock key: wrong checksum, check for typing errors")
	}
	return Secret{b: raw[:KeyBytes:KeyBytes]}, nil
}

// ParseUnlockKeys parses one or more unlock keys, as ParseUnlockKey does. A rotation job stores two while the managers change
// from one to the other.
func ParseUnlockKeys(text Secret) (keys []Secret, err error) {
	parts := bytes.Split(bytes.ToUpper(bytes.Join(bytes.Fields(text.b), nil)), []byte(unlockPrefix))
	if text.Len() > MaxUnlockText || len(parts) < 2 || len(parts[0]) > 0 {
		_, err := ParseUnlockKey(text)
		return nil, err
	}
	for _, part := range parts[1:] {
		key, err := ParseUnlockKey(Secret{b: append([]byte(unlockPrefix), part...)})
		if err != nil {
			return nil, err
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// MayContainUnlockKey reports whether the output of a program must not be shown.
func MayContainUnlockKey(output []byte) bool {
	return bytes.Contains(bytes.ToUpper(output), []byte("SKEPKEY"))
}

// unlockChecksum returns the checksum of a key. It reveals too little of the 256 random bits to
// help an attacker.
func unlockChecksum(key []byte) []byte {
	sum := sha256.Sum256(append([]byte("skep unlock key v1\x00"), key...))
	return sum[:checksumBytes]
}
