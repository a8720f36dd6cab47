package volume

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// deletionsFile is in the directory of the volumes. No volume has such a name.
const (
	deletionsFile   = ".deletions.json"
	deletionsFormat = 1
)

// A deletion states that the node has deleted an anonymous volume with written data.
type deletion struct {
	Name    string    `json:"name"`
	Service string    `json:"service,omitempty"`
	Slot    uint64    `json:"slot,omitempty"`
	Target  string    `json:"target,omitempty"`
	Bytes   uint64    `json:"bytes"`
	Reason  string    `json:"reason"`
	At      time.Time `json:"at"`
}

// A deletionList is the content of deletionsFile.
type deletionList struct {
	Format int    `json:"format"`
	ID     string `json:"id"`
	// Count is the number of all deletions. Last has the newest ones, oldest first.
	Count uint64     `json:"count"`
	Last  []deletion `json:"last"`
}

// deletions has the last deletions of this node. The node repeats them to the managers, who turn each into one event.
type deletions struct {
	dir string
	// file is held while deletionsFile is read or written, so that an older list never replaces a newer one.
	file chan struct{}

	mu      sync.Mutex // guards the fields below; held for memory only
	log     *slog.Logger
	list    deletionList // without an ID until the file was read
	unsaved bool
}

// open reads the file, and lets add write to log.
func (d *deletions) open(log *slog.Logger) error {
	d.mu.Lock()
	d.log = log
	d.mu.Unlock()
	return d.load()
}

// load reads the file, once. If that fails, a new list begins.
func (d *deletions) load() error {
	d.file <- struct{}{}
	defer func() { <-d.file }()
	if d.current().ID != "" {
		return nil
	}
	list, err := readDeletions(filepath.Join(d.dir, deletionsFile))
	if err != nil {
		list = deletionList{Format: deletionsFormat, ID: id.New().String()}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.list = list
	return ignoreNotExist(err)
}

func readDeletions(path string) (list deletionList, err error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return list, err
	}
	if err := json.Unmarshal(data, &list); err != nil {
		return list, fmt.Errorf("%s: %w: %w", path, errdefs.ErrDataLoss, err)
	}
	if list.Format != deletionsFormat {
		return list, fmt.Errorf("%s has format %d, this version reads %d: %w", path, list.Format, deletionsFormat, errdefs.ErrNotImplemented)
	}
	_, err = id.Parse(list.ID)
	return list, err
}

func (d *deletions) current() deletionList {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.list
}

// add appends a deletion in memory, unless it repeats an attempt that was interrupted.
func (d *deletions) add(ctx context.Context, one deletion) {
	_ = d.load() // Run reports a damaged file
	d.mu.Lock()
	log, isNew := d.log, !slices.ContainsFunc(d.list.Last, func(other deletion) bool { return other.Name == one.Name })
	if isNew {
		last := append(slices.Clone(d.list.Last), one) // callers of current have the old one
		d.list.Count, d.list.Last, d.unsaved = d.list.Count+1, last[max(0, len(last)-volumespec.MaxDeletions):], true
	}
	d.mu.Unlock()
	if log != nil {
		log.InfoContext(ctx, "deleting an anonymous volume with written data", slog.String("volume", one.Name), slog.String("path", one.Target),
			slog.Uint64("bytes", one.Bytes), slog.String("reason", one.Reason))
	}
}

// save writes the file, if the list has changed.
func (d *deletions) save() error {
	d.file <- struct{}{}
	defer func() { <-d.file }()
	d.mu.Lock()
	list, unsaved := d.list, d.unsaved
	d.mu.Unlock()
	if !unsaved {
		return nil
	}
	data, err := json.MarshalIndent(list, "", "  ")
	if err != nil {
		return err
	}
	dir, err := os.OpenRoot(d.dir)
	if err != nil {
		return err
	}
	if err := errors.Join(durable.WriteFile(dir, deletionsFile, append(data, '\n')), dir.Close()); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.unsaved = d.list.Count != list.Count
	return nil
}

// message returns the list as managers see it, or nil if it is empty.
func (d *deletions) message() *dispatchv1.VolumeDeletions {
	list := d.current()
	x, err := id.Parse(list.ID)
	if err != nil || len(list.Last) == 0 {
		return nil
	}
	out := &dispatchv1.VolumeDeletions{Last: &modelv1.DeletionMark{List: x.Bytes(), Number: list.Count}}
	for _, one := range list.Last {
		out.Entries = append(out.Entries, &dispatchv1.VolumeDeletion{
			Name: one.Name, Reason: one.Reason, At: one.At.UnixNano(),
			Copy: &modelv1.KeptCopy{Service: one.Service, Slot: one.Slot, Target: one.Target, Size: int64(one.Bytes)}, //nolint:gosec // the size of a disk
		})
	}
	return out
}
