package install

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/hostreport"
)

func TestAnUpgradeThatClosesAPublishedPortIsRefused(t *testing.T) {
	t.Parallel()
	if err := checkPublishedPorts(nil); err != nil {
		t.Errorf("without a problem: %v; want no error", err)
	}
	const reason = "the input rules of ufw admit nobody to 80/tcp"
	if err := checkPublishedPorts([]hostreport.Result{{Reason: reason, Command: "ufw allow 80/tcp"}}); err == nil || !strings.Contains(err.Error(), reason) {
		t.Errorf("got %v; want an error with the port", err)
	}
}
