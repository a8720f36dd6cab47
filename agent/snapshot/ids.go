package snapshot

import (
	"context"
	"encoding/binary"
	"math"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/userns"
)

// HighIDs collects the file owners, both users and groups, that a user namespace does not map by default. The zero value is empty.
type HighIDs struct{ sorted []uint32 }

// List returns the ids in ascending order. It returns nil and false if there are more than [userns.MaxHighIDs].
func (h *HighIDs) List() (ids []uint32, ok bool) {
	if len(h.sorted) > userns.MaxHighIDs {
		return nil, false
	}
	return h.sorted, true
}

// AddDir adds the ids of a directory and of all files below it.
func (h *HighIDs) AddDir(ctx context.Context, dir string) error {
	return walk(ctx, dir, func(e entry, s *unix.Stat_t) error {
		m, err := e.metadata(s)
		h.addFile(m)
		return err
	})
}

// addFile adds the owner of a file, the ids in its access control lists, and the root user of its capabilities.
//
// Source: linux/posix_acl_xattr.h, and vfs_ns_cap_data in linux/capability.h.
func (h *HighIDs) addFile(m metadata) {
	h.add(m.user)
	h.add(m.group)
	h.addEach(m.attributes[accessACL], 8)
	h.addEach(m.attributes[defaultACL], 8)
	h.addEach(m.attributes[capabilities], 20)
}

// addEach adds the ids at the positive multiples of step in an attribute.
func (h *HighIDs) addEach(value string, step int) {
	for at := step; at+4 <= len(value); at += step {
		h.add(binary.LittleEndian.Uint32([]byte(value[at : at+4])))
	}
}

// noID marks an entry of an access control list without a user or group id.
const noID = math.MaxUint32

func (h *HighIDs) add(x uint32) {
	if x < userns.LowIDs || x == noID || len(h.sorted) > userns.MaxHighIDs {
		return
	}
	if i, has := slices.BinarySearch(h.sorted, x); !has {
		h.sorted = slices.Insert(h.sorted, i, x)
	}
}
