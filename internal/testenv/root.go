package testenv

import (
	"os"

	"golang.org/x/sys/unix"
)

// IsRoot reports whether the process meets the requirement [Root]. Unlike the other functions, it works in TestMain.
func IsRoot() bool {
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var sets [2]unix.CapUserData // capabilities 0 to 31, and 32 to 63
	return os.Geteuid() == 0 && unix.Capget(&header, &sets[0]) == nil && sets[0].Effective&(1<<unix.CAP_SYS_ADMIN) != 0
}
