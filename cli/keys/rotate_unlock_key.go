package keys

import (
	"context"
	"errors"
	"fmt"
	"slices"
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
// an interruption or a failed write, the reservation ends by itself, because that write may still arrive.
func (j *Job) rotateUnlockKey(ctx context.Context) error {
	if err := j.UnlockKeys.Check(); err != nil {
		return err
	}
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
	if !j.writing && ctx.Err() == nil && iostreams.Code(err) != iostreams.ExitUnreachable {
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
	err := j.UnlockKeys.Store(ctx, keys)
	j.writing = err != nil
	return err
}

// replaceUnlockKey works so that the store has, at every moment, the key of each manager:
//
//  1. It waits until all managers use the current key. From then on no earlier key is needed.
//  2. It stores that key together with the next one, which it has created itself.
//  3. It lets the swarm change from the first to the second.
//  4. When all managers use the second, it stores only that.
func (j *Job) replaceUnlockKey(ctx context.Context) error {
	current, err := j.awaitRelocked(ctx)
	if err != nil {
		return err
	}
	kept, err := j.UnlockKeys.KeepOthers(current.GetUnlockKey())
	if err != nil {
		return fmt.Errorf("the unlock key is not rotated: %w", err)
	}
	if kept != "" {
		j.API.Streams().Warn("the file did not have the current unlock key of this swarm; its content is now in " + kept)
	}
	if behind := current.GetBehind(); len(behind) > 0 {
		return &iostreams.Error{Code: iostreams.ExitPartial, Err: errors.New("the unlock key is not rotated, because " + FormerKeyText(behind)),
			Hint: "start and unlock them, or demote them; then run the command again"}
	}
	stored := []string{current.GetUnlockKey(), string(sealed.FormatUnlockKey(sealed.NewUnlockKey()).Reveal())}
	if err := j.storeUnlockKeys(ctx, stored); err != nil {
		return fmt.Errorf("the unlock key is not rotated: %w", err)
	}
	_, err = call(ctx, j, conn.Change, controlv1.ControlClient.RotateUnlockKey, &controlv1.RotateUnlockKeyRequest{RequestId: conn.RequestID(), UnlockKey: stored[1], Replaces: current.GetNumber()})
	if err != nil && !errdefs.IsAborted(err) {
		return err
	}
	last, settleErr := j.settleUnlockKeys(ctx, current.GetUnlockKey(), stored)
	switch {
	case settleErr != nil:
		return settleErr
	case last.GetNumber() == current.GetNumber(): // nobody else has rotated it either
		return err
	}
	j.done("unlock-key", "the unlock key is rotated and stored")
	if behind := last.GetBehind(); len(behind) > 0 {
		j.API.Streams().Warn("the previous key is stored too, because " + FormerKeyText(behind))
	}
	return nil
}

// settleUnlockKeys stores the keys that the managers use, until a read after the last write shows the same ones. An admin
// can have rotated the key at the same time. All managers have used previous.
func (j *Job) settleUnlockKeys(ctx context.Context, previous string, stored []string) (*controlv1.GetUnlockKeyResponse, error) {
	for waitUntil := time.Now().Add(relockTime); ; {
		now, err := j.readUnlockKey(ctx)
		if err != nil {
			return nil, err
		}
		needed, relocked := []string{now.GetUnlockKey()}, len(now.GetBehind()) == 0
		if relocked {
			previous = now.GetUnlockKey()
		} else if previous != now.GetUnlockKey() {
			needed = []string{previous, now.GetUnlockKey()}
		}
		switch {
		case !slices.Equal(needed, stored):
			if err := j.storeUnlockKeys(ctx, needed); err != nil {
				return nil, iostreams.WithHint(fmt.Errorf("the unlock key is rotated, but: %w", err), `run the command again, or store the key of "ctl swarm unlock-key" yourself`)
			}
			stored = needed
		case relocked || time.Now().After(waitUntil):
			return now, nil
		default:
			if err := j.API.Pause(ctx); err != nil {
				return nil, err
			}
		}
	}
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
