package keys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// relockTime is how long a job waits for the managers to use an unlock key. A manager that takes longer counts as down.
const relockTime = 10 * time.Second

// reservePause is the time between two attempts to reserve the unlock key.
const reservePause = time.Second

// rotateUnlockKey replaces the unlock key under a reservation, so that no other run writes to the store meanwhile. After
// an interruption, the reservation ends by itself.
func (j *Job) rotateUnlockKey(ctx context.Context) error {
	j.id = id.New()
	for try := 1; ; try++ {
		err := j.reserve(ctx, controlv1.ReservationAction_RESERVATION_ACTION_TAKE)
		if err == nil {
			break
		}
		if !errdefs.IsAborted(err) {
			return err
		}
		if try == 1 {
			j.API.Streams().Info("waiting, because %v", err)
		}
		if !wait.Sleep(ctx, reservePause) {
			return ctx.Err()
		}
	}
	err := j.replaceUnlockKey(ctx)
	if ctx.Err() == nil && iostreams.Code(err) != iostreams.ExitUnreachable {
		_ = j.reserve(ctx, controlv1.ReservationAction_RESERVATION_ACTION_RELEASE) // it ends by itself too
	}
	return err
}

func (j *Job) reserve(ctx context.Context, action controlv1.ReservationAction) error {
	_, err := call(ctx, j, conn.Change, controlv1.ControlClient.ReserveUnlockKey, &controlv1.ReserveUnlockKeyRequest{Job: j.id.Bytes(), Action: action})
	return err
}

// storeUnlockKeys writes keys that this run has read under its reservation.
func (j *Job) storeUnlockKeys(ctx context.Context, keys []string) error {
	if err := j.reserve(ctx, controlv1.ReservationAction_RESERVATION_ACTION_EXTEND); err != nil {
		return err
	}
	return j.UnlockKeys.Store(ctx, keys)
}

// replaceUnlockKey removes a key from the store only when all managers use another stored one:
//
//  1. It waits until all managers use the current key.
//  2. It stores that key together with the next one, which it has created itself.
//  3. It lets the swarm change from the first to the second.
//  4. If all managers use the second, it stores only that.
func (j *Job) replaceUnlockKey(ctx context.Context) error {
	current, err := j.awaitRelocked(ctx)
	if err != nil {
		return err
	}
	others, copyPath, err := j.UnlockKeys.CopyOthers(current.GetUnlockKey())
	if err != nil {
		return fmt.Errorf("the unlock key is not rotated: %w", err)
	}
	if len(others) > 0 {
		j.API.Streams().Warn("the file did not have the current unlock key of this swarm; " + copyPath + " is a copy of what it had")
	}
	if behind := current.GetBehind(); len(behind) > 0 {
		if len(others) > 0 {
			err = j.storeUnlockKeys(ctx, append(others[:min(len(others), sealed.MaxUnlockKeys-1)], current.GetUnlockKey()))
		}
		return cmp.Or[error](err, &iostreams.Error{Code: iostreams.ExitPartial, Err: errors.New("the unlock key is not rotated, because " + FormerKeyText(behind)),
			Hint: "start and unlock them, or demote them; then run the command again"})
	}
	next := string(sealed.FormatUnlockKey(sealed.NewUnlockKey()).Reveal())
	if err := j.storeUnlockKeys(ctx, []string{current.GetUnlockKey(), next}); err != nil {
		return fmt.Errorf("the unlock key is not rotated: %w", err)
	}
	msg := &controlv1.RotateUnlockKeyRequest{RequestId: conn.RequestID(), UnlockKey: next, Replaces: current.GetNumber(), Job: j.id.Bytes()}
	if _, err := call(ctx, j, conn.Change, controlv1.ControlClient.RotateUnlockKey, msg); err != nil {
		return err
	}
	j.done("unlock-key", "the unlock key is rotated and stored")
	if err := j.dropPreviousKey(ctx, next); err != nil {
		return err
	}
	return awaitSaved(ctx, j.API, j.readUnlockKey)
}

// dropPreviousKey stores only the key next, if all managers use it.
func (j *Job) dropPreviousKey(ctx context.Context, next string) error {
	switch now, err := j.awaitRelocked(ctx); {
	case err != nil:
		return err
	case now.GetUnlockKey() != next:
		return iostreams.WithHint(errors.New("somebody else has rotated the unlock key again, and that key is not stored"), "run the command again")
	case len(now.GetBehind()) > 0:
		j.API.Streams().Warn("the previous key is stored too, because " + FormerKeyText(now.GetBehind()))
		return nil
	}
	if err := j.storeUnlockKeys(ctx, []string{next}); err != nil {
		return fmt.Errorf("remove the previous unlock key from its place: %w", err)
	}
	return nil
}

// awaitRelocked returns the unlock key as soon as all managers use it, or after relockTime.
func (j *Job) awaitRelocked(ctx context.Context) (*controlv1.GetUnlockKeyResponse, error) {
	for waitUntil := time.Now().Add(relockTime); ; {
		now, err := j.readUnlockKey(ctx)
		if err != nil || len(now.GetBehind()) == 0 || time.Now().After(waitUntil) {
			return now, err
		}
		if err := j.API.Pause(ctx); err != nil {
			return nil, err
		}
	}
}

func (j *Job) readUnlockKey(ctx context.Context) (*controlv1.GetUnlockKeyResponse, error) {
	return call(ctx, j, conn.ReadForChange, controlv1.ControlClient.GetUnlockKey, &controlv1.GetUnlockKeyRequest{})
}
