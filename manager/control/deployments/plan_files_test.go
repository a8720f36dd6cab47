package deployments

import (
	"bytes"
	"regexp"
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAGeneratedSecretHas32RandomHexDigits(t *testing.T) {
	t.Parallel()
	f := &modelv1.StackFile{External: true, FirstData: modelv1.FirstData_FIRST_DATA_GENERATED}
	if one, other := dataOf(f), dataOf(f); !regexp.MustCompile(`\A[0-9a-f]{32}\z`).Match(one) || bytes.Equal(one, other) {
		t.Errorf("got %q and %q, want two different texts of 32 hex digits", one, other)
	}
}
