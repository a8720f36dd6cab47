// Package selinux detects SELinux on a host, for the warning that Skep runs containers without SELinux labels.
package selinux

import "os"

// Notice says what the users of such a host would not expect.
const Notice = `does not confine the containers; "--userns private" separates them from the host and from each other`

// Enabled reports whether the kernel has SELinux turned on, enforcing or permissive.
func Enabled() bool {
	_, err := os.Stat("/sys/fs/selinux/enforce")
	return err == nil
}
