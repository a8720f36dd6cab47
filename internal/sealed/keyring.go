package sealed

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"slices"
	"sync"

	"github.com/containerd/errdefs"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

const (
	// KeyBytes is the size of a data key.
	KeyBytes = 32
	// SaltBytes is the size of the random salt for deriving a key.
	SaltBytes = 16
	// overhead is the size that encryption adds: a nonce before the data and a tag after
	// it.
	overhead = 12 + 16
)

// ErrUnknownKey means that the data is encrypted with a data key that is not in the
// keyring. The caller should get the keyring from a peer and retry.
var ErrUnknownKey = fmt.Errorf("encrypted with a data key that this manager does not have: %w", errdefs.ErrFailedPrecondition)

// ErrTampered means that the data cannot be authenticated: it was changed, moved or
// mixed.
var ErrTampered = fmt.Errorf("authenticate encrypted data: it was changed, moved or encrypted for another use: %w", errdefs.ErrDataLoss)

// A Keyring is the keyring: the cluster's data keys by number. The active key encrypts new
// data; the others only decrypt. A Ring is safe for concurrent use.
type Keyring struct {
	mu     sync.RWMutex // guards the fields below
	keys   map[uint32]Secret
	active uint32
}

// NewKeyring returns a keyring with one new key, number 1.
func NewKeyring() *Keyring {
	key := make([]byte, KeyBytes)
	_, _ = rand.Read(key) // never fails: the Go runtime would end the process
	return &Keyring{keys: map[uint32]Secret{1: {b: key}}, active: 1}
}

// KeyringFromProto returns the keyring in m, or an error if m is invalid.
func KeyringFromProto(m *logv1.Keyring) (*Keyring, error) {
	kr := &Keyring{keys: make(map[uint32]Secret, len(m.GetKeys())), active: m.GetActive()}
	for _, k := range m.GetKeys() {
		if k.GetId() == 0 || len(k.GetKey()) != KeyBytes {
			return nil, fmt.Errorf("data key %d has %d bytes, want %d and a number above 0: %w", k.GetId(), len(k.GetKey()), KeyBytes, errdefs.ErrInvalidArgument)
		}
		if _, twice := kr.keys[k.GetId()]; twice {
			return nil, fmt.Errorf("data key %d is twice in the keyring: %w", k.GetId(), errdefs.ErrInvalidArgument)
		}
		kr.keys[k.GetId()] = NewSecret(k.GetKey())
	}
	if _, ok := kr.keys[kr.active]; !ok {
		return nil, fmt.Errorf("active data key %d is not in the keyring: %w", kr.active, errdefs.ErrInvalidArgument)
	}
	return kr, nil
}

// Proto returns the keyring as a message. The message contains the keys unencrypted, so
// encrypt it before storing it, and send it only over an authenticated connection.
func (kr *Keyring) Proto() *logv1.Keyring {
	kr.mu.RLock()
	defer kr.mu.RUnlock()
	m := &logv1.Keyring{Active: kr.active}
	for id, k := range kr.keys {
		m.Keys = append(m.Keys, &logv1.KeyringEntry{Id: id, Key: NewSecret(k.b).b})
	}
	slices.SortFunc(m.Keys, func(a, b *logv1.KeyringEntry) int { return int(a.GetId()) - int(b.GetId()) })
	return m
}

// Active returns the number of the key that encrypts new data.
func (kr *Keyring) Active() uint32 {
	kr.mu.RLock()
	defer kr.mu.RUnlock()
	return kr.active
}

// Key returns the key with the given number.
func (kr *Keyring) Key(id uint32) (Secret, bool) {
	kr.mu.RLock()
	defer kr.mu.RUnlock()
	k, ok := kr.keys[id]
	return k, ok
}

// Add adds a key without activating it. It returns an error if the number belongs to a
// different key.
func (kr *Keyring) Add(id uint32, key Secret) error {
	if id == 0 || key.Len() != KeyBytes {
		return fmt.Errorf("data key %d has %d bytes, want %d and a number above 0: %w", id, key.Len(), KeyBytes, errdefs.ErrInvalidArgument)
	}
	kr.mu.Lock()
	defer kr.mu.Unlock()
	if old, ok := kr.keys[id]; ok && !old.Equal(key) {
		return fmt.Errorf("data key %d already exists with another value: %w", id, errdefs.ErrAlreadyExists)
	}
	kr.keys[id] = key
	return nil
}

// Activate selects the key that encrypts new data.
func (kr *Keyring) Activate(id uint32) error {
	kr.mu.Lock()
	defer kr.mu.Unlock()
	if _, ok := kr.keys[id]; !ok {
		return fmt.Errorf("activate data key %d: %w", id, ErrUnknownKey)
	}
	kr.active = id
	return nil
}

// RaiseActive activates key id if its number is higher than the active one, even if the keyring
// does not contain the key yet. A committed entry has then retired the previous key.
// Until the key is added, nothing can be encrypted.
func (kr *Keyring) RaiseActive(id uint32) {
	kr.mu.Lock()
	defer kr.mu.Unlock()
	kr.active = max(kr.active, id)
}

// Drop removes the keys for which keep returns false. It never removes the active key.
func (kr *Keyring) Drop(keep func(id uint32) bool) {
	kr.mu.Lock()
	defer kr.mu.Unlock()
	for id := range kr.keys {
		if id != kr.active && !keep(id) {
			delete(kr.keys, id)
		}
	}
}

// Newest returns the highest key number in the keyring.
func (kr *Keyring) Newest() uint32 {
	kr.mu.RLock()
	defer kr.mu.RUnlock()
	newest := uint32(0)
	for id := range kr.keys {
		newest = max(newest, id)
	}
	return newest
}

// derive returns the AEAD for one use. info identifies the use and must not be empty.
func derive(key Secret, salt []byte, info string) (cipher.AEAD, error) {
	k, err := hkdf.Key(sha256.New, key.b, salt, info, KeyBytes)
	if err != nil {
		return nil, fmt.Errorf("derive a key: %w", err)
	}
	block, err := aes.NewCipher(k)
	if err != nil {
		return nil, fmt.Errorf("derive a key: %w", err)
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		return nil, fmt.Errorf("derive a key: %w", err)
	}
	return aead, nil
}
