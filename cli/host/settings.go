package host

import (
	"github.com/skep-project/skep/agent/hostcheck"
	"github.com/skep-project/skep/agent/userns"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/internal/lazy"
)

// SettingsFile has the flags of the daemon.
const SettingsFile = "/etc/default/skep"

// DefaultStateDir is the directory of the node if the settings name none.
const DefaultStateDir = "/var/lib/skep"

var (
	comment   = lazy.Regexp(`(?m)^\s*[#;].*`)
	valueFlag = lazy.Regexp(`--(state-dir|run-dir|containerd|userns-ids)[=\s]+["']?([^\s"']+)`)
	fipsMode  = lazy.Regexp(`(?m)--fips(=true)?([\s"']|$)|fips140=on`)
)

// ParseSettings returns the settings that the content of SettingsFile gives the daemon.
func ParseSettings(text string) hostcheck.Host {
	text = comment().ReplaceAllString(text, "")
	h := hostcheck.Host{StateDir: DefaultStateDir, RunDir: conn.DefaultRunDir, FIPS: fipsMode().MatchString(text)}
	for _, flag := range valueFlag().FindAllStringSubmatch(text, -1) {
		switch name, value := flag[1], flag[2]; name {
		case "state-dir":
			h.StateDir = value
		case "run-dir":
			h.RunDir = value
		case "containerd":
			h.Containerd = value
		case "userns-ids":
			h.UsernsIDs, _ = userns.ParsePool(value) // the daemon refuses an invalid value
		}
	}
	return h
}
