package install

import (
	"os"
	"regexp"

	"github.com/skep-project/skep/cli/conn"
)

// dirs are the directories of the daemon.
type dirs struct{ state, run string }

var defaultDirs = dirs{state: "/var/lib/skep", run: conn.DefaultRunDir}

// readDirs returns those that the settings of this host give the daemon.
func readDirs() dirs {
	text, err := os.ReadFile(settings)
	if err != nil {
		text, _ = os.ReadFile(keptSettings) // without both, the defaults apply
	}
	return dirsOf(string(text))
}

var (
	comment = regexp.MustCompile(`(?m)^\s*[#;].*`)
	dirFlag = regexp.MustCompile(`--(state|run)-dir[=\s]+["']?([^\s"']+)`)
)

func dirsOf(settings string) dirs {
	d := defaultDirs
	for _, flag := range dirFlag.FindAllStringSubmatch(comment.ReplaceAllString(settings, ""), -1) {
		if flag[1] == "state" {
			d.state = flag[2]
		} else {
			d.run = flag[2]
		}
	}
	return d
}
