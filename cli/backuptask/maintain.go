package backuptask

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
)

const (
	// checkParts is the number of checks that together read all data.
	checkParts = 30
	// maxForgotten limits the backups that one run deletes, for the length of the command line. The next run continues.
	maxForgotten = 1000
)

// A check has read one part of the data, from 1 to checkParts, on a day in UTC.
type check struct {
	day  string
	part int
}

// checkDaily reads the next part of the repository, unless a check has passed today. It returns the last check that has passed, so
// each run reads a damaged part again until it is repaired.
func (r *run) checkDaily(ctx context.Context, previous backup, now time.Time) (check, error) {
	next := check{now.Format(time.DateOnly), previous.checked.part%checkParts + 1}
	if previous.ID == "" || previous.checked.day == next.day {
		return previous.checked, nil
	}
	r.progress.set(fmt.Sprintf("checking part %d of %d of the repository", next.part, checkParts))
	// If this node died, the exclusive lock of a check would block backups.
	if err := r.restic(ctx, &call{}, "check", "--no-lock", "--with-cache", fmt.Sprintf("--read-data-subset=%d/%d", next.part, checkParts)); err != nil {
		return previous.checked, err
	}
	if r.task.KeepDays == 0 { // no task prunes, and stale locks would keep the host of the store from it
		return next, r.restic(ctx, &call{}, "unlock")
	}
	return next, nil
}

// expired returns the ids of the sorted backups that a run deletes. Only the first run of a day finds any, and each run after one
// that has failed to delete them.
func expired(backups []backup, keepDays int) []string {
	var all []backupspec.Backup
	for _, b := range backups {
		all = append(all, b.Backup)
	}
	ids := backupspec.Expired(all, keepDays)
	return ids[max(0, len(ids)-maxForgotten):]
}

// prune deletes backups and their data. It leaves them to the next run while the repository has a recent lock.
func (r *run) prune(ctx context.Context, ids []string) error {
	if err := r.checkDeletes(ctx); err != nil || len(ids) == 0 {
		return err
	}
	r.progress.set("deleting old backups")
	err := r.locking(ctx, &call{}, append([]string{"forget", "--prune"}, ids...)...)
	switch {
	case errors.Is(err, errLocked):
		r.progress.warn(fmt.Errorf("old backups stay until the next run: %w", err))
		return nil
	case errors.Is(err, errLogin): // the same login has just stored a backup
		return errAppendOnly
	}
	return err
}

// checkDeletes finds an append-only REST server days before the first backup expires. Such a server also forbids the deletion of a
// snapshot that does not exist. All other faults are left to restic.
func (r *run) checkDeletes(ctx context.Context) error {
	url := strings.TrimPrefix(r.task.Repository, "rest:")
	hasProxy := r.login.has("HTTP_PROXY") || r.login.has("HTTPS_PROXY")
	if !r.task.TestsDeletion() || hasProxy {
		return nil
	}
	ctx, stop := context.WithTimeout(ctx, r.storeTimeout)
	defer stop()
	req, err := http.NewRequestWithContext(ctx, http.MethodDelete, strings.TrimSuffix(url, "/")+"/snapshots/"+strings.Repeat("0", 64), nil)
	if err != nil {
		return nil
	}
	req.SetBasicAuth(r.login.value("RESTIC_REST_USERNAME"), r.login.value("RESTIC_REST_PASSWORD"))
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return nil
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusForbidden {
		return errAppendOnly
	}
	return nil
}
