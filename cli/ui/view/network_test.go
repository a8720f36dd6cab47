package view

import (
	"strings"
	"testing"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

func TestACheckWithPartsLeftOutIsNoYes(t *testing.T) {
	t.Parallel()
	got := newAnswer(Details{Network: &controlv1.CheckNodeNetworkResponse{Network: &localv1.CheckNetworkResponse{Unchecked: []string{"one", "two"}}}})
	if got.Icon == iconOK || !strings.HasSuffix(got.Text, "has not checked one; two.") {
		t.Errorf("got %+v, want both parts and no mark of success", got)
	}
}
