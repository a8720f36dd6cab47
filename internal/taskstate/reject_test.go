package taskstate

import (
	"errors"
	"testing"
)

func TestRejectKeepsTheMessage(t *testing.T) {
	t.Parallel()
	cause := errors.New("no such image: x")
	err := Reject(cause)
	if err.Error() != cause.Error() || !errors.Is(err, ErrRejected) || !errors.Is(err, cause) {
		t.Errorf("Rejected returned %q, want the message %q and an error that wraps both", err, cause)
	}
}
