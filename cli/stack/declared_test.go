package stack

import (
	"bytes"
	"regexp"
	"testing"

	"github.com/skep-project/skep/cli/stack/stackspec"
)

func TestAGeneratedSecretHas32RandomHexDigits(t *testing.T) {
	t.Parallel()
	f := stackspec.File{Declared: stackspec.Generated}
	if one, other := firstData(f), firstData(f); !regexp.MustCompile(`\A[0-9a-f]{32}\z`).Match(one) || bytes.Equal(one, other) {
		t.Errorf("got %q and %q, want two different texts of 32 hex digits", one, other)
	}
}
