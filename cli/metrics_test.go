package cli_test

import (
	"os"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
)

func TestMetricsPrintsTheFilesOfThePackageWithoutADaemon(t *testing.T) {
	t.Parallel()
	for command, file := range map[string]string{"alerts": "alerts.yml", "dashboard": "dashboard.json"} {
		want, err := os.ReadFile("../packaging/" + file)
		if r := clitest.RunWithoutDaemon(t, iostreams.Streams{}, "metrics", command); err != nil || r.Code != 0 || r.Out != string(want) {
			t.Errorf("%s: exit %d with %d bytes, %s%v; want the %d bytes of %s", command, r.Code, len(r.Out), r.Err, err, len(want), file)
		}
	}
}
