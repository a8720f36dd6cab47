package keys

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// saveTime is how long a command waits for the managers to save an unlock key. A manager that takes longer counts as failed. The
// time is longer than the default lease, after which a manager that has just stopped is no longer expected to save the key.
const saveTime = 20 * time.Second

// AwaitSaved returns when each running manager with --unlock-save-command has saved the current unlock key. If one has not, the
// error has the code [iostreams.ExitPartial].
func AwaitSaved(ctx context.Context, api *conn.Conn) error {
	return awaitSaved(ctx, api, func(ctx context.Context) (*controlv1.GetUnlockKeyResponse, error) {
		return conn.Read(ctx, api, controlv1.ControlClient.GetUnlockKey, &controlv1.GetUnlockKeyRequest{})
	})
}

// CheckSaved is AwaitSaved, and also fails if the unlock command of a manager without a save command prints a different key.
func CheckSaved(ctx context.Context, api *conn.Conn) error {
	var last *controlv1.GetUnlockKeyResponse
	err := awaitSaved(ctx, api, func(ctx context.Context) (_ *controlv1.GetUnlockKeyResponse, err error) {
		last, err = conn.Read(ctx, api, controlv1.ControlClient.GetUnlockKey, &controlv1.GetUnlockKeyRequest{})
		return last, err
	})
	return cmp.Or(err, unsavedError(last.GetOutdated(), `store the output of "ctl swarm unlock-key --quiet" where their unlock command reads it`))
}

func awaitSaved(ctx context.Context, api *conn.Conn, read func(context.Context) (*controlv1.GetUnlockKeyResponse, error)) error {
	hasNoResult := func(u *controlv1.UnsavedUnlockKey) bool { return u.GetFault() == "" }
	for waitUntil := time.Now().Add(saveTime); ; {
		now, err := read(ctx)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(now.GetUnsaved(), hasNoResult) || time.Now().After(waitUntil) {
			return unsavedError(now.GetUnsaved(), `a daemon with a save command keeps trying, and logs the cause; check again with "ctl swarm unlock-key --check"`)
		}
		api.Waiting("the managers to save the unlock key")
		if err := api.Pause(ctx); err != nil {
			return err
		}
	}
}

// unsavedError returns nil for an empty list.
func unsavedError(unsaved []*controlv1.UnsavedUnlockKey, hint string) error {
	if len(unsaved) == 0 {
		return nil
	}
	var reasons []string
	for _, u := range unsaved {
		reason := u.GetFault()
		if reason == "" {
			reason = "no result yet"
		}
		reasons = append(reasons, u.GetManager()+": "+reason)
	}
	return &iostreams.Error{
		Code: iostreams.ExitPartial,
		Err:  errors.New("these managers have not saved the unlock key, and can stay locked after a restart: " + strings.Join(reasons, "; ")),
		Hint: hint,
	}
}
