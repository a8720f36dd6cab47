package lab

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"
)

// A Snapshot is a copy of the disk of a host, as a hypervisor makes one.
type Snapshot struct {
	image string
	ahead time.Duration // of the host's clock
}

// SnapshotDisk copies the disk of CreateDisk, and replaces the host's previous snapshot. Writes to the disk wait during the copy.
func (h *Host) SnapshotDisk() (Snapshot, error) {
	s := Snapshot{image: filepath.Join(h.Dir(), "snapshot.img"), ahead: h.ahead}
	err := h.StallDisk()
	if err == nil {
		err = errors.Join(command("cp", "--sparse=always", filepath.Join(h.Dir(), diskImage), s.image), h.ReleaseDisk())
	}
	if err != nil {
		return Snapshot{}, fmt.Errorf("lab: snapshot the disk of %s: %w", h.Name(), err)
	}
	return s, nil
}

// RestoreDisk replaces the disk of CreateDisk with a snapshot. The host must be off. With the snapshot of another host, this host
// becomes a clone, and gets the time of the original.
func (h *Host) RestoreDisk(s Snapshot) error {
	err := h.ownDisk()
	if h.Up() {
		err = errors.New("the host is on")
	}
	if err == nil {
		err = h.remountDisk(s.image)
	}
	if err != nil {
		return fmt.Errorf("lab: restore the disk of %s: %w", h.Name(), err)
	}
	h.ahead = s.ahead
	return nil
}
