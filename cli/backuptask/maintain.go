package backuptask

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/backupspec"
)

// maxForgotten limits the backups, and the notes, that one run deletes, for the length of the command line. A later run continues.
const maxForgotten = 1000

// expired returns the ids of the sorted backups that a run deletes. Only the first run of a day finds any, and each run after one
// that has failed to delete them.
func expired(backups []backup, keepDays int) []string {
	ids := backupspec.Expired(withoutTags(backups), keepDays)
	return ids[max(0, len(ids)-maxForgotten):]
}

// prune deletes backups and their data, and with them the outdated notes. It leaves them to the next run while the repository has a
// recent lock.
func (r *run) prune(ctx context.Context, ids, notes []string) error {
	if err := r.checkDeletes(ctx); err != nil || len(ids) == 0 {
		return err
	}
	r.progress.set("deleting old backups")
	err := r.locking(ctx, &call{}, slices.Concat([]string{"forget", "--prune"}, ids, notes[:min(len(notes), maxForgotten)])...)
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
