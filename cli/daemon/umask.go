package daemon

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// ownUmask lets every user of a container read the files that the daemon creates for it, such as resolv.conf and a new
// volume. Private files do not depend on the umask, because the daemon creates them with a private mode.
const ownUmask umask = 0o022

// A umask contains the permissions that the new files of a process do not get.
type umask int

// set gives this process the umask, and returns the previous one.
func (u umask) set() umask { return umask(unix.Umask(int(u))) }

// forCommand returns a shell command that runs line with the umask u. The files that an operator's command writes must stay as
// private as the operator has chosen.
func (u umask) forCommand(line string) string {
	if line == "" || u == ownUmask {
		return line
	}
	return fmt.Sprintf("umask %03o; %s", int(u), line)
}
