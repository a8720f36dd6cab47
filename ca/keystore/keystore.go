// Package keystore stores a node's identity and keys on its disk.
//
// It owns the files of one directory: the key-encryption key (KEK); the identity file
// with the node's key, certificate chain, roots and settings; the key of an unfinished
// certificate request; a pending join request; and, on a manager, the keyring. The KEK
// encrypts the private keys, the join request and the keyring.
//
// Without autolock the KEK is in the same directory, readable only by the owner. This
// protects a copied identity file or keyring, but not against a reader of the whole
// directory. With autolock the KEK is encrypted with the cluster's unlock key, which no
// manager stores unencrypted.
//
// Invariants: after a crash the identity file is completely old or completely new. After
// a change of autolock or of the unlock key, the previous KEK decrypts no file.
package keystore

import (
	"crypto/ecdsa"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// File names in the directory.
const (
	fileKEK      = "kek"
	fileIdentity = "identity.json"
	filePending  = "pending-key"
	fileRequest  = "pending-join"
	fileRing     = "ring"
)

// Format is the version of the identity file. Newer versions are rejected.
const Format = 1

const kekBytes = 32

// Additional authenticated data, which binds each encrypted blob to its purpose.
var (
	aadKey        = []byte("skep node key v1")
	aadFormer     = []byte("skep former node key v1")
	aadTunnel     = []byte("skep wireguard key v1")
	aadNextTunnel = []byte("skep next wireguard key v1")
	aadPending    = []byte("skep pending key v1")
	aadRequest    = []byte("skep pending join v1")
	aadRing       = []byte("skep ring v1")
)

// A Store holds the keys of one node. It is safe for concurrent use.
type Store struct {
	dir   *os.Root
	write func(dir *os.Root, name string, data []byte) error // durable.WriteFile, except in tests

	// mu guards the fields below. It is also held during the writes of a change, so that
	// no file is encrypted with a KEK that is being replaced.
	mu   sync.Mutex
	kek  sealed.Secret // zero while the store is locked
	lock lockState
	// previous is the previous KEK, while files may still be encrypted with it. See Relock.
	previous sealed.Secret
}

// Open reads the KEK from dir, or creates one in an empty directory. Open also succeeds
// for a locked store, which then waits for Unlock. The caller closes dir.
func Open(dir *os.Root) (*Store, error) {
	s := &Store{dir: dir, write: durable.WriteFile}
	kek, err := durable.ReadFile(dir, fileKEK)
	if err == nil {
		if err = s.openKEK(kek); err == nil {
			err = s.finishInterrupted()
		}
	}
	switch {
	case err == nil:
		return s, nil
	case !errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("key store %s: %w", dir.Name(), err)
	}
	for _, name := range []string{fileIdentity, fileRing} {
		if _, err := dir.Stat(name); err == nil {
			return nil, fmt.Errorf("key store %s: %s exists but %s is missing: restore it, or empty the directory and join the swarm again: %w",
				dir.Name(), name, fileKEK, errdefs.ErrDataLoss)
		}
	}
	if err := s.renewKEK(sealed.Secret{}, 0); err != nil {
		return nil, fmt.Errorf("key store %s: %w", dir.Name(), err)
	}
	return s, nil
}

// finishInterrupted finishes an operation that a crash interrupted: a relock, or an init or wipe of
// a locked store. A locked store without an identity contains nothing of use and is
// reset.
func (s *Store) finishInterrupted() error {
	if !s.kek.IsZero() {
		return s.resealFiles()
	}
	if _, err := s.dir.Stat(fileIdentity); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return errors.Join(durable.Remove(s.dir, filePending), durable.Remove(s.dir, fileRequest), durable.Remove(s.dir, fileRing), s.renewKEK(sealed.Secret{}, 0))
}

// KEK returns the node's key-encryption key, which other stores on this node use too. It
// is zero while the store is locked.
func (s *Store) KEK() sealed.Secret {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.kek
}

// Settings holds a node's settings that are not in its certificate.
type Settings struct {
	// Advertise and Listen are host:port addresses, given or chosen at init or join.
	Advertise string
	Listen    string
	// Interface is the network interface that had the advertised address when it was
	// chosen. It is empty if the address belongs to no interface of this machine, for
	// example behind NAT.
	Interface string
	// DataPath is the IPv4 address or the interface for the packets of networks, if the operator
	// has chosen one.
	DataPath string
	// Availability is the value requested at init or join.
	Availability modelv1.Availability
	// Managers is the newest list of managers, or nil. ListedAt is when the node received
	// it.
	Managers *cav1.ManagerList
	ListedAt time.Time
	// GivenManagers lists managers that the operator gave because no manager in the list was
	// reachable. It is nil after a newer list arrives.
	GivenManagers *cav1.ManagerList
	// FIPS reports that the cluster requires FIPS 140-3 mode.
	FIPS bool
	// WireGuardKey is the private key for the packets between hosts. It is zero if the node has
	// none yet.
	WireGuardKey sealed.Secret
	// WireGuardNextKey replaces WireGuardKey when all nodes have its public key. It is zero if the
	// node keeps its key.
	WireGuardNextKey sealed.Secret
}

// A Node is the stored identity of a node.
type Node struct {
	Key *ecdsa.PrivateKey
	// Chain contains DER certificates, leaf first. Roots contains DER certificates, the
	// signing root first.
	Chain    [][]byte
	Roots    [][]byte
	IssuedAt time.Time
	Settings Settings
	// Former contains the last certificate from each former root, newest first. The store
	// keeps the list: Save ignores this field.
	Former []FormerCertificate
}

// Credential returns the node's credential for TLS.
func (n *Node) Credential() (*ca.Credential, error) {
	roots, err := ca.ParseBundle(n.Roots)
	if err != nil {
		return nil, err
	}
	return ca.NewCredential(n.Chain, n.Key, roots, n.IssuedAt)
}

// file is the identity file: its format, the body and the body's SHA-256.
type file struct {
	Format int             `json:"format"`
	Sum    []byte          `json:"sha256"`
	Body   json.RawMessage `json:"body"`
}

// body is the content of the identity file. The first fields repeat values of the
// certificate for people who read the file.
type body struct {
	Cluster      id.ID     `json:"cluster"`
	Node         id.ID     `json:"node"`
	Role         string    `json:"role"`
	Generation   uint64    `json:"generation"`
	IssuedAt     time.Time `json:"issued_at"`
	NotAfter     time.Time `json:"not_after"`
	SealedPKCS8  []byte    `json:"sealed_pkcs8"`
	Chain        [][]byte  `json:"chain"`
	Roots        [][]byte  `json:"roots"`
	Advertise    string    `json:"advertise,omitempty"`
	Interface    string    `json:"interface,omitempty"`
	DataPath     string    `json:"data_path,omitempty"`
	Listen       string    `json:"listen,omitempty"`
	Availability int32     `json:"availability,omitempty"`
	Managers     []byte    `json:"managers,omitempty"`
	ListedAt     time.Time `json:"listed_at,omitzero"`
	Named        []byte    `json:"named,omitempty"`
	FIPS         bool      `json:"fips,omitempty"`
	SealedTunnel []byte    `json:"sealed_wireguard,omitempty"`
	SealedNext   []byte    `json:"sealed_wireguard_next,omitempty"`

	Former []formerBody `json:"former,omitempty"`
}

// Save durably replaces the identity with n, after checking that the key, certificate and
// roots belong together. If another root signed the replaced certificate, it becomes a
// former one.
func (s *Store) Save(n *Node) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := *n
	next.Former = nil
	if was, err := s.load(); err == nil { // a missing or damaged identity has nothing to keep
		next.Former = formerCertificates(was, n)
	}
	return s.save(&next)
}

func (s *Store) save(n *Node) error {
	cred, err := n.Credential()
	if err != nil {
		return fmt.Errorf("save identity: %w", err)
	}
	key, err := s.sealKey(n.Key, aadKey)
	if err != nil {
		return fmt.Errorf("save identity: %w", err)
	}
	b := body{
		Cluster: cred.Identity.Cluster, Node: cred.Identity.Node, Role: cred.Identity.Role.String(),
		Generation: cred.Identity.Generation, IssuedAt: n.IssuedAt, NotAfter: cred.Identity.NotAfter,
		SealedPKCS8: key, Chain: n.Chain, Roots: n.Roots,
		Advertise: n.Settings.Advertise, Interface: n.Settings.Interface, DataPath: n.Settings.DataPath, Listen: n.Settings.Listen, Availability: int32(n.Settings.Availability), ListedAt: n.Settings.ListedAt, FIPS: n.Settings.FIPS,
	}
	if b.SealedTunnel, err = s.sealOptional(n.Settings.WireGuardKey, aadTunnel); err != nil {
		return fmt.Errorf("save identity: %w", err)
	}
	if b.SealedNext, err = s.sealOptional(n.Settings.WireGuardNextKey, aadNextTunnel); err != nil {
		return fmt.Errorf("save identity: %w", err)
	}
	if b.Former, err = s.sealFormer(n.Former); err != nil {
		return fmt.Errorf("save identity: %w", err)
	}
	if b.Managers, err = encodeManagers(n.Settings.Managers); err != nil {
		return fmt.Errorf("save identity: %w", err)
	}
	if b.Named, err = encodeManagers(n.Settings.GivenManagers); err != nil {
		return fmt.Errorf("save identity: %w", err)
	}
	text, err := json.Marshal(b)
	if err != nil {
		return fmt.Errorf("save identity: %w", err)
	}
	sum := sha256.Sum256(text)
	text, err = json.Marshal(file{Format: Format, Sum: sum[:], Body: text})
	if err != nil {
		return fmt.Errorf("save identity: %w", err)
	}
	return s.write(s.dir, fileIdentity, append(text, '\n'))
}

// Load returns the identity. The error is fs.ErrNotExist if the node is in no cluster,
// and ErrLocked if the store is locked.
func (s *Store) Load() (*Node, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.load()
}

func (s *Store) load() (*Node, error) {
	text, err := durable.ReadFile(s.dir, fileIdentity)
	if err != nil {
		return nil, fmt.Errorf("load identity: %w", err)
	}
	b, err := readBody(text)
	if err != nil {
		return nil, fmt.Errorf("load identity from %s/%s: %w", s.dir.Name(), fileIdentity, err)
	}
	n := &Node{Chain: b.Chain, Roots: b.Roots, IssuedAt: b.IssuedAt, Settings: Settings{
		Advertise: b.Advertise, Interface: b.Interface, DataPath: b.DataPath, Listen: b.Listen, Availability: modelv1.Availability(b.Availability), ListedAt: b.ListedAt, FIPS: b.FIPS,
	}}
	if n.Key, err = s.openKey(b.SealedPKCS8, aadKey); err != nil {
		return nil, fmt.Errorf("load identity: key of node %s: %w", b.Node, err)
	}
	if n.Settings.WireGuardKey, err = s.openOptional(b.SealedTunnel, aadTunnel); err != nil {
		return nil, fmt.Errorf("load identity: WireGuard key of node %s: %w", b.Node, err)
	}
	if n.Settings.WireGuardNextKey, err = s.openOptional(b.SealedNext, aadNextTunnel); err != nil {
		return nil, fmt.Errorf("load identity: next WireGuard key of node %s: %w", b.Node, err)
	}
	if n.Former, err = s.openFormer(b.Former); err != nil {
		return nil, fmt.Errorf("load identity: former key of node %s: %w", b.Node, err)
	}
	if n.Settings.Managers, err = decodeManagers(b.Managers); err != nil {
		return nil, fmt.Errorf("load identity: %w", err)
	}
	if n.Settings.GivenManagers, err = decodeManagers(b.Named); err != nil {
		return nil, fmt.Errorf("load identity: %w", err)
	}
	if _, err := n.Credential(); err != nil {
		return nil, fmt.Errorf("load identity: %w", err)
	}
	return n, nil
}

// encodeManagers encodes a list of managers for the file. It returns nil for nil.
func encodeManagers(l *cav1.ManagerList) ([]byte, error) {
	if l == nil {
		return nil, nil
	}
	data, err := proto.Marshal(l)
	if err != nil {
		return nil, fmt.Errorf("list of managers: %w", err)
	}
	return data, nil
}

// decodeManagers decodes what listed returned.
func decodeManagers(data []byte) (*cav1.ManagerList, error) {
	if len(data) == 0 {
		return nil, nil
	}
	l := &cav1.ManagerList{}
	if err := proto.Unmarshal(data, l); err != nil {
		return nil, fmt.Errorf("list of managers: %w", err)
	}
	return l, nil
}

// readBody parses the identity file and checks its format and checksum. Its errors never
// quote the file.
func readBody(text []byte) (body, error) {
	var f file
	if err := json.Unmarshal(text, &f); err != nil {
		return body{}, fmt.Errorf("not an identity file: %w", errdefs.ErrDataLoss)
	}
	if f.Format != Format {
		return body{}, fmt.Errorf("format %d, this version knows %d: run the version that wrote it: %w", f.Format, Format, errdefs.ErrNotImplemented)
	}
	if sum := sha256.Sum256(f.Body); string(sum[:]) != string(f.Sum) {
		return body{}, fmt.Errorf("its checksum is wrong, the file was changed or damaged: %w", errdefs.ErrDataLoss)
	}
	var b body
	if err := json.Unmarshal(f.Body, &b); err != nil {
		return body{}, fmt.Errorf("its body is not readable: %w", errdefs.ErrDataLoss)
	}
	return b, nil
}

// Wipe deletes all keys and the identity when the node leaves, and creates a new KEK.
// Copies of the old files can then no longer be decrypted. Wipe also works on a locked
// store.
func (s *Store) Wipe() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var errs []error
	for _, name := range []string{fileIdentity, filePending, fileRequest, fileRing} {
		errs = append(errs, durable.Remove(s.dir, name))
	}
	s.kek, s.previous = sealed.Secret{}, sealed.Secret{}
	return errors.Join(append(errs, s.renewKEK(sealed.Secret{}, 0))...)
}
