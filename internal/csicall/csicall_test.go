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
		if got := csicall.Backoff.Next(last); got != want {
			t.Errorf("after %s: got %s, want %s", last, got, want)
		}
	}
}

func TestAFaultHasNoSecretInAnyEncoding(t *testing.T) {
	secrets := csicall.Secrets(map[string]string{
		"key": `a&b <ö>/"c`, "pin": "1 &2", "login": "shop:h0ney-comb@store", "server": "192.0.2.7", "user": "shop",
	}, nil)
	for name, quoted := range map[string]string{
		"JSON of Go":                 `a\u0026b \u003cö\u003e/\"c`,
		"JSON of Python":             `a&b <\u00f6>/\"c`,
		"JSON of PHP":                `a&b <\u00f6>\/\"c`,
		"the query of a URL":         "a%26b+%3C%C3%B6%3E%2F%22c",
		"the path of a URL":          "a&b%20%3C%C3%B6%3E%2F%22c",
		"the strict form of a URL":   "a%26b%20%3C%C3%B6%3E%2F%22c",
		"a short value in a URL":     "1+%262",
		"a part of a value":          "h0ney-comb",
		"a value that has a shorter": "shop%3Ah0ney-comb%40store",
		"an address":                 "192.0.2.7",
	} {
		const want = "Call: invalid token: got *** from the node"
		if got := csicall.Fault("Call", errors.New("invalid token: got "+quoted+" from the node"), secrets); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}
