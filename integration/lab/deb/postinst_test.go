//go:build lab

package deb

import (
	"os"
	"regexp"
	"testing"
)

// TestAnUpgradeFromTheFirstReleaseClosesTheSettings checks the comparison in postinst. Later versions keep the mode that
// an operator has chosen.
func TestAnUpgradeFromTheFirstReleaseClosesTheSettings(t *testing.T) {
	t.Parallel()
	script, err := os.ReadFile(root + "/packaging/deb/postinst")
	comparison := regexp.MustCompile(`dpkg --compare-versions "\$2" \w+ '.*?'`).Find(script)
	if comparison == nil {
		t.Fatalf("postinst compares no versions: %v", err)
	}
	for former, closes := range map[string]bool{
		"0~20261201010621.5b875d3-1": true, "0~20261201010621.5b875d3d-1": true, "0~20261201010621.5b875d3d+dirty-1": true,
		"0~20261222205521.dafcc251-1": false, "0.1.0-1": false,
	} {
		if _, err := command(t.Context(), nil, "sh", "-c", string(comparison), "postinst", "configure", former); (err == nil) != closes {
			t.Errorf("upgrade from %s: %v; want the file closed to others: %v", former, err, closes)
		}
	}
}
