// Package imagekey computes the keys with which a node tells the managers which images it can start without a registry.
//
// A key is a hash of 64 bits, so the inventory of a node stays small in the log. The agent lists the keys with [Public],
// [Private] and [Loaded]. Managers and agents search an inventory with a [Query]. Package agent/containerd/images decides which
// images a node has.
//
// Invariant: the key of an image never changes, because nodes of different versions compare keys.
package imagekey

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// MaxKeys limits the keys of an inventory. A node with more omits the images that it has not used for the longest time.
	MaxKeys = 4096
	// MaxFaults limits the faults of an inventory. The managers see further spare images as not pulled yet.
	MaxFaults = 256
	// MaxReason limits the reason of a fault, in bytes. The rest is cut off.
	MaxReason = 300
)

// Public returns the key of a pulled image that every service may run.
func Public(name string) uint64 { return hash("public " + name) }

// Private returns the key of an image together with a service that may run it.
func Private(name string, service id.ID) uint64 {
	return hash("private " + service.String() + " " + name)
}

// Loaded returns the keys of an image that does not come from a registry. A service can name such an image by its digest too.
func Loaded(name, digest string) []uint64 {
	return []uint64{hash("loaded " + name), hash("loaded " + byDigest(name, digest)), buildPrefix(name) | hash(digest)&digestBits}
}

// digestBits are the bits of a build key that depend on the digest. The others depend on the name, so a search finds the build that a
// node has under a name.
const digestBits = 1<<32 - 1

func buildPrefix(name string) uint64 { return hash("build "+name) &^ digestBits }

func hash(text string) uint64 {
	sum := sha256.Sum256([]byte(text))
	return binary.BigEndian.Uint64(sum[:])
}

// byDigest returns REPOSITORY@DIGEST for the repository of an image name.
func byDigest(name, digest string) string {
	name, _, _ = strings.Cut(name, "@")
	if tag := strings.LastIndexByte(name, ':'); tag > strings.LastIndexByte(name, '/') {
		name = name[:tag]
	}
	return name + "@" + digest
}

// A Query searches inventories for the image of one service. A nil inventory is empty.
type Query struct{ public, private, loaded, build uint64 }

// For returns the query for the image in a template of a service.
func For(image string, service id.ID) Query {
	q := Query{public: Public(image), private: Private(image, service), loaded: hash("loaded " + image), build: buildPrefix(image)}
	if _, digest, pinned := strings.Cut(image, "@"); pinned {
		q.loaded = hash("loaded " + byDigest(image, digest))
	}
	return q
}

// In reports whether a node can start the image for the service without a registry.
func (q Query) In(inv *modelv1.ImageInventory) bool {
	return contains(inv, q.public) || contains(inv, q.private) || q.LoadedIn(inv)
}

// SameIn is In for the image that the node with the inventory home runs. If that image was loaded, only the same build counts, because
// no registry says what its name means.
func (q Query) SameIn(inv, home *modelv1.ImageInventory) bool {
	keys := home.GetKeys()
	if at, _ := slices.BinarySearch(keys, q.build); q.LoadedIn(home) && at < len(keys) && keys[at]&^digestBits == q.build {
		return contains(inv, keys[at])
	}
	return q.In(inv)
}

// LoadedIn reports whether a node has the image, but not from a registry.
func (q Query) LoadedIn(inv *modelv1.ImageInventory) bool { return contains(inv, q.loaded) }

// FaultKey returns the key under which a node reports that it could not pull the image as a spare.
func (q Query) FaultKey() uint64 { return q.private }

// FaultIn returns why a node could not pull the image as a spare, or nil.
func (q Query) FaultIn(inv *modelv1.ImageInventory) *modelv1.SpareImageFault {
	for _, f := range inv.GetFaults() {
		if f.GetKey() == q.private {
			return f
		}
	}
	return nil
}

func contains(inv *modelv1.ImageInventory, key uint64) bool {
	_, found := slices.BinarySearch(inv.GetKeys(), key)
	return found
}
