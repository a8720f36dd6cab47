package keeper

import (
	"context"
	"errors"
	"net"
	"testing"
)

func TestOnlyAMissingKeeperCountsAsNoLab(t *testing.T) {
	t.Parallel()
	d := Dir(t.TempDir())
	if _, err := d.Ask(t.Context(), verbAdd); !errors.Is(err, ErrNoLab) {
		t.Errorf("without a socket: got %v, want %v", err, ErrNoLab)
	}
	keeper, err := net.ListenUnix("unix", &net.UnixAddr{Name: d.socket(), Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	interrupted, stop := context.WithCancel(t.Context())
	stop()
	if _, err := d.Ask(interrupted, verbAdd); err == nil || errors.Is(err, ErrNoLab) {
		t.Errorf("interrupted while a keeper listens: got %v, want another error than %v", err, ErrNoLab)
	}
	keeper.SetUnlinkOnClose(false)
	_ = keeper.Close()
	if _, err := d.Ask(t.Context(), verbAdd); !errors.Is(err, ErrNoLab) {
		t.Errorf("with only the socket of a dead keeper: got %v, want %v", err, ErrNoLab)
	}
}
