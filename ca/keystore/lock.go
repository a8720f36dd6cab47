package keystore

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
)

// ErrLocked means that the store needs its unlock key first.
var ErrLocked = fmt.Errorf("the node's keys are locked: %w", errdefs.ErrFailedPrecondition)

// ErrWrongUnlockKey means that the given unlock key does not open the store.
var ErrWrongUnlockKey = fmt.Errorf("invalid unlock key: %w", errdefs.ErrPermissionDenied)

// lockFormat is the version of a locked KEK file. Newer versions are rejected.
const lockFormat = 1

// lockFile is the KEK file once autolock has been on. It contains the KEK, encrypted with
// the unlock key, and also the previous KEK while files may still use it.
type lockFile struct {
	Format int `json:"format"`
	// Number identifies the unlock key among the cluster's unlock keys.
	Number uint64 `json:"number"`
	// Since is when the store was locked with this unlock key.
	Since  time.Time `json:"since"`
	Sealed []byte    `json:"sealed,omitempty"`
	// Clear contains the unencrypted keys after autolock was turned off. Number then
	// identifies that change.
	Clear []byte `json:"clear,omitempty"`
}

// lockState describes how the KEK is stored on disk.
type lockState struct {
	// number identifies the last autolock change: a new unlock key, or autolock turned
	// off.
	number uint64
	since  time.Time
	// unlock is the unlock key. It is zero while the store is locked or if autolock is
	// off.
	unlock sealed.Secret
	// sealedKEK is the encrypted KEK while the store is locked.
	sealedKEK []byte
}

// Locked reports whether the store waits for its unlock key. Until then only Who, Number,
// Heard, Unlock and Wipe work.
func (s *Store) Locked() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.kek.IsZero()
}

// Number returns the number of the unlock key that protects the store, and since when. It
// returns 0 if the KEK is stored unencrypted.
func (s *Store) Number() (uint64, time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lock.unlock.IsZero() && s.lock.sealedKEK == nil {
		return 0, time.Time{}
	}
	return s.lock.number, s.lock.since
}

// UnlockKey returns the unlock key that protects the store. It is zero if the KEK is stored unencrypted, and while the
// store is locked.
func (s *Store) UnlockKey() sealed.Secret {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lock.unlock
}

// LatestNumber returns the greatest number given to Relock, also for turning autolock off.
// Changes with a smaller number are outdated.
func (s *Store) LatestNumber() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lock.number
}

// Unlock opens a locked store. It also finishes an interrupted relock: it encrypts files
// again that still use the previous KEK.
func (s *Store) Unlock(key sealed.Secret) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.kek.IsZero() {
		return fmt.Errorf("unlock: the key store is not locked: %w", errdefs.ErrFailedPrecondition)
	}
	keks, err := sealed.Unwrap(key, s.lock.sealedKEK, aadLock(s.lock.number))
	if errors.Is(err, sealed.ErrWrongKey) {
		return ErrWrongUnlockKey
	}
	if err != nil {
		return fmt.Errorf("unlock: %w", err)
	}
	if err := s.setKEKs(keks); err != nil {
		return fmt.Errorf("unlock: %w", err)
	}
	s.lock.unlock, s.lock.sealedKEK = key, nil
	return s.resealFiles()
}

// Relock creates a new KEK, encrypts all files again with it, and protects it with the
// given unlock key. A zero unlock key stores the KEK unencrypted. number identifies the
// change. As soon as the first file is replaced, the previous unlock key opens nothing on
// the disk. The callback also encrypts the data of other stores again; it gets the
// previous and the new KEK and must not call the Store.
//
// If a crash or an error interrupts Relock, the next call finishes it. So do Open and
// Unlock for the store's own files, and Former and Settle for other stores.
func (s *Store) Relock(unlock sealed.Secret, number uint64, also func(former, kek sealed.Secret) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.kek.IsZero() {
		return ErrLocked
	}
	if !s.previous.IsZero() {
		if err := s.finishRelock(also); err != nil {
			return err
		}
	}
	if s.lock.number == number && s.lock.unlock.Equal(unlock) {
		return nil
	}
	if err := s.renewKEK(unlock, number); err != nil {
		return fmt.Errorf("relock the key store: %w", err)
	}
	return s.finishRelock(also)
}

// LockedWith reports whether the store is protected by this unlock key (zero:
// unencrypted) and no data may still use the previous KEK.
func (s *Store) LockedWith(unlock sealed.Secret, number uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.kek.IsZero() && s.previous.IsZero() && s.lock.number == number && s.lock.unlock.Equal(unlock)
}

// PreviousKEK returns the previous KEK if an interrupted relock may have left other stores
// encrypted with it, and zero otherwise. After encrypting them again with KEK, the caller
// calls Settle.
func (s *Store) PreviousKEK() sealed.Secret {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.previous
}

// DropPreviousKEK deletes the previous KEK.
func (s *Store) DropPreviousKEK() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.dropPreviousKEK()
}

func (s *Store) dropPreviousKEK() error {
	if s.previous.IsZero() {
		return nil
	}
	if err := s.saveKEK(s.kek, sealed.Secret{}, s.lock.unlock, s.lock.number); err != nil {
		return fmt.Errorf("delete the previous key-encryption key: %w", err)
	}
	return nil
}

// finishRelock encrypts all data again that may still use the previous KEK, then deletes that
// KEK.
func (s *Store) finishRelock(also func(former, kek sealed.Secret) error) error {
	if err := s.resealFiles(); err != nil {
		return err
	}
	if also != nil {
		if err := also(s.previous, s.kek); err != nil {
			return fmt.Errorf("relock the key store: %w", err)
		}
	}
	return s.dropPreviousKEK()
}

// resealFiles encrypts the store's own files again if they may still use the previous
// KEK.
func (s *Store) resealFiles() error {
	if s.previous.IsZero() {
		return nil
	}
	me, err := s.load()
	if err == nil {
		err = s.save(me)
	}
	for name, place := range map[string][]byte{filePending: aadPending, fileRequest: aadRequest, fileRing: aadRing} {
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			err = s.resealBlob(name, place)
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("encrypt the node's keys again: %w", err)
	}
	return nil
}

func (s *Store) resealBlob(name string, place []byte) error {
	blob, err := durable.ReadFile(s.dir, name)
	if err != nil {
		return err
	}
	plain, err := s.open(blob, place)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if blob, err = sealed.Wrap(s.kek, plain, place); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return s.write(s.dir, name, blob)
}

// renewKEK creates a new KEK. It keeps the previous one until all data is encrypted
// again.
func (s *Store) renewKEK(unlock sealed.Secret, number uint64) error {
	kek := make([]byte, kekBytes)
	_, _ = rand.Read(kek) // never fails: the runtime ends the process instead
	return s.saveKEK(sealed.NewSecret(kek), s.kek, unlock, number)
}

// saveKEK writes the KEK file durably and then updates the store's fields.
func (s *Store) saveKEK(kek, former, unlock sealed.Secret, number uint64) error {
	plain := append(bytes.Clone(kek.Reveal()), former.Reveal()...)
	since := time.Now().UTC()
	if s.lock.number == number {
		since = s.lock.since
	}
	data, err := kekFile(plain, unlock, number, since)
	if err != nil {
		return err
	}
	if err := s.write(s.dir, fileKEK, data); err != nil {
		return err
	}
	s.kek, s.previous = kek, former
	s.lock = lockState{number: number, since: since, unlock: unlock}
	return nil
}

// kekFile returns the content of the KEK file.
func kekFile(plain []byte, unlock sealed.Secret, number uint64, since time.Time) ([]byte, error) {
	f := lockFile{Format: lockFormat, Number: number, Since: since, Clear: plain}
	switch {
	case unlock.IsZero() && number == 0:
		return plain, nil
	case !unlock.IsZero():
		closed, err := sealed.Wrap(unlock, plain, aadLock(number))
		if err != nil {
			return nil, err
		}
		f.Sealed, f.Clear = closed, nil
	}
	data, err := json.Marshal(f)
	if err != nil {
		return nil, fmt.Errorf("write %s: %w", fileKEK, err)
	}
	return data, nil
}

// openKEK parses the KEK file. The file contains the current and possibly the previous
// KEK, or a lockFile in JSON.
func (s *Store) openKEK(data []byte) error {
	if len(data) == kekBytes || len(data) == 2*kekBytes {
		return s.setKEKs(data)
	}
	var f lockFile
	if err := json.Unmarshal(data, &f); err != nil {
		return fmt.Errorf("%s has %d bytes and is neither a key nor a locked key: restore the file, or empty the directory and join the swarm again: %w",
			fileKEK, len(data), errdefs.ErrDataLoss)
	}
	if f.Format != lockFormat {
		return fmt.Errorf("%s has format %d, this version knows %d: run the version that wrote it: %w", fileKEK, f.Format, lockFormat, errdefs.ErrNotImplemented)
	}
	s.lock = lockState{number: f.Number, since: f.Since, sealedKEK: f.Sealed}
	if len(f.Clear) > 0 {
		s.lock.sealedKEK = nil
		return s.setKEKs(f.Clear)
	}
	if len(f.Sealed) == 0 {
		return fmt.Errorf("%s contains no key: restore the file, or empty the directory and join the swarm again: %w", fileKEK, errdefs.ErrDataLoss)
	}
	// A leftover temporary file could contain the unencrypted KEK.
	return durable.Remove(s.dir, fileKEK+".new")
}

// setKEKs sets the current KEK and, if present, the previous one.
func (s *Store) setKEKs(keks []byte) error {
	if len(keks) != kekBytes && len(keks) != 2*kekBytes {
		return fmt.Errorf("%s contains %d bytes: %w", fileKEK, len(keks), errdefs.ErrDataLoss)
	}
	s.kek = sealed.NewSecret(keks[:kekBytes])
	if len(keks) > kekBytes {
		s.previous = sealed.NewSecret(keks[kekBytes:])
	}
	return nil
}

// open decrypts a blob with the current or the previous KEK.
func (s *Store) open(blob, place []byte) ([]byte, error) {
	if s.kek.IsZero() {
		return nil, ErrLocked
	}
	plain, err := sealed.Unwrap(s.kek, blob, place)
	if errors.Is(err, sealed.ErrWrongKey) && !s.previous.IsZero() {
		plain, err = sealed.Unwrap(s.previous, blob, place)
	}
	return plain, err
}

// seal encrypts plain with the KEK.
func (s *Store) seal(plain, place []byte) ([]byte, error) {
	if s.kek.IsZero() {
		return nil, ErrLocked
	}
	return sealed.Wrap(s.kek, plain, place)
}

// aadLock returns the additional authenticated data of a locked KEK.
func aadLock(number uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte("skep locked kek v1"), number)
}

// IDs returns the cluster and node ids. It needs no key and works on a locked store. The
// error is fs.ErrNotExist if the node is in no cluster.
func (s *Store) IDs() (cluster, node id.ID, err error) {
	text, err := durable.ReadFile(s.dir, fileIdentity)
	if err != nil {
		return cluster, node, err
	}
	b, err := readBody(text)
	return b.Cluster, b.Node, err
}
