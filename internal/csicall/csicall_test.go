package csicall_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-project/skep/internal/csicall"
)

func TestAFaultIsOneShortLineWithoutSecrets(t *testing.T) {
	secrets := map[string]string{"user": "alice", "key": "alice-s3cret\n", "unset": ""}
	for want, err := range map[string]error{
		"Call: NotFound: no pool":         status.Error(codes.NotFound, "no pool"),
		"Call: node is down":              errors.New("node is down"),
		"Call: Internal: *** sent ***":    status.Error(codes.Internal, "alice sent alice-s3cret"),
		"Call: Internal: one two [31mred": status.Error(codes.Internal, "one\n\ttwo\x1b[31m\xffred"),
		"Call: x" + strings.Repeat("ä", 99) + " … " + strings.Repeat("ä", 99) + "y": errors.New("x" + strings.Repeat("ä", 999) + "y"),
	} {
		if got := csicall.Fault("Call", err, csicall.Secrets(secrets, nil)); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestPausesDoubleFromHalfASecondToFiveMinutes(t *testing.T) {
	for last, want := range map[time.Duration]time.Duration{0: time.Second / 2, time.Second: 2 * time.Second, 4 * time.Minute: 5 * time.Minute} {
		if got := csicall.NextPause(last); got != want {
			t.Errorf("after %s: got %s, want %s", last, got, want)
		}
	}
}
