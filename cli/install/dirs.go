package install

import (
	"os"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/host"
)

// dirs are the directories of the daemon.
type dirs struct{ state, run string }

var defaultDirs = dirs{state: host.DefaultStateDir, run: conn.DefaultRunDir}

// readSettings returns the content of the file with the flags of the daemon.
func readSettings() string {
	text, err := os.ReadFile(settings)
	if err != nil {
		text, _ = os.ReadFile(keptSettings) // without both, the defaults apply
	}
	return string(text)
}

// readDirs returns the directories that the settings of this host give the daemon.
func readDirs() dirs { return dirsOf(readSettings()) }

func dirsOf(settings string) dirs {
	flags := host.ParseSettings(settings)
	return dirs{state: flags.StateDir, run: flags.RunDir}
}
