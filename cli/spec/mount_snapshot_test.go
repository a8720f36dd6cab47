package spec_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/spec"
	"github.com/skep-project/skep/internal/volumespec"
)

func TestAMountWithASnapshotIsReadOnlyOrRefused(t *testing.T) {
	t.Parallel()
	const command = "volume-snapshot=command,volume-snapshot-command="
	for options, want := range map[string]string{
		"volume-snapshot=none":                                 "true none 5s []",
		"volume-snapshot-max-pause=30s,volume-snapshot=freeze": "true freeze 30s []",
		command + "sh -c 'tar c .'":                            `true command 5s ["sh" "-c" "tar c ."]`,
		command:                                                "needs a program",
		command + "'a":                                         "not closed",
		command + strings.Repeat("a ", 257):                    "at most 256 words",
		"volume-snapshot=copy":                                 "want freeze, command or none",
		"volume-snapshot-max-pause=1s":                         "want volume-snapshot=freeze",
		"volume-snapshot=freeze,volume-snapshot-max-pause=31s": "at most 30s",
		"volume-snapshot=freeze,volume-snapshot-max-pause=0":   "above 0",
		"volume-snapshot=none,volume-snapshot-max-pause=1s":    "needs volume-snapshot=freeze",
		"volume-snapshot=none,volume-snapshot-command=a":       "needs volume-snapshot=command",
		"volume-snapshot=none,volume-opt=pin=true":             "omit volume-opt",
		"volume-snapshot=none,volume-subpath=a":                "omit volume-subpath",
		"volume-snapshot=none,source=":                         "needs the name",
	} {
		m, err := spec.ParseMount("source=db,target=/data," + options)
		s := m.GetVolumeSnapshot()
		got := fmt.Sprintf("%v %s %v %q, %v", m.GetReadOnly(), volumespec.SnapshotMethodName(s), volumespec.MaxPause(s), s.GetCommand(), err)
		if !strings.Contains(got, want) {
			t.Errorf("%.80q: got %s, want %s", options, got, want)
		}
	}
}
