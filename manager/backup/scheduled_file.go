package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/backup/seal"
	"github.com/skep-project/skep/manager/store"
)

// A Destination stores scheduled backups outside the swarm: a [Command] or an [Upload].
type Destination interface {
	// Save encrypts and stores a backup of snap, and returns the size of its file.
	Save(ctx context.Context, snap *store.Snapshot, about About) (size uint64, err error)
}

// The name of a scheduled backup is skep-SWARM-TIME.backup.
const (
	// NamePrefix begins the name of each scheduled backup.
	NamePrefix = "skep-"
	nameTime   = "20060102T150405Z"
	nameSuffix = ".backup"
)

// A Name identifies a scheduled backup.
type Name struct {
	// Swarm is the short id of the cluster.
	Swarm string
	At    time.Time
}

// String returns the name of the file.
func (n Name) String() string {
	return NamePrefix + n.Swarm + "-" + n.At.UTC().Format(nameTime) + nameSuffix
}

// ParseName reports whether a file has the name of a scheduled backup.
func ParseName(file string) (n Name, ok bool) {
	swarm, at, _ := strings.Cut(strings.TrimSuffix(strings.TrimPrefix(file, NamePrefix), nameSuffix), "-")
	t, err := time.Parse(nameTime, at)
	n = Name{swarm, t}
	return n, err == nil && backupspec.IsPlainName(swarm) && n.String() == file
}

// encrypt returns the file of a scheduled backup, and its name.
func encrypt(snap *store.Snapshot, about About) (name Name, data []byte, err error) {
	if snap.Cluster().GetFips() {
		return Name{}, nil, errors.New("the swarm requires FIPS 140-3 mode, for which age keys (X25519) are not approved")
	}
	cluster, err := id.FromBytes(snap.Cluster().GetId())
	if err != nil {
		return Name{}, nil, fmt.Errorf("cluster: %w", err)
	}
	lock, err := seal.ToKeys(snap.Cluster().GetSpec().GetBackup().GetRecipients()...)
	if err != nil {
		return Name{}, nil, err
	}
	var file bytes.Buffer
	w, err := lock.Encrypt(&file)
	if err != nil {
		return Name{}, nil, err
	}
	if _, err := Write(w, snap, about); err != nil {
		return Name{}, nil, err
	}
	if err := w.Close(); err != nil {
		return Name{}, nil, err
	}
	return Name{cluster.Short(), about.At}, file.Bytes(), nil
}
